//! Where the objects of one kind are: by name and by owner. It does not ask what kind that is, and so it is compiled
//! once and not for each of them.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::Key;
use crate::objects::{controller_of, namespace, owners, uid};

/// Where an object lies among those of its table.
pub(super) type Slot = u32;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    objects: BTreeMap<Arc<Key>, IndexEntry>,
    /// Who names an owner of this uid.
    by_owner: HashMap<Box<str>, Dependents>,
    /// Who has no controller.
    uncontrolled: BTreeMap<Arc<Key>, Slot>,
    /// Slots of objects that are gone.
    free: Vec<Slot>,
    /// The newest revision that a list or watch of this kind has told.
    watch_revision: u64,
}

/// What is known of an object.
#[derive(Clone, Copy, Debug)]
struct IndexEntry {
    slot: Slot,
    revision: u64,
}

/// The objects of one owner.
type Dependents = BTreeMap<OrdinalKey, Owned>;

/// An object, as its owner finds it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Owned {
    pub(super) slot: Slot,
    /// Whether this owner manages it.
    pub(super) is_controlled: bool,
}

/// A key among those of one family, in which `db-2` comes before `db-10`: a set's pods are found in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
struct OrdinalKey(Arc<Key>);

impl OrdinalKey {
    /// Where a namespace begins.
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
    /// Where the object is, if it is known.
    pub(super) fn find(&self, key: &Key) -> Option<Slot> {
        self.objects.get(key).map(|entry| entry.slot)
    }

    /// The objects of a namespace, by name.
    pub(super) fn in_namespace<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = Slot> + use<'a> {
        let objects = self.objects.range(Key::new(namespace, "")..);
        objects.take_while(move |(key, _)| key.namespace == namespace).map(|(_, entry)| entry.slot)
    }

    /// The objects that name this one as an owner, by namespace and name, the shorter names first. An owner without a
    /// namespace can have them anywhere.
    pub(super) fn owned_by<'a>(&'a self, owner: &'a ObjectMeta) -> impl Iterator<Item = Owned> + use<'a> {
        let owner_namespace = namespace(owner);
        let range = move |dependents| {
            // The first name that can follow a namespace's own.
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

    /// A list or watch has come as far as this.
    pub(super) fn advance_revision(&mut self, revision: u64) {
        self.watch_revision = self.watch_revision.max(revision);
    }

    /// Whether a list or watch has come as far as this.
    pub(super) fn has_seen(&self, revision: u64) -> bool {
        revision <= self.watch_revision
    }

    /// Whether this revision of the object, or a newer one, is here.
    pub(super) fn contains_revision(&self, key: &Key, revision: u64) -> bool {
        revision != 0 && self.objects.get(key).is_some_and(|entry| entry.revision >= revision)
    }

    /// Whether a watch need not tell of this revision of the object any more. Then it counts as told.
    pub(super) fn skip_known_event(&mut self, key: &Key, revision: u64) -> bool {
        let is_cached = self.contains_revision(key, revision);
        if is_cached {
            self.advance_revision(revision);
        }
        is_cached
    }

    /// Notes an object that is `new` and was `old`.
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

    /// Forgets an object, unless it is newer than this: its key as it was held, and its slot, which others get.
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

    /// Forgets whose an object was.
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

    /// The object itself and those beside it among what its controller manages, nearest first.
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
