//! The source's end of a session. Between passes it holds no descriptor of the volume.

mod diff;
mod output;
mod plan;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use blocks::hash::Hash;
use fs_tree::{Root, Stage};
use move_agent::change::Format;
use volumes::Volumes;

use crate::index::Index;
use crate::index::records::{IndexDecoder, Sample};
use crate::origin::hash_numbers;
use crate::protocol::{Detail, Frame, Message, Outcome};
use crate::serve::Leader;
use crate::{Error, tree};
use diff::Diff;
use output::{Output, Spool};
use plan::Read;

/// A capture that may be postponed reads at most this much of files whose marks have become invalid.
const MAX_DOUBTFUL_BYTES: u64 = 16 << 20;
/// The target reads its whole replica only if that may avoid sending this fraction of it, and this many bytes.
const UNKNOWN_FRACTION: u64 = 16;
const MIN_UNKNOWN_BYTES: u64 = 1 << 20;

pub(crate) struct Source {
    volumes: Volumes,
    name: String,
    location: Location,
    format: Format,
    index: Index,
    /// Whether the leader and the target know origins.
    has_origins: bool,
    /// Whether the index has just arrived with all fingerprints, so that requesting them would not help.
    has_fingerprints: bool,
    /// The samples for the next live pass.
    samples: Vec<Sample>,
    passes: u64,
    /// The digest of the last listing.
    digest: Hash,
    /// The captured changes. The index includes them, so they precede any later ones.
    spool: Option<Spool>,
    /// A captured instant that has not been read yet.
    snapshot: Option<Root>,
}

/// The result of a pass.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Summary {
    NothingRead,
    /// All files that were read have a mark or a settled version.
    Proven,
    Unproven,
    /// The pass did not run, because it would send much that the replica may have.
    NeedsFingerprints,
    /// The pass did not run, because it would read much during a freeze.
    Postponed,
}

/// The place and identity of a volume's data.
#[derive(PartialEq, Eq)]
struct Location {
    data: PathBuf,
    /// A hash of the inode numbers and birth times of the volume's directory and of its data.
    id: u64,
}

impl Location {
    fn find(volumes: &Volumes, name: &str) -> Result<Self, Error> {
        let find = || -> Result<Self, Box<dyn std::error::Error>> {
            let disk = volumes.locate(name)?;
            let data = disk.data_path(name)?;
            let id = |path: &Path| {
                let found = fs::metadata(path)?;
                let birth = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
                std::io::Result::Ok(hash_numbers([
                    found.ino().into(),
                    birth.unwrap_or_default().as_nanos().cast_signed(),
                ]))
            };
            Ok(Self { id: hash_numbers([id(&disk.dir().join(name))?.into(), id(&data)?.into()]), data })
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
        Ok(Self {
            volumes,
            name,
            location,
            format,
            index: Index::new(seed),
            has_origins: false,
            has_fingerprints: false,
            samples: Vec::new(),
            passes: 0,
            digest: Hash::default(),
            spool: None,
            snapshot: None,
        })
    }

    pub(crate) fn serve(mut self, leader: &Leader) -> Result<(), Error> {
        leader.send(Message::Done(Outcome { has_origins: true, ..Outcome::default() }))?;
        loop {
            let request = leader.request()?;
            self.check_location()?;
            let outcome = match request {
                Message::Index => self.receive_index(leader, None),
                Message::Describe(detail) => self.receive_index(leader, Some(detail)),
                Message::Sync => self.precopy(leader),
                Message::Capture | Message::TryCapture => self.capture(leader, &request),
                Message::Flush => self.flush(leader),
                _ => Err(Error::unexpected_message()),
            };
            self.check_location()?;
            leader.send(Message::Done(Outcome { digest: self.digest, ..outcome? }))?;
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

    fn receive_index(&mut self, leader: &Leader, detail: Option<Detail>) -> Result<Outcome, Error> {
        let (mut decoder, is_index) = (IndexDecoder::new(self.index.seed), detail != Some(Detail::Samples));
        if is_index {
            (self.index, self.spool) = (Index::new(self.index.seed), None);
            (self.has_origins, self.has_fingerprints) =
                (detail.is_some(), detail == Some(Detail::Fingerprints));
        }
        loop {
            match leader.receive()? {
                Frame::Data(records) => decoder.feed(&records)?,
                Frame::Message(Message::Done(_)) => break,
                Frame::Message(_) => return Err(Error::unexpected_message()),
            }
        }
        if is_index {
            self.index = decoder.index;
        } else {
            self.samples = decoder.samples;
            self.samples.sort_unstable();
        }
        Ok(Outcome::default())
    }

    /// Returns an output to the leader or to `stage`, after writing the captured changes to it.
    fn output<'a>(&mut self, leader: &'a Leader, stage: Option<Stage>) -> Result<Output<'a>, Error> {
        let mut output = Output::new(leader, self.format, self.has_origins, stage);
        if let Some(spool) = self.spool.take() {
            output.drain(spool, &mut self.index)?;
        }
        Ok(output)
    }

    /// Opens the volume, whose current state supersedes a snapshot.
    fn open_root(&mut self) -> Result<Root, Error> {
        self.snapshot = None;
        self.volumes.flush_device(&self.name)?;
        Ok(Root::open(&self.location.data)?.with_tracker(self.volumes.tracker(&self.location.data)))
    }

    fn precopy(&mut self, leader: &Leader) -> Result<Outcome, Error> {
        let mut output = self.output(leader, None)?;
        let mut pass = |output: &mut Output<'_>| {
            self.open_root().and_then(|root| self.pass(&root, output, &Message::Sync))
        };
        let mut summary = pass(&mut output)?;
        if !output.has_changes && summary == Summary::Proven {
            // The content was the same. Check that it did not change while it was being read.
            summary = pass(&mut output)?;
        }
        Ok(Outcome {
            is_settled: !output.has_changes && summary == Summary::NothingRead,
            ..outcome(summary, &output)
        })
    }

    fn capture(&mut self, leader: &Leader, request: &Message) -> Result<Outcome, Error> {
        let root = self.open_root()?;
        self.snapshot = root.tracker().snapshot()?;
        if self.snapshot.is_some() {
            return Ok(Outcome::default());
        }
        let disk = self.volumes.locate(&self.name)?;
        let mut output = self.output(leader, Some(Stage::new(disk.dir(), disk.headroom()?)))?;
        let outcome = outcome(self.pass(&root, &mut output, request)?, &output);
        self.spool = output.into_spool();
        Ok(outcome)
    }

    fn flush(&mut self, leader: &Leader) -> Result<Outcome, Error> {
        let (mut output, mut summary) = (self.output(leader, None)?, Summary::NothingRead);
        if let Some(snapshot) = self.snapshot.take() {
            summary = self.pass(&snapshot, &mut output, &Message::Flush)?;
            self.snapshot = (summary == Summary::NeedsFingerprints).then_some(snapshot);
        }
        Ok(outcome(summary, &output))
    }

    fn pass(&mut self, root: &Root, output: &mut Output<'_>, request: &Message) -> Result<Summary, Error> {
        let is_live = *request == Message::Sync;
        let listing = root.scan(is_live)?;
        let measures = tree::measure(&listing)?;
        (self.digest, self.passes) = (measures.digest, self.passes + 2);
        let (index, samples, pass, tree) =
            (&mut self.index, &std::mem::take(&mut self.samples), self.passes, self.location.id);
        let mut diff =
            Diff { root, listing: &listing, measures, index, output, samples, pass, tree, is_live };
        let (shrinkage, plan) = (diff.match_paths()?, diff.plan()?);
        let needs_fingerprints = !std::mem::take(&mut self.has_fingerprints)
            && self.has_origins
            && plan.unknown_bytes > (measures.usage.bytes / UNKNOWN_FRACTION).max(MIN_UNKNOWN_BYTES);
        if *request == Message::TryCapture && (needs_fingerprints || plan.doubtful_bytes > MAX_DOUBTFUL_BYTES)
        {
            return Ok(Summary::Postponed);
        }
        if needs_fingerprints {
            return Ok(Summary::NeedsFingerprints);
        }
        let summary = if plan.reads.contains(&Read::Unsettled) {
            Summary::Unproven
        } else if plan.read_bytes > 0
            || plan.reads.iter().any(|read| matches!(read, Read::Tracked | Read::Settled))
        {
            Summary::Proven
        } else {
            Summary::NothingRead
        };
        diff.write(&shrinkage, plan).map(|()| summary)
    }
}

fn outcome(summary: Summary, output: &Output<'_>) -> Outcome {
    Outcome {
        has_no_changes: !output.has_changes,
        needs_fingerprints: summary == Summary::NeedsFingerprints,
        is_postponed: summary == Summary::Postponed,
        ..Outcome::default()
    }
}
