#compdef nomadops
_nomadops() {
	local -a found=(${(f)"$(NOMADOPS_WORD=${words[CURRENT]} "${words[1]}" "${(@)words[2,CURRENT-1]}" --generate-shell-completion 2>/dev/null)"})
	compadd -- $found || _files
}
# The zsh of macOS starts without its completion system.
(( ${+functions[compdef]} )) || { autoload -Uz compinit && compinit -i; }
compdef _nomadops nomadops
[[ $funcstack[1] != _nomadops ]] || _nomadops
