#!/bin/bash
# The rustc wrapper of `cargo xtask fuzz`. It instruments the workspace's crates and two parser libraries for coverage,
# with the flags of cargo-fuzz without a sanitizer. Build scripts are not linked with libFuzzer, so it skips them.
workspace=${0%/fuzz/instrument.sh}
case $CARGO_CRATE_NAME:$CARGO_MANIFEST_DIR in
build_script_*) exec "$@" ;;
granit_parser:* | tar:* | *:"$workspace"/crates/* | *:"$workspace"/fuzz)
    exec "$@" -Cpasses=sancov-module \
        -Cllvm-args=-sanitizer-coverage-{level=4,inline-8bit-counters,pc-table,trace-compares}
    ;;
*) exec "$@" ;;
esac
