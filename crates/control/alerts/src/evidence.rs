//! Reads the [`Evidence`] once per alert delay. This is a loop of its own, so that a slow conversion webhook delays no
//! evaluation. After an error, the previous evidence stays.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use codec::Codec;
use explain::warnings::{Evaluator, Evidence};
use http::Method;
use informers::{collection_in, send_json};
use k8s_openapi::api::core::v1::Event;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use plan_core::world::strip_group;
use plan_core::{KindName, World};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::context::Context;

const PAGE_SIZE: usize = 100;
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of items of one list at which no further page is read.
const MAX_ITEMS: usize = 5000;
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the evaluator's evidence current. Never returns.
pub(crate) async fn run(cx: &Context, evaluator: &Mutex<Evaluator>) {
    let mut evidence = Evidence::default();
    let mut versions = BTreeMap::new();
    loop {
        if let Some(events) = read_events(cx).await {
            evidence.set_events(events);
        }
        let collections = collections(&cx.informers.world());
        evidence.objects.retain(|kind, _| collections.contains_key(kind));
        versions.retain(|kind, _| collections.contains_key(kind));
        for (kind, (path, version)) in collections {
            if versions.get(kind) != Some(&version)
                && let Some(objects) = list(cx, &path, "", Evidence::extract).await
            {
                evidence.objects.insert(kind, objects.into_iter().collect());
                versions.insert(kind, version);
            }
        }
        evaluator.lock().await.set_evidence(evidence.clone());
        sleep(cx.config.delay.max(MIN_INTERVAL)).await;
    }
}

/// Returns the path of each kind that has objects, and a hash of their versions.
fn collections(world: &World) -> BTreeMap<&'static str, (String, u64)> {
    let describe = |kind: KindName| {
        let objects = Some(world.objects_of_kind(kind)).filter(|objects| !objects.is_empty())?;
        let mut hasher = DefaultHasher::new();
        objects.iter().for_each(|object| object.metadata().resource_version.hash(&mut hasher));
        Some((kind.1, (collection_in(world, kind.0, strip_group(kind.1), "")?, hasher.finish())))
    };
    Evidence::kinds(world).into_iter().filter_map(describe).collect()
}

async fn read_events(cx: &Context) -> Option<Vec<Event>> {
    let reasons = Evidence::event_reasons(&cx.informers.world());
    let mut events = Vec::new();
    for reason in reasons {
        let query = format!("&fieldSelector=involvedObject.kind%3DPod,reason%3D{reason}");
        events.extend(list(cx, "/api/v1/events", &query, |event| Event::read(event.into()).ok()).await?);
    }
    Some(events)
}

async fn list<T>(
    cx: &Context,
    path: &str,
    query: &str,
    extract: impl Fn(&Value) -> Option<T>,
) -> Option<Vec<T>> {
    let mut items = Vec::new();
    let mut token = String::new();
    loop {
        let url = format!("{path}?limit={PAGE_SIZE}{query}{token}");
        let page =
            timeout(PAGE_TIMEOUT, send_json(&cx.client, Method::GET, &url, &Value::Null)).await.ok()?;
        let page = page.inspect_err(|error| tracing::debug!("cannot list {path}: {error}")).ok()?;
        items.extend(page["items"].as_array().into_iter().flatten().filter_map(&extract));
        match page["metadata"]["continue"].as_str() {
            Some(next) if !next.is_empty() && items.len() < MAX_ITEMS => {
                token = format!("&continue={}", utf8_percent_encode(next, NON_ALPHANUMERIC));
            }
            _ => return Some(items),
        }
    }
}
