//! Protects a database of `stead new` from manifests that were not generated from its current state.
//!
//! Appliers continue after a rejected object, so every object names its database in the label [`DATABASE_ID`].

use std::collections::BTreeSet;

use apimachinery::annotations::{DATABASE_ID, FORMER_PASSWORDS, LAST_APPLIED, TEMPLATE};
use apimachinery::meta::ObjectExt;
use apimachinery::yaml;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::value::{entries, text};

const SECRET_SUFFIX: &str = "-credentials";
const MAX_FORMER_PASSWORDS: usize = 64;
const FINGERPRINT_BYTES: usize = 9;

/// Returns the name of the Secret against which a write must be checked, if any.
pub fn secret_to_check(new: &Value, old: &Value) -> Option<String> {
    if is_credentials(new) {
        return Some(new.name().to_owned());
    }
    added_id(new, old)?;
    Some(format!("{}{SECRET_SUFFIX}", new.label("app.kubernetes.io/instance")?))
}

fn is_credentials(object: &Value) -> bool {
    object["kind"] == "Secret"
        && object.name().ends_with(SECRET_SUFFIX)
        && object.annotation(TEMPLATE).is_some()
}

/// Returns the database ID that a write adds or changes. Controllers copy labels to the objects that they derive.
fn added_id<'a>(new: &'a Value, old: &Value) -> Option<&'a str> {
    let id = new.label(DATABASE_ID).filter(|id| old.label(DATABASE_ID) != Some(*id))?;
    (new["kind"] != "Endpoints" && new.owner_references().is_empty()).then_some(id)
}

/// Checks a write against the Secret of the existing database, or its copy. `is_manifest` is false for a direct edit,
/// which may return to a former password.
///
/// # Errors
///
/// Returns the reason why the write is forbidden.
pub fn validate(new: &Value, old: &Value, secret: &Value, is_manifest: bool) -> Result<(), String> {
    let Some(record) = secret.annotation(TEMPLATE) else { return Ok(()) };
    let record =
        yaml::parse(record).ok().and_then(|documents| documents.into_iter().next()).unwrap_or_default();
    let name = new.label("app.kubernetes.io/instance").unwrap_or_default();
    let command = format!("stead new {} {name} -n {}", text(&record["app"]), secret.namespace());
    if added_id(new, old).is_some_and(|id| record["id"] != id) {
        return Err(format!(
            "this manifest was not generated for the existing database {name}, and would replace its passwords and \
             options: generate it with `{command}`"
        ));
    }
    if !is_manifest || !is_credentials(new) {
        return Ok(());
    }
    match FormerLogins::of(secret).password_in(new) {
        Some(key) => Err(format!(
            "this manifest is outdated, and would bring back a former value of data[{key}]: generate it again with \
             `{command}`"
        )),
        None => Ok(()),
    }
}

/// The passwords and user names that a database's Secret has had, and no longer has.
pub struct FormerLogins {
    former: BTreeSet<String>,
    current: BTreeSet<String>,
}

impl FormerLogins {
    /// Reads the current Secret. Its last applied manifest also reveals a change that no release has recorded.
    pub fn of(secret: &Value) -> Self {
        let former = recorded_fingerprints(secret).map(str::to_owned).collect();
        let mut all = Self { former, current: fingerprints(secret).collect() };
        all.add(secret);
        all
    }

    /// Adds the values of an earlier version of the Secret.
    pub fn add(&mut self, earlier: &Value) {
        let applied = earlier.annotation(LAST_APPLIED).unwrap_or_default();
        let applied: Value = serde_json::from_str(applied).unwrap_or_default();
        self.former.extend(fingerprints(earlier).chain(fingerprints(&applied)));
        self.former.retain(|fingerprint| !self.current.contains(fingerprint));
    }

    /// Returns whether no change is known.
    pub fn is_empty(&self) -> bool {
        self.former.is_empty()
    }

    /// Returns a key under which a version of the Secret has a former password.
    pub fn password_in<'a>(&self, secret: &'a Value) -> Option<&'a str> {
        let mut passwords = logins(secret).filter(|(key, _)| key.ends_with("password"));
        passwords.find(|(key, password)| self.contains(key, password)).map(|(key, _)| key.as_str())
    }

    /// Returns whether a key has had this value.
    pub fn contains(&self, key: &str, value: &str) -> bool {
        self.former.contains(&fingerprint(key, value))
    }
}

/// Returns the user name and the passwords in a Secret or its manifest.
fn logins(secret: &Value) -> impl Iterator<Item = (&String, String)> {
    let decode = |value: &Value| String::from_utf8(BASE64_STANDARD.decode(text(value)).ok()?).ok();
    let encoded = entries(&secret["data"]).filter_map(move |(key, value)| Some((key, decode(value)?)));
    let plain = entries(&secret["stringData"]).map(|(key, value)| (key, text(value).to_owned()));
    encoded
        .chain(plain)
        .filter(|(key, value)| !value.is_empty() && (key.ends_with("password") || *key == "username"))
}

fn fingerprint(key: &str, value: &str) -> String {
    BASE64_STANDARD.encode(&Sha256::digest(format!("{key}={value}"))[..FINGERPRINT_BYTES])
}

fn fingerprints(secret: &Value) -> impl Iterator<Item = String> {
    logins(secret).map(|(key, value)| fingerprint(key, &value))
}

fn recorded_fingerprints(secret: &Value) -> impl Iterator<Item = &str> {
    secret.annotation(FORMER_PASSWORDS).unwrap_or_default().split_whitespace()
}

/// Adds the logins that an update of a database's Secret replaces to its annotation [`FORMER_PASSWORDS`].
pub(crate) fn record_former_passwords(new: &mut Value, old: &Value) {
    if new.annotation(TEMPLATE).is_none() {
        return;
    }
    let current = BTreeSet::from_iter(fingerprints(new));
    let known = fingerprints(old).chain(recorded_fingerprints(old).map(str::to_owned));
    let former = Vec::from_iter(known.filter(|known| !current.contains(known)).take(MAX_FORMER_PASSWORDS));
    if !former.is_empty() {
        new["metadata"]["annotations"][FORMER_PASSWORDS] = former.join(" ").into();
    }
}
