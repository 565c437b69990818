//! The source's end of a session. Between passes it holds no descriptor of the volume.

mod diff;
mod output;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use blocks::hash::Hash;
use fs_tree::{Root, Stage};
use move_agent::change::Format;
use volumes::Volumes;

use crate::index::{Index, IndexDecoder};
use crate::protocol::{Frame, Message, Outcome};
use crate::serve::Leader;
use crate::{Error, tree};
use diff::{Diff, Summary};
use output::{Output, Spool};

pub(crate) struct Source {
    volumes: Volumes,
    name: String,
    location: Location,
    format: Format,
    seed: u64,
    index: Index,
    passes: u64,
    /// The digest of the last listing.
    digest: Hash,
    /// The captured changes. The index includes them, so they precede any later ones.
    spool: Option<Spool>,
}

/// The place and identity of a volume's data.
#[derive(PartialEq, Eq)]
struct Location {
    data: PathBuf,
    /// The inode numbers and birth times of the volume's directory and of its data.
    inodes: [(u64, Option<SystemTime>); 2],
}

impl Location {
    fn find(volumes: &Volumes, name: &str) -> Result<Self, Error> {
        let find = || -> Result<Self, Box<dyn std::error::Error>> {
            let disk = volumes.locate(name)?;
            let data = disk.data_path(name)?;
            let inode = |path: &Path| fs::metadata(path).map(|found| (found.ino(), found.created().ok()));
            Ok(Self { inodes: [inode(&disk.dir().join(name))?, inode(&data)?], data })
        };
        find().map_err(|error| Error::SourceUnavailable(error.to_string()))
    }
}

impl Source {
    pub(crate) fn open(
        volumes: Volumes,
        name: String,
        is_device: bool,
        compresses: bool,
        seed: u64,
    ) -> Result<Self, Error> {
        let location = Location::find(&volumes, &name)?;
        if location.data.is_dir() == is_device {
            return Err(Error::Failed(format!("volume {name} and its copy must have the same volumeMode")));
        }
        let format = Format { compresses, ..tree::FORMAT };
        let (index, digest) = Default::default();
        Ok(Self { volumes, name, location, format, seed, index, passes: 0, digest, spool: None })
    }

    pub(crate) fn serve(mut self, leader: &Leader) -> Result<(), Error> {
        leader.send(Message::Done(Outcome::default()))?;
        loop {
            let request = leader.request()?;
            self.check_location()?;
            let is_settled = match request {
                Message::Index => self.receive_index(leader).map(|()| false),
                Message::Sync => self.precopy(leader),
                Message::Capture => self.capture(leader).map(|()| false),
                Message::Flush => self.output(leader, None).map(|_| false),
                _ => Err(Error::unexpected_message()),
            };
            self.check_location()?;
            leader.send(Message::Done(Outcome {
                is_settled: is_settled?,
                digest: self.digest,
                ..Outcome::default()
            }))?;
        }
    }

    fn check_location(&self) -> Result<(), Error> {
        if Location::find(&self.volumes, &self.name)? == self.location {
            return Ok(());
        }
        Err(Error::SourceUnavailable(format!(
            "the data of volume {} was replaced during the transfer",
            self.name
        )))
    }

    fn receive_index(&mut self, leader: &Leader) -> Result<(), Error> {
        let mut decoder = IndexDecoder::default();
        loop {
            match leader.receive()? {
                Frame::Data(records) => decoder.feed(&records, self.seed)?,
                Frame::Message(Message::Done(_)) => break,
                Frame::Message(_) => return Err(Error::unexpected_message()),
            }
        }
        self.index = decoder.index;
        Ok(())
    }

    /// Returns an output to the leader or to `stage`, after writing the captured changes to it.
    fn output<'a>(&mut self, leader: &'a Leader, stage: Option<Stage>) -> Result<Output<'a>, Error> {
        let mut output = Output::new(leader, self.format, stage);
        if let Some(spool) = self.spool.take() {
            output.drain(spool, &mut self.index)?;
        }
        Ok(output)
    }

    /// Returns whether the versions prove that nothing is left to send.
    fn precopy(&mut self, leader: &Leader) -> Result<bool, Error> {
        let mut output = self.output(leader, None)?;
        let mut summary = self.pass(&mut output)?;
        if !summary.has_changes && summary.has_read && summary.has_settled {
            // The content was the same. Check that it did not change while it was being read.
            summary = self.pass(&mut output)?;
        }
        Ok(!summary.has_changes && !summary.has_read)
    }

    fn capture(&mut self, leader: &Leader) -> Result<(), Error> {
        let disk = self.volumes.locate(&self.name)?;
        let mut output = self.output(leader, Some(Stage::new(disk.dir(), disk.headroom()?)))?;
        self.pass(&mut output)?;
        self.spool = output.into_spool();
        Ok(())
    }

    fn pass(&mut self, output: &mut Output<'_>) -> Result<Summary, Error> {
        self.volumes.flush_device(&self.name)?;
        let root = Root::open(&self.location.data)?;
        let listing = root.scan(!output.is_capture())?;
        let items = tree::items(&listing);
        self.digest = tree::digest(&items)?;
        self.passes += 2;
        let (tree_bytes, index) = (tree::apparent_bytes(&items)?, &mut self.index);
        Diff { root: &root, index, output, pass: self.passes, seed: self.seed, tree_bytes }.run(&items)
    }
}
