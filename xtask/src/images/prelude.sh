# shellcheck shell=sh
# Precedes each script of a recipe, which runs with the host's programs.

# The install of uutils (Ubuntu 26.04) refuses a numeric owner that has no account on the host, but its chown does not.
install() (
    refuse() { echo "a recipe can only use install -d [-o UID] [-g GID] [-m MODE] DIR..." >&2 && exit 2; }
    [ "$1" = -d ] || refuse
    shift
    owner='' group='' mode=755 OPTIND=1
    while getopts o:g:m: option; do
        case $option in
            o) owner=$OPTARG ;;
            g) group=$OPTARG ;;
            m) mode=$OPTARG ;;
            *) refuse ;;
        esac
    done
    shift $((OPTIND - 1))
    command install -d -m "$mode" "$@" && chown "$owner${group:+:$group}" "$@"
)
