#!/bin/bash
# The compiler of the workspace, for `cargo xtask test`. Clippy costs time, and almost all is compiled twice, as it is and
# with its tests: it looks at the latter, and at what is compiled once. (Of Debian's shells only this one passes on
# variables with a "-" in their names, such as cargo's of `stead-shim`.)

case " $* " in
*" --test "* | *" --crate-name build_script_build "* | */examples/* | */fuzz_targets/*) exec "$CLIPPY_DRIVER" "$@" ;;
*) exec "$@" ;;
esac
