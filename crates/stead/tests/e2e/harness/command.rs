//! Runs commands to completion. A command that hangs fails its own test instead of blocking all others.

use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::TIMEOUT_SECS;
use super::poll::timed_out;

/// Runs a program without input.
pub(crate) fn run(program: &mut Command) -> Output {
    let timeout = timeout_for(program);
    run_with_timeout(program.stdin(Stdio::null()), b"", timeout)
}

/// Runs a program with `input` on stdin.
pub(crate) fn run_with_stdin(program: &mut Command, input: &[u8]) -> Output {
    let timeout = timeout_for(program);
    run_with_timeout(program.stdin(Stdio::piped()), input, timeout)
}

/// Returns a command's timeout. It allows for consecutive waits, and exceeds the command's own `--timeout`, whose error
/// is more specific.
fn timeout_for(program: &Command) -> Duration {
    let flag_timeout = |arg: &str| arg.strip_prefix("--timeout=")?.strip_suffix('s')?.parse().ok();
    let flag_timeout = program.get_args().find_map(|arg| flag_timeout(arg.to_str()?));
    Duration::from_secs(2 * TIMEOUT_SECS + flag_timeout.unwrap_or(0))
}

fn run_with_timeout(program: &mut Command, input: &[u8], timeout: Duration) -> Output {
    let mut child = program.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program runs");
    let (pid, stdin) = (Pid::from_raw(child.id().cast_signed()), child.stdin.take());
    let (done_tx, done_rx) = channel::<()>();
    let (output, was_killed) = std::thread::scope(|scope| {
        if let Some(mut stdin) = stdin {
            // The command may exit without reading its input. Its output then explains why.
            scope.spawn(move || drop(stdin.write_all(input)));
        }
        let watchdog = scope.spawn(move || {
            done_rx.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout)
                && kill(pid, Signal::SIGKILL).is_ok()
        });
        let output = child.wait_with_output().expect("the program ends");
        drop(done_tx);
        (output, watchdog.join().expect("waiting does not panic"))
    });
    // Do not panic again while cleaning up after a failed test.
    if was_killed && !std::thread::panicking() {
        timed_out(format_args!("{program:?} did not end: {output:?}"));
    }
    output
}

#[test]
#[should_panic(expected = "did not end")]
fn hanging_command_fails_its_test() {
    run_with_timeout(Command::new("sleep").arg("1000"), b"", Duration::from_millis(10));
}
