//! Replaces the cached objects of a kind with the result of a list request.

use serde_json::Value;

use super::index::revision;
use super::{Change, Object, World};
use crate::identity::{Key, KindName};

/// The decoded items of a list. Decoding takes most of the time, and needs no access to the world.
pub struct List {
    kind: KindName,
    revision: u64,
    items: Vec<(Key, Result<Object, serde_json::Error>)>,
}

impl List {
    /// Starts a list that was taken at this revision.
    pub fn new(kind: KindName, revision: u64) -> Self {
        Self { kind, revision, items: Vec::new() }
    }

    /// Decodes and adds an item.
    pub fn push(&mut self, object: Value) {
        let key = Key::from_value(&object);
        self.items.push((key, Object::read(self.kind, object)));
    }
}

impl World {
    /// Like [`World::apply_list`], for objects that are not decoded yet.
    pub fn replace(
        &mut self,
        kind: KindName,
        objects: Vec<Value>,
        list_revision: u64,
    ) -> (Vec<Change>, Vec<serde_json::Error>) {
        let mut list = List::new(kind, list_revision);
        objects.into_iter().for_each(|object| list.push(object));
        self.apply_list(list)
    }

    /// Replaces all objects of the list's kind. An object that could not be decoded keeps its cached version, and its
    /// error is returned.
    pub fn apply_list(&mut self, list: List) -> (Vec<Change>, Vec<serde_json::Error>) {
        let mut changes = Vec::new();
        let mut unreadable = Vec::new();
        let mut removed = self.table_of(list.kind).map(|table| table.index().keys()).unwrap_or_default();
        for (key, object) in list.items {
            removed.remove(&key);
            match object {
                Ok(object) if self.is_rolled_back(&object, list.revision) => changes.extend(self.put(object)),
                Ok(object) => changes.extend(self.upsert(object)),
                Err(error) => unreadable.push(error),
            }
        }
        changes.extend(removed.iter().filter_map(|key| self.remove(list.kind, key, list.revision)));
        if let Some(table) = self.table_of_mut(list.kind) {
            table.index_mut().advance_revision(list.revision);
        }
        (changes, unreadable)
    }

    /// Whether the server lost the cached version in a crash: it is newer than the `listed` object, but older than the
    /// list's revision `list_revision`.
    fn is_rolled_back(&self, listed: &Object, list_revision: u64) -> bool {
        let key = Key::from_meta(listed.metadata());
        let next = revision(listed.metadata()).saturating_add(1);
        let Some(table) = self.table_of(listed.kind()) else { return false };
        next < list_revision
            && table.index().contains_revision(&key, next)
            && !table.index().contains_revision(&key, list_revision)
    }

    /// Inserts an object, unless the same or a newer revision is cached.
    fn upsert(&mut self, object: Object) -> Option<Change> {
        let key = Key::from_meta(object.metadata());
        let revision = revision(object.metadata());
        let is_cached =
            self.table_of(object.kind()).is_some_and(|table| table.index().contains_revision(&key, revision));
        if is_cached { None } else { self.put(object) }
    }
}
