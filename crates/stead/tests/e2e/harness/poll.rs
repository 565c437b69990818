//! Asking again and again, where no event tells: of an application, the kernel or a file.

use std::time::{Duration, Instant};

use super::TIMEOUT_SECS;

/// The pauses between two questions. Without any, a few who wait would take the processors from all who work.
const INITIAL_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(250);

/// Asks until there is an answer, for at most `timeout`; then the last refusal is told.
pub(crate) fn poll_for<T, E>(timeout: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let (deadline, mut delay) = (Instant::now() + timeout, INITIAL_BACKOFF);
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(delay),
            result => return result,
        }
        delay = MAX_BACKOFF.min(delay * 2);
    }
}

/// Asks until there is an answer. A refusal says what is wrong, for whoever reads the failure.
#[track_caller]
pub(crate) fn poll<T>(attempt: impl FnMut() -> Result<T, String>) -> T {
    match poll_for(Duration::from_secs(TIMEOUT_SECS), attempt) {
        Ok(result) => result,
        Err(error) => timed_out(format_args!("not within {TIMEOUT_SECS} s: {error}")),
    }
}

/// Asks until something is as it should be; `description` says so in words.
#[track_caller]
pub(crate) fn until(description: &str, condition: impl FnMut() -> bool) {
    within(Duration::from_secs(TIMEOUT_SECS), description, condition);
}

/// The same, where it has less time.
#[track_caller]
pub(crate) fn within(timeout: Duration, description: &str, mut condition: impl FnMut() -> bool) {
    let result = poll_for(timeout, || condition().then_some(()).ok_or(()));
    if result.is_err() {
        timed_out(format_args!("not within {timeout:?}: {description}"));
    }
}

/// Idles to limit the CPU use of a long run or a polling loop. No assertion may depend on it.
pub(crate) fn throttle(delay: Duration) {
    std::thread::sleep(delay);
}

/// Fails the test because a wait expired. `cargo xtask test` recognises the prefix and retries such a test once.
#[track_caller]
pub(crate) fn timed_out(description: impl std::fmt::Display) -> ! {
    panic!("timed out: {description}")
}
