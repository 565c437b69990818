//! The trace and the result of a run.

use std::fmt;
use std::hash::{DefaultHasher, Hash};

use crate::host;
use crate::script::Set;

/// The number of trace lines in the report of a failure.
const SHOWN_LINES: usize = 60;

/// The rule that a run has violated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// The newest copy was overwritten or deleted.
    Destroyed,
    /// A pod started on an older copy that the user had not named.
    PassedOver,
    TwoWriters,
    /// A pod started on volumes from different instants.
    Inconsistent,
    /// A pod started on data that a damaged copy had passed on without a report.
    Corrupted,
    /// An operation reported success without having done everything.
    FalseSuccess,
    /// An operation or a pod neither finished nor named a way out.
    Stuck,
    /// A loss cost more than `stead risks` had predicted.
    Optimistic,
    /// A workload lacked space while its disk had a copy that stead may drop.
    NoSpace,
    /// Objects, files or backups have accumulated.
    Unbounded,
    /// `stead status` missed a gap in the protection, or reported one that did not exist.
    WrongStatus,
    /// Code panicked, or a command or request that had to work failed.
    Error,
}

pub(crate) type Violation = (Rule, String);

#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) is_verbose: bool,
    pub(crate) lines: Vec<String>,
    /// The first violation. Later ones may result from it.
    pub(crate) violation: Option<Violation>,
    /// The number of faults that were injected.
    pub(crate) faults: usize,
    /// The number of requests to stage, commit or discard a volume's data.
    pub(crate) replace_steps: usize,
    /// A hash of all steps, with their times and the number of writes before each.
    pub(crate) steps: DefaultHasher,
    /// The name and the final phase of each operation that has ended.
    pub(crate) ended: Vec<(String, String)>,
    /// The name of each copy that a restore has chosen.
    pub(crate) chosen: Vec<String>,
    /// The sets that run at the end, with their nodes.
    pub(crate) running: Vec<(Set, &'static str)>,
    /// The copies that are set aside at the end, and whether `stead why` names each without any event.
    pub(crate) kept: Vec<(String, bool)>,
    /// The predictions that were compared with an outcome.
    pub(crate) predicted: Vec<(risks::Extent, risks::Mode)>,
}

impl Report {
    pub(crate) fn trace(&mut self, line: &str) {
        self.detail(line);
        if self.violation.is_none() {
            self.lines.push(format!("{:7.1} {line}", host::elapsed().as_secs_f64()));
        }
    }

    /// Records a step, given without its content, which has real paths and times of files.
    pub(crate) fn add_step(&mut self, step: &str, writes: usize) {
        (host::elapsed(), step, writes).hash(&mut self.steps);
    }

    /// Prints a line in a verbose run.
    pub(crate) fn detail(&self, line: &str) {
        if self.is_verbose && self.violation.is_none() {
            println!("{:7.1} {line}", host::elapsed().as_secs_f64());
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.lines[self.lines.len().saturating_sub(SHOWN_LINES)..].join("\n"))?;
        match &self.violation {
            Some((rule, message)) => write!(f, "{rule:?}: {message}"),
            None => write!(f, "no violation; running: {:?}", self.running),
        }
    }
}
