//! Overlaps a wait with the probe of a lost machine that follows it.
//!
//! **Invariant: the last probe runs in full, has the final targets, and ends after the wait.** A decision therefore
//! rests on observations that are as recent as if the probe had only started after the wait.

use std::pin::pin;

/// Awaits `wait`, which yields a value and the targets, and probes those targets. Meanwhile it repeatedly probes the
/// targets that `expected` yields after a pause. A probe of the right ones that outlasts the wait is the last.
///
/// Returns the value, and the result of each probe of the final targets.
///
/// # Errors
///
/// Returns the error of `wait`.
pub async fn probe_during<V, T: Clone + PartialEq, E, X: Future<Output = Option<T>>, P: Future>(
    wait: impl Future<Output = Result<(V, T), E>>,
    expected: impl Fn() -> X,
    probe: impl Fn(T) -> P,
) -> Result<(V, Vec<P::Output>), E> {
    let mut wait = pin!(wait);
    let mut earlier = Vec::new();
    let ((value, targets), last) = loop {
        let guess = tokio::select! {
            biased;
            ended = &mut wait => break (ended?, None),
            guess = expected() => guess,
        };
        let Some(guess) = guess else { continue };
        let mut running = pin!(probe(guess.clone()));
        tokio::select! {
            biased;
            result = &mut running => earlier.push((guess, result)),
            ended = &mut wait => {
                let (value, targets) = ended?;
                let last = if targets == guess { Some(running.await) } else { None };
                break ((value, targets), last);
            }
        }
    };
    earlier.retain(|(probed, _)| *probed == targets);
    let last = match last {
        Some(last) => last,
        None => probe(targets).await,
    };
    Ok((value, earlier.into_iter().map(|(_, result)| result).chain([last]).collect()))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::task::{Context, Poll, Waker};

    use futures::future::poll_fn;

    use super::*;

    const PROBE_TICKS: u32 = 3;

    /// Returns the start and the end of each probe that counts. The wait yields the target `a` at tick 10.
    fn check(pause: u32, expected: Option<char>) -> Vec<(u32, u32)> {
        let now = &Cell::new(0);
        let until = |tick| poll_fn(move |_| if now.get() >= tick { Poll::Ready(()) } else { Poll::Pending });
        let wait = async {
            until(10).await;
            Ok::<_, ()>(((), 'a'))
        };
        let expected = || async move {
            until(now.get() + pause).await;
            expected
        };
        let probe = |target| async move {
            let started = now.get();
            until(started + PROBE_TICKS).await;
            (target, started, now.get())
        };
        let mut running = pin!(probe_during(wait, expected, probe));
        loop {
            if let Poll::Ready(result) = running.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                let ((), probes) = result.unwrap();
                assert!(probes.iter().all(|(target, ..)| *target == 'a'));
                return probes.into_iter().map(|(_, started, ended)| (started, ended)).collect();
            }
            now.set(now.get() + 1);
        }
    }

    #[test]
    fn probe_that_outlasts_the_wait_is_not_repeated() {
        assert_eq!(check(8, Some('a')), [(8, 11)]);
    }

    #[test]
    fn probe_that_ends_during_the_wait_is_repeated_and_still_counts() {
        assert_eq!(check(1, Some('a')), [(1, 4), (5, 8), (9, 12)]);
        assert_eq!(check(2, Some('a')), [(2, 5), (7, 10), (10, 13)]);
    }

    #[test]
    fn probe_follows_the_wait_unless_its_targets_were_known_before() {
        for (pause, expected) in [(2, Some('b')), (8, Some('b')), (2, None), (20, Some('a'))] {
            assert_eq!(check(pause, expected), [(10, 13)], "{pause} {expected:?}");
        }
    }
}
