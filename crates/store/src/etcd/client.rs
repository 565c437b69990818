//! Asks whichever member answers. One that does not is left for the next one, and a call is tried again until
//! [`PATIENCE`] ends: so long a request waits when etcd elects a new leader.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::endpoint::{Endpoints, Tls};
use super::grpc::{Answers, Code, Connection, Failure};
use super::wire::Message;

/// How long a call is tried.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// How long a member may take to let us in.
const CONNECTS_WITHIN: Duration = Duration::from_secs(2);
/// How long a member may take for an answer before another one is asked.
const ANSWERS_WITHIN: Duration = Duration::from_secs(4);
/// How long to wait when no member is of use just now; each time twice as long, up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// The members, and the connection to the one that is asked now.
pub(super) struct Client {
    endpoints: Endpoints,
    tls: Option<Tls>,
    current: Mutex<Current>,
}

#[derive(Default)]
struct Current {
    /// Which member, modulo their number.
    turn: usize,
    connection: Option<Connection>,
}

/// An answer, and whether an earlier attempt may have been carried out, too.
pub(super) struct Answer {
    pub(super) message: Bytes,
    pub(super) is_repeated: bool,
}

impl Client {
    pub(super) fn new(endpoints: Endpoints, tls: Option<Tls>) -> Self {
        Self { endpoints, tls, current: Mutex::default() }
    }

    /// Begins with the member that another client asks: that one answers.
    pub(super) async fn begin_like(&self, other: &Self) {
        let turn = other.current.lock().await.turn;
        self.current.lock().await.turn = turn;
    }

    /// Where the members are, for messages.
    pub(super) fn places(&self) -> String {
        self.endpoints.to_string()
    }

    /// Asks until somebody answers.
    ///
    /// # Errors
    /// What etcd says against it, or, after [`PATIENCE`], why nobody answers.
    pub(super) async fn ask(&self, method: &str, message: &Message) -> Result<Answer, Failure> {
        self.ask_in_turn(&[(method, message)]).await
    }

    /// The same for several questions, which one member answers one after the other. The last answer counts.
    pub(super) async fn ask_in_turn(&self, questions: &[(&str, &Message)]) -> Result<Answer, Failure> {
        let (late, mut pause, mut is_repeated) = (Instant::now() + PATIENCE, FIRST_PAUSE, false);
        for attempt in 1.. {
            let (turn, failure) = match self.connection().await {
                Ok((turn, connection)) => {
                    match within(ANSWERS_WITHIN, call_in_turn(&connection, questions)).await {
                        Ok(message) => return Ok(Answer { message, is_repeated }),
                        Err(failure) if failure.code != Code::Unavailable => return Err(failure),
                        Err(failure) => {
                            is_repeated = true;
                            (turn, failure)
                        }
                    }
                }
                Err(failed) => failed,
            };
            self.leave(turn).await;
            if Instant::now() + pause > late {
                return Err(failure);
            }
            if attempt % self.endpoints.now().len() == 0 {
                sleep(pause).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
        unreachable!("the last attempt returns")
    }

    /// Opens a call that goes on answering, at the member that is asked now.
    pub(super) async fn open(&self, method: &str, message: &Message) -> Result<Answers, Failure> {
        let (turn, connection) = match self.connection().await {
            Ok(there) => there,
            Err((turn, failure)) => {
                self.leave(turn).await;
                return Err(failure);
            }
        };
        let opened = within(ANSWERS_WITHIN, connection.open(method, message)).await;
        if opened.is_err() {
            self.leave(turn).await;
        }
        opened
    }

    /// Asks every member once: some things each must do for itself.
    pub(super) async fn ask_each(
        &self,
        method: &str,
        message: &Message,
        patience: Duration,
    ) -> Result<(), Failure> {
        for endpoint in self.endpoints.now().iter() {
            let connection = endpoint.connect(self.tls.as_ref()).await.map_err(Failure::unavailable)?;
            within(patience, connection.call(method, message)).await?;
        }
        Ok(())
    }

    /// Leaves the member that is asked now, for one that tells more.
    pub(super) async fn leave_current(&self) {
        let turn = self.current.lock().await.turn;
        self.leave(turn).await;
    }

    async fn connection(&self) -> Result<(usize, Connection), (usize, Failure)> {
        let mut current = self.current.lock().await;
        let turn = current.turn;
        if let Some(connection) = &current.connection {
            return Ok((turn, connection.clone()));
        }
        let endpoints = self.endpoints.now();
        let endpoint = &endpoints[turn % endpoints.len()];
        let connecting = async { endpoint.connect(self.tls.as_ref()).await.map_err(Failure::unavailable) };
        let connection = within(CONNECTS_WITHIN, connecting).await.map_err(|failure| (turn, failure))?;
        current.connection = Some(connection.clone());
        Ok((turn, connection))
    }

    /// The next member's turn, unless it is already.
    async fn leave(&self, turn: usize) {
        let mut current = self.current.lock().await;
        if current.turn == turn {
            *current = Current { turn: turn + 1, connection: None };
        }
    }
}

async fn call_in_turn(connection: &Connection, questions: &[(&str, &Message)]) -> Result<Bytes, Failure> {
    let mut answer = Bytes::new();
    for (method, message) in questions {
        answer = connection.call(method, message).await?;
    }
    Ok(answer)
}

async fn within<T>(
    patience: Duration,
    answer: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    timeout(patience, answer).await.unwrap_or_else(|_| Err(Failure::unavailable("it does not answer")))
}
