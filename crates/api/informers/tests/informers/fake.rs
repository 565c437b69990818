//! A scripted API server behind a real `kube::Client`.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use apimachinery::inject::Clock;
use bytes::Bytes;
use futures::channel::mpsc;
use futures::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::sync::mpsc as queue;

/// A request as the API sees it.
#[derive(Debug, PartialEq)]
pub(crate) struct RecordedRequest {
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) query: String,
    pub(crate) body: Value,
}

/// Returns the status code and body for a request that is not a watch.
type Handler = Arc<dyn Fn(&RecordedRequest) -> (u16, Value) + Send + Sync>;
type Lines = mpsc::UnboundedReceiver<Result<http_body::Frame<Bytes>, Infallible>>;

/// The test's handle to the fake server.
pub(crate) struct Fake {
    pub(crate) client: Client,
    /// All requests for pods, events and metrics, in order.
    pub(crate) requests: queue::UnboundedReceiver<RecordedRequest>,
    watches: Arc<Mutex<VecDeque<Lines>>>,
}

/// A pod watch, which ends normally on drop.
pub(crate) struct Watch(mpsc::UnboundedSender<Result<http_body::Frame<Bytes>, Infallible>>);

impl Watch {
    pub(crate) fn send(&self, kind: &str, object: &Value) {
        // API servers serialize `type` first.
        let line = format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n");
        self.0.unbounded_send(Ok(http_body::Frame::data(line.into()))).expect("a watch is open");
    }
}

impl Fake {
    pub(crate) fn new(handler: impl Fn(&RecordedRequest) -> (u16, Value) + Send + Sync + 'static) -> Self {
        let (sender, requests) = queue::unbounded_channel();
        let watches = Arc::new(Mutex::new(VecDeque::new()));
        let (handler, held): (Handler, _) = (Arc::new(handler), Arc::clone(&watches));
        let service = tower::service_fn(move |request: Request<Body>| {
            let (handler, held, sender) = (Arc::clone(&handler), Arc::clone(&held), sender.clone());
            async move { Ok::<_, Infallible>(respond(request, &handler, &held, &sender).await) }
        });
        Self { client: Client::new(service, "default"), requests, watches }
    }

    /// Returns a handle to the next pod watch. Without a handle, a watch stays open and silent.
    pub(crate) fn next_watch(&self) -> Watch {
        let (sender, lines) = mpsc::unbounded();
        self.watches.lock().expect("no panic").push_back(lines);
        Watch(sender)
    }

    /// Returns all further requests for pods or events, until every client is dropped.
    pub(crate) async fn rest(self) -> Vec<RecordedRequest> {
        let Self { client, mut requests, .. } = self;
        drop(client);
        let mut rest = Vec::new();
        while let Some(requests) = requests.recv().await {
            rest.push(requests);
        }
        rest
    }

    /// The next request about pods or events.
    pub(crate) async fn next(&mut self) -> RecordedRequest {
        self.requests.recv().await.expect("the API lives on")
    }
}

async fn respond(
    request: Request<Body>,
    handler: &Handler,
    watches: &Mutex<VecDeque<Lines>>,
    sender: &queue::UnboundedSender<RecordedRequest>,
) -> Response<UnsyncBoxBody<Bytes, Infallible>> {
    let (parts, body) = request.into_parts();
    let bytes = body.collect().await.expect("a body").to_bytes();
    let requested = RecordedRequest {
        method: parts.method.to_string(),
        path: parts.uri.path().to_owned(),
        query: parts.uri.query().unwrap_or_default().to_owned(),
        body: serde_json::from_slice(&bytes).unwrap_or_default(),
    };
    let interesting =
        ["/pods", "/events", "/finalize", "metrics.k8s.io"].iter().any(|part| requested.path.contains(part));
    if requested.query.contains("watch=true") {
        let watch = interesting.then(|| watches.lock().expect("no panic").pop_front()).flatten();
        let lines = match watch {
            Some(lines) => lines.boxed(),
            None => stream::pending().boxed(),
        };
        if interesting {
            let _ = sender.send(requested);
        }
        return Response::new(UnsyncBoxBody::new(StreamBody::new(lines)));
    }
    let (code, value) = match interesting {
        true => handler(&requested),
        // An older cluster lacks some kinds.
        false if requested.path.ends_with("/deviceclasses") => refusal(404, "NotFound"),
        false => (200, list(1, &[])),
    };
    if interesting {
        let _ = sender.send(requested);
    }
    let body = UnsyncBoxBody::new(Full::new(Bytes::from(value.to_string())));
    Response::builder().status(code).body(body).expect("a response")
}

/// The machine's clock.
pub(crate) fn clock() -> Clock {
    Clock::new(Timestamp::now)
}

/// A list as of `revision`.
pub(crate) fn list(revision: u64, items: &[Value]) -> Value {
    json!({"kind": "List", "metadata": {"resourceVersion": revision.to_string()}, "items": items})
}

/// Builds an error response.
pub(crate) fn refusal(code: u16, reason: &str) -> (u16, Value) {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": format!("no: {reason}"), "reason": reason, "code": code,
    });
    (code, status)
}

/// A pod as of `revision`.
pub(crate) fn pod(name: &str, revision: u64) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": name, "namespace": "default", "uid": format!("uid-{name}"),
            "resourceVersion": revision.to_string(),
        },
    })
}

/// An object as it came over the wire.
pub(crate) fn raw(object: &Value) -> Box<RawValue> {
    serde_json::value::to_raw_value(object).expect("JSON")
}
