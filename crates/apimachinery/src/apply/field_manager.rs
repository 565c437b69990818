//! What a write makes of an object and of its managers (upstream: `merge/update.go` of structured-merge-diff and
//! `managedfields/internal/{fieldmanager,managedfieldsupdater,skipnonapplied,stripmeta,structuredmerge}.go`).

use std::sync::OnceLock;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::compare::{Comparison, compare};
use super::conflict::Conflict;
use super::field_set::FieldSet;
use super::last_applied;
use super::managed_fields::{self, Entry, Manager, Operation};
use super::merge::merge;
use super::merge_strategy::{MergeStrategy, TypeInfo};
use super::remove::{remove, with_named_fields};
use super::to_field_set::{Duplicates, extract_fields};
use crate::meta::ObjectExt;
use crate::schema::normalize::normalize;
use crate::time;

const MANAGED_FIELDS: &str = "managedFields";
/// Who owns what stood in an object of which nobody had kept the owners, when it is first applied.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// Who writes, and when.
#[derive(Clone, Copy, Debug)]
pub struct WriteContext<'a> {
    /// What the client calls itself; empty is `unknown`.
    pub manager: &'a str,
    /// The subresource that it writes to; empty for the object itself.
    pub subresource: &'a str,
    /// The object's `apiVersion`.
    pub api_version: &'a str,
    /// The object's type.
    pub types: TypeInfo<'a>,
    /// The time of day.
    pub now: Timestamp,
}

impl WriteContext<'_> {
    fn manager(&self, operation: Operation) -> Manager {
        Manager {
            name: if self.manager.is_empty() { "unknown" } else { self.manager }.to_owned(),
            operation,
            api_version: self.api_version.to_owned(),
            subresource: self.subresource.to_owned(),
        }
    }

    fn time(&self) -> String {
        time::format_seconds(self.now)
    }

    fn merge_strategy(&self) -> MergeStrategy<'_> {
        MergeStrategy::for_object(self.types)
    }
}

/// Why a configuration is not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// It would take fields from others; they are sorted by manager.
    #[error("{}", super::conflict::message(.0))]
    Conflicts(Vec<Conflict>),
    /// It does not fit its type: unknown fields, items that stand twice.
    #[error("{0}")]
    Malformed(String),
}

/// Keeps `metadata.managedFields` of `new`, which came of `live` by another write than an apply; `live` is `None`
/// for an object that is created. What the writer changed becomes its own and nobody else's.
///
/// `new` may say `managedFields` itself, as who moves ownership does; a list with one empty entry forgets all. An
/// object whose owners nobody keeps stays so until it is applied.
pub fn update(live: Option<&Value>, new: &mut Value, context: &WriteContext<'_>) {
    let sent = new.meta_mut().remove(MANAGED_FIELDS).unwrap_or_default();
    let stored = live.map_or(&Value::Null, |live| &live["metadata"][MANAGED_FIELDS]);
    let mut entries = initial_entries(stored, sent, context);
    if entries.is_empty() && live.is_some() {
        return;
    }
    record_ownership(
        live.unwrap_or(&json!({})),
        new,
        &mut entries,
        context.manager(Operation::Update),
        context,
    );
    managed_fields::cap_update_managers(&mut entries);
    set_managed_fields(new, entries);
}

/// The managers that a plain write begins with.
fn initial_entries(stored: &Value, sent: Value, context: &WriteContext<'_>) -> Vec<Entry> {
    if sent == *stored {
        return managed_fields::decode_stored(sent);
    }
    let stored_entries = || managed_fields::decode_stored(stored.clone());
    if !context.subresource.is_empty() {
        return stored_entries();
    }
    if managed_fields::is_reset(&sent) {
        return Vec::new();
    }
    managed_fields::decode(sent).ok().filter(|entries| !entries.is_empty()).unwrap_or_else(stored_entries)
}

/// Gives the manager what differs between the two.
fn record_ownership(
    live: &Value,
    new: &Value,
    entries: &mut Vec<Entry>,
    manager: Manager,
    context: &WriteContext<'_>,
) {
    let Comparison { mut changed, removed } = compare(live, new, context.merge_strategy());
    changed.subtract(server_owned_fields());
    for entry in entries.iter_mut() {
        entry.fields.subtract(&changed);
        entry.fields.subtract(&removed);
    }
    if changed.is_empty() {
        return;
    }
    match entries.iter_mut().find(|entry| entry.manager.is_same_as(&manager)) {
        Some(existing) => {
            existing.fields.add(&changed);
            existing.time = context.time();
        }
        None => entries.push(Entry { manager, time: context.time(), fields: changed }),
    }
    entries.retain(|entry| !entry.fields.is_empty());
}

/// What `config` makes of `live`, and who owns what then; `live` is `None` when the object is created. Fields that
/// the manager applied before, does not apply now and nobody else owns are gone.
///
/// # Errors
/// When the configuration does not fit its type, or unless `force`d when it changes what others own.
pub fn apply(
    live: Option<&Value>,
    config: &Value,
    force: bool,
    context: &WriteContext<'_>,
) -> Result<Value, ApplyError> {
    let strategy = context.merge_strategy();
    let applied_fields = extract_fields(config, strategy, Duplicates::Rejected).map_err(|errors| {
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        ApplyError::Malformed(match errors.as_slice() {
            [one] => one.clone(),
            many => format!("errors:\n  {}", many.join("\n  ")),
        })
    })?;
    let empty_object = json!({"apiVersion": config["apiVersion"], "kind": config["kind"]});
    let mut live = live.unwrap_or(&empty_object).clone();
    let stored = live.meta_mut().remove(MANAGED_FIELDS).unwrap_or_default();
    let mut entries = managed_fields::decode_stored(stored);
    if entries.is_empty() {
        let unknown = WriteContext { manager: BEFORE_FIRST_APPLY, ..*context };
        let written = writable_fields(&live, context.subresource);
        record_ownership(&empty_object, &written, &mut entries, unknown.manager(Operation::Update), &unknown);
    }
    let manager = context.manager(Operation::Apply);
    let index = entries.iter().position(|entry| entry.manager.is_same_as(&manager));
    let last = index.map(|index| entries.remove(index));
    let merged = merge(Some(&live), config, strategy);
    let mut object = match &last {
        // Once more: what pruning has emptied is gone where the configuration says `null`.
        Some(last) => {
            merge(Some(&prune(&merged, &last.fields, &applied_fields, &entries, strategy)), config, strategy)
        }
        None => merged,
    };
    // What is empty is absent in Go's types, and so no change.
    if let TypeInfo::BuiltIn(type_id) = context.types {
        normalize(&mut object, type_id);
    }
    take_ownership(&live, &object, &applied_fields, force, &mut entries, context)?;
    last_applied::update_annotation(&mut object, config, context.manager);

    let fields = applied_fields.difference(server_owned_fields());
    let time = match last {
        Some(last) if last.fields == fields && object == live => last.time,
        _ => context.time(),
    };
    entries.push(Entry { manager, time, fields });
    set_managed_fields(&mut object, entries);
    Ok(object)
}

/// What a writer to the subresource can have written: the status alone, or all but the status.
fn writable_fields(object: &Value, subresource: &str) -> Value {
    let mut part = object.clone();
    if let Some(fields) = part.as_object_mut() {
        fields.retain(|name, _| match name.as_str() {
            "apiVersion" | "kind" | "metadata" => true,
            name => (name == "status") == (subresource == "status"),
        });
    }
    part
}

/// Takes what the configuration changes from its owners, if they are asked at all. To empty a field is to change it:
/// only what the configuration does not name (`applied_fields`) may go without a word.
fn take_ownership(
    live: &Value,
    object: &Value,
    applied_fields: &FieldSet,
    force: bool,
    entries: &mut [Entry],
    context: &WriteContext<'_>,
) -> Result<(), ApplyError> {
    let comparison = compare(live, object, context.merge_strategy());
    let changed = comparison.changed.union(&comparison.removed.intersection(applied_fields));
    let conflicts = |allowed: &FieldSet| {
        let taken = changed.difference(allowed);
        let mut conflicts: Vec<Conflict> = Vec::new();
        for Entry { manager, fields, .. } in entries.iter() {
            let paths = fields.intersection(&taken).paths();
            conflicts.extend(paths.into_iter().map(|path| Conflict { manager: manager.clone(), path }));
        }
        conflicts.sort_by(|a, b| a.manager.cmp(&b.manager));
        conflicts
    };
    if !force && !conflicts(&FieldSet::default()).is_empty() {
        let conflicts =
            conflicts(&last_applied::allowed_conflicts(live, context.manager, context.merge_strategy()));
        if !conflicts.is_empty() {
            return Err(ApplyError::Conflicts(conflicts));
        }
    }
    for entry in entries {
        entry.fields.subtract(&comparison.changed);
        entry.fields.subtract(&comparison.removed);
    }
    Ok(())
}

/// Takes out of the merged object what the manager applied `last`, does not want any more, and nobody else owns
/// (upstream: `Updater.prune`).
fn prune(
    merged: &Value,
    last: &FieldSet,
    applied_fields: &FieldSet,
    others: &[Entry],
    strategy: MergeStrategy<'_>,
) -> Value {
    let with_names = |fields: &FieldSet| with_named_fields(fields, strategy);
    // The merged object was read from the store or is applied: what does not fit its type is nobody's.
    let field_set = |object: &Value| {
        with_names(&extract_fields(object, strategy, Duplicates::Atomic).unwrap_or_default())
    };
    let all_fields = field_set(merged);
    let last = with_names(last);
    let pruned = remove(merged, &last, strategy);
    let owned = others.iter().fold(applied_fields.clone(), |owned, entry| owned.union(&entry.fields));
    // What somebody owns comes back, and what stood below a removed field without being the manager's.
    let pruned =
        remove(merged, &all_fields.difference(&field_set(&pruned)).difference(&with_names(&owned)), strategy);
    remove(merged, &all_fields.difference(&field_set(&pruned)).intersection(&last), strategy)
}

fn set_managed_fields(object: &mut Value, entries: Vec<Entry>) {
    if let Some(list) = managed_fields::encode(entries) {
        object.meta_mut().insert(MANAGED_FIELDS.to_owned(), list);
    }
}

/// The fields that nobody owns but the server (upstream: `stripMetaManager`).
fn server_owned_fields() -> &'static FieldSet {
    static FIELDS: OnceLock<FieldSet> = OnceLock::new();
    FIELDS.get_or_init(|| {
        let fields = json!({"f:apiVersion": {}, "f:kind": {}, "f:metadata": {".": {}, "f:name": {},
            "f:namespace": {}, "f:creationTimestamp": {}, "f:selfLink": {}, "f:uid": {}, "f:generation": {},
            "f:managedFields": {}, "f:resourceVersion": {}}});
        FieldSet::parse(&fields).unwrap_or_default()
    })
}
