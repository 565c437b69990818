//! The time in which one server leads: it is renewed with every beat, and ends by the leader's own clock.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::{BEAT, PAUSE, Server, TERM};
use crate::Error;
use crate::etcd::client::Client;
use crate::etcd::messages::{Done, TXN, Txn};

/// How long a leader that reaches nobody goes on trying: etcd gets another leader within two seconds, and then all is
/// as before. Reads wait meanwhile.
const GIVES_UP_AFTER: Duration = Duration::from_secs(5);
/// A beat without an answer is said once more after so long. While etcd changes its leader, as it does when a server
/// is stopped, it drops writes without a word: waiting for them would use up most of the others' patience.
const REPEATED_AFTER: Duration = Duration::from_millis(150);

/// Whoever has it leads, until it is [over](Self::over). Dropped, it ends, and the others take some seconds to notice.
pub struct Term {
    server: Arc<Server>,
    validity: Validity,
    beating: JoinHandle<()>,
}

/// Until when a leader may answer, for those who answer.
#[derive(Clone)]
pub(in crate::etcd) struct Validity {
    /// What the leader's key holds.
    text: Arc<str>,
    /// `None` once it is over.
    until: Arc<watch::Sender<Option<Instant>>>,
}

impl Term {
    /// It was taken by a write that `began` then.
    pub(super) fn begin(server: Arc<Server>, text: String, began: Instant) -> Self {
        let (until, _) = watch::channel(Some(began + TERM));
        let validity = Validity { text: text.into(), until: Arc::new(until) };
        let beating = tokio::spawn(beat(Arc::clone(&server), validity.clone()));
        Self { server, validity, beating }
    }

    /// Waits until another server leads, or may for all that this one can tell: it must not answer any more.
    pub fn over(&self) -> impl Future<Output = ()> + Send + use<> {
        self.validity.clone().over()
    }

    /// Ends it, so that another server leads at once.
    pub async fn resign(self) {
        self.beating.abort();
        self.validity.end();
        let leader = &self.server.names.leader;
        let txn = Txn::default().expect_value(leader, self.validity.text.as_bytes()).delete(leader, "");
        // Without an answer the others wait as after a crash.
        let _ = self.server.ask(TXN, &txn.message()).await;
    }

    pub(in crate::etcd) fn validity(&self) -> Validity {
        self.validity.clone()
    }

    pub(in crate::etcd) fn client(&self) -> &Client {
        &self.server.client
    }
}

impl Drop for Term {
    fn drop(&mut self) {
        self.beating.abort();
        self.validity.end();
    }
}

impl Validity {
    pub(in crate::etcd) fn text(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Whether what was read just now was the newest.
    pub(in crate::etcd) fn is_sure(&self) -> bool {
        self.until.borrow().is_some_and(|until| Instant::now() < until)
    }

    /// Waits until it is, again.
    ///
    /// # Errors
    /// When it will not be.
    pub(in crate::etcd) async fn sure(&self) -> Result<(), Error> {
        let mut until = self.until.subscribe();
        let sure = until.wait_for(|until| until.is_none_or(|until| Instant::now() < until)).await;
        match sure.as_deref() {
            Ok(Some(_)) => Ok(()),
            _ => Err(Error::NotLeading),
        }
    }

    pub(in crate::etcd) async fn over(self) {
        let _ = self.until.subscribe().wait_for(Option::is_none).await;
    }

    /// What is over stays so.
    fn renew(&self, next: Instant) {
        self.until.send_if_modified(|until| until.as_mut().map(|until| *until = next).is_some());
    }

    fn end(&self) {
        self.until.send_replace(None);
    }
}

/// Says that the leader is there, until it is not.
async fn beat(server: Arc<Server>, validity: Validity) {
    let leader = &server.names.leader;
    let txn = Txn::default().expect_value(leader, validity.text()).put(leader, validity.text()).message();
    let mut last = Instant::now();
    loop {
        sleep(BEAT.saturating_sub(last.elapsed())).await;
        let began = Instant::now();
        let answer = server.soon(repeated(|| server.client.ask(TXN, &txn))).await;
        match answer.map(|answer| Done::read(answer.message).succeeded) {
            Ok(true) => {
                last = began;
                validity.renew(began + TERM);
            }
            Ok(false) => break,
            Err(failure) if last.elapsed() > GIVES_UP_AFTER => {
                tracing::warn!("this server leads no more, since it does not reach etcd: {failure}");
                break;
            }
            Err(_) => sleep(PAUSE).await,
        }
    }
    validity.end();
}

/// Whichever answer comes first, to a question that is asked again after [`REPEATED_AFTER`].
async fn repeated<F: Future>(ask: impl Fn() -> F) -> F::Output {
    let again = async {
        sleep(REPEATED_AFTER).await;
        ask().await
    };
    tokio::select! {
        biased;
        answer = ask() => answer,
        answer = again => answer,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// When the answer is there and how many questions there were, if answers take so many milliseconds.
    async fn answered(takes: [u64; 2]) -> (Duration, usize) {
        let (asked, began) = (Cell::new(0), Instant::now());
        repeated(|| sleep(Duration::from_millis(takes[asked.replace(asked.get() + 1)]))).await;
        (began.elapsed(), asked.get())
    }

    #[tokio::test(start_paused = true)]
    async fn a_beat_that_is_dropped_is_repeated_and_one_that_is_slow_still_counts() {
        let ms = Duration::from_millis;
        assert_eq!(answered([10, 10]).await, (ms(10), 1));
        assert_eq!(answered([60_000, 10]).await, (REPEATED_AFTER + ms(10), 2));
        assert_eq!(answered([400, 400]).await, (ms(400), 2));
    }
}
