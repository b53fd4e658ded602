function __nomadops
    set -l words (commandline -opc)
    NOMADOPS_WORD=(commandline -ct) $words[1] $words[2..] --generate-shell-completion 2>/dev/null
end
complete -c nomadops -a '(__nomadops)'
complete -c nomadops -n __fish_use_subcommand -f
