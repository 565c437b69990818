//! Serves `usagehistories`.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::status::Status;
use apiserver::history::{HistoryQuery, HistorySource};
use explain::measurements::Measurements;
use history::Stream;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::records;
use crate::series::{Aggregate, Group, Kind, Point, SeriesId};

/// The maximum number of series with points in a response.
const MAX_SERIES: usize = 256;
const MAX_POINTS: usize = 400;
const STATEFUL_SET: &str = "StatefulSet";
const DEPLOYMENT: &str = "Deployment";

pub(crate) struct UsageSource {
    pub(crate) stream: Arc<Stream>,
    /// The seconds between stored points.
    pub(crate) step: i64,
    pub(crate) current: watch::Receiver<BTreeMap<SeriesId, Point>>,
    pub(crate) measurements: watch::Receiver<Arc<Measurements>>,
}

/// A series whose resolution halves whenever it exceeds [`MAX_POINTS`].
#[derive(Default)]
struct Series {
    /// The base-2 logarithm of a bucket's length in seconds.
    scale: u32,
    /// The last time and the points of each bucket.
    buckets: BTreeMap<i64, (i64, Aggregate)>,
    current: Option<Point>,
}

impl Series {
    fn add(&mut self, time: i64, points: Aggregate) {
        let bucket = self.buckets.entry(time >> self.scale).or_default();
        bucket.0 = time;
        bucket.1.merge(points);
        if self.buckets.len() > MAX_POINTS {
            self.scale += 1;
            for (time, points) in std::mem::take(&mut self.buckets).into_values() {
                self.add(time, points);
            }
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct List {
    api_version: &'static str,
    kind: &'static str,
    metadata: Value,
    step_seconds: i64,
    truncated: bool,
    items: Vec<Item>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Item {
    metadata: Value,
    subject_kind: &'static str,
    points: Vec<TimedPoint>,
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<TimedPoint>,
    #[serde(skip_serializing_if = "Option::is_none")]
    disks: Option<Vec<Value>>,
}

struct TimedPoint(Kind, i64, Point);

impl Serialize for TimedPoint {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(kind, time, point) = self;
        let mut fields = json!({"time": time});
        if *kind != Kind::Claim {
            fields["cpu"] = (point.microcores as f64 / 1e6).into();
            fields["memory"] = point.memory.into();
        }
        if *kind != Kind::Pod {
            fields["used"] = point.used.into();
            fields["capacity"] = point.capacity.into();
        }
        fields.serialize(serializer)
    }
}

fn validate(query: &HistoryQuery) -> Result<(), Status> {
    match query.kind.as_str() {
        "Node" if !query.namespace.is_empty() => {
            Err(Status::bad_request("kind \"Node\" is not namespaced: omit the namespace"))
        }
        "" | STATEFUL_SET | DEPLOYMENT | "Pod" | "PersistentVolumeClaim" | "Node" => Ok(()),
        kind => Err(Status::bad_request(format!(
            "kind {kind:?} has no usage history: use StatefulSet, Deployment, Pod, PersistentVolumeClaim or Node"
        ))),
    }
}

/// Returns whether `value` passes a parameter, which is empty if it was omitted.
fn passes(parameter: &str, value: &str) -> bool {
    parameter.is_empty() || parameter == value
}

fn selects_group(query: &HistoryQuery, namespace: &str, set: &str) -> bool {
    passes(&query.namespace, namespace)
        && match query.kind.as_str() {
            kind @ (STATEFUL_SET | DEPLOYMENT) => {
                Group::workload(set).is_some_and(|own| own.kind() == kind && passes(&query.name, own.name()))
            }
            "Node" => namespace.is_empty(),
            _ => true,
        }
}

fn selects(query: &HistoryQuery, id: &SeriesId) -> bool {
    selects_group(query, &id.group.namespace, &id.group.set)
        && query.namespace_uid.as_ref().is_none_or(|uid| *uid == id.group.namespace_uid)
        && ([STATEFUL_SET, DEPLOYMENT].contains(&query.kind.as_str())
            || (passes(&query.kind, id.kind.name()) && passes(&query.name, &id.name)))
}

impl UsageSource {
    fn disks(&self, node: &str) -> Vec<Value> {
        let measurements = self.measurements.borrow();
        let disks = measurements.nodes.get(node).into_iter().flat_map(|node| &node.disks).map(|disk| {
            json!({"path": disk.path, "used": disk.bytes.used, "capacity": disk.bytes.capacity,
                "inodesUsed": disk.inodes.used, "inodes": disk.inodes.capacity})
        });
        disks.collect()
    }
}

impl HistorySource for UsageSource {
    fn read(&self, query: &HistoryQuery) -> Result<Vec<u8>, Status> {
        validate(query)?;
        let is_current_only = query.limit == Some(0);
        let limit =
            if is_current_only { usize::MAX } else { query.limit.unwrap_or(MAX_SERIES).min(MAX_SERIES) };
        let mut found = BTreeMap::<_, Series>::new();
        let mut truncated = false;
        let mut update = |id: &SeriesId, change: &dyn Fn(&mut Series)| {
            if !selects(query, id) {
                return;
            }
            let key = (id.group.namespace.clone(), id.kind, id.name.clone());
            if found.len() < limit || found.contains_key(&key) {
                change(found.entry(key).or_default());
            } else {
                truncated = true;
            }
        };
        // Existing objects take precedence within the limit.
        for (id, point) in self.current.borrow().iter() {
            update(id, &|series| series.current = Some(*point));
        }
        if !is_current_only {
            let range = (query.since, query.until.unwrap_or(query.now));
            let filter = |namespace: &str, set: &str| selects_group(query, namespace, set);
            records::read(&self.stream, range, filter, |time, id, point| {
                update(id, &|series| series.add(time.as_second(), point.into()));
            })
            .map_err(|error| Status::internal(format!("cannot read the usage history: {error}")))?;
        }
        let step_seconds = found.values().map(|series| 1_i64 << series.scale).fold(self.step, i64::max);
        let items = found.into_iter().map(|((namespace, kind, name), series)| Item {
            metadata: json!({"name": name, "namespace": namespace}),
            subject_kind: kind.name(),
            points: series
                .buckets
                .values()
                .filter_map(|(time, points)| Some(TimedPoint(kind, *time, points.point()?)))
                .collect(),
            current: series.current.map(|point| TimedPoint(kind, query.now.as_second(), point)),
            disks: (kind == Kind::Node).then(|| self.disks(&name)),
        });
        let api_version = "stead.dev/v1";
        let kind = "UsageHistoryList";
        let list =
            List { api_version, kind, metadata: json!({}), step_seconds, truncated, items: items.collect() };
        serde_json::to_vec(&list).map_err(Status::internal)
    }
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};

    use super::*;

    #[test]
    fn week_is_downsampled_keeps_peaks_and_hides_an_earlier_namespace() {
        let dir = tempfile::tempdir().unwrap();
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        let stream = history::History::new(dir.path()).usage;
        for age in (0..2000).rev() {
            let points = [("new", "db-0"), ("old", "db-1")].map(|(uid, name)| {
                let group = Group { namespace: "shop".into(), namespace_uid: uid.into(), set: "db".into() };
                let point =
                    Point { microcores: 500_000, memory: if age == 777 { 9 } else { 1 }, ..Point::default() };
                (SeriesId { group, kind: Kind::Pod, name: name.into() }, point)
            });
            records::write(&stream, now - SignedDuration::from_mins(5 * age), &points).unwrap();
        }
        let current = watch::channel(BTreeMap::new()).1;
        let measurements = watch::channel(Arc::default()).1;
        let source = UsageSource { stream, step: 300, current, measurements };
        let read = |namespace_uid: Option<&str>| -> Value {
            let query = HistoryQuery {
                options: Default::default(),
                namespace: "shop".into(),
                namespace_uid: namespace_uid.map(str::to_owned),
                kind: STATEFUL_SET.into(),
                name: "db".into(),
                since: None,
                until: None,
                limit: Some(1),
                now,
                permissions: Box::new(|_| false),
            };
            serde_json::from_slice(&source.read(&query).unwrap()).unwrap()
        };
        assert_eq!(read(None)["truncated"], true);
        let list = read(Some("new"));
        assert_eq!((&list["truncated"], &list["stepSeconds"]), (&json!(false), &json!(2048)));
        let points = list["items"][0]["points"].as_array().unwrap();
        assert!((200..=MAX_POINTS).contains(&points.len()) && points.iter().all(|point| point["cpu"] == 0.5));
        assert_eq!(points.iter().filter(|point| point["memory"] == 9).count(), 1);
    }
}
