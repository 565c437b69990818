//! Copies the tracker's alerts and the status of receivers to the API.

use std::time::Duration;

use backoff::Backoff;
use http::Method;
use informers::{Part, collection_path, object_path, send_json};
use plan_core::World;
use plan_core::identity::object_ref;
use plan_core::objects::{annotation, is_terminating, name, namespace, uid};
use plan_core::world::to_value;
use planner::alert::Alert;
use serde_json::{Value, json};
use storage_plan::backup::API_VERSION;

use crate::context::Context;
use crate::tracker::COVERED_BY;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

/// A method, a path and a body.
type Write = (Method, String, Value);

pub(crate) async fn run(cx: &Context) {
    let (mut changed, mut backoff, mut has_warned) = (cx.changed.subscribe(), BACKOFF, false);
    loop {
        match flush(cx).await {
            Ok(()) => {
                (backoff, has_warned) = (BACKOFF, false);
                // The channel stays open, because the context has a sender.
                let _ = changed.changed().await;
            }
            Err(error) => {
                if backoff.peek() == BACKOFF.max_delay() && !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!("cannot record alerts, so a restart may repeat notifications: {error}");
                }
                let _ = tokio::time::timeout(backoff.next_delay(), changed.changed()).await;
            }
        }
    }
}

/// Attempts all outstanding writes, and returns the last error.
pub(crate) async fn flush(cx: &Context) -> kube::Result<()> {
    let mut result = Ok(());
    for (method, path, body) in outstanding(cx) {
        let is_deletion = method == Method::DELETE;
        match send_json(&cx.client, method, &path, &body).await {
            Ok(_) if is_deletion => {}
            Ok(object) => cx
                .informers
                .observe(&serde_json::value::to_raw_value(&object).map_err(kube::Error::SerdeError)?),
            Err(error) => result = Err(error),
        }
    }
    result
}

fn outstanding(cx: &Context) -> Vec<Write> {
    let (world, mut tracker) = (cx.informers.world(), cx.tracker.lock());
    let mut writes: Vec<Write> = tracker.published().filter_map(|alert| write_alert(&world, alert)).collect();
    tracker.expired.retain(|key| {
        let stored =
            world.alerts.get(&key.namespace, &key.name).filter(|alert| !is_terminating(&alert.metadata));
        let path = stored.and_then(|alert| object_path(&object_ref(&**alert), Part::Object));
        writes.extend(path.map(|path| (Method::DELETE, path, Value::Null)));
        stored.is_some()
    });
    let statuses = cx.statuses.lock();
    writes.extend(world.alert_receivers.iter().filter_map(|receiver| {
        let uid = uid(&receiver.metadata);
        let status = statuses.get(uid).filter(|status| **status != receiver.status)?;
        let path = object_path(&object_ref(&**receiver), Part::Status)?;
        Some((Method::PATCH, path, json!({"metadata": {"uid": uid}, "status": status})))
    }));
    writes
}

/// Returns the write that brings an Alert object up to date. Users' labels and annotations are kept.
fn write_alert(world: &World, alert: &Alert) -> Option<Write> {
    let (namespace, name) = (namespace(&alert.metadata), name(&alert.metadata));
    let (stored, cause) = (world.alerts.get(namespace, name), annotation(&alert.metadata, COVERED_BY));
    if stored.is_some_and(|stored| {
        (&stored.spec, &stored.status, annotation(&stored.metadata, COVERED_BY))
            == (&alert.spec, &alert.status, cause)
    }) {
        return None;
    }
    let (collection, mut body) = (collection_path(API_VERSION, "Alert", namespace)?, to_value(alert));
    body["metadata"] = json!({"name": name});
    if cause.is_some() || stored.is_some() {
        body["metadata"]["annotations"] = json!({COVERED_BY: cause});
    }
    Some(match stored {
        Some(_) => (Method::PATCH, format!("{collection}/{name}"), body),
        None => (Method::POST, collection, body),
    })
}
