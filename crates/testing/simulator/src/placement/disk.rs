//! A node's copies of one volume.

use std::collections::BTreeSet;

use storage_plan::placement::{DiskStep, LocalCopy, Placement, Replica};

/// The content of a copy: the numbers of the writes that it has.
pub(super) type Writes = BTreeSet<usize>;

/// The content of a replica at a capture time.
pub(super) type Capture = (i64, Writes);

#[derive(Default)]
pub(super) struct Disk {
    pub(super) placement: Option<Placement>,
    pub(super) volume: Option<Writes>,
    pub(super) committed: Option<Capture>,
    pub(super) prepared: Option<Capture>,
    pub(super) set_aside: Vec<Writes>,
    /// The StorageClass in the record of the volume, and in that of the replica.
    pub(super) class: String,
    pub(super) replica_class: String,
}

impl Disk {
    pub(super) fn report(&self) -> LocalCopy {
        let [committed, prepared] =
            [&self.committed, &self.prepared].map(|capture| Some(capture.as_ref()?.0));
        let replica = committed.or(prepared).map(|_| Replica { committed, prepared });
        LocalCopy {
            placement: self.placement.clone(),
            has_volume: self.volume.is_some(),
            replica,
            history: None,
        }
    }

    pub(super) fn execute(&mut self, step: &DiskStep) {
        match step {
            DiskStep::Record(placement) => self.placement = Some(placement.clone()),
            DiskStep::CommitReplica => self.committed = self.prepared.take().or(self.committed.take()),
            DiskStep::ActivateReplica(_) => {
                (self.volume, self.prepared) = (self.committed.take().map(|(_, data)| data), None);
                self.class.clone_from(&self.replica_class);
            }
            DiskStep::DiscardReplica => (self.committed, self.prepared) = (None, None),
            DiskStep::Trash(_) => self.volume = None,
            DiskStep::SetAside(_) => self.set_aside.extend(self.volume.take()),
            DiskStep::ForkReplica(_)
            | DiskStep::ForkVolume(_)
            | DiskStep::MarkVolume(..)
            | DiskStep::MarkReplica(_)
            | DiskStep::HoldTrashed(..)
            | DiskStep::Undelete(_) => {
                panic!("{step:?} was sent to a node that reports no history")
            }
        }
    }

    /// Returns the copies that no timer deletes.
    pub(super) fn permanent_copies(&self) -> impl Iterator<Item = &Writes> {
        self.volume.iter().chain(&self.set_aside).chain(self.committed.as_ref().map(|(_, data)| data))
    }
}
