//! A command that is run to its end. One that has none fails its test, and does not hold up all others.

use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::PATIENCE;
use super::poll::timed_out;

/// Runs a program without input.
pub(crate) fn run(program: &mut Command) -> Output {
    let patience = patience(program);
    finish(program.stdin(Stdio::null()), b"", patience)
}

/// Runs a program with something to read.
pub(crate) fn feed(program: &mut Command, input: &[u8]) -> Output {
    let patience = patience(program);
    finish(program.stdin(Stdio::piped()), input, patience)
}

/// A command may wait for one thing after another. A `--timeout` of its own comes first: it says what it waited for.
fn patience(program: &Command) -> Duration {
    let own = |word: &str| word.strip_prefix("--timeout=")?.strip_suffix('s')?.parse().ok();
    let own = program.get_args().find_map(|word| own(word.to_str()?));
    Duration::from_secs(2 * PATIENCE + own.unwrap_or(0))
}

fn finish(program: &mut Command, input: &[u8], patience: Duration) -> Output {
    let mut child = program.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program runs");
    let (pid, stdin) = (Pid::from_raw(child.id().cast_signed()), child.stdin.take());
    let (runs, ended) = channel::<()>();
    let (output, was_killed) = std::thread::scope(|scope| {
        if let Some(mut stdin) = stdin {
            // It may end without reading; what it says tells why.
            scope.spawn(move || drop(stdin.write_all(input)));
        }
        let guard = scope.spawn(move || {
            ended.recv_timeout(patience) == Err(RecvTimeoutError::Timeout)
                && kill(pid, Signal::SIGKILL).is_ok()
        });
        let output = child.wait_with_output().expect("the program ends");
        drop(runs);
        (output, guard.join().expect("waiting does not panic"))
    });
    // A test that has failed is being cleaned up after.
    if was_killed && !std::thread::panicking() {
        timed_out(format_args!("{program:?} did not end: {output:?}"));
    }
    output
}

#[test]
#[should_panic(expected = "did not end")]
fn a_command_without_an_end_fails_its_test() {
    finish(Command::new("sleep").arg("1000"), b"", Duration::from_millis(10));
}
