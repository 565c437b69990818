//! Tells a freeze whether the node itself has replaced a database or a volume meanwhile, which no frozen pod prevents.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use plan_core::Key;

/// For each PVC, the number of times that a change has begun or ended. It is odd during one.
#[derive(Default)]
pub(crate) struct DatabaseChanges(Mutex<BTreeMap<Key, u64>>);

/// A change, which ends when this is dropped.
pub(crate) struct RunningChange<'a> {
    changes: &'a DatabaseChanges,
    claim: Key,
}

impl DatabaseChanges {
    /// Begins a change. The caller holds the volume's lock, so there is no other.
    pub(crate) fn begin(&self, claim: Key) -> RunningChange<'_> {
        self.count(&claim);
        RunningChange { changes: self, claim }
    }

    fn count(&self, claim: &Key) {
        *self.0.lock().entry(claim.clone()).or_default() += 1;
    }

    /// Returns a number that each change of these PVCs increases, or `None` during one.
    pub(super) fn generation(&self, namespace: &str, claims: &BTreeSet<String>) -> Option<u64> {
        let all = self.0.lock();
        let counts = claims.iter().filter_map(|claim| all.get(&Key::new(namespace, claim)));
        counts.map(|count| count.is_multiple_of(2).then_some(count)).sum()
    }
}

impl Drop for RunningChange<'_> {
    fn drop(&mut self) {
        self.changes.count(&self.claim);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_its_own_pvcs_is_seen_by_a_freeze() {
        let changes = DatabaseChanges::default();
        let generation = || changes.generation("shop", &["a".to_owned(), "b".to_owned()].into());
        let _other = changes.begin(Key::new("other", "a"));
        assert_eq!(generation(), Some(0));
        let own = changes.begin(Key::new("shop", "b"));
        assert_eq!(generation(), None);
        drop(own);
        assert_eq!(generation(), Some(2));
    }
}
