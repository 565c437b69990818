//! What an evaluation costs. Whatever takes time or memory asks for it first, so that an expression ends within its
//! budget whatever it says. The units are upstream's: one for a step, a tenth for a letter that is looked at
//! (`cel-go/interpreter/runtimecost.go`, `pkg/cel/library/cost.go`).

use std::collections::HashSet;
use std::sync::Arc;

use crate::structural::patterns::Pattern;

/// Why an expression has no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Its evaluation would cost more than it may.
    Exhausted,
    /// It makes no sense for these values: `division by zero`.
    Failed(String),
}

impl Fault {
    pub(super) fn new(words: impl Into<String>) -> Self {
        Self::Failed(words.into())
    }
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Exhausted => f.write_str("operation cancelled: actual cost limit exceeded"),
            Self::Failed(words) => f.write_str(words),
        }
    }
}

impl std::error::Error for Fault {}

/// The work that is left, and what was made ready on the way.
#[derive(Debug)]
pub(super) struct Work {
    left: u64,
    /// The patterns whose compilation is not charged, or was charged already.
    patterns: HashSet<Arc<str>>,
}

impl Work {
    pub(super) fn new(limit: u64) -> Self {
        Self { left: limit, patterns: HashSet::new() }
    }

    pub(super) fn left(&self) -> u64 {
        self.left
    }

    pub(super) fn limit(&mut self, limit: u64) {
        self.left = limit;
    }

    pub(super) fn know(&mut self, patterns: &[Arc<str>]) {
        self.patterns.extend(patterns.iter().cloned());
    }

    /// So many steps.
    pub(super) fn charge(&mut self, steps: u64) -> Result<(), Fault> {
        match self.left.checked_sub(steps) {
            Some(left) => {
                self.left = left;
                Ok(())
            }
            None => {
                self.left = 0;
                Err(Fault::Exhausted)
            }
        }
    }

    /// A look at so many letters, or so many that are written.
    pub(super) fn letters(&mut self, count: usize) -> Result<(), Fault> {
        self.charge((count as u64).div_ceil(10))
    }

    /// A regular expression that is about to look at so many letters.
    pub(super) fn pattern(&mut self, pattern: &str, letters: usize) -> Result<Arc<Pattern>, Fault> {
        if !self.patterns.contains(pattern) {
            self.charge(pattern.len() as u64 + 100)?;
            self.charge(Pattern::parse(pattern).map_err(Fault::new)?.size)?;
            self.patterns.insert(pattern.into());
        }
        let found = Pattern::cached(pattern).map_err(Fault::new)?;
        // Upstream charges by the pattern's length alone. Only very large repetitions cost more here.
        let each = (pattern.len() as u64).div_ceil(4).max(found.states / 64).max(1);
        self.charge((letters as u64 + 1).div_ceil(10).saturating_mul(each))?;
        Ok(found)
    }

    /// Charges for scanning or copying bytes in a step that was already charged, so short strings are free.
    pub(super) fn bytes(&mut self, count: usize) -> Result<(), Fault> {
        self.charge(count as u64 / 32)
    }
}
