//! Asking again and again, where no event tells: of an application, the kernel or a file.

use std::time::{Duration, Instant};

use super::PATIENCE;

/// The pauses between two questions. Without any, a few who wait would take the processors from all who work.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// Asks until there is an answer, for at most `patience`; then the last refusal is told.
pub(crate) fn poll_for<T, E>(patience: Duration, mut ask: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let (late, mut pause) = (Instant::now() + patience, FIRST_PAUSE);
    loop {
        match ask() {
            Err(_) if Instant::now() < late => std::thread::sleep(pause),
            answer => return answer,
        }
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// Asks until there is an answer. A refusal says what is wrong, for whoever reads the failure.
#[track_caller]
pub(crate) fn poll<T>(ask: impl FnMut() -> Result<T, String>) -> T {
    match poll_for(Duration::from_secs(PATIENCE), ask) {
        Ok(answer) => answer,
        Err(refusal) => timed_out(format_args!("not within {PATIENCE} s: {refusal}")),
    }
}

/// Asks until something is as it should be; `what` says so in words.
#[track_caller]
pub(crate) fn until(what: &str, is_so: impl FnMut() -> bool) {
    within(Duration::from_secs(PATIENCE), what, is_so);
}

/// The same, where it has less time.
#[track_caller]
pub(crate) fn within(patience: Duration, what: &str, mut is_so: impl FnMut() -> bool) {
    let answer = poll_for(patience, || is_so().then_some(()).ok_or(()));
    if answer.is_err() {
        timed_out(format_args!("not within {patience:?}: {what}"));
    }
}

/// Idles to limit the CPU use of a long run or a polling loop. No assertion may depend on it.
pub(crate) fn throttle(pause: Duration) {
    std::thread::sleep(pause);
}

/// Fails the test because a wait expired. `cargo xtask test` recognises the prefix and retries such a test once.
#[track_caller]
pub(crate) fn timed_out(what: impl std::fmt::Display) -> ! {
    panic!("timed out: {what}")
}
