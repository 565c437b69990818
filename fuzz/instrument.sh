#!/bin/bash
# The rustc wrapper of `cargo xtask fuzz`. Only the targets and the crates that parse their input are optimized and
# instrumented for coverage, which keeps the build short. The flags are those of cargo-fuzz without a sanitizer.
case $CARGO_PKG_NAME in
fuzz | apimachinery | backup | blocks | granit-parser | tar)
    exec "$@" -Copt-level=1 -Cpasses=sancov-module \
        -Cllvm-args=-sanitizer-coverage-{level=4,inline-8bit-counters,pc-table,trace-compares}
    ;;
*) exec "$@" ;;
esac
