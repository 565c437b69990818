//! Who has said something last over a connection that is passed on. What it is cannot be read, since it is encrypted:
//! a client that has had the last word waits for an answer.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

/// So long after a connection began, the server's words may be no answer: TLS's session tickets and HTTP/2's settings
/// cross the first question.
const OPENING: Duration = Duration::from_secs(2);
/// After so much silence an answer is complete, and the client has not gone on with its next question.
const PAUSE: Duration = Duration::from_millis(100);
/// Clients who ask without a pause get this one in the end.
const SHORT_PAUSE: Duration = Duration::from_millis(5);
const IN_THE_END: Duration = Duration::from_secs(1);
/// Who speaks for so long gives no answer: it is a watch, or a log.
const SPEECH: Duration = Duration::from_secs(1);
/// How often it is looked at once the server is to stop.
const LOOK_AGAIN: Duration = Duration::from_millis(2);

/// See the module.
pub(super) struct LastWord {
    word: Mutex<Word>,
    began: Instant,
}

#[derive(Clone, Copy)]
struct Word {
    side: Side,
    /// When that side began to speak.
    since: Instant,
    /// When it said something last.
    at: Instant,
    /// When the server last sent data.
    server_at: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Client,
    Server,
}

impl Default for LastWord {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            word: Mutex::new(Word { side: Side::Client, since: now, at: now, server_at: now }),
            began: now,
        }
    }
}

impl LastWord {
    fn lock(&self) -> MutexGuard<'_, Word> {
        self.word.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, side: Side) {
        let (mut last, now) = (self.lock(), Instant::now());
        let since = if last.side == side { last.since } else { now };
        let server_at = if side == Side::Server { now } else { last.server_at };
        *last = Word { side, since, at: now, server_at };
    }

    /// Returns the time since the server last sent data.
    pub(super) fn server_silence(&self) -> Duration {
        self.lock().server_at.elapsed()
    }

    /// Both ends, heard from now on.
    pub(super) fn listen<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        client: T,
        server: T,
    ) -> [impl AsyncRead + AsyncWrite + Unpin; 2] {
        let hear = move |side| move |_: &[u8]| self.note(side);
        [InspectReader::new(client, hear(Side::Client)), InspectReader::new(server, hear(Side::Server))]
    }

    /// Waits until `stop`, and then until nobody waits for an answer.
    pub(super) async fn answers_all(&self, stop: &CancellationToken) {
        stop.cancelled().await;
        let told = Instant::now();
        sleep_until(self.began + OPENING).await;
        loop {
            let Word { side, since, at, .. } = *self.lock();
            let pause = if told.elapsed() < IN_THE_END { PAUSE } else { SHORT_PAUSE };
            if side == Side::Server && (at.elapsed() >= pause || since.elapsed() >= SPEECH) {
                return;
            }
            sleep(LOOK_AGAIN).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional, duplex};

    use super::*;

    /// What a client hears whose server is told to stop, and whose leader says `at_once`, and later its answer.
    async fn heard(last: LastWord, at_once: &str) -> String {
        let ((mut client, near), (far, mut leader)) = (duplex(64), duplex(64));
        let stop = CancellationToken::new();
        let [mut near, mut far] = last.listen(near, far);
        client.write_all(b"question").await.unwrap();
        let passing = async {
            tokio::select! {
                biased;
                _ = copy_bidirectional(&mut near, &mut far) => panic!("nobody ends"),
                () = last.answers_all(&stop) => {}
            }
        };
        let answering = async {
            leader.read_exact(&mut [0; 8]).await.unwrap();
            stop.cancel();
            leader.write_all(at_once.as_bytes()).await.unwrap();
            sleep(2 * PAUSE).await;
            leader.write_all(b"answer").await.unwrap();
        };
        tokio::join!(passing, answering);
        drop((near, far));
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn who_has_asked_is_answered_before_a_server_stops() {
        let old = LastWord { began: Instant::now() - OPENING, ..LastWord::default() };
        assert_eq!(heard(old, "").await, "answer");
    }

    #[tokio::test]
    async fn what_a_server_says_to_every_new_connection_is_not_taken_for_the_answer() {
        assert_eq!(heard(LastWord::default(), "ticket ").await, "ticket answer");
    }
}
