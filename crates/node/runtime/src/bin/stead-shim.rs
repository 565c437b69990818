//! A standalone shim binary for this crate's tests. In production, stead re-executes its own binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    runtime::shim::main(&args)
}
