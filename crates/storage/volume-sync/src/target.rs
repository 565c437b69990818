//! The target's end of a session. Between passes it holds no descriptor of the replica.

mod describe;
mod limits;
mod reserve;

use std::fs::File;
use std::io::Write;

use fs_tree::Root;
use move_agent::change::{Change, Decoder};
use tokio_util::sync::CancellationToken;
use volumes::{Backing, Replica, VolumeSpec, Volumes};

use crate::protocol::{Detail, Frame, Message, Outcome, Usage};
use crate::replica::journal::Journal;
use crate::replica::lock::ReplicaLock;
use crate::replica::writer::Writer;
use crate::replica::{check_not_live, origins};
use crate::serve::Leader;
use crate::{Error, tree};
use limits::{check_fits, check_record};
use reserve::Reserve;

pub(crate) struct Target {
    journal: Journal,
    /// The record that the replica has after a commit.
    spec: VolumeSpec,
    is_same_node: bool,
    /// The usage of the replica's data.
    usage: Usage,
    /// The usage after the journal has been applied.
    next_usage: Usage,
    /// An upper bound for the space that applying the journal takes from the disk.
    replay_bytes: u64,
    reserve: Reserve,
    /// The scrub's cursor after the next commit.
    scrubbed_until: u64,
    /// Whether the source has compared all content, so that the next commit repairs any damage.
    is_compared: bool,
    /// Whether the records have been rebuilt, so that even an unchanged volume needs a commit.
    was_damaged: bool,
    _lock: ReplicaLock,
}

enum Destination {
    /// The data, which has no commit to protect yet.
    Data(Box<Writer>),
    Journal(File),
}

impl Target {
    pub(crate) fn open(
        volumes: &Volumes,
        spec: &VolumeSpec,
        is_same_node: bool,
        cancel: &CancellationToken,
    ) -> Result<Self, Error> {
        let lock = ReplicaLock::acquire(volumes, &spec.name, cancel)?;
        if !is_same_node {
            check_not_live(volumes, &spec.name)?;
        }
        let old = volumes.replica(&spec.name)?;
        // The leader opens a session only once it knows that the source has all writes of the replica.
        let was_damaged = old.as_ref().map(Replica::damaged_record).transpose()?.flatten().is_some();
        // The data keeps its lineage until the next commit.
        let lineage = old.map_or_else(|| spec.lineage.clone(), |old| old.spec.lineage);
        let record = VolumeSpec { lineage, position: None, ..spec.clone() };
        let mut journal = Journal::open(volumes.ensure_replica(&record)?)?;
        if was_damaged {
            journal.rebuild()?;
        }
        journal.replay()?;
        journal.unprepare()?;
        journal.remove_unused()?;
        journal.set_checked(false)?;
        Ok(Self {
            scrubbed_until: journal.state.scrubbed_until,
            journal,
            spec: spec.clone(),
            is_same_node,
            usage: Usage::default(),
            next_usage: Usage::default(),
            is_compared: false,
            replay_bytes: 0,
            reserve: Reserve::default(),
            was_damaged,
            _lock: lock,
        })
    }

    pub(crate) fn serve(mut self, leader: &Leader, seed: u64) -> Result<(), Error> {
        loop {
            leader.send(Message::Done(Outcome {
                is_committed: self.is_committed() && !self.was_damaged,
                is_scrub_due: self.is_scrub_due(),
                ..Outcome::default()
            }))?;
            let request = leader.request()?;
            self.check_replica()?;
            let replica = &self.journal.replica;
            match request {
                Message::Describe(Detail::Samples) => self.send_samples(leader, seed)?,
                Message::Describe(detail) => self.send_index(leader, seed, detail)?,
                Message::KeepReserve(is_kept) => self.reserve.includes_workloads = is_kept,
                Message::Sync => self.receive_passes(leader)?,
                Message::Prepare { captured_at, digest, difference, position } => {
                    if let Some(id) = difference {
                        self.journal.keep_replaced(id)?;
                    }
                    if self.replay_bytes > 0 {
                        replica.check_space(self.replay_bytes)?;
                        self.reserve.check(replica, self.growth_bytes())?;
                    }
                    self.journal.prepare(captured_at, position.as_deref(), digest)?;
                }
                Message::Commit => {
                    self.journal.state.scrubbed_until = self.scrubbed_until;
                    self.journal.commit()?;
                    self.journal.set_checked(std::mem::take(&mut self.is_compared))?;
                    self.journal.replica.set_lineage(&self.spec.lineage)?;
                    self.finish_commit()?;
                }
                Message::Confirm { digest, position } => {
                    self.journal.confirm(digest, position.as_deref(), self.scrubbed_until)?;
                    self.finish_commit()?;
                }
                _ => return Err(Error::unexpected_message()),
            }
        }
    }

    /// An idle session must notice that the replica or its disk is gone, or that a record is damaged.
    fn check_replica(&self) -> Result<(), Error> {
        let replica = &self.journal.replica;
        replica.data_path()?;
        if !self.is_same_node {
            check_not_live(&replica.disk, &replica.spec.name)?;
        }
        replica.damaged_record()?.map_or(Ok(()), |path| {
            Err(Error::Failed(format!("the record {} of the copy is damaged", path.display())))
        })
    }

    fn is_committed(&self) -> bool {
        self.journal.state.captured_at.is_some()
    }

    /// Returns the space that the data takes from the disk beside the journal, once that is applied.
    fn growth_bytes(&self) -> u64 {
        match self.spec.backing {
            Backing::Directory => self.next_usage.bytes.saturating_sub(self.usage.bytes),
            Backing::Image => 0,
        }
    }

    fn finish_commit(&mut self) -> Result<(), Error> {
        self.reserve.reset();
        self.usage = self.next_usage;
        self.replay_bytes = 0;
        let replica = &self.journal.replica;
        if origins::needs_compaction(&replica.dir, self.usage.inodes) {
            let compacted = origins::compact(&replica.dir, &Root::open(&replica.data_path()?)?.scan(false)?);
            compacted.map(drop).or_else(|_| origins::remove(&replica.dir))?;
        }
        Ok(())
    }

    fn receive_passes(&mut self, leader: &Leader) -> Result<(), Error> {
        loop {
            match leader.request()? {
                Message::BeginPass(usage) => {
                    check_fits(&self.journal.replica, &self.reserve, self.usage, usage)?;
                    self.journal.unprepare()?;
                    self.receive_pass(leader)?;
                    self.next_usage = usage;
                    if !self.is_committed() {
                        self.usage = usage;
                    }
                }
                Message::Done(_) => return Ok(()),
                _ => return Err(Error::unexpected_message()),
            }
        }
    }

    fn receive_pass(&mut self, leader: &Leader) -> Result<(), Error> {
        let replica = &self.journal.replica;
        let data = replica.data_path()?;
        let mut decoder = Decoder::new(tree::FORMAT);
        let mut destination = if self.is_committed() {
            self.reserve.take(replica, 1)?;
            Destination::Journal(self.journal.create_pass()?)
        } else {
            Destination::Data(Box::new(Writer::open(replica)?))
        };
        loop {
            let received = leader.receive();
            if let (Err(_), Destination::Data(writer)) = (&received, &mut destination) {
                // The next session continues from here.
                writer.save()?;
            }
            let frame = match received? {
                Frame::Data(frame) => frame,
                Frame::Message(Message::EndPass) if !decoder.is_in_file() => break,
                Frame::Message(_) => return Err(Error::unexpected_message()),
            };
            let mut records = frame.as_slice();
            while !records.is_empty() {
                let change = decoder.decode(&mut records)?;
                let bytes = check_record(&replica.spec, &data, &change)?;
                // An image is allocated beforehand.
                let is_in_image =
                    replica.spec.backing == Backing::Image && !matches!(change, Change::Note(..));
                let bytes = if is_in_image { 0 } else { bytes };
                match &mut destination {
                    Destination::Data(writer) => {
                        self.reserve.take(replica, bytes)?;
                        writer.apply(&change)?;
                    }
                    Destination::Journal(_) => self.replay_bytes += bytes,
                }
            }
            if let Destination::Journal(file) = &mut destination {
                self.reserve.take(replica, frame.len() as u64)?;
                file.write_all(&frame)?;
            }
        }
        match destination {
            Destination::Data(writer) => writer.finish(),
            Destination::Journal(file) => Ok(file.sync_all()?),
        }
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        // This only frees space early. The next session tries again.
        let _ = self.journal.remove_unused();
    }
}
