//! An etcd client that fails over between members. A call is retried until [`CALL_TIMEOUT`] expires, which covers an
//! etcd leader election.

use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::endpoint::{Endpoint, Endpoints, Tls};
use super::grpc::{Code, Connection, ResponseStream, RpcError, with_timeout};
use super::proto::Rpc;

/// The total timeout of a call, including retries.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for connecting to a member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time without progress on a response after which the next member is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// The backoff after all members have failed.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// The members' endpoints and the connection to the active one.
pub(super) struct Client {
    endpoints: Endpoints,
    tls: Option<Tls>,
    current: Mutex<ActiveMember>,
}

#[derive(Default)]
struct ActiveMember {
    /// The index of the member, modulo the number of members.
    index: usize,
    connection: Option<Connection>,
}

/// A response, and whether an earlier attempt may also have been applied.
pub(super) struct Response<T> {
    pub(super) message: T,
    pub(super) was_retried: bool,
}

impl Client {
    pub(super) fn new(endpoints: Endpoints, tls: Option<Tls>) -> Self {
        Self { endpoints, tls, current: Mutex::default() }
    }

    /// Returns a client that uses only `member`.
    pub(super) fn for_member(&self, member: Endpoint) -> Self {
        Self::new(vec![member].into(), self.tls.clone())
    }

    pub(super) fn endpoints(&self) -> Arc<[Endpoint]> {
        self.endpoints.current()
    }

    /// Makes `member` the active one. Returns whether that is a change.
    pub(super) async fn select_member(&self, member: &Endpoint) -> bool {
        let mut current = self.current.lock().await;
        let endpoints = self.endpoints.current();
        let mut indices = (current.index..).take(endpoints.len());
        let index = indices.find(|index| endpoints[index % endpoints.len()] == *member);
        let Some(index) = index.filter(|index| *index != current.index) else { return false };
        *current = ActiveMember { index, connection: None };
        true
    }

    /// Sends a small request to the active member, without retries.
    pub(super) async fn call_once<R: Rpc>(&self, message: &R) -> Result<R::Response, RpcError> {
        let (index, connection) = self.connection().await.map_err(|(_, failure)| failure)?;
        let response = with_timeout(ATTEMPT_TIMEOUT, connection.call(message, ATTEMPT_TIMEOUT)).await;
        if response.is_err() {
            self.fail_over_from(index).await;
        }
        response
    }

    /// Formats the endpoints for messages.
    pub(super) fn describe_endpoints(&self) -> String {
        self.endpoints.to_string()
    }

    /// Sends a request, retrying until a member responds.
    ///
    /// # Errors
    ///
    /// Returns etcd's error, or the last connection error after [`CALL_TIMEOUT`].
    pub(super) async fn call<R: Rpc>(&self, message: &R) -> Result<Response<R::Response>, RpcError> {
        self.retry(|connection| async move { connection.call(message, ATTEMPT_TIMEOUT).await }).await
    }

    /// Sends `first` and then `message` to the same member, with retries.
    pub(super) async fn call_after<R: Rpc>(
        &self,
        first: &impl Rpc,
        message: &R,
    ) -> Result<Response<R::Response>, RpcError> {
        let send = |connection: Connection| async move {
            connection.call(first, ATTEMPT_TIMEOUT).await?;
            connection.call(message, ATTEMPT_TIMEOUT).await
        };
        self.retry(send).await
    }

    async fn retry<T, F: Future<Output = Result<T, RpcError>>>(
        &self,
        send: impl Fn(Connection) -> F,
    ) -> Result<Response<T>, RpcError> {
        let (deadline, mut backoff, mut was_retried) = (Instant::now() + CALL_TIMEOUT, BACKOFF, false);
        for attempt in 1.. {
            let (index, failure) = match self.connection().await {
                Ok((index, connection)) => match send(connection).await {
                    Ok(message) => return Ok(Response { message, was_retried }),
                    Err(failure) if failure.code != Code::Unavailable => return Err(failure),
                    Err(failure) => {
                        was_retried = true;
                        (index, failure)
                    }
                },
                Err(failed) => failed,
            };
            self.fail_over_from(index).await;
            if Instant::now() + backoff.peek() > deadline {
                return Err(failure);
            }
            if attempt % self.endpoints.current().len() == 0 {
                sleep(backoff.next_delay()).await;
            }
        }
        unreachable!("the last attempt returns")
    }

    /// Opens a streaming call on the active member.
    pub(super) async fn open<R: Rpc>(&self, message: &R) -> Result<ResponseStream<R::Response>, RpcError> {
        let (index, connection) = match self.connection().await {
            Ok(connected) => connected,
            Err((index, failure)) => {
                self.fail_over_from(index).await;
                return Err(failure);
            }
        };
        let opened = with_timeout(ATTEMPT_TIMEOUT, connection.open(message)).await;
        if opened.is_err() {
            self.fail_over_from(index).await;
        }
        opened
    }

    /// Sends a request to every member once, for per-member operations. Members that are down and learners are
    /// skipped, but at least one member must succeed.
    pub(super) async fn call_each<R: Rpc>(&self, message: &R, limit: Duration) -> Result<(), RpcError> {
        let mut outcome = Err(RpcError::unavailable("there are no members"));
        for endpoint in self.endpoints.current().iter() {
            match self.call_member(endpoint, message, limit).await {
                Err(failure) if failure.code != Code::Unavailable => return Err(failure),
                result => outcome = outcome.or(result.map(drop)),
            }
        }
        outcome
    }

    /// Sends a request to one member, without retries.
    pub(super) async fn call_member<R: Rpc>(
        &self,
        endpoint: &Endpoint,
        message: &R,
        limit: Duration,
    ) -> Result<R::Response, RpcError> {
        let connecting = async { endpoint.connect(self.tls.as_ref()).await.map_err(RpcError::unavailable) };
        with_timeout(CONNECT_TIMEOUT, connecting).await?.call(message, limit).await
    }

    /// Switches from the active member to the next.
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

    /// Advances past the member at `index`, unless another call already has.
    async fn fail_over_from(&self, index: usize) {
        let mut current = self.current.lock().await;
        if current.index == index {
            *current = ActiveMember { index: index + 1, connection: None };
        }
    }
}
