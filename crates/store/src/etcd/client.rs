//! Asks whichever member answers. One that does not is left for the next one, and a call is tried again until
//! [`CALL_TIMEOUT`] ends: so long a request waits when etcd elects a new leader.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::endpoint::{Endpoints, Tls};
use super::grpc::{Code, Connection, ResponseStream, RpcError};
use super::wire::Message;

/// How long a call is tried.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a member may take to let us in.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member may take for an answer before another one is asked.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long to wait when no member is of use just now; each time twice as long, up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// The members, and the connection to the one that is asked now.
pub(super) struct Client {
    endpoints: Endpoints,
    tls: Option<Tls>,
    current: Mutex<ActiveMember>,
}

#[derive(Default)]
struct ActiveMember {
    /// Which member, modulo their number.
    index: usize,
    connection: Option<Connection>,
}

/// An answer, and whether an earlier attempt may have been carried out, too.
pub(super) struct Response {
    pub(super) message: Bytes,
    pub(super) was_retried: bool,
}

impl Client {
    pub(super) fn new(endpoints: Endpoints, tls: Option<Tls>) -> Self {
        Self { endpoints, tls, current: Mutex::default() }
    }

    /// Begins with the member that another client asks: that one answers.
    pub(super) async fn prefer_member_of(&self, other: &Self) {
        let index = other.current.lock().await.index;
        self.current.lock().await.index = index;
    }

    /// Where the members are, for messages.
    pub(super) fn describe_endpoints(&self) -> String {
        self.endpoints.to_string()
    }

    /// Asks until somebody answers.
    ///
    /// # Errors
    /// What etcd says against it, or, after [`CALL_TIMEOUT`], why nobody answers.
    pub(super) async fn call(&self, method: &str, message: &Message) -> Result<Response, RpcError> {
        self.call_sequence(&[(method, message)]).await
    }

    /// The same for several questions, which one member answers one after the other. The last answer counts.
    pub(super) async fn call_sequence(&self, requests: &[(&str, &Message)]) -> Result<Response, RpcError> {
        let (deadline, mut backoff, mut was_retried) =
            (Instant::now() + CALL_TIMEOUT, INITIAL_BACKOFF, false);
        for attempt in 1.. {
            let (index, failure) = match self.connection().await {
                Ok((index, connection)) => {
                    match with_timeout(ATTEMPT_TIMEOUT, send_sequence(&connection, requests)).await {
                        Ok(message) => return Ok(Response { message, was_retried }),
                        Err(failure) if failure.code != Code::Unavailable => return Err(failure),
                        Err(failure) => {
                            was_retried = true;
                            (index, failure)
                        }
                    }
                }
                Err(failed) => failed,
            };
            self.fail_over_from(index).await;
            if Instant::now() + backoff > deadline {
                return Err(failure);
            }
            if attempt % self.endpoints.current().len() == 0 {
                sleep(backoff).await;
                backoff = (backoff * 2).min(MAX_BACKOFF);
            }
        }
        unreachable!("the last attempt returns")
    }

    /// Opens a call that goes on answering, at the member that is asked now.
    pub(super) async fn open(&self, method: &str, message: &Message) -> Result<ResponseStream, RpcError> {
        let (index, connection) = match self.connection().await {
            Ok(connected) => connected,
            Err((index, failure)) => {
                self.fail_over_from(index).await;
                return Err(failure);
            }
        };
        let opened = with_timeout(ATTEMPT_TIMEOUT, connection.open(method, message)).await;
        if opened.is_err() {
            self.fail_over_from(index).await;
        }
        opened
    }

    /// Asks every member once: some things each must do for itself.
    pub(super) async fn call_each(
        &self,
        method: &str,
        message: &Message,
        limit: Duration,
    ) -> Result<(), RpcError> {
        for endpoint in self.endpoints.current().iter() {
            let connection = endpoint.connect(self.tls.as_ref()).await.map_err(RpcError::unavailable)?;
            with_timeout(limit, connection.call(method, message)).await?;
        }
        Ok(())
    }

    /// Leaves the member that is asked now, for one that tells more.
    pub(super) async fn fail_over(&self) {
        let index = self.current.lock().await.index;
        self.fail_over_from(index).await;
    }

    async fn connection(&self) -> Result<(usize, Connection), (usize, RpcError)> {
        let mut current = self.current.lock().await;
        let index = current.index;
        if let Some(connection) = &current.connection {
            return Ok((index, connection.clone()));
        }
        let endpoints = self.endpoints.current();
        let endpoint = &endpoints[index % endpoints.len()];
        let connecting = async { endpoint.connect(self.tls.as_ref()).await.map_err(RpcError::unavailable) };
        let connection =
            with_timeout(CONNECT_TIMEOUT, connecting).await.map_err(|failure| (index, failure))?;
        current.connection = Some(connection.clone());
        Ok((index, connection))
    }

    /// The next member's turn, unless it is already.
    async fn fail_over_from(&self, index: usize) {
        let mut current = self.current.lock().await;
        if current.index == index {
            *current = ActiveMember { index: index + 1, connection: None };
        }
    }
}

async fn send_sequence(connection: &Connection, requests: &[(&str, &Message)]) -> Result<Bytes, RpcError> {
    let mut response = Bytes::new();
    for (method, message) in requests {
        response = connection.call(method, message).await?;
    }
    Ok(response)
}

async fn with_timeout<T>(
    limit: Duration,
    response: impl Future<Output = Result<T, RpcError>>,
) -> Result<T, RpcError> {
    timeout(limit, response).await.unwrap_or_else(|_| Err(RpcError::unavailable("it does not answer")))
}
