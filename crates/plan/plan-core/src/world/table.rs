//! The cached objects of one kind, indexed by name and by owner.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::Object;
use super::index::{Index, Slot};
use crate::identity::Key;
use crate::objects::controller_of;

/// An object that a table can store.
pub trait HasMetadata: Clone {
    /// Returns the object's metadata.
    fn meta(&self) -> &ObjectMeta;
}

/// Fields of a `K` that its controller reads on every reconcile, cached when the object changes.
pub trait CachedFields<K>: Clone {
    /// Extracts the fields. `siblings` yields those of objects with the same owner, nearest first, so that equal values
    /// can be shared.
    fn from_object<'f>(object: &K, siblings: impl Iterator<Item = &'f Self>) -> Self
    where
        Self: 'f;
}

/// Caches no fields.
impl<K> CachedFields<K> for () {
    fn from_object<'f>(_: &K, _: impl Iterator<Item = &'f Self>) -> Self {}
}

/// A summary of all objects of kind `K`. It is updated on every change, so planners need not scan the table.
pub trait Aggregate<K>: Clone + Default {
    /// Accounts for the change of the object at `key` from `old` to `new`.
    fn update(&mut self, key: &Arc<Key>, old: Option<&K>, new: Option<&K>);

    /// Returns the keys of the objects that are not [settled](Object::is_settled), or `None` if none ever is.
    fn unsettled(&self) -> Option<&BTreeSet<Arc<Key>>> {
        None
    }
}

/// Keeps no summary.
impl<K> Aggregate<K> for () {
    fn update(&mut self, _: &Arc<Key>, _: Option<&K>, _: Option<&K>) {}
}

/// The objects of one kind, by namespace and name. A clone shares the contents until either table changes.
#[derive(Clone, Debug)]
pub struct Table<K, F = (), S = ()> {
    contents: Arc<Contents<K, F, S>>,
}

#[derive(Clone, Debug)]
struct Contents<K, F, S> {
    /// The position of each object in `slots`.
    index: Index,
    slots: Vec<Option<Entry<K, F>>>,
    aggregate: S,
}

/// An object in its slot.
#[derive(Clone, Debug)]
struct Entry<K, F> {
    object: Arc<K>,
    /// The cached fields; `None` if the object has no controller.
    cached_fields: Option<F>,
}

impl<K, F, S: Default> Default for Table<K, F, S> {
    fn default() -> Self {
        let contents = Contents { index: Index::default(), slots: Vec::new(), aggregate: S::default() };
        Self { contents: Arc::new(contents) }
    }
}

impl<K, F, S> Table<K, F, S> {
    fn entry(&self, slot: Slot) -> Option<&Entry<K, F>> {
        self.contents.slots.get(slot as usize)?.as_ref()
    }

    fn object_at(&self, slot: Slot) -> Option<&Arc<K>> {
        self.entry(slot).map(|entry| &entry.object)
    }

    /// The object, if it is known.
    pub fn get(&self, namespace: &str, name: &str) -> Option<&Arc<K>> {
        self.get_key(&Key::new(namespace, name))
    }

    pub(super) fn get_key(&self, key: &Key) -> Option<&Arc<K>> {
        self.object_at(self.contents.index.find(key)?)
    }

    /// The objects of a namespace, by name.
    pub fn in_namespace<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Arc<K>> {
        self.contents.index.in_namespace(namespace).filter_map(|slot| self.object_at(slot))
    }

    /// The objects of a namespace whose names begin with that of `prefix`, by name.
    pub fn with_prefix(&self, prefix: Key) -> impl Iterator<Item = &Arc<K>> {
        self.contents.index.with_prefix(prefix).filter_map(|slot| self.object_at(slot))
    }

    /// The objects that name this one as an owner, by namespace and name, the shorter names first. An owner without a
    /// namespace can have them anywhere.
    pub fn owned_by<'a>(&'a self, owner: &'a ObjectMeta) -> impl Iterator<Item = &'a Arc<K>> {
        self.contents.index.owned_by(owner).filter_map(|owned| self.object_at(owned.slot))
    }

    /// Returns the objects that `owner` controls, with their cached fields, in the order of [`Self::owned_by`].
    pub fn controlled_by<'a>(&'a self, owner: &'a ObjectMeta) -> impl Iterator<Item = (&'a Arc<K>, &'a F)> {
        let controlled = self.contents.index.owned_by(owner).filter(|owned| owned.is_controlled);
        controlled.filter_map(|owned| {
            let entry = self.entry(owned.slot)?;
            Some((&entry.object, entry.cached_fields.as_ref()?))
        })
    }

    /// The objects of a namespace that no controller manages, by name.
    pub fn uncontrolled<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Arc<K>> {
        self.contents.index.uncontrolled(namespace).filter_map(|slot| self.object_at(slot))
    }

    /// All objects, by namespace and name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<K>> {
        self.contents.index.iter().filter_map(|slot| self.object_at(slot))
    }

    /// Returns the summary of all objects.
    pub fn aggregate(&self) -> &S {
        &self.contents.aggregate
    }

    /// Returns the number of objects.
    pub fn len(&self) -> usize {
        self.contents.index.len()
    }

    /// Returns whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<K: HasMetadata, F: CachedFields<K>, S: Aggregate<K>> Table<K, F, S> {
    /// Inserts an object. Used by tests and by worlds that are built without informers.
    pub fn insert(&mut self, object: K) {
        self.put(Arc::new(object));
    }

    pub(crate) fn aggregate_mut(&mut self) -> &mut S {
        &mut Arc::make_mut(&mut self.contents).aggregate
    }

    /// Inserts an object and returns the version that it replaced.
    pub(super) fn put(&mut self, new: Arc<K>) -> Option<Arc<K>> {
        let key = Key::from_meta(new.meta());
        let old = self.get_key(&key).cloned();
        let Contents { index, slots, aggregate } = Arc::make_mut(&mut self.contents);
        let (key, slot) = index.put(key, old.as_ref().map(|old| old.meta()), new.meta());
        let cached_fields = controller_of(new.meta()).map(|controller| {
            let siblings = index.siblings(&key, &controller.uid).into_iter().flatten();
            let entries = siblings.filter_map(|slot| slots.get(slot as usize)?.as_ref());
            F::from_object(&new, entries.filter_map(|entry| entry.cached_fields.as_ref()))
        });
        aggregate.update(&key, old.as_deref(), Some(&new));
        let entry = Some(Entry { object: new, cached_fields });
        match slots.get_mut(slot as usize) {
            Some(existing) => *existing = entry,
            None => slots.push(entry),
        }
        old
    }

    /// Removes an object, unless it is newer than `revision`.
    pub(super) fn take(&mut self, key: &Key, revision: u64) -> Option<Arc<K>> {
        let Contents { index, slots, aggregate } = Arc::make_mut(&mut self.contents);
        let (key, slot) = index.take(key, revision)?;
        let removed = slots.get_mut(slot as usize)?.take()?.object;
        index.remove_owner_entries(&key, removed.meta());
        aggregate.update(&key, Some(&removed), None);
        Some(removed)
    }
}

/// The operations on a table that do not depend on its kind.
pub(super) trait AnyTable {
    fn index(&self) -> &Index;

    fn index_mut(&mut self) -> &mut Index;

    fn object(&self, slot: Slot) -> Option<Object>;

    /// Returns the objects that are not [settled](Object::is_settled), without visiting the others.
    fn unsettled_objects(&self) -> Vec<Object>;

    /// See [`Table::take`].
    fn take_object(&mut self, key: &Key, revision: u64) -> Option<Object>;
}

impl<K: HasMetadata, F: CachedFields<K>, S: Aggregate<K>> AnyTable for Table<K, F, S>
where
    Object: From<Arc<K>>,
{
    fn index(&self) -> &Index {
        &self.contents.index
    }

    fn index_mut(&mut self) -> &mut Index {
        &mut Arc::make_mut(&mut self.contents).index
    }

    fn object(&self, slot: Slot) -> Option<Object> {
        self.object_at(slot).cloned().map(Object::from)
    }

    fn unsettled_objects(&self) -> Vec<Object> {
        match self.aggregate().unsettled() {
            Some(keys) => {
                keys.iter().filter_map(|key| self.get_key(key)).cloned().map(Object::from).collect()
            }
            None => self.iter().cloned().map(Object::from).collect(),
        }
    }

    fn take_object(&mut self, key: &Key, revision: u64) -> Option<Object> {
        self.take(key, revision).map(Object::from)
    }
}

#[cfg(test)]
mod tests {
    use codec::Codec;
    use k8s_openapi::api::core::v1::Pod;
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::objects::owners;
    use crate::world::index::revision;

    fn pod(name: usize, owners: &[(u8, bool)], revision: u64) -> Pod {
        let owner = |(uid, controls): &(u8, bool)| json!({"apiVersion": "v1", "kind": "Node", "name": "a", "uid": uid.to_string(), "controller": controls});
        let meta = json!({"name": format!("db-{name}"), "namespace": "shop", "resourceVersion": revision.to_string(),
            "ownerReferences": owners.iter().map(owner).collect::<Vec<_>>()});
        Codec::read(json!({ "metadata": meta }).into()).unwrap()
    }

    /// Cached fields that differ after every update.
    #[derive(Clone, Copy, PartialEq)]
    struct Version(u64);

    impl CachedFields<Pod> for Version {
        fn from_object<'f>(pod: &Pod, _: impl Iterator<Item = &'f Self>) -> Self {
            Self(revision(&pod.metadata))
        }
    }

    #[test]
    fn clone_shares_the_contents_and_does_not_see_later_changes() {
        let mut table: Table<Pod> = Table::default();
        table.put(Arc::new(pod(0, &[], 1)));
        let copy = table.clone();
        assert!(Arc::ptr_eq(&table.contents, &copy.contents));
        table.put(Arc::new(pod(1, &[], 2)));
        table.take(&Key::new("shop", "db-0"), 3);
        assert!(copy.get("shop", "db-0").is_some() && copy.len() == 1);
        assert!(table.get("shop", "db-1").is_some() && table.len() == 1);
    }

    proptest! {
        /// After any sequence of inserts and removals, the index returns the same current objects as a full scan.
        #[test]
        fn owner_index_matches_full_scan(
            steps in prop::collection::vec((0_usize..12, prop::option::of(prop::collection::vec((0_u8..3, any::<bool>()), 0..3))), 0..40)
        ) {
            let mut table: Table<Pod, Version> = Table::default();
            for (revision, (name, owners)) in (1..).zip(&steps) {
                match owners {
                    Some(owners) => drop(table.put(Arc::new(pod(*name, owners, revision)))),
                    None => drop(table.take(&Key::new("shop", &format!("db-{name}")), revision)),
                }
            }
            let by_number: Vec<&Arc<Pod>> = (0..12).filter_map(|name| table.get("shop", &format!("db-{name}"))).collect();
            for uid in ["0", "1", "2"] {
                let owner = |namespace: Option<&str>| ObjectMeta {
                    namespace: namespace.map(str::to_owned),
                    uid: Some(uid.to_owned()),
                    ..ObjectMeta::default()
                };
                let owned = |pod: &&&Arc<Pod>| owners(&pod.metadata).iter().any(|owner| owner.uid == uid);
                for namespace in [Some("shop"), None] {
                    let controlled = |pod: &&&Arc<Pod>| controller_of(&pod.metadata).is_some_and(|owner| owner.uid == uid);
                    let owner = owner(namespace);
                    let managed = table.controlled_by(&owner).map(|(pod, cached_fields)| (pod, *cached_fields));
                    let searched = by_number.iter().filter(controlled).map(|pod| (*pod, Version::from_object(pod, [].iter())));
                    prop_assert!(managed.collect::<Vec<_>>() == searched.collect::<Vec<_>>());
                    prop_assert!(table.owned_by(&owner).eq(by_number.iter().filter(owned).copied()));
                }
                prop_assert!(table.owned_by(&owner(Some("another"))).next().is_none());
            }
            let free = |pod: &&Arc<Pod>| controller_of(&pod.metadata).is_none();
            prop_assert!(table.uncontrolled("shop").eq(table.iter().filter(free)));
            prop_assert!(table.uncontrolled("another").next().is_none());
            prop_assert!(!table.contents.index.has_empty_owner_entries());
            prop_assert!(table.contents.slots.len() <= 12, "slots are used again");
        }
    }
}
