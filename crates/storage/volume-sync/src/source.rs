//! The source's end of a session. Between passes it holds no descriptor of the volume.

mod compare;
mod diff;
mod output;
mod pass;
mod plan;
mod versions;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use fs_tree::{Baseline, Listing, Root, Stage};
use move_agent::change::Format;
use volumes::{Capture, Volumes};

use crate::index::Index;
use crate::index::records::{IndexDecoder, Sample};
use crate::origin::hash_numbers;
use crate::protocol::{Detail, Frame, Message, Outcome};
use crate::serve::Leader;
use crate::tree::Measures;
use crate::{Error, tree};
use output::{Output, Spool};
use pass::Summary;

pub(crate) struct Source {
    volumes: Volumes,
    name: String,
    location: Location,
    format: Format,
    index: Index,
    /// Whether the index has just arrived with all fingerprints, so that requesting them would not help.
    has_fingerprints: bool,
    /// The samples for the next live pass.
    samples: Vec<Sample>,
    /// Whether the next pass compares all content, regardless of marks and versions.
    must_compare: bool,
    /// The latest unexplained difference at the end of the last such pass.
    compared_after: Option<i64>,
    /// The latest unexplained difference from before this session. The previous session is assumed to have compared
    /// all content after it.
    inherited: Option<i64>,
    /// The latest one for which the target has kept all pages that differed.
    kept_after: Option<i64>,
    passes: u64,
    /// Whether a live pass has queried all files of this index. After a reboot, none of their marks is valid.
    has_queried_all: bool,
    /// Selects the unchanged files that a pass queries.
    turn: u64,
    /// Those of the last complete listing.
    measures: Measures,
    /// The last pass, if it was live and the index is still its result.
    baseline: Option<Baseline>,
    /// The listing of a capture that has visited only the changed entries.
    unmeasured: Option<Listing>,
    /// The captured changes. The index includes them, so they precede any later ones.
    spool: Option<Spool>,
    /// A captured instant that has not been read yet.
    snapshot: Option<Root>,
    /// The number of the captured instant.
    capture: Option<Capture>,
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
        let inherited = pass::latest_difference(&volumes, &name);
        Ok(Self {
            volumes,
            name,
            location,
            format,
            index: Index::new(seed),
            has_fingerprints: false,
            samples: Vec::new(),
            must_compare: false,
            compared_after: inherited,
            inherited,
            kept_after: None,
            passes: 0,
            has_queried_all: false,
            turn: 0,
            measures: Measures::default(),
            baseline: None,
            unmeasured: None,
            spool: None,
            snapshot: None,
            capture: None,
        })
    }

    pub(crate) fn serve(mut self, leader: &Leader) -> Result<(), Error> {
        leader.send(Message::Done(Outcome::default()))?;
        loop {
            let request = leader.request()?;
            self.check_location()?;
            let outcome = match request {
                Message::Describe(detail) => self.receive_index(leader, detail),
                Message::Sync => self.precopy(leader),
                Message::Capture | Message::TryCapture => self.capture(leader, &request),
                Message::Flush => self.flush(leader),
                _ => Err(Error::unexpected_message()),
            };
            self.check_location()?;
            leader.send(Message::Done(Outcome { digest: self.measures.digest, ..outcome? }))?;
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

    fn receive_index(&mut self, leader: &Leader, detail: Detail) -> Result<Outcome, Error> {
        let mut decoder = IndexDecoder::new(self.index.seed);
        let is_index = detail != Detail::Samples;
        if is_index {
            self.index = Index::new(self.index.seed);
            self.spool = None;
            self.baseline = None;
            self.unmeasured = None;
            self.has_queried_all = false;
            self.has_fingerprints = matches!(detail, Detail::Fingerprints | Detail::Content);
            // The target discards the repairs of a comparison that has not been committed.
            self.must_compare = detail == Detail::Content;
            self.compared_after = self.kept_after.or(self.inherited);
        }
        loop {
            match leader.receive()? {
                Frame::Data(records) => decoder.feed(&records)?,
                Frame::Message(Message::Done(_)) => break,
                Frame::Message(_) => return Err(Error::unexpected_message()),
            }
        }
        if let Some((path, offset)) = &decoder.damage {
            self.report_damage(path, *offset);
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
        let mut output = Output::new(leader, self.format, stage);
        if let Some(mut spool) = self.spool.take() {
            if let Some(measures) = self.measure_capture()? {
                spool.set_usage(measures.usage);
            }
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
        self.capture = None;
        // A capture during the pass may have writes that the pass does not see.
        let last_capture = self.volumes.position(&self.name)?;
        let mut output = self.output(leader, None)?;
        let mut summary = self.live_pass(&mut output)?;
        if summary != Summary::NeedsFingerprints && self.is_in_doubt() {
            summary = Summary::NeedsFingerprints;
        } else if !output.has_changes && summary == Summary::Proven {
            // The content was the same. Check that it did not change while it was being read.
            summary = self.live_pass(&mut output)?;
        }
        let is_settled = !output.has_changes && summary == Summary::NothingRead;
        let position = last_capture.map(|last| Box::new(last.at(last.point.sequence)));
        Ok(Outcome { is_settled, position, ..outcome(summary, &output) })
    }

    fn live_pass(&mut self, output: &mut Output<'_>) -> Result<Summary, Error> {
        let root = self.open_root()?;
        self.pass(&root, output, &Message::Sync)
    }

    fn capture(&mut self, leader: &Leader, request: &Message) -> Result<Outcome, Error> {
        self.capture = Some(self.volumes.begin_capture(&self.name)?);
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
        let mut output = self.output(leader, None)?;
        let mut summary = Summary::NothingRead;
        if let Some(snapshot) = self.snapshot.take() {
            summary = self.pass(&snapshot, &mut output, &Message::Flush)?;
            self.snapshot = (summary == Summary::NeedsFingerprints).then_some(snapshot);
        }
        let difference = self.latest_difference().filter(|time| Some(*time) != self.kept_after);
        self.kept_after = self.compared_after;
        self.baseline = None;
        // A flush that needs fingerprints is repeated.
        let capture = if summary == Summary::NeedsFingerprints { None } else { self.capture.take() };
        let position = capture.and_then(Capture::record).map(Box::new);
        Ok(Outcome { difference, position, ..outcome(summary, &output) })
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
