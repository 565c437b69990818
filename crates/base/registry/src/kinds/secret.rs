//! `v1` Secret.

mod token;

use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::names;
use apimachinery::schema::strict_json;
use apimachinery::status::Status;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use jiff::Timestamp;
use serde_json::Value;

use crate::check::{self, ErrorList, Errors};
use crate::kind::{ClusterView, Column, Kind, Scope, Strategy};
use crate::kinds::config_map::{MAX_DATA_SIZE, decoded_length, validate_immutable};
use crate::print::{self, AGE, NAME, column};
use crate::semantics::Semantics;
use crate::value::{default_to, entries, object_in, text};

/// The registry entry for Secret.
pub static KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "Secret",
    plural: "secrets",
    singular: "secret",
    short_names: &[],
    categories: &[],
    scope: Scope::Namespaced,
    subresources: &[],
    ephemeral: false,
    deferred_status_sync: false,
    has_generation: false,
    semantics: Semantics { is_encrypted: true, ..Semantics::DEFAULT },
    strategy: &Rules,
};

const COLUMNS: &[Column] = &[
    NAME,
    column("Type", "string", "The type of the Secret."),
    column("Data", "string", "How many keys there are."),
    AGE,
];

/// Upstream: `ValidateSecret`, and the conversion that merges `stringData`.
struct Rules;

impl Strategy for Rules {
    fn set_defaults(&self, secret: &mut Value) {
        let Some(secret) = secret.as_object_mut() else { return };
        default_to(secret, "type", "Opaque");
        if let Some(Value::Object(string_data)) = secret.remove("stringData")
            && let Some(data) = object_in(secret, "data")
        {
            for (key, value) in string_data {
                data.insert(key, BASE64_STANDARD.encode(text(&value)).into());
            }
        }
    }

    fn prepare_for_update(&self, new: &mut Value, old: &Value) {
        crate::admission::databases::record_former_passwords(new, old);
    }

    fn receives_secret_data(&self, secret: &Value) -> bool {
        !token::referenced_objects(secret).is_empty()
    }

    fn referenced_objects(&self, secret: &Value) -> Vec<(&'static str, Option<String>)> {
        token::referenced_objects(secret)
    }

    fn apply_references(
        &self,
        secret: &mut Value,
        referenced: &dyn ClusterView,
        _suffix: &str,
    ) -> Result<(), Status> {
        if token::referenced_objects(secret).is_empty() {
            Ok(())
        } else {
            token::populate(secret, referenced)
        }
    }

    fn validate(&self, secret: &Value) -> Vec<FieldError> {
        let (mut errors, path, data) = (Errors::new(), Path::new("data"), &secret["data"]);
        let mut size = 0;
        for (key, value) in entries(data) {
            check::name(&mut errors, &path.key(key), key, names::config_map_key);
            size += decoded_length(text(value));
        }
        if size > MAX_DATA_SIZE {
            errors.add(FieldError::too_long(&path, MAX_DATA_SIZE));
        }
        let required: &[&str] = match text(&secret["type"]) {
            "kubernetes.io/dockerconfigjson" => &[".dockerconfigjson"],
            "kubernetes.io/dockercfg" => &[".dockercfg"],
            "kubernetes.io/tls" => &["tls.crt", "tls.key"],
            "kubernetes.io/ssh-auth" => &["ssh-privatekey"],
            "kubernetes.io/basic-auth" if data["username"].is_null() && data["password"].is_null() => {
                &["username", "password"]
            }
            token::TYPE => {
                if secret.annotation(token::ACCOUNT_NAME_ANNOTATION).is_none_or(str::is_empty) {
                    let field_path =
                        Path::new("metadata").child("annotations").key(token::ACCOUNT_NAME_ANNOTATION);
                    errors.add(FieldError::required(&field_path, ""));
                }
                &[]
            }
            _ => &[],
        };
        for key in required {
            if data[*key].is_null() {
                errors.add(FieldError::required(&path.key(key), ""));
            } else if key.starts_with(".docker") && !is_json_object(text(&data[*key])) {
                let detail = "must be a JSON object";
                errors.add(FieldError::invalid(&path.key(key), "<secret contents redacted>", detail));
            }
        }
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = validate_immutable(new, old, &["data"]);
        check::immutable(&mut errors, &Path::new("type"), &new["type"], &old["type"]);
        errors
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn row(&self, secret: &Value, now: Timestamp) -> Vec<Value> {
        vec![
            print::name(secret),
            text(&secret["type"]).into(),
            entries(&secret["data"]).count().into(),
            print::age(secret, now),
        ]
    }

    fn selectable_fields(&self, secret: &Value) -> Vec<(&'static str, String)> {
        vec![("type", text(&secret["type"]).to_owned())]
    }
}

fn is_json_object(base64: &str) -> bool {
    let bytes = BASE64_STANDARD.decode(base64).unwrap_or_default();
    strict_json::parse(&bytes).is_ok_and(|parsed| parsed.value.is_object())
}
