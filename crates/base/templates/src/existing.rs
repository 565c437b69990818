//! Reads the passwords and options of a database that was generated before.

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Catalog, Error, Options, from_yaml};

const RECORD_ANNOTATION: &str = apimachinery::annotations::TEMPLATE;
pub(crate) const APP_LABEL: &str = "app.kubernetes.io/name";
const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";

/// The value of the annotation `stead.dev/template`.
#[derive(Deserialize, Serialize)]
pub(crate) struct Record {
    pub(crate) app: String,
    /// Tells this database from others with its name. Those of releases before 0.6 have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    #[serde(flatten)]
    pub(crate) options: Options,
}

/// A database that was generated before.
pub struct Existing {
    pub(crate) record: Record,
    pub(crate) secret: BTreeMap<String, String>,
    /// The StatefulSet, or null.
    set: Value,
}

impl Existing {
    /// Reads the database's Secret. The replicas, volume size and StorageClass of its StatefulSet take precedence over
    /// the recorded ones, because other commands change them.
    ///
    /// # Errors
    ///
    /// Fails if the Secret was not generated from a template, or has a value that is not text.
    pub fn read(secret: &Value, set: Option<&Value>) -> Result<Self, Error> {
        let name = format!("secret/{}", secret.name());
        let record = secret.annotation(RECORD_ANNOTATION).ok_or_else(|| {
            Error::unusable(&name, "stead new did not create it; choose another name for the database")
        })?;
        let mut record: Record = from_yaml(&format!("the annotation {RECORD_ANNOTATION} of {name}"), record)?;
        let options = &mut record.options;
        let spec = set.map_or(&Value::Null, |set| &set["spec"]);
        let replicas = spec["replicas"].as_u64().and_then(|replicas| u32::try_from(replicas).ok());
        options.replicas = replicas.filter(|replicas| *replicas > 0).or(options.replicas);
        let claim = &spec["volumeClaimTemplates"][0]["spec"];
        if let Some(class) = claim["storageClassName"].as_str() {
            options.storage_class = Some(class.to_owned());
        }
        if let Some(size) = claim["resources"]["requests"]["storage"].as_str() {
            options.size = Some(size.to_owned());
        }
        Ok(Self { record, secret: secret_values(secret)?, set: set.cloned().unwrap_or_default() })
    }

    /// Returns the name of its template.
    pub fn app(&self) -> &str {
        &self.record.app
    }

    /// Returns its current options.
    pub fn options(&self) -> &Options {
        &self.record.options
    }

    /// Returns the number of members.
    pub fn replicas(&self) -> Option<u32> {
        self.record.options.replicas
    }

    /// Returns whether a member may lack a fix of the template, or the latest change.
    pub(crate) fn is_outdated(&self, catalog: &Catalog) -> bool {
        let status = &self.set["status"];
        catalog.outdated(&self.set).is_some() || status["currentRevision"] != status["updateRevision"]
    }
}

/// Returns the name of a database's Secret.
pub fn secret_name(database: &str) -> String {
    format!("{database}-credentials")
}

/// Returns whether an object has the labels of a database.
pub fn belongs_to(object: &Value, app: &str, database: &str) -> bool {
    let labels = &object["metadata"]["labels"];
    labels[APP_LABEL] == app && labels[INSTANCE_LABEL] == database
}

/// Returns the decoded `data` and the `stringData` of a Secret.
///
/// # Errors
///
/// Fails if a value is not text.
pub fn secret_values(secret: &Value) -> Result<BTreeMap<String, String>, Error> {
    let entries = |field: &str| secret[field].as_object().into_iter().flatten();
    let decode = |value: &Value| String::from_utf8(BASE64_STANDARD.decode(value.as_str()?).ok()?).ok();
    let encoded = entries("data").map(|(key, value)| (key, decode(value)));
    let plain = entries("stringData").map(|(key, value)| (key, value.as_str().map(str::to_owned)));
    let not_text = |key| {
        Error::unusable(
            &format!("secret/{}", secret.name()),
            format!("the key {key:?} is not text; correct or remove it"),
        )
    };
    encoded.chain(plain).map(|(key, value)| Ok((key.clone(), value.ok_or_else(|| not_text(key))?))).collect()
}
