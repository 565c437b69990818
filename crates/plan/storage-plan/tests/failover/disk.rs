//! A node's copies of the volumes, and the writes that they have.

use std::hash::Hash;

use jiff::Timestamp;
use storage_plan::copies::{Fork, Lineage, Position};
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
    position: Option<Position>,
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
    /// The second that the leader's clock showed then.
    pub(crate) stamp: i64,
}

/// The copies of one volume.
#[derive(Clone, Debug, Default)]
pub(crate) struct Slot {
    pub(crate) record: Option<Placement>,
    pub(crate) volume: Option<Data>,
    pub(crate) replica: Option<Replica>,
    /// The durable changes of a sync that the replica has not applied.
    pub(crate) prepared: Option<Replica>,
    pub(crate) set_aside: Vec<Data>,
    /// The ID of the last branch that began here.
    last_branch: u64,
    /// Whether the running process has begun the volume's branch.
    pub(crate) owns_branch: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    /// One for each volume of the pod.
    pub(crate) slots: Vec<Slot>,
    /// Whether it rejects all writes. Its data stays readable.
    pub(crate) has_failed: bool,
    /// The time at which that last changed.
    pub(crate) changed: i64,
}

impl Disk {
    pub(crate) fn new(machine: usize, volumes: usize) -> Self {
        let slot =
            |volume| Slot { last_branch: ((machine * volumes + volume) as u64) << 32, ..Slot::default() };
        Self { slots: (0..volumes).map(slot).collect(), ..Self::default() }
    }

    /// Returns the writes of the volumes, if it has all and they are from one instant.
    pub(crate) fn volume(&self) -> Option<&Data> {
        self.instant(|slot| slot.volume.as_ref())
    }

    /// The same for the replicas.
    pub(crate) fn replica(&self) -> Option<&Data> {
        self.instant(|slot| Some(&slot.replica.as_ref()?.data))
    }

    fn instant<'d>(&'d self, select: impl Fn(&'d Slot) -> Option<&'d Data>) -> Option<&'d Data> {
        let first = select(&self.slots[0])?;
        self.slots
            .iter()
            .all(|slot| select(slot).is_some_and(|data| data.runs == first.runs))
            .then_some(first)
    }

    /// Returns all that [`Slot::report`] and the outcome of a write depend on.
    pub(crate) fn report_key(&self) -> impl Hash {
        let slots = self.slots.iter().map(|slot| {
            (
                slot.record.as_ref().map(|record| (record.generation, &record.node, record.replica)),
                slot.volume.as_ref().map(|data| (&data.forks, &data.position)),
                slot.replica
                    .as_ref()
                    .map(|replica| (&replica.data.forks, &replica.data.position, replica.stamp)),
                slot.prepared.as_ref().map(|prepared| prepared.stamp),
            )
        });
        (self.has_failed, Vec::from_iter(slots))
    }
}

impl Slot {
    /// Returns all copies.
    pub(crate) fn copies(&self) -> impl Iterator<Item = &Data> {
        self.volume.iter().chain(self.replica.iter().map(|replica| &replica.data)).chain(&self.set_aside)
    }

    pub(crate) fn report(&self) -> LocalCopy {
        let history = History {
            volume: self.volume.as_ref().map(Data::lineage).unwrap_or_default(),
            replica: self.replica.as_ref().map(|replica| replica.data.lineage()).unwrap_or_default(),
            volume_position: self.volume.as_ref().and_then(|data| data.position.clone()).map(Position::open),
            replica_position: self.replica.as_ref().and_then(|replica| replica.data.position.clone()),
            ..History::default()
        };
        let [committed, prepared] =
            [&self.replica, &self.prepared].map(|replica| Some(replica.as_ref()?.stamp * NANOSECONDS));
        LocalCopy {
            placement: self.record.clone(),
            has_volume: self.volume.is_some(),
            replica: committed.or(prepared).map(|_| placement::Replica { committed, prepared }),
            history,
        }
    }

    /// Returns a copy of the volume. Any increasing number will do for its sequence.
    pub(crate) fn capture(&mut self, sequence: u64) -> Data {
        let volume = self.volume.as_mut().expect("a volume");
        let mut head = volume.position.take();
        if !std::mem::replace(&mut self.owns_branch, true) {
            self.last_branch += 1;
            head = Some(head.map_or(Position::root(self.last_branch), |head| head.child(self.last_branch)));
        }
        volume.position = head.map(|head| head.at(sequence));
        volume.clone()
    }

    pub(crate) fn commit(&mut self) {
        self.replica = self.prepared.take().or(self.replica.take());
    }

    pub(crate) fn execute(&mut self, step: DiskStep) {
        self.owns_branch = false;
        match step {
            DiskStep::Record(placement) => self.record = Some(placement),
            DiskStep::CommitReplica => self.commit(),
            DiskStep::ActivateReplica(_) => {
                assert_eq!(self.volume, None);
                self.volume = self.replica.take().map(|replica| replica.data);
                self.prepared = None;
            }
            DiskStep::DiscardReplica => {
                self.replica = None;
                self.prepared = None;
            }
            // The trash expires.
            DiskStep::Trash(_) => self.volume = None,
            DiskStep::SetAside(_) => self.set_aside.extend(self.volume.take()),
            DiskStep::ForkReplica(lineage) => {
                let data = &mut self.replica.as_mut().expect("a replica").data;
                data.forks = lineage.0.iter().map(|fork| (fork.from, fork.at)).collect();
                self.last_branch += 1;
                data.position = data.position.take().map(|synced| synced.promoted(self.last_branch));
            }
            other => panic!("unexpected {other:?}"),
        }
    }
}
