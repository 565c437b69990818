//! Replaces the objects of generated databases with those of their copies.

use std::collections::BTreeSet;

use apimachinery::annotations::TEMPLATE;
use apimachinery::meta::ObjectExt;
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::world::to_value;
use registry::admission::databases::FormerLogins;
use serde_json::Value;
use storage_plan::manifests::dependencies::references;
use storage_plan::manifests::{id, kind};
use storage_plan::restore::adapt::{self, CLAIM};
use storage_plan::restore::{generated, selection};
use templates::{Database, DatabaseCopy, Purpose, belongs_to};

use crate::{Environment, substitution};

/// The label of the Secrets that stead derives from a database's credentials.
const DERIVED_LABEL: &str = "stead.dev/database";
/// The label of the objects that a template has rendered.
const RENDERED_LABEL: &str = "stead.dev/checksum";
const CERT_MANAGER_NAME: &str = "cert-manager.io/certificate-name";

/// A database whose objects have been replaced.
pub(crate) struct Copied {
    pub(crate) name: String,
    pub(crate) app: String,
    /// Its `objects` have been moved to the others.
    pub(crate) copy: DatabaseCopy,
}

impl Copied {
    /// Returns whether the object is one of its parts. Helm's charts use the same labels for other purposes.
    pub(crate) fn has(&self, object: &Value) -> bool {
        belongs_to(object, &self.app, &self.name)
    }

    /// Returns whether an object has the original's passwords or keys, and the copy gets its own by itself.
    fn is_derived(&self, object: &Value) -> bool {
        let certificates = [self.name.clone(), format!("{}-ca", self.name)];
        kind(object) == "Secret"
            && (object.label(DERIVED_LABEL) == Some(&self.name)
                || object
                    .annotation(CERT_MANAGER_NAME)
                    .is_some_and(|own| certificates.iter().any(|name| name == own))
                || (object.annotation(TEMPLATE).is_some() && object.name() == self.copy.secret.name()))
    }
}

/// Replaces each generated database among `objects`.
pub(crate) fn replace(
    env: &mut Environment<'_>,
    objects: &mut Vec<Value>,
    purpose: Purpose,
) -> Result<Vec<Copied>, String> {
    let mut copies = Vec::new();
    for database in Database::all(objects) {
        let name = database.set.name().to_owned();
        let own = env.world.secrets.get(database.secret.namespace(), database.secret.name());
        let own = own.map(|own| to_value(&**own));
        let copy = env.catalog.copy(database, purpose, own.as_ref(), &mut *env.new_password);
        let mut copy = copy.map_err(|error| format!("cannot copy the database {name}: {error}"))?;
        copy.passwords.extend(former_passwords(objects, database.secret, &copy.secret));
        copies.push(Copied { name, app: database.app.to_owned(), copy });
    }
    let used = used_secrets(objects);
    for copied in &mut copies {
        objects.retain(|object| !copied.is_derived(object));
        if let Some(rendered) = copied.copy.objects.take() {
            replace_parts(objects, copied, rendered, purpose);
        }
        objects.push(copied.copy.secret.clone());
    }
    // Such as the keys of an archive in S3.
    let still_used = used_secrets(objects);
    objects.retain(|object| !used.contains(&id(object)) || still_used.contains(&id(object)));
    Ok(copies)
}

/// Returns the former passwords that the objects still have, each with the copy's. During a rotation, one is valid.
fn former_passwords(objects: &[Value], original: &Value, copy: &Value) -> Vec<(String, String)> {
    // The Secret has only their fingerprints.
    let former = FormerLogins::of(original);
    let keys = copy["data"].as_object().into_iter().flatten().map(|(key, _)| key);
    let keys = Vec::from_iter(keys.filter(|key| key.ends_with("password") && !former.is_empty()));
    if keys.is_empty() {
        return Vec::new();
    }
    let key_of = |text: &str| keys.iter().find(|key| former.contains(key, text));
    let found = substitution::search(objects, |text| key_of(text).is_some());
    let with_new = |old: String| substitution::read_key(copy, key_of(&old)?).map(|new| (old, new));
    found.into_iter().filter_map(with_new).collect()
}

fn replace_parts(objects: &mut Vec<Value>, copied: &Copied, mut rendered: Vec<Value>, purpose: Purpose) {
    let sets = selection::world_of(&rendered);
    let all = objects.clone();
    objects.retain(|object| match kind(object) {
        _ if rendered.iter().any(|new| id(new) == id(object)) => false,
        _ if !copied.has(object) => true,
        CLAIM => sets.stateful_sets.iter().any(|set| ordinal_of_claim(set, object.name()).is_some()),
        // Patroni's configuration suits only the same number of servers.
        "ConfigMap" if purpose == Purpose::Restore => {
            object.label(RENDERED_LABEL).is_none() && !generated::is_role_record(object, &all)
        }
        _ => false,
    });
    objects.append(&mut rendered);
}

/// Returns the Secrets that pods receive, such as `secret/db`.
fn used_secrets(objects: &[Value]) -> BTreeSet<String> {
    let all = objects.iter().filter_map(adapt::pod_spec).flat_map(references);
    all.filter(|to| to.kind == "Secret").map(|to| format!("secret/{}", to.name)).collect()
}
