//! The record of a run: its trace, counters and first failure.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use apimachinery::hash::{FNV1A_64_OFFSET_BASIS, extend_fnv1a_64};

use crate::faults::Fault;
use crate::run::RunLength;

/// The number of trace lines kept for a failure report.
const MAX_TRACE_LINES: usize = 120;

/// An invariant violation.
#[derive(Clone, Debug)]
pub struct Failure {
    /// A description of the violation.
    pub message: String,
    /// The last lines of the trace.
    pub lines: Vec<String>,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The random seed.
    pub seed: u64,
    /// The length of the run.
    pub extent: RunLength,
    /// A hash of all requests, responses and events, in order. Identical runs have the same hash.
    pub trace_hash: u64,
    /// The elapsed simulated time.
    pub simulated: Duration,
    /// Requests of all clients.
    pub requests: u64,
    /// The number of writes committed to the store.
    pub writes: u64,
    /// The number of injected faults, by kind.
    pub faults: BTreeMap<String, u64>,
    /// The first failure, if any.
    pub failure: Option<Failure>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(failure) = &self.failure else {
            return write!(f, "seed {}: passed", self.seed);
        };
        for line in &failure.lines {
            writeln!(f, "{line}")?;
        }
        writeln!(f, "seed {}: {}", self.seed, failure.message)?;
        let brief = if self.extent == RunLength::Brief { " --brief" } else { "" };
        write!(f, "to reproduce: cargo xtask simulate --seed {}{brief}", self.seed)
    }
}

/// The log of a run in progress.
#[derive(Debug)]
pub(crate) struct Log {
    hash: u64,
    lines: VecDeque<String>,
    pub(crate) requests: u64,
    pub(crate) writes: u64,
    faults: BTreeMap<Fault, u64>,
    failure: Option<Failure>,
}

impl Log {
    pub(crate) fn new() -> Self {
        Self {
            hash: FNV1A_64_OFFSET_BASIS,
            lines: VecDeque::new(),
            requests: 0,
            writes: 0,
            faults: BTreeMap::new(),
            failure: None,
        }
    }

    /// Adds bytes to the trace hash.
    pub(crate) fn digest(&mut self, bytes: &[u8]) {
        self.hash = extend_fnv1a_64(self.hash, bytes.iter().copied());
    }

    /// Adds a line to the trace.
    pub(crate) fn trace(&mut self, line: String) {
        self.digest(line.as_bytes());
        if self.lines.len() == MAX_TRACE_LINES {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }

    pub(crate) fn count(&mut self, fault: Fault) {
        *self.faults.entry(fault).or_default() += 1;
    }

    /// Records the first failure only, since later ones may result from it.
    pub(crate) fn fail(&mut self, message: String) {
        if self.failure.is_none() {
            self.failure = Some(Failure { message, lines: self.lines.iter().cloned().collect() });
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub(crate) fn outcome(&self, seed: u64, extent: RunLength, simulated: Duration) -> Outcome {
        Outcome {
            seed,
            extent,
            trace_hash: self.hash,
            simulated,
            requests: self.requests,
            writes: self.writes,
            faults: self.faults.iter().map(|(fault, count)| (format!("{fault:?}"), *count)).collect(),
            failure: self.failure.clone(),
        }
    }
}
