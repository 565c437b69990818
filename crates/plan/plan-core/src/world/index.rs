//! Indexes the objects of one kind by name and by owner. The index is not generic, so it is compiled only once.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::identity::Key;
use crate::objects::{controller_of, namespace, owners, uid};

/// The position of an object in its table.
pub(super) type Slot = u32;

/// Maps names and owners to table slots.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    objects: BTreeMap<Arc<Key>, IndexEntry>,
    /// The dependents of each owner uid.
    by_owner: HashMap<Box<str>, Dependents>,
    /// The objects without a controller.
    uncontrolled: BTreeMap<Arc<Key>, Slot>,
    /// The slots of deleted objects, available for reuse.
    free: Vec<Slot>,
    /// The newest revision received from a list or watch of this kind.
    watch_revision: u64,
}

/// The slot and revision of a cached object.
#[derive(Clone, Copy, Debug)]
struct IndexEntry {
    slot: Slot,
    revision: u64,
}

/// The objects of one owner.
type Dependents = BTreeMap<OrdinalKey, Owned>;

/// An entry in an owner's dependents.
#[derive(Clone, Copy, Debug)]
pub(super) struct Owned {
    pub(super) slot: Slot,
    /// Whether the owner is the object's controller.
    pub(super) is_controlled: bool,
}

/// A key that sorts `db-2` before `db-10`, so that a StatefulSet's pods are iterated in ordinal order.
#[derive(Clone, Debug, PartialEq, Eq)]
struct OrdinalKey(Arc<Key>);

impl OrdinalKey {
    /// Returns the smallest key of a namespace.
    fn first(namespace: &str) -> Self {
        Self(Arc::new(Key::new(namespace, "")))
    }

    fn sort_key(&self) -> (&str, usize, &str) {
        (&self.0.namespace, self.0.name.len(), &self.0.name)
    }
}

impl Ord for OrdinalKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

impl PartialOrd for OrdinalKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Index {
    /// Returns the object's slot, if it is cached.
    pub(super) fn find(&self, key: &Key) -> Option<Slot> {
        self.objects.get(key).map(|entry| entry.slot)
    }

    /// The objects of a namespace, by name.
    pub(super) fn in_namespace<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = Slot> + use<'a> {
        let objects = self.objects.range(Key::new(namespace, "")..);
        objects.take_while(move |(key, _)| key.namespace == namespace).map(|(_, entry)| entry.slot)
    }

    /// The objects of a namespace whose names begin with that of `prefix`, by name.
    pub(super) fn with_prefix(&self, prefix: Key) -> impl Iterator<Item = Slot> + use<'_> {
        let objects = self.objects.range::<Key, _>(&prefix..);
        objects
            .take_while(move |(key, _)| {
                key.namespace == prefix.namespace && key.name.starts_with(&prefix.name)
            })
            .map(|(_, entry)| entry.slot)
    }

    /// The objects that name this one as an owner, by namespace and name, the shorter names first. An owner without a
    /// namespace can have them anywhere.
    pub(super) fn owned_by<'a>(&'a self, owner: &'a ObjectMeta) -> impl Iterator<Item = Owned> + use<'a> {
        let owner_namespace = namespace(owner);
        let range = move |dependents| {
            // The smallest key after this namespace.
            let end =
                (!owner_namespace.is_empty()).then(|| OrdinalKey::first(&format!("{owner_namespace}\0")));
            let end = end.map_or(Bound::Unbounded, Bound::Excluded);
            Dependents::range(dependents, (Bound::Included(OrdinalKey::first(owner_namespace)), end))
        };
        self.by_owner.get(uid(owner)).into_iter().flat_map(range).map(|(_, owned)| *owned)
    }

    /// The objects of a namespace that no controller manages, by name.
    pub(super) fn uncontrolled<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = Slot> + use<'a> {
        let keys = self.uncontrolled.range(Key::new(namespace, "")..);
        keys.take_while(move |(key, _)| key.namespace == namespace).map(|(_, slot)| *slot)
    }

    /// All objects, by namespace and name.
    pub(super) fn iter(&self) -> impl Iterator<Item = Slot> + use<'_> {
        self.objects.values().map(|entry| entry.slot)
    }

    /// The keys of all objects.
    pub(super) fn keys(&self) -> BTreeSet<Key> {
        self.objects.keys().map(|key| Key::clone(key)).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.objects.len()
    }

    /// Records that a list or watch has reached this revision.
    pub(super) fn advance_revision(&mut self, revision: u64) {
        self.watch_revision = self.watch_revision.max(revision);
    }

    /// Returns whether a list or watch has reached this revision.
    pub(super) fn has_seen(&self, revision: u64) -> bool {
        revision <= self.watch_revision
    }

    /// Returns whether this or a newer revision of the object is cached.
    pub(super) fn contains_revision(&self, key: &Key, revision: u64) -> bool {
        revision != 0 && self.objects.get(key).is_some_and(|entry| entry.revision >= revision)
    }

    /// Returns whether a watch event's revision is already cached, and if so advances the watch revision.
    pub(super) fn skip_known_event(&mut self, key: &Key, revision: u64) -> bool {
        let is_cached = self.contains_revision(key, revision);
        if is_cached {
            self.advance_revision(revision);
        }
        is_cached
    }

    /// Indexes an object whose metadata changed from `old` to `new`.
    pub(super) fn put(&mut self, key: Key, old: Option<&ObjectMeta>, new: &ObjectMeta) -> (Arc<Key>, Slot) {
        let (key, slot) = match self.objects.get_key_value(&key) {
            Some((key, entry)) => (Arc::clone(key), entry.slot),
            None => (Arc::new(key), self.free.pop().unwrap_or(self.objects.len() as Slot)),
        };
        self.objects.insert(Arc::clone(&key), IndexEntry { slot, revision: revision(new) });
        if let Some(old) = old.filter(|old| owners(old) != owners(new)) {
            self.remove_owner_entries(&key, old);
        }
        let controller = controller_of(new).map(|owner| owner.uid.as_str());
        for owner in owners(new) {
            let dependents = self.by_owner.entry(owner.uid.as_str().into()).or_default();
            let is_controlled = controller == Some(owner.uid.as_str());
            dependents.insert(OrdinalKey(Arc::clone(&key)), Owned { slot, is_controlled });
        }
        if controller.is_none() {
            self.uncontrolled.insert(Arc::clone(&key), slot);
        }
        (key, slot)
    }

    /// Removes an object unless it is newer than `revision`. Returns its key and its slot, which becomes free.
    pub(super) fn take(&mut self, key: &Key, revision: u64) -> Option<(Arc<Key>, Slot)> {
        let entry = self.objects.get(key)?;
        if revision != 0 && entry.revision > revision {
            return None;
        }
        let (key, entry) = self.objects.remove_entry(key)?;
        self.free.push(entry.slot);
        Some((key, entry.slot))
    }

    #[cfg(test)]
    pub(super) fn has_empty_owner_entries(&self) -> bool {
        self.by_owner.values().any(BTreeMap::is_empty)
    }

    /// Removes an object from the owner indexes.
    pub(super) fn remove_owner_entries(&mut self, key: &Arc<Key>, meta: &ObjectMeta) {
        let ordinal_key = OrdinalKey(Arc::clone(key));
        for owner in owners(meta) {
            if let Some(dependents) = self.by_owner.get_mut(owner.uid.as_str()) {
                dependents.remove(&ordinal_key);
                if dependents.is_empty() {
                    self.by_owner.remove(owner.uid.as_str());
                }
            }
        }
        self.uncontrolled.remove(key);
    }

    /// Returns the slots of the object and of its neighbours under the same controller, nearest first.
    pub(super) fn siblings(&self, key: &Arc<Key>, controller: &str) -> [Option<Slot>; 3] {
        let Some(dependents) = self.by_owner.get(controller) else { return [None; 3] };
        let ordinal_key = OrdinalKey(Arc::clone(key));
        let slot = |(_, owned): (&OrdinalKey, &Owned)| owned.slot;
        let mut after = dependents.range(&ordinal_key..).map(slot);
        [after.next(), after.next(), dependents.range(..&ordinal_key).next_back().map(slot)]
    }
}

/// An object's revision; zero when it has none.
pub(super) fn revision(meta: &ObjectMeta) -> u64 {
    meta.resource_version.as_deref().and_then(|v| v.parse().ok()).unwrap_or(0)
}
