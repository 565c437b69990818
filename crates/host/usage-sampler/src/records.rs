//! Aggregates samples, and stores them in the history.
//!
//! A record's group is `NAMESPACE/SET`, and its data is `[NAMESPACE_UID, [[KIND, NAME, MICROCORES, MEMORY, USED,
//! CAPACITY], …]]`.

use std::collections::BTreeMap;
use std::io;

use history::{Record, Stream};
use jiff::Timestamp;

use crate::series::{Aggregate, Group, Kind, Point, SeriesId};

/// The number of sampling intervals in a stored point.
pub(crate) const POINT_INTERVALS: u32 = 20;
/// The same during a series' first [`POINT_INTERVALS`], so that new pods have a plot.
const EARLY_POINT_INTERVALS: u32 = 2;
const MAX_ROWS_PER_RECORD: usize = 256;

type Row = (Kind, String, u64, u64, u64, u64);

/// The samples that are not stored yet.
#[derive(Default)]
pub(crate) struct Pending {
    round: u32,
    /// The number of samples so far, and those since the last point.
    series: BTreeMap<SeriesId, (u32, Aggregate)>,
}

impl Pending {
    /// Adds the samples of one interval, and returns the points that are complete, sorted.
    pub(crate) fn add(&mut self, samples: &BTreeMap<SeriesId, Point>) -> Vec<(SeriesId, Point)> {
        for (id, point) in samples {
            let (age, aggregate) = self.series.entry(id.clone()).or_default();
            *age = age.saturating_add(1);
            aggregate.merge((*point).into());
        }
        self.round = (self.round + 1) % POINT_INTERVALS;
        let mut complete = Vec::new();
        self.series.retain(|id, (age, aggregate)| {
            let is_early = *age < POINT_INTERVALS && self.round.is_multiple_of(EARLY_POINT_INTERVALS);
            if self.round != 0 && !is_early {
                return true;
            }
            let point = std::mem::take(aggregate).point();
            complete.extend(point.map(|point| (id.clone(), point)));
            point.is_some()
        });
        complete
    }
}

/// Appends sorted points. Blocks.
pub(crate) fn write(stream: &Stream, time: Timestamp, points: &[(SeriesId, Point)]) -> io::Result<()> {
    let mut encoded = Vec::new();
    for chunk in
        points.chunk_by(|a, b| a.0.group == b.0.group).flat_map(|group| group.chunks(MAX_ROWS_PER_RECORD))
    {
        let Group { namespace, namespace_uid, set } = &chunk[0].0.group;
        let rows: Vec<Row> = chunk
            .iter()
            .map(|(id, point)| {
                (id.kind, id.name.clone(), point.microcores, point.memory, point.used, point.capacity)
            })
            .collect();
        encoded.push((format!("{namespace}/{set}"), serde_json::to_string(&(namespace_uid, rows))?));
    }
    let records: Vec<_> = encoded.iter().map(|(group, data)| Record { time, group, data }).collect();
    stream.append(time, &records)
}

/// Visits the points in a time range whose namespace and [`Group::set`] pass `filter`. Blocks.
pub(crate) fn read(
    stream: &Stream,
    (since, until): (Option<Timestamp>, Timestamp),
    filter: impl Fn(&str, &str) -> bool,
    mut visit: impl FnMut(Timestamp, &SeriesId, Point),
) -> io::Result<()> {
    stream.scan(since, Some(until), |record| {
        if let Some((namespace, set)) = record.group.split_once('/')
            && filter(namespace, set)
            && let Ok((namespace_uid, rows)) = serde_json::from_str::<(String, Vec<Row>)>(record.data)
        {
            let mut group = Group { namespace: namespace.to_owned(), namespace_uid, set: set.to_owned() };
            for (kind, name, microcores, memory, used, capacity) in rows {
                let id = SeriesId { group, kind, name };
                visit(record.time, &id, Point { microcores, memory, used, capacity });
                group = id.group;
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_starts_dense_and_is_forgotten_after_its_last_point() {
        let id = SeriesId { group: Group::default(), kind: Kind::Node, name: "a".to_owned() };
        let mut pending = Pending::default();
        let mut points = Vec::new();
        for round in 1..=80 {
            let point = Point { microcores: round * 2, memory: 100 - round, used: round, capacity: 0 };
            let samples = (round <= 45).then(|| (id.clone(), point)).into_iter().collect();
            points.extend(pending.add(&samples).into_iter().map(|(_, point)| point));
        }
        let rounds: Vec<u64> = points.iter().map(|point| point.used).collect();
        assert_eq!(rounds, [2, 4, 6, 8, 10, 12, 14, 16, 18, 20, 40, 45]);
        assert_eq!((points[10].microcores, points[10].memory), (61, 79));
        assert!(pending.series.is_empty());
    }
}
