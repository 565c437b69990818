//! An index of watches by prefix.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tokio::sync::Notify;

use crate::mvcc::Core;

/// All watches of one prefix.
pub(super) struct Slot {
    pub(super) prefix: Arc<str>,
    pub(super) wake: Arc<Notify>,
    /// The revision of the newest change under the prefix. A watch past it need not scan the history.
    pub(super) newest: AtomicU64,
    /// The revision of the newest compacted change under the prefix. A watch past it has missed nothing, however much
    /// was compacted since. Both revisions start as upper bounds, since the prefix was not tracked before.
    pub(super) compacted: AtomicU64,
}

#[derive(Default)]
pub(super) struct Slots {
    by_prefix: HashMap<Arc<str>, (Arc<Slot>, usize)>,
    /// The number of prefixes of each length. A key is looked up by its own prefixes, so the cost of a write does not
    /// depend on the number of watches.
    lengths: BTreeMap<usize, usize>,
}

impl Slots {
    pub(super) fn register(&mut self, prefix: &str, core: &Core) -> Arc<Slot> {
        if let Some((slot, watches)) = self.by_prefix.get_mut(prefix) {
            *watches += 1;
            return slot.clone();
        }
        let prefix: Arc<str> = prefix.into();
        let slot = Arc::new(Slot {
            prefix: prefix.clone(),
            wake: Arc::default(),
            newest: AtomicU64::new(core.revision()),
            compacted: AtomicU64::new(core.compacted()),
        });
        *self.lengths.entry(prefix.len()).or_default() += 1;
        self.by_prefix.insert(prefix, (slot.clone(), 1));
        slot
    }

    pub(super) fn unregister(&mut self, prefix: &str) {
        let Some((_, watches)) = self.by_prefix.get_mut(prefix) else { return };
        *watches -= 1;
        if *watches > 0 {
            return;
        }
        self.by_prefix.remove(prefix);
        if let Some(count) = self.lengths.get_mut(&prefix.len()) {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<Slot>> {
        self.by_prefix.values().map(|(slot, _)| slot)
    }

    pub(super) fn matching<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Arc<Slot>> {
        self.lengths
            .range(..=key.len())
            .filter_map(|(length, _)| self.by_prefix.get(key.get(..*length)?))
            .map(|(slot, _)| slot)
    }
}
