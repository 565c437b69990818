//! Seeded random numbers.

use std::time::Duration;

use apimachinery::inject::Random;

/// The source of all randomness in a simulation.
#[derive(Clone, Debug)]
pub(crate) struct SimRng(Random);

impl SimRng {
    pub(crate) fn new(random: Random) -> Self {
        Self(random)
    }

    /// Returns true with a probability of `permille` / 1000.
    pub(crate) fn with_probability(&self, permille: u64) -> bool {
        // Draw nothing for a zero probability; a run with a disabled fault has a different sequence anyway.
        permille > 0 && self.0.below(1000) < permille
    }

    /// Returns a random number in `low..=high`.
    pub(crate) fn between(&self, low: u64, high: u64) -> u64 {
        low + self.0.below(high.saturating_sub(low) + 1)
    }

    /// Returns a random duration of `low..=high` milliseconds.
    pub(crate) fn millis(&self, low: u64, high: u64) -> Duration {
        Duration::from_millis(self.between(low, high))
    }

    /// Returns a random element.
    pub(crate) fn pick<'a, T>(&self, items: &'a [T]) -> Option<&'a T> {
        items.get(usize::try_from(self.0.below(items.len() as u64)).unwrap_or(0))
    }
}
