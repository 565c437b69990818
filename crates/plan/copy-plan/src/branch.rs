//! Selects the objects of a branch's namespaces.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt;
use apimachinery::value::items;
use serde_json::Value;
use storage_plan::branch::{Branch, BranchDatabase, Part};
use storage_plan::manifests::{id, kind, remove};
use storage_plan::restore::EXCLUSIVE_POLICY;
use storage_plan::restore::adapt::{self, CLAIM};
use storage_plan::restore::hazards::Hazard;
use templates::{Purpose, scrubbed_databases};

use crate::databases::{self, Copied};
use crate::volumes::{self, Origin};
use crate::{Environment, secrets, stock, substitution};

/// The part of a branch to fill, and the facts about its source.
pub struct Request<'a> {
    /// The Branch.
    pub branch: &'a Branch,
    /// The namespace to fill.
    pub part: Part,
    /// The source's PVCs whose data can be copied.
    pub available: BTreeSet<String>,
    /// Those that have data, but are in no snapshot.
    pub uncaptured: BTreeSet<String>,
    /// The pods of generated databases that received the writes, the best evidence first.
    pub primaries: Vec<String>,
}

/// All that a refresh writes into one namespace.
#[derive(Debug, Default)]
pub struct Contents {
    /// The objects to create unless they exist, in that order.
    pub objects: Vec<Value>,
    /// The PVCs whose data is replaced.
    pub volumes: BTreeMap<String, Origin>,
    /// The source's PVCs from which that data derives.
    pub needed: BTreeSet<String>,
    /// The generated databases.
    pub databases: Vec<BranchDatabase>,
    /// The keys of each Secret that workloads need, and that are not copied.
    pub missing_secrets: BTreeMap<String, String>,
    /// The decisions that the Branch lacks.
    pub hazards: Vec<Hazard>,
    /// The omissions.
    pub warnings: Vec<String>,
}

/// Returns the contents of a part of a branch. `objects` are the source's, adapted to that namespace.
///
/// # Errors
///
/// Returns a message if the spec names something that the source lacks, or a database cannot be copied.
pub fn for_branch(
    env: &mut Environment<'_>,
    request: &Request<'_>,
    mut objects: Vec<Value>,
) -> Result<Contents, String> {
    let (branch, mut contents) = (request.branch, Contents::default());
    let is_first = !branch.status.populated;
    if is_first {
        secrets::check_names(&objects, &branch.spec.copy_secrets)?;
    }
    objects.retain_mut(|object| confine(object, &mut contents.warnings));
    let purpose = match request.part {
        Part::Scrub => Purpose::Scrub,
        Part::Load => Purpose::Load,
        Part::Main => Purpose::Branch,
    };
    let copies = databases::replace(env, &mut objects, purpose)?;
    contents.databases = copies.iter().map(|copied| describe(branch, copied)).collect();
    check_scrub(env, branch, &contents.databases)?;
    if request.part == Part::Main {
        contents.objects = objects;
        replace_passwords(env, branch, &copies, &mut contents);
    } else {
        let wanted = Vec::from_iter(
            copies.iter().filter(|one| branch.hidden_databases(request.part).contains(&&*one.name)),
        );
        objects.retain(|object| wanted.iter().any(|copied| copied.has(object)));
        contents.objects = objects;
    }
    volumes::plan(env.world, request, &mut contents)?;
    if request.part != Part::Main {
        crate::sort(&mut contents.objects, &[]);
    } else if !is_first {
        // All other objects are the branch's own now, and so is their deletion.
        let is_named = |secret: &Value| branch.spec.copy_secrets.iter().any(|name| name == secret.name());
        contents
            .objects
            .retain(|object| kind(object) == CLAIM || (kind(object) == "Secret" && is_named(object)));
    }
    Ok(contents)
}

fn describe(branch: &Branch, copied: &Copied) -> BranchDatabase {
    let dumped = copied.copy.must_be_dumped || branch.spec.scrub.contains_key(&copied.name);
    let prepared = dumped || copied.copy.must_start_first;
    BranchDatabase { name: copied.name.clone(), app: copied.app.clone(), prepared, dumped }
}

fn check_scrub(env: &Environment<'_>, branch: &Branch, databases: &[BranchDatabase]) -> Result<(), String> {
    if let Some((name, _)) = branch.spec.scrub.iter().find(|(_, sql)| scrubbed_databases(sql).is_empty()) {
        return Err(format!("the SQL for {name:?} has no statement: add those that remove private data"));
    }
    let is_sql = |database: &&BranchDatabase| env.catalog.branch_script(&database.app).is_some();
    let names = Vec::from_iter(databases.iter().filter(is_sql).map(|database| database.name.as_str()));
    match branch.spec.scrub.keys().find(|name| !names.contains(&name.as_str())) {
        Some(name) if branch.status.evicted_from.is_none() => Err(match names[..] {
            [] => format!(
                "cannot scrub {name:?}: {} has no PostgreSQL, MySQL or MariaDB from `stead new`",
                branch.source()
            ),
            _ => format!("cannot scrub {name:?}: name one of the databases {}", names.join(", ")),
        }),
        _ => Ok(()),
    }
}

/// Gives the stock servers new passwords too, puts all new ones into the other objects, and removes the Secrets.
fn replace_passwords(env: &mut Environment<'_>, branch: &Branch, copies: &[Copied], contents: &mut Contents) {
    let objects = &mut contents.objects;
    let mut replaced = stock::replace_passwords(env, objects);
    let mut named = branch.spec.copy_secrets.clone();
    for copied in copies {
        replaced.passwords.extend(copied.copy.passwords.iter().cloned());
        replaced.definitions.push(id(&copied.copy.secret));
        named.push(copied.copy.secret.name().to_owned());
    }
    for object in objects.iter_mut().filter(|object| !copies.iter().any(|copied| copied.has(object))) {
        substitution::apply(object, &replaced.passwords);
        if let Some(changed) = stock::with_password_reset(object) {
            *object = changed;
        }
    }
    let removed = secrets::remove_unnamed(objects, &named, &replaced.harmless);
    contents.missing_secrets = secrets::missing(env.world, objects, &removed);
    crate::sort(objects, &replaced.definitions);
}

/// Keeps an object from acting outside the branch. Returns whether the branch gets it.
fn confine(object: &mut Value, warnings: &mut Vec<String>) -> bool {
    if let Some(feature) = adapt::pod_spec(object).and_then(shared_resource) {
        warnings.push(format!(
            "{} is not copied, because it would reach the source through {feature}",
            id(object)
        ));
        return false;
    }
    match kind(object) {
        // A branch must not delay a drain.
        "PodDisruptionBudget" => return false,
        "NetworkPolicy" => return object.annotation(EXCLUSIVE_POLICY).is_none(),
        "Service" if object["spec"]["type"] == "NodePort" => {
            object["spec"]["type"] = "ClusterIP".into();
            remove(&mut object["spec"], &["externalTrafficPolicy"]);
        }
        // The users of the source are not those of the branch.
        "RoleBinding" => {
            let own = object.namespace().to_owned();
            let is_own = |subject: &&Value| {
                subject["kind"] == "ServiceAccount"
                    && subject["namespace"].as_str().is_none_or(|ns| ns == own)
            };
            object["subjects"] = items(&object["subjects"]).iter().filter(is_own).cloned().collect();
            return !items(&object["subjects"]).is_empty();
        }
        _ => {}
    }
    true
}

/// Returns the feature with which pods share the host's network, or files that are in no PVC.
fn shared_resource(pod: &Value) -> Option<&'static str> {
    let has_volume = |source: &&str| items(&pod["volumes"]).iter().any(|volume| volume[*source].is_object());
    (pod["hostNetwork"] == true)
        .then_some("hostNetwork")
        .or_else(|| ["hostPath", "nfs", "csi"].into_iter().find(has_volume))
}
