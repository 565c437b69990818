//! Finds the parts of a generated database that are outside the consistency group of its StatefulSet.
//!
//! A restore creates these *companions* if they are missing, and never changes one that exists: the WAL archive of
//! PostgreSQL is what recovers the commits that the restore discards.

mod credentials;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use apimachinery::annotations::{ARCHIVE, CONNECT};
use apimachinery::meta::ObjectExt;
use apimachinery::replication::Archive;
use plan_core::objects::{delete, name};
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::stateful_sets::ordinals::Ordinals;
use plan_core::workload::Workload;
use plan_core::{Action, World, related};
use serde_json::{Value, json};

use super::adapt::{CLAIM, id, is_built_in, kind};
use super::selection;
use crate::backup::ancestry::Provenance;
use crate::group::Group;
use crate::update::record::find_live;
pub use credentials::keep_current;

/// The labels that all objects of a generated database share.
const IDENTITY_LABELS: [&str; 2] = ["app.kubernetes.io/name", "app.kubernetes.io/instance"];
/// The endings of the ConfigMaps in which Patroni records the roles of the servers. It recreates them.
const ROLE_RECORDS: [&str; 3] = ["-failover", "-leader", "-sync"];

/// The key of a ConfigMap that suspends the writes to an archive unless it is empty. Manifests do not set it, so
/// applying one changes nothing.
pub const SUSPENDED_KEY: &str = "stead-recovered-from";
/// The key of that ConfigMap with the archive's location.
const ARCHIVE_URL_KEY: &str = "stead-archive-url";

fn is_database(object: &Value) -> bool {
    kind(object) == "StatefulSet"
        && object.annotation(CONNECT).is_some()
        && object.label(IDENTITY_LABELS[1]) == Some(object.name())
}

fn belongs_to(object: &Value, database: &Value) -> bool {
    IDENTITY_LABELS.iter().all(|key| object.label(key).is_some() && object.label(key) == database.label(key))
}

/// Returns whether a key of an object is a script of a database among `workloads`. The pod templates of its companions
/// do not depend on the scripts' release.
pub(super) fn is_script(object: &Value, key: &str, workloads: &[Value]) -> bool {
    let is_program = key.rsplit_once('.').is_some_and(|(_, ending)| matches!(ending, "py" | "sh" | "sql"));
    is_program && workloads.iter().any(|set| is_database(set) && belongs_to(object, set))
}

/// Returns whether the object records the roles of the servers of a database among `objects`. With data from another
/// time, it could elect a server that lacks commits.
pub fn is_role_record(object: &Value, objects: &[Value]) -> bool {
    let database_name = ROLE_RECORDS.iter().find_map(|ending| object.name().strip_suffix(ending));
    let Some(database_name) = database_name else { return false };
    let is_owner = |set: &Value| set.name() == database_name && is_database(set) && belongs_to(object, set);
    kind(object) == "ConfigMap" && objects.iter().any(is_owner)
}

/// Returns the names of the ConfigMaps in which Patroni describes a generated database's data. It recreates them.
pub fn patroni_records(set: &Value) -> impl Iterator<Item = String> {
    let is_postgres = is_database(set) && set.label(IDENTITY_LABELS[0]) == Some("postgres");
    let endings = ROLE_RECORDS.into_iter().chain(["-config"]).filter(move |_| is_postgres);
    endings.map(|ending| format!("{}{ending}", set.name()))
}

/// Returns the ConfigMap of scripts, and the writes that delete the role records, of each database whose PVCs are all
/// among the restored `claims`. The writes apply only if [`compares_before_election`].
pub fn forget_roles(world: &World, namespace: &str, claims: &BTreeSet<&str>) -> Vec<(Value, Vec<Action>)> {
    let mut databases = Vec::new();
    for set in world.stateful_sets.in_namespace(namespace) {
        // A set that is scaled to 0 can return with any of its PVCs.
        let ordinals = Ordinals::for_set(set);
        let is_used = |ordinal| ordinals.count() == 0 || ordinals.contains(ordinal);
        let all = world.claims.in_namespace(namespace).map(|claim| name(&claim.metadata));
        let own = Vec::from_iter(all.filter(|claim| ordinal_of_claim(set, claim).is_some_and(is_used)));
        if own.is_empty() || !own.iter().all(|claim| claims.contains(claim)) {
            continue;
        }
        let set = Workload::StatefulSet(set).to_value();
        let records = patroni_records(&set).filter(|record| !record.ends_with("-config"));
        let records = records.filter_map(|record| world.config_maps.get(namespace, &record));
        let actions = Vec::from_iter(records.map(|record| delete(&**record)));
        if !actions.is_empty() {
            let metadata = json!({"name": format!("{}-scripts", set.name()), "namespace": namespace});
            databases.push((json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}), actions));
        }
    }
    databases
}

/// Returns whether a database with these scripts compares its servers' data if it has no role records. Otherwise those
/// records are all that makes an election wait for a quorum.
pub fn compares_before_election(scripts: &Value) -> bool {
    scripts["data"]["election.py"].is_string()
}

/// Returns the companions of the databases among `selected`, in creation order. `saved` has the whole namespace.
pub fn companions(saved: &[Value], selected: &[Value]) -> Vec<Value> {
    let databases: Vec<&Value> = selected.iter().filter(|object| is_database(object)).collect();
    let kinds = plan_core::operator::Kinds::of_objects(saved);
    let mut found = Vec::new();
    for object in saved {
        let is_part = databases.iter().any(|database| belongs_to(object, database));
        let is_recreated = selection::is_owned_by_workload(object) || is_role_record(object, saved);
        if !is_part || is_recreated || !selection::is_restorable(&kinds, object) {
            continue;
        }
        if kind(object) == "StatefulSet" && is_built_in(object) && !is_database(object) {
            let only = [id(object)];
            found.extend(selection::select(saved, &only).unwrap_or_default());
        } else if kind(object) != CLAIM {
            found.push(object.clone());
        }
    }
    let mut seen: BTreeSet<String> = selected.iter().map(id).collect();
    // The certificates of Services are issued again.
    found.retain(|object| !registry::serving_cert::is_managed(object) && seen.insert(id(object)));
    selection::sort(&mut found);
    found
}

/// Keeps a clone of a database from writing to the original's archive in S3. Returns whether the object is the
/// ConfigMap that controls this.
///
/// The value names the original's location, so that another one needs no further step. The manifests of releases
/// before 0.6 do not state it: they get `origin`, which suspends any location.
pub fn suspend_archive(object: &mut Value, origin: &str) -> bool {
    let data = &object["data"];
    let value = data[ARCHIVE_URL_KEY].as_str().or_else(|| data[SUSPENDED_KEY].as_str().map(|_| origin));
    let Some(value) = value.filter(|_| kind(object) == "ConfigMap" && is_built_in(object)).map(Value::from)
    else {
        return false;
    };
    object["data"][SUSPENDED_KEY] = value;
    true
}

/// Suspends the archives among the objects of a restore if it creates clones. Otherwise an existing archive stays
/// suspended or active, which depends on the cluster and not on the data.
pub fn protect_archives(world: &World, provenance: Provenance, objects: &mut [Value]) {
    let is_archive =
        |object: &Value| [ARCHIVE_URL_KEY, SUSPENDED_KEY].iter().any(|key| object["data"][*key].is_string());
    for object in objects.iter_mut().filter(|object| kind(object) == "ConfigMap" && is_archive(object)) {
        match find_live(world, object.namespace(), object) {
            Some(live) if provenance.is_ancestor() => match live["data"].get(SUSPENDED_KEY) {
                Some(current) => object["data"][SUSPENDED_KEY] = current.clone(),
                None if object["data"][SUSPENDED_KEY].is_string() => {
                    object["data"][SUSPENDED_KEY] = "".into();
                }
                None => {}
            },
            _ if provenance == Provenance::Own => {}
            _ => _ = suspend_archive(object, "another cluster"),
        }
    }
}

/// Returns the name of the StatefulSet that keeps or monitors a workload's archive.
pub fn archive_of(workload: &Value) -> Option<&str> {
    Archive::parse(workload.annotation(ARCHIVE)?)?.stateful_set
}

/// Returns whether a group consists of the StatefulSet that keeps the archive of another.
pub(super) fn is_archive(world: &World, group: &Group) -> bool {
    let [keeper] = Vec::from_iter(group.workloads())[..] else { return false };
    Workload::find(world, &group.namespace, keeper).is_some_and(|keeper| related::is_archive(world, keeper))
}
