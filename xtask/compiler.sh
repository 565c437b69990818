#!/bin/bash
# The rustc wrapper of `cargo xtask test`. Most crates are compiled both with and without tests, so to save time
# Clippy checks only test builds and targets that are compiled once. This needs bash: dash drops environment variables
# with a "-" in their names, such as Cargo's for `stead-shim`.

case " $* " in
*" --test "* | *" --crate-name build_script_build "* | */examples/* | */fuzz_targets/*) exec "$CLIPPY_DRIVER" "$@" ;;
*) exec "$@" ;;
esac
