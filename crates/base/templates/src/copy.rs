//! Gives the copy of a generated database its own passwords and options.

use std::collections::BTreeMap;

use apimachinery::annotations::{CONNECT, FORMER_PASSWORDS, LAST_APPLIED, TEMPLATE};
use apimachinery::meta::ObjectExt;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use serde_json::Value;

use crate::existing::APP_LABEL;
use crate::{Catalog, Error, Existing, Options, Request, belongs_to, secret_name, secret_values};

/// The key `copy` of `template.yaml`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct CopyRules {
    /// The parameters of every copy.
    parameters: BTreeMap<String, String>,
    /// The file with the program that scrubs, dumps and secures the database. A branch then has one member.
    script: Option<String>,
    /// The parameters that one member cannot have, each with its replacement. A branch of such a database is dumped.
    single: BTreeMap<String, String>,
    /// Whether the volumes have a password, until the members have started with another one.
    stores_password: bool,
}

/// The use of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A restore, which keeps all members.
    Restore,
    /// A branch.
    Branch,
    /// The hidden copy that runs on the original's volumes.
    Scrub,
    /// The hidden database that loads a dump.
    Load,
}

/// A generated database among the objects of a namespace.
#[derive(Clone, Copy)]
pub struct Database<'a> {
    /// Its template.
    pub app: &'a str,
    /// Its StatefulSet.
    pub set: &'a Value,
    /// The Secret with its credentials.
    pub secret: &'a Value,
}

/// The copy of a database.
#[derive(Debug)]
pub struct DatabaseCopy {
    /// Its Secret.
    pub secret: Value,
    /// Its other objects, unless they are those of the original.
    pub objects: Option<Vec<Value>>,
    /// Each password of the original, with the one that replaces it.
    pub passwords: Vec<(String, String)>,
    /// Whether a branch must not get the volumes before a hidden copy has run on them.
    pub must_start_first: bool,
    /// Whether a branch can get the data only as a dump.
    pub must_be_dumped: bool,
}

impl<'a> Database<'a> {
    /// Returns the databases that have both their StatefulSet and their Secret among `objects`.
    pub fn all(objects: &'a [Value]) -> impl Iterator<Item = Self> {
        let sets =
            objects.iter().filter(|set| set["kind"] == "StatefulSet" && set.annotation(CONNECT).is_some());
        sets.filter_map(|set| {
            let app = set.label(APP_LABEL).filter(|app| belongs_to(set, app, set.name()))?;
            let name = secret_name(set.name());
            let secret = objects.iter().find(|secret| secret["kind"] == "Secret" && secret.name() == name)?;
            secret.annotation(TEMPLATE).map(|_| Self { app, set, secret })
        })
    }
}

fn is_password(key: &str) -> bool {
    key.ends_with("password") || key == "member-key"
}

impl Catalog {
    /// Returns the program that scrubs, dumps and secures an application's databases, if it has one.
    pub fn branch_script(&self, app: &str) -> Option<&str> {
        self.file(&self.definition(app).ok()?.copy.script?)
    }

    /// Returns the copy of a database, in the namespace that its objects name. `own` is the copy's existing Secret,
    /// whose passwords it keeps.
    ///
    /// # Errors
    ///
    /// Fails if the Secret is damaged, or the template rejects its options.
    pub fn copy(
        &self,
        database: Database<'_>,
        purpose: Purpose,
        own: Option<&Value>,
        new_password: &mut dyn FnMut() -> String,
    ) -> Result<DatabaseCopy, Error> {
        let mut existing = Existing::read(database.secret, Some(database.set))?;
        let own = own.map(secret_values).transpose()?.unwrap_or_default();
        let passwords = replace_logins(&mut existing.secret, &own, purpose, new_password);
        // A template from `--templates` is unknown here.
        let rules = self.definition(database.app).ok().map(|definition| definition.copy);
        let original = existing.record.options.clone();
        let mut copy = DatabaseCopy {
            secret: database.secret.clone(),
            objects: None,
            passwords,
            must_start_first: rules.as_ref().is_some_and(|rules| rules.stores_password),
            must_be_dumped: rules.as_ref().is_some_and(|rules| rules.is_indivisible(&original)),
        };
        if let Some(rules) = &rules {
            rules.apply(&mut existing.record.options, purpose);
        }
        if rules.is_some() && (purpose != Purpose::Restore || existing.record.options != original) {
            let mut objects = self.render_copy(database, &mut existing, purpose)?;
            if let Some(index) = objects.iter().position(|object| object.annotation(TEMPLATE).is_some()) {
                copy.secret = objects.remove(index);
            }
            copy.objects = Some(objects);
        }
        set_data(&mut copy.secret, &existing.secret);
        Ok(copy)
    }

    fn render_copy(
        &self,
        database: Database<'_>,
        existing: &mut Existing,
        purpose: Purpose,
    ) -> Result<Vec<Value>, Error> {
        let options = &mut existing.record.options;
        // The data needs the original's version, and not that of today's template.
        if let Some(image) = database.set["spec"]["template"]["spec"]["containers"][0]["image"].as_str()
            && self.branch_script(database.app).is_some()
        {
            options.image = Some(image.to_owned());
        }
        let is_exposed = options.service_type.as_deref().is_some_and(|kind| kind != "ClusterIP");
        let kind = if is_exposed && purpose == Purpose::Restore { "NodePort" } else { "ClusterIP" };
        options.service_type = Some(kind.to_owned());
        (options.source_ranges, options.expose_reads, options.hosts) = Default::default();
        let namespace = database.set.namespace();
        let request =
            Request { app: database.app, name: database.set.name(), namespace, options: Options::default() };
        let mut objects = self.render(&request, Some(existing), String::new)?.objects;
        objects.iter_mut().for_each(|object| object["metadata"]["namespace"] = namespace.into());
        Ok(objects)
    }
}

impl CopyRules {
    fn is_indivisible(&self, options: &Options) -> bool {
        self.single
            .iter()
            .any(|(key, single)| options.parameters.get(key).is_some_and(|value| value != single))
    }

    fn apply(&self, options: &mut Options, purpose: Purpose) {
        let is_single = match purpose {
            Purpose::Restore => false,
            Purpose::Scrub => !self.is_indivisible(options),
            Purpose::Branch | Purpose::Load => true,
        };
        // An option that the original lacks has its default, so setting it to nothing would only force a rendering.
        let changed = self
            .parameters
            .iter()
            .filter(|(key, value)| !value.is_empty() || options.parameters.contains_key(*key));
        let changed = Vec::from_iter(changed.map(|(key, value)| (key.clone(), value.clone())));
        options.parameters.extend(changed);
        // cert-manager's objects are not copied, and its Secrets have the original's CA.
        options.tls = Some("stead".to_owned());
        if is_single && self.script.is_some() {
            options.replicas = Some(1);
            options.parameters.extend(self.single.clone());
        }
    }
}

/// Replaces the passwords among a Secret's keys, and returns each old one with its successor.
fn replace_logins(
    keys: &mut BTreeMap<String, String>,
    own: &BTreeMap<String, String>,
    purpose: Purpose,
    new_password: &mut dyn FnMut() -> String,
) -> Vec<(String, String)> {
    // The original's clients in other namespaces must not reach the copy. A dump creates the further users' databases.
    keys.retain(|key, _| {
        !key.starts_with("user.")
            || (purpose != Purpose::Load && (is_password(key) || key.ends_with(".access")))
    });
    let mut replaced = Vec::new();
    // A removed user has an empty one.
    for (key, old) in keys.iter_mut().filter(|(key, old)| is_password(key) && !old.is_empty()) {
        let new = own.get(key).filter(|own| *own != &*old).cloned().unwrap_or_else(&mut *new_password);
        replaced.push((std::mem::replace(old, new.clone()), new));
    }
    replaced
}

/// Gives a Secret these keys, and removes the annotations that reveal earlier ones.
fn set_data(secret: &mut Value, keys: &BTreeMap<String, String>) {
    secret["data"] = keys.iter().map(|(key, value)| (key.clone(), BASE64_STANDARD.encode(value))).collect();
    if let Some(fields) = secret.as_object_mut() {
        fields.remove("stringData");
    }
    if let Some(annotations) = secret["metadata"]["annotations"].as_object_mut() {
        annotations.retain(|key, _| ![LAST_APPLIED, FORMER_PASSWORDS].contains(&key.as_str()));
    }
}
