//! The values that readers see, and the history that watches and older listings are read from.
//!
//! Pure: no lock, no thread, no clock. A backend decides when a write happened and calls [`Core::apply`];
//! from then on every reader sees it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use crate::{Error, Event, Expect, Page, Revision, Versioned, Write};

/// The number of changes kept for watches and for listings at older revisions. A reader that needs more gets
/// [`Error::Compacted`] and relists.
pub const HISTORY_EVENTS: usize = 10_000;

/// The maximum total size of the replaced values in that history.
pub const HISTORY_BYTES: usize = 16 << 20;

/// The revision of a store that nothing was written to. Not 0: to Kubernetes' clients that means "any".
pub(crate) const FIRST_REVISION: Revision = 1;

/// Current values and recent changes.
pub(crate) struct Core {
    current: BTreeMap<Arc<str>, Versioned>,
    revision: Revision,
    /// Every change after `compacted`, oldest first.
    history: VecDeque<Arc<Event>>,
    history_bytes: usize,
    compacted: Revision,
}

impl Core {
    /// Creates a core with `values` and no history.
    pub(crate) fn new(values: impl IntoIterator<Item = Versioned>, revision: Revision) -> Self {
        Self {
            current: values.into_iter().map(|value| (value.key.clone(), value)).collect(),
            revision,
            history: VecDeque::new(),
            history_bytes: 0,
            compacted: revision,
        }
    }

    /// The newest revision.
    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    /// The newest value of `key`.
    pub(crate) fn get(&self, key: &str) -> Option<&Versioned> {
        self.current.get(key)
    }

    /// Makes a change visible, and passes the events evicted from the history to `on_compact`. Changes must be applied
    /// in revision order.
    pub(crate) fn apply(&mut self, event: Arc<Event>, mut on_compact: impl FnMut(&Event)) {
        assert!(event.revision > self.revision, "revisions are applied in order");
        self.revision = event.revision;
        match &event.current {
            Some(value) => drop(self.current.insert(value.key.clone(), value.clone())),
            None => drop(self.current.remove(event.key())),
        }
        self.history_bytes += retained_bytes(&event);
        self.history.push_back(event);
        while self.history.len() > HISTORY_EVENTS || self.history_bytes > HISTORY_BYTES {
            let Some(evicted) = self.history.pop_front() else { break };
            self.history_bytes -= retained_bytes(&evicted);
            self.compacted = evicted.revision;
            on_compact(&evicted);
        }
    }

    /// The oldest revision that history reaches back to.
    pub(crate) fn compacted(&self) -> Revision {
        self.compacted
    }

    /// Rejects a revision that is compacted or in the future.
    pub(crate) fn check_revision(&self, requested: Revision) -> Result<(), Error> {
        if requested > self.revision {
            return Err(Error::Future { requested, newest: self.revision });
        }
        if requested < self.compacted {
            return Err(Error::Compacted { requested, oldest: self.compacted });
        }
        Ok(())
    }

    /// See [`crate::Store::list`].
    pub(crate) fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        revision: Option<Revision>,
    ) -> Result<Page, Error> {
        let revision = revision.unwrap_or(self.revision);
        self.check_revision(revision)?;
        let limit = if limit == 0 { usize::MAX } else { limit };
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let latest = self
            .current
            .range::<str, _>((start, Bound::Unbounded))
            .map(|(_, value)| value)
            .take_while(|value| value.key.starts_with(prefix));
        let old_values = self.values_at(revision, prefix);
        if old_values.is_empty() {
            return Ok(page(latest, limit, revision));
        }
        let mut snapshot: Vec<&Versioned> =
            latest.filter(|value| !old_values.contains_key(&*value.key)).collect();
        snapshot
            .extend(old_values.range::<str, _>((start, Bound::Unbounded)).filter_map(|(_, value)| *value));
        snapshot.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(page(snapshot.into_iter(), limit, revision))
    }

    /// Returns the values at `revision` of the keys under `prefix` that have changed since.
    fn values_at(&self, revision: Revision, prefix: &str) -> BTreeMap<&str, Option<&Versioned>> {
        self.history
            .iter()
            .rev()
            .take_while(|event| event.revision > revision)
            .filter(|event| event.key().starts_with(prefix))
            .map(|event| (event.key(), event.previous.as_ref()))
            .collect()
    }

    /// Returns the first `limit` changes under `prefix` after the revision `after`, and the revision up to which they
    /// are complete. Compacted changes are not included.
    pub(crate) fn changes(
        &self,
        prefix: &str,
        after: Revision,
        limit: usize,
    ) -> (VecDeque<Arc<Event>>, Revision) {
        let start = self.history.partition_point(|event| event.revision <= after);
        let events: VecDeque<_> = self
            .history
            .range(start..)
            .filter(|event| event.key().starts_with(prefix))
            .take(limit)
            .cloned()
            .collect();
        let covered = match events.back() {
            Some(last) if events.len() == limit => last.revision,
            _ => self.revision,
        };
        (events, covered)
    }
}

/// Returns the bytes that only the history retains. Newer values belong to newer events or to the core.
fn retained_bytes(event: &Event) -> usize {
    event.previous.as_ref().map_or(0, |previous| previous.value.len())
}

fn page<'a>(mut values: impl Iterator<Item = &'a Versioned>, limit: usize, revision: Revision) -> Page {
    let items = values.by_ref().take(limit).cloned().collect();
    Page { items, revision, remaining: values.count() as u64 }
}

/// Checks the precondition of `write` against the key's `current` value.
pub(crate) fn check(current: Option<&Versioned>, write: &Write) -> Result<(), Error> {
    match (write.expect, current) {
        (Expect::Absent, Some(current)) => {
            Err(Error::Exists { key: write.key.clone(), current: current.clone() })
        }
        (Expect::Revision(expected), Some(current)) if current.revision == expected => Ok(()),
        (Expect::Absent, None) if write.value.is_some() => Ok(()),
        // Deleting an absent key is also a conflict, since there is no change to assign a revision to.
        (_, current) => Err(Error::Conflict { key: write.key.clone(), current: current.cloned() }),
    }
}

/// Returns the event for applying `write` to `current`.
pub(crate) fn change(current: Option<Versioned>, write: Write, revision: Revision) -> Arc<Event> {
    let key = write.key;
    let value = write.value.map(|value| Versioned { key, value, revision });
    Arc::new(Event { previous: current, current: value, revision })
}
