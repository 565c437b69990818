//! Injects faults into watches: delays, duplicates and disconnects. Event order is preserved, as the API guarantees.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use apiserver::Body;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};
use http_body_util::BodyExt;
use serde::Deserialize;
use tokio::time::{Sleep, sleep};

use crate::faults::Fault;
use crate::process::Process;
use crate::sim::Sim;

/// The maximum lifetime of a watch chosen to be cut, in milliseconds.
const MAX_LIFETIME_MS: u64 = 120_000;
/// The maximum event delay, in milliseconds.
const MAX_LAG_MS: u64 = 30_000;
/// An effectively infinite duration.
const NEVER: Duration = Duration::from_secs(365 * 86_400);

/// The fields of a watch event that go into the trace.
#[derive(Deserialize)]
struct WatchEvent {
    #[serde(rename = "type")]
    event_type: String,
    object: Object,
}

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    resource_version: String,
}

struct FaultyWatch {
    sim: Arc<Sim>,
    process: Arc<Process>,
    resource: String,
    body: Body,
    /// The latest revision delivered on this watch.
    last_revision: u64,
    cut: Pin<Box<Sleep>>,
    is_closed: bool,
}

/// Wraps a watch response body with fault injection.
pub(crate) fn inject_faults(sim: Arc<Sim>, process: Arc<Process>, request: &str, body: Body) -> Body {
    let is_cut = process.faulty && sim.should_inject(Fault::WatchCut);
    let lifetime = if is_cut { sim.rng.millis(0, MAX_LIFETIME_MS) } else { NEVER };
    let path = request.split('?').next().unwrap_or_default();
    let resource = path.rsplit('/').next().unwrap_or_default().to_owned();
    let cut = Box::pin(sleep(lifetime));
    let watch = FaultyWatch { sim, process, resource, body, last_revision: 0, cut, is_closed: false };
    Body::stream(
        stream::unfold(watch, |mut watch| async move {
            let chunk = watch.next().await?;
            Some((chunk, watch))
        })
        .boxed(),
    )
}

impl FaultyWatch {
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        if self.is_closed {
            return None;
        }
        let frame = tokio::select! {
            biased;
            () = &mut self.cut => return self.end(None),
            frame = self.body.frame() => frame?,
        };
        let chunk = frame.ok()?.into_data().ok()?;
        self.check(&chunk);
        if !self.process.faulty {
            return Some(Ok(chunk));
        }
        if self.sim.should_inject(Fault::WatchDelayed) {
            let lag = self.sim.rng.millis(10, MAX_LAG_MS);
            self.sim.trace(&format!(
                "{}: the watch of {} is delayed by {} ms",
                self.process.name,
                self.resource,
                lag.as_millis()
            ));
            sleep(lag).await;
        } else {
            sleep(self.sim.rng.millis(0, 2)).await;
        }
        if self.sim.should_inject(Fault::WatchExpired) {
            self.is_closed = true;
            self.sim.trace(&format!("{}: the watch of {} expires", self.process.name, self.resource));
            return Some(Ok(Bytes::from_static(EXPIRED)));
        }
        if self.sim.should_inject(Fault::WatchCut) {
            return self.end(Some(chunk));
        }
        if self.sim.should_inject(Fault::EventRepeated) {
            return Some(Ok(with_last_line_twice(&chunk)));
        }
        Some(Ok(chunk))
    }

    /// Ends the watch cleanly, in the middle of a line, or with an error.
    fn end(&mut self, chunk: Option<Bytes>) -> Option<io::Result<Bytes>> {
        self.is_closed = true;
        self.sim.trace(&format!("{}: the watch of {} is cut", self.process.name, self.resource));
        match self.sim.rng.between(0, 2) {
            0 => None,
            1 => Some(Err(io::Error::new(io::ErrorKind::ConnectionReset, "simulated connection reset"))),
            _ => chunk.map(|chunk| Ok(chunk.slice(..chunk.len() / 2))),
        }
    }

    /// Checks that revisions never go backwards.
    fn check(&mut self, chunk: &[u8]) {
        for line in chunk.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            let Ok(line) = serde_json::from_slice::<WatchEvent>(line) else { continue };
            let (event_type, meta) = (line.event_type, line.object.metadata);
            self.sim.log().digest(format!("{event_type} {} {}", meta.name, meta.resource_version).as_bytes());
            let Ok(revision) = meta.resource_version.parse::<u64>() else { continue };
            let is_older = if event_type == "BOOKMARK" {
                revision < self.last_revision
            } else {
                revision <= self.last_revision
            };
            if is_older {
                let (resource, last_revision) = (&self.resource, self.last_revision);
                self.sim.fail(format!(
                    "a watch of {resource} delivered revision {revision} after {last_revision}"
                ));
            }
            self.last_revision = revision;
        }
    }
}

const EXPIRED: &[u8] = b"{\"type\":\"ERROR\",\"object\":{\"kind\":\"Status\",\"apiVersion\":\"v1\",\"metadata\":{},\"status\":\"Failure\",\"message\":\"too old resource version\",\"reason\":\"Expired\",\"code\":410}}\n";

fn with_last_line_twice(chunk: &Bytes) -> Bytes {
    let without_end = chunk.strip_suffix(b"\n").unwrap_or(chunk);
    let start = without_end.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let mut twice = BytesMut::from(&chunk[..]);
    twice.extend_from_slice(&chunk[start..]);
    twice.freeze()
}
