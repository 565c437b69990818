# fish completion for stead

function __stead_complete
    set -l typed (commandline -ct)
    set -l answer (stead __complete (commandline -cp | string collect) 2> /dev/null)
    set -l flag (string match -r -- '^--[^=]*=' $typed)
    set -l path (string replace -r -- '^--[^=]*=' '' $typed)
    switch "$answer[1]"
        case files
            for file in (__fish_complete_path $path)
                echo -- $flag$file
            end
        case folders
            for folder in (__fish_complete_directories $path)
                echo -- $flag$folder
            end
        case words
            printf '%s\n' $answer[2..-1]
    end
end

complete -c stead -f -a '(__stead_complete)'
