_nomadops() {
	# IFS changes only after this call, because bash 3.2 of macOS would join the words into one.
	local found=$(NOMADOPS_WORD=$2 "$1" "${COMP_WORDS[@]:1:COMP_CWORD-1}" --generate-shell-completion 2>/dev/null)
	local IFS=$'\n'
	COMPREPLY=($(compgen -W "$found" -- "$2"))
}
complete -o default -F _nomadops nomadops
