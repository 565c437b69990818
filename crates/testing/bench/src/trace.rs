//! Prints a timeline of a pod's startup from watch events and stead's log.

use std::collections::BTreeSet;

use anyhow::Result;
use futures::stream::select_all;
use futures::{Stream, StreamExt};
use jiff::Timestamp;
use kube::api::{DynamicObject, GroupVersionKind, ListParams, WatchEvent, WatchParams};
use kube::discovery::ApiResource;
use kube::{Api, Client, ResourceExt};
use serde_json::Value;

use crate::daemon::{BenchPaths, Daemon};
use crate::stateful_sets::StatefulSetRun;
use crate::workloads::Workload;

/// The log filter used while tracing.
const LOG_FILTER: &str =
    "info,node=debug,runtime=debug,controllers=debug,client=debug,network=debug,apiserver=debug,store=debug";

/// The kinds that change while a pod comes up.
const WATCHED: [(&str, &str, &str); 5] = [
    ("apps", "v1", "StatefulSet"),
    ("", "v1", "PersistentVolumeClaim"),
    ("", "v1", "Pod"),
    ("", "v1", "Event"),
    ("discovery.k8s.io", "v1", "EndpointSlice"),
];

/// A timestamped timeline entry.
type Line = (Timestamp, String);

/// Starts pods and prints their timelines, in milliseconds since the StatefulSet was created.
pub(crate) async fn run(paths: &BenchPaths) -> Result<()> {
    let mut daemon = Daemon::prepare(paths, "trace")?;
    daemon.start(&[("STEAD_LOG", LOG_FILTER), ("NO_COLOR", "1")]).await?;
    let client = daemon.client().await?;
    // Warm up with a pod that absorbs one-time setup costs and is not shown.
    StatefulSetRun::create(&client, "first", &Workload::minimal(1, false)).await?.remove().await?;
    for (name, workload) in [
        ("bare", Workload::minimal(1, false)),
        ("three", Workload::minimal(3, false)),
        ("volumes", Workload::minimal(1, false).with_volumes()),
        ("web", Workload::web()?),
    ] {
        let start = Timestamp::now();
        let (set, lines) =
            with_watch_events(&client, StatefulSetRun::create(&client, name, &workload)).await?;
        let title = format!("{name}: {} × {}", workload.replicas(), workload.set.name_any());
        print(&title, start, lines, &daemon.log_text());
        if name == "three" {
            let start = Timestamp::now();
            let (_, lines) = with_watch_events(&client, set.replace_pod()).await?;
            print("pod deleted → its successor Ready", start, lines, &daemon.log_text());
        }
        set.remove().await?;
    }
    daemon.shut_down()
}

fn print(title: &str, start: Timestamp, mut lines: Vec<Line>, log: &str) {
    let end = lines.iter().map(|(timestamp, _)| *timestamp).max().unwrap_or(start);
    lines.extend(log_lines_between(log, start, end));
    lines.sort();
    println!("{title}");
    for (timestamp, line) in lines {
        println!("{:9.3} ms  {line}", timestamp.duration_since(start).as_secs_f64() * 1e3);
    }
}

/// Runs `work` and returns its result with the watch events received meanwhile.
async fn with_watch_events<T>(
    client: &Client,
    work: impl Future<Output = Result<T>>,
) -> Result<(T, Vec<Line>)> {
    let mut streams = Vec::new();
    for (group, version, kind) in WATCHED {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        streams.push(changes(Api::all_with(client.clone(), &resource), kind).await?);
    }
    let mut events = select_all(streams);
    let mut lines = Vec::new();
    let mut work = std::pin::pin!(work);
    let result = loop {
        tokio::select! {
            biased;
            Some(line) = events.next() => lines.push(line),
            result = &mut work => break result?,
        }
    };
    lines.push((Timestamp::now(), "the client observed completion".to_owned()));
    Ok((result, lines))
}

/// Returns a stream that describes every future change to objects of a kind.
async fn changes(
    api: Api<DynamicObject>,
    kind: &'static str,
) -> Result<std::pin::Pin<Box<dyn Stream<Item = Line> + Send>>> {
    let list = api.list(&ListParams::default()).await?;
    let resource_version = list.metadata.resource_version.unwrap_or_default();
    let events = api.watch(&WatchParams::default(), &resource_version).await?;
    let mut seen = BTreeSet::new();
    Ok(events
        .filter_map(move |event| {
            let now = Timestamp::now();
            let line = event.ok().and_then(|event| describe_event(&event, &mut seen));
            futures::future::ready(line.map(|line| (now, format!("watch  {kind} {line}"))))
        })
        .boxed())
}

/// Describes an event, omitting field values that were already reported.
fn describe_event(event: &WatchEvent<DynamicObject>, seen: &mut BTreeSet<String>) -> Option<String> {
    let (verb, object) = match event {
        WatchEvent::Added(object) => ("made", object),
        WatchEvent::Modified(object) => ("now", object),
        WatchEvent::Deleted(object) => ("deleted", object),
        WatchEvent::Bookmark(_) | WatchEvent::Error(_) => return None,
    };
    let name = object.name_any();
    let mut fields = startup_fields(&object.data);
    fields.retain(|field| seen.insert(format!("{name} {field}")));
    Some(format!("{name} {verb} {}", fields.join(" ")))
}

/// Returns the object's fields that show its progress toward Ready.
fn startup_fields(object: &Value) -> Vec<String> {
    let mut fields = Vec::new();
    let mut record = |name: &str, value: &Value| {
        if !value.is_null() && value.as_i64() != Some(0) {
            fields
                .push(format!("{name}={}", value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
        }
    };
    record("node", &object["spec"]["nodeName"]);
    record("volume", &object["spec"]["volumeName"]);
    record("reason", &object["reason"]);
    let status = &object["status"];
    for name in ["phase", "podIP", "replicas", "readyReplicas"] {
        record(name, &status[name]);
    }
    for condition in status["conditions"].as_array().into_iter().flatten() {
        if condition["status"] == "True" {
            record("true", &condition["type"]);
        }
    }
    for container in status["containerStatuses"].as_array().into_iter().flatten() {
        for state in container["state"].as_object().into_iter().flat_map(|state| state.keys()) {
            record("container", &Value::from(state.as_str()));
        }
    }
    for endpoint in object["endpoints"].as_array().into_iter().flatten() {
        record("endpoint", &endpoint["addresses"][0]);
    }
    fields
}

/// Returns the log lines whose leading timestamp is between `start` and `end`.
fn log_lines_between(text: &str, start: Timestamp, end: Timestamp) -> Vec<Line> {
    let timed = |line: &str| {
        let (time, message) = line.trim_start().split_once(' ')?;
        let timestamp: Timestamp = time.parse().ok()?;
        (start..=end).contains(&timestamp).then(|| (timestamp, format!("log    {}", message.trim_start())))
    };
    text.lines().filter_map(timed).collect()
}
