//! A node's copies of the volume, and the writes that they have.

use std::hash::Hash;

use jiff::Timestamp;
use storage_plan::copies::{Fork, Lineage};
use storage_plan::placement::{self, DiskStep, History, LocalCopy, Placement};

const NANOSECONDS: i64 = 1_000_000_000;

/// The writes of one pod, which makes one in every second after `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) node: usize,
    pub(crate) from: i64,
    pub(crate) until: i64,
}

/// The writes after `from`, up to `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) from: i64,
    pub(crate) until: i64,
}

impl Period {
    pub(crate) fn seconds(self) -> i64 {
        self.until - self.from
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Data {
    pub(crate) runs: Vec<Run>,
    forks: Vec<(Timestamp, Timestamp)>,
}

impl Data {
    fn lineage(&self) -> Lineage {
        Lineage(self.forks.iter().map(|&(from, at)| Fork { from, at }).collect())
    }

    pub(crate) fn write(&mut self, run: Run) {
        match self.runs.iter_mut().rfind(|own| own.node == run.node && own.from == run.from) {
            Some(own) => own.until = run.until,
            None => self.runs.push(run),
        }
    }

    /// Returns the time up to which it has the writes of a run.
    pub(crate) fn end_of(&self, run: Run) -> i64 {
        let own = self.runs.iter().find(|own| own.node == run.node && own.from == run.from);
        own.map_or(run.from, |own| own.until)
    }

    /// Returns the period from the first to the last write that `other` lacks.
    pub(crate) fn missing_from(&self, other: &Self) -> Option<Period> {
        let periods = self.runs.iter().map(|run| Period { from: other.end_of(*run), until: run.until });
        periods
            .filter(|period| period.seconds() > 0)
            .reduce(|first, last| Period { until: last.until, ..first })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Replica {
    pub(crate) data: Data,
    /// The second of its capture.
    pub(crate) time: i64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) record: Option<Placement>,
    pub(crate) volume: Option<Data>,
    pub(crate) replica: Option<Replica>,
    pub(crate) set_aside: Vec<Data>,
    /// Whether it rejects all writes. Its data stays readable.
    pub(crate) has_failed: bool,
    /// The time at which that last changed.
    pub(crate) changed: i64,
}

impl Disk {
    /// Returns the volume and the replica.
    pub(crate) fn usable(&self) -> impl Iterator<Item = &Data> {
        self.volume.iter().chain(self.replica.iter().map(|replica| &replica.data))
    }

    pub(crate) fn report(&self) -> LocalCopy {
        let history = History {
            volume: self.volume.as_ref().map(Data::lineage).unwrap_or_default(),
            replica: self.replica.as_ref().map(|replica| replica.data.lineage()).unwrap_or_default(),
            ..History::default()
        };
        let replica = self.replica.as_ref().map(|replica| replica.time * NANOSECONDS);
        LocalCopy {
            placement: self.record.clone(),
            has_volume: self.volume.is_some(),
            replica: replica.map(|time| placement::Replica { committed: Some(time), prepared: None }),
            history: Some(history),
        }
    }

    /// Returns all that [`Disk::report`] and the outcome of a write depend on.
    pub(crate) fn report_key(&self) -> impl Hash {
        (
            self.has_failed,
            self.record.as_ref().map(|record| (record.generation, &record.node, record.replica)),
            self.volume.as_ref().map(|data| &data.forks),
            self.replica.as_ref().map(|replica| (&replica.data.forks, replica.time)),
        )
    }

    pub(crate) fn execute(&mut self, step: DiskStep) {
        match step {
            DiskStep::Record(placement) => self.record = Some(placement),
            DiskStep::ActivateReplica(_) => {
                assert_eq!(self.volume, None);
                self.volume = self.replica.take().map(|replica| replica.data);
            }
            DiskStep::DiscardReplica => self.replica = None,
            // The trash expires.
            DiskStep::Trash(_) => self.volume = None,
            DiskStep::SetAside(_) => self.set_aside.extend(self.volume.take()),
            DiskStep::ForkReplica(lineage) => {
                let replica = self.replica.as_mut().expect("a replica");
                replica.data.forks = lineage.0.iter().map(|fork| (fork.from, fork.at)).collect();
            }
            other => panic!("unexpected {other:?}"),
        }
    }
}
