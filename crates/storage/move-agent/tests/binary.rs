//! Tests the copier's command line.

use std::process::Command;

#[test]
fn missing_arguments_print_the_usage() {
    let output = Command::new(env!("CARGO_BIN_EXE_move-agent")).output().expect("the copier starts");
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("usage: copier"));
}
