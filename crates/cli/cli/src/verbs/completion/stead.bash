# bash completion for stead

_stead() {
    local program=$1 answer word
    type -P "$program" > /dev/null || program=stead
    COMPREPLY=()
    answer=$("$program" __complete "${COMP_LINE:0:COMP_POINT}" "$2" 2> /dev/null)
    case ${answer%%$'\n'*} in
    files) compopt -o default ;;
    folders) compopt -o dirnames ;;
    words)
        while IFS=$'\t' read -r word _; do
            COMPREPLY+=("$word")
        done <<< "${answer#words}"
        # The first line ends where the first word begins.
        COMPREPLY=("${COMPREPLY[@]:1}")
        [[ ${#COMPREPLY[@]} -eq 1 && ${COMPREPLY[0]} == *[/=:] ]] && compopt -o nospace
        ;;
    esac
}

complete -F _stead stead
