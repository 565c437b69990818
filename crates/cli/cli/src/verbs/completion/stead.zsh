#compdef stead
# zsh completion for stead

_stead() {
    local program=${words[1]} line word
    local -a answer choices shown open open_shown
    whence -p -- "$program" > /dev/null || program=stead
    answer=("${(@f)$("$program" __complete "${(j: :)words[1,CURRENT-1]} $PREFIX" 2> /dev/null)}")
    case $answer[1] in
    files) compset -P '--*='; _files ;;
    folders) compset -P '--*='; _files -/ ;;
    *)
        for line in "${(@)answer[2,-1]}"; do
            word=${line%%$'\t'*}
            if [[ $word == *[/=:] ]]; then
                open+=("$word") open_shown+=("${line/$'\t'/  -- }")
            else
                choices+=("$word") shown+=("${line/$'\t'/  -- }")
            fi
        done
        compadd -l -d shown -a choices
        compadd -S '' -l -d open_shown -a open
        ;;
    esac
}

# When autoloaded from $fpath, this file is the function body. When sourced, it must register the function.
if [ "$funcstack[1]" = _stead ]; then
    _stead "$@"
else
    compdef _stead stead
fi
