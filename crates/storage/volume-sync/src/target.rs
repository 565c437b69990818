//! The target's end of a session. Between passes it holds no descriptor of the replica.

mod limits;

use std::fs::File;
use std::io::Write;

use fs_tree::{Fingerprints, Item, Root, threads};
use move_agent::change::Decoder;
use rustix::fs::syncfs;
use tokio_util::sync::CancellationToken;
use volumes::{Backing, VolumeSpec, Volumes};

use crate::protocol::{FRAME_BYTES, Frame, Message, Outcome, Usage};
use crate::replica::check_not_live;
use crate::replica::journal::Journal;
use crate::replica::lock::ReplicaLock;
use crate::replica::writer::Writer;
use crate::serve::Leader;
use crate::tree;
use crate::{Error, index};
use limits::{Reserve, check_fits, check_record};

const MAX_INDEX_THREADS: usize = 4;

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
        // The data keeps its lineage until the next commit.
        let lineage =
            volumes.replica(&spec.name).map_or_else(|| spec.lineage.clone(), |old| old.spec.lineage);
        let mut journal = Journal::open(volumes.ensure_replica(&VolumeSpec { lineage, ..spec.clone() })?)?;
        journal.replay()?;
        journal.unprepare()?;
        journal.remove_unused()?;
        let (usage, next_usage) = Default::default();
        Ok(Self {
            journal,
            spec: spec.clone(),
            is_same_node,
            usage,
            next_usage,
            replay_bytes: 0,
            _lock: lock,
        })
    }

    pub(crate) fn serve(mut self, leader: &Leader, seed: u64) -> Result<(), Error> {
        loop {
            leader
                .send(Message::Done(Outcome { is_committed: self.is_committed(), ..Outcome::default() }))?;
            let request = leader.request()?;
            let replica = &self.journal.replica;
            // An idle session must notice that the replica or its disk is gone.
            replica.data_path()?;
            if !self.is_same_node {
                check_not_live(&replica.disk, &replica.spec.name)?;
            }
            match request {
                Message::Index => self.send_index(leader, seed)?,
                Message::Sync => self.receive_passes(leader)?,
                Message::Prepare { captured_at, digest } => {
                    if self.replay_bytes > 0 {
                        replica.check_space(self.replay_bytes)?;
                    }
                    self.journal.prepare(captured_at, digest)?;
                }
                Message::Commit => {
                    self.journal.commit()?;
                    self.journal.replica.set_lineage(&self.spec.lineage)?;
                    (self.usage, self.replay_bytes) = (self.next_usage, 0);
                }
                _ => return Err(Error::unexpected_message()),
            }
        }
    }

    fn is_committed(&self) -> bool {
        self.journal.state.captured_at.is_some()
    }

    fn send_index(&mut self, leader: &Leader, seed: u64) -> Result<(), Error> {
        let path = self.journal.replica.data_path()?;
        let root = Root::open(&path)?;
        let listing = root.scan(false)?;
        let items = tree::items(&listing);
        if !self.is_committed() && (items.len() > 1 || !root.is_dir()) {
            // An interrupted pass may have left writes in the page cache, which are not sent again.
            syncfs(File::open(&path)?)?;
        }
        self.usage = tree::usage(&items);
        self.next_usage = self.usage;
        leader.start_progress(items.iter().map(Item::data_bytes).sum())?;
        let (tree_bytes, mut frame) = (tree::apparent_bytes(&items)?, Vec::new());
        let send_if_full = |frame: &mut Vec<u8>| {
            if frame.len() < FRAME_BYTES { Ok(()) } else { leader.send_data(std::mem::take(frame)) }
        };
        for item in &items {
            send_if_full(&mut frame)?;
            if !item.is_file() {
                index::write_entry(&mut frame, &item.entry(), 0)?;
                continue;
            }
            let (file, mut blocks) = (root.open_file(item.listed)?, Fingerprints::new(seed, tree_bytes));
            index::write_entry(&mut frame, &item.file_entry(&file)?, tree_bytes)?;
            blocks
                .update(&file, 0, threads(MAX_INDEX_THREADS), |segment| leader.advance(segment.read_bytes))?;
            for values in blocks.values().chunks(FRAME_BYTES / size_of::<u64>()) {
                send_if_full(&mut frame)?;
                index::write_fingerprints(&mut frame, values)?;
            }
        }
        leader.send_data(frame)
    }

    fn receive_passes(&mut self, leader: &Leader) -> Result<(), Error> {
        loop {
            match leader.request()? {
                Message::BeginPass(usage) => {
                    check_fits(&self.journal.replica, self.usage, usage)?;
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
        let (data, mut decoder, mut reserve) =
            (replica.data_path()?, Decoder::new(tree::FORMAT), Reserve::new(replica));
        let mut destination = if self.is_committed() {
            reserve.take(1)?;
            Destination::Journal(self.journal.create_pass()?)
        } else {
            Destination::Data(Box::new(Writer::open(replica)?))
        };
        loop {
            let frame = match leader.receive()? {
                Frame::Data(frame) => frame,
                Frame::Message(Message::EndPass) if !decoder.is_in_file() => break,
                Frame::Message(_) => return Err(Error::unexpected_message()),
            };
            let mut records = frame.as_slice();
            while !records.is_empty() {
                let change = decoder.decode(&mut records)?;
                let bytes = check_record(&replica.spec, &data, &change)?;
                // An image is allocated beforehand.
                let bytes = if replica.spec.backing == Backing::Image { 0 } else { bytes };
                match &mut destination {
                    Destination::Data(writer) => {
                        reserve.take(bytes).and_then(|()| Ok(writer.apply(&change)?))?;
                    }
                    Destination::Journal(_) => self.replay_bytes += bytes,
                }
            }
            if let Destination::Journal(file) = &mut destination {
                reserve.take(frame.len() as u64)?;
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
