//! The simulated network between a client and the API server. It rejects, delays and drops requests.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use apimachinery::status::Status;
use apiserver::{ApiServer, Body, UserInfo};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use serde_json::Value;
use tokio::time::sleep;
use tower::Service;

use crate::faults::Fault;
use crate::process::Process;
use crate::sim::Sim;
use crate::watch;

/// The interval at which the user retries while the API server is down.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

type ApiResponse = Response<Body>;

/// The simulated outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    Delivered,
    Rejected(u16),
    RequestLost,
    ResponseLost,
    CrashBefore,
    CrashAfter,
}

/// The API transport of one user in one process.
#[derive(Clone)]
pub(crate) struct FaultyTransport {
    sim: Arc<Sim>,
    process: Arc<Process>,
    user: UserInfo,
}

impl FaultyTransport {
    pub(crate) fn new(sim: Arc<Sim>, process: Arc<Process>, user: UserInfo) -> Self {
        Self { sim, process, user }
    }

    fn pick_delivery(&self, method: &Method) -> Delivery {
        let sim = &self.sim;
        if !self.process.faulty {
            return Delivery::Delivered;
        }
        let is_write = *method != Method::GET;
        if is_write && self.process.crash_fault.is_some_and(|fault| sim.should_inject(fault)) {
            return if sim.rng.with_probability(500) { Delivery::CrashBefore } else { Delivery::CrashAfter };
        }
        if sim.should_inject(Fault::Refused) {
            return Delivery::Rejected(sim.rng.pick(&[429, 500, 503]).copied().unwrap_or(500));
        }
        if is_write && sim.should_inject(Fault::Conflicted) {
            return Delivery::Rejected(409);
        }
        if sim.should_inject(Fault::RequestLost) {
            return Delivery::RequestLost;
        }
        if is_write && sim.should_inject(Fault::AnswerLost) {
            return Delivery::ResponseLost;
        }
        Delivery::Delivered
    }

    fn delay(&self) -> Duration {
        let late = self.process.faulty && self.sim.should_inject(Fault::Late);
        if late { self.sim.rng.millis(100, 30_000) } else { self.sim.rng.millis(0, 3) }
    }

    /// Returns the API server that this process reaches, if any. The simulated user waits until there is one.
    async fn reach_api(&self) -> Option<ApiServer> {
        loop {
            let api = self.sim.api_for(&self.process);
            if api.is_some() || self.process.faulty {
                return api;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Delivers a request and returns the response, injecting faults.
    async fn round_trip(self, request: Request<kube::client::Body>) -> io::Result<ApiResponse> {
        let (parts, body) = request.into_parts();
        let bytes = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
        let delivery = self.pick_delivery(&parts.method);
        let label = format!("{} {} {}", self.process.name, parts.method, parts.uri);
        let is_watch = parts.uri.query().is_some_and(|query| query.contains("watch=true"));
        let is_write = parts.method != Method::GET;
        sleep(self.delay()).await;
        match delivery {
            Delivery::Rejected(code) => {
                self.sim.trace(&format!("{label}: refused with {code}"));
                return Ok(error_response(code));
            }
            Delivery::RequestLost => {
                self.sim.trace(&format!("{label}: lost"));
                return Err(connection_reset());
            }
            Delivery::CrashBefore => {
                self.sim.trace(&format!("{label}: {} dies before it is sent", self.process.name));
                self.process.die();
                return Err(connection_reset());
            }
            _ => {}
        }
        let request = Request::from_parts(parts, Full::new(bytes.clone()));
        let Some(api) = self.reach_api().await else {
            self.sim.trace(&format!("{label}: the API server is down"));
            return Err(connection_reset());
        };
        let mut service = api.service(self.user.clone());
        let response = service.call(request).await.unwrap_or_else(|never: Infallible| match never {});
        self.trace(&label, &bytes, &response);
        if is_watch && response.status().is_success() {
            return Ok(response.map(|body| watch::inject_faults(self.sim, self.process, &label, body)));
        }
        let response = collect_body(response).await;
        if delivery == Delivery::CrashAfter {
            self.sim.trace(&format!("{} dies after {label}", self.process.name));
            self.process.die();
        }
        sleep(self.delay()).await;
        if delivery == Delivery::ResponseLost {
            self.sim.trace(&format!("{label}: response lost"));
            return if self.sim.rng.with_probability(500) {
                Err(connection_reset())
            } else {
                Ok(error_response(500))
            };
        }
        if is_write && response.status().is_success() {
            self.process.record_response(&serde_json::from_slice(response.body()).unwrap_or(Value::Null));
        }
        Ok(response.map(Body::full))
    }

    fn trace(&self, label: &str, bytes: &[u8], response: &ApiResponse) {
        let mut log = self.sim.log();
        log.requests += 1;
        log.digest(bytes);
        drop(log);
        let line = format!("{label}: {}", response.status().as_u16());
        // Reads and lease renewals would flood the trace, so only hash them.
        if label.contains(" GET ") || label.contains("/leases") {
            self.sim.log().digest(line.as_bytes());
        } else {
            self.sim.trace(&line);
        }
    }
}

impl Service<Request<kube::client::Body>> for FaultyTransport {
    type Response = ApiResponse;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<ApiResponse>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<kube::client::Body>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            let (sim, process) = (Arc::clone(&this.sim), Arc::clone(&this.process));
            if process.is_dead() {
                return pending().await;
            }
            // Spawn a task, so that the request arrives even if the client crashes.
            let result = tokio::spawn(this.round_trip(request)).await;
            if let Err(panic) = &result {
                sim.fail(format!("the API server panicked on a request from {}: {panic}", process.name));
            }
            if process.is_dead() {
                return pending().await;
            }
            result.unwrap_or_else(|_| Err(connection_reset()))
        })
    }
}

async fn collect_body(response: ApiResponse) -> Response<Bytes> {
    let (parts, body) = response.into_parts();
    let bytes = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    Response::from_parts(parts, bytes)
}

fn connection_reset() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "simulated connection reset")
}

fn error_response(code: u16) -> ApiResponse {
    let reason = match code {
        409 => "Conflict",
        429 => "TooManyRequests",
        503 => "ServiceUnavailable",
        _ => "InternalError",
    };
    let status = Status::new(code, reason, "simulated network fault");
    let mut response = Response::new(Body::full(status.to_json().to_string()));
    *response.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    response
}
