//! Collects the values that messages must not repeat: Secrets, ConfigMaps, variables, arguments and annotations.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use explain::secrets::pieces;
use serde_json::Value;

use super::fields::{OPAQUE_MAPS, OWN_KEYS, is_identifier};

/// The limit for the values of Secrets, and again for all others.
const MAX_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Values {
    secret: BTreeSet<String>,
    other: BTreeSet<String>,
    /// Strings that the bundle has anyway, such as `postgres`. Their removal would only obscure messages.
    identifiers: BTreeSet<String>,
}

impl Values {
    pub(super) fn add_secret(&mut self, secret: &Value) {
        for encoded in
            secret["data"].as_object().into_iter().flatten().filter_map(|(_, value)| value.as_str())
        {
            let decoded = BASE64_STANDARD.decode(encoded).unwrap_or_default();
            self.secret.extend(pieces(encoded).chain(pieces(str::from_utf8(&decoded).unwrap_or_default())));
        }
    }

    /// Adds the strings in the value of `field`.
    pub(super) fn add(&mut self, field: &str, value: &Value) {
        match value {
            Value::String(text) if is_identifier(field) => drop(self.identifiers.insert(text.clone())),
            Value::String(text) if matches!(field, "args" | "command" | "mountOptions" | "value") => {
                self.other.extend(pieces(text));
            }
            Value::Array(items) => items.iter().for_each(|item| self.add(field, item)),
            Value::Object(entries) => {
                for (key, value) in entries {
                    // The object itself has the same values, and an alert's command is stead's own advice.
                    let is_ignored = key.ends_with("/last-applied-configuration")
                        || key == "command" && value.is_string() && field == "spec";
                    if !is_ignored && !OWN_KEYS.contains(&key.as_str()) {
                        self.add(if OPAQUE_MAPS.contains(&field) { "value" } else { key }, value);
                    }
                }
            }
            _ => {}
        }
    }

    /// Returns the values to remove. Beyond the limit, short values such as passwords take precedence.
    pub(super) fn finish(self) -> BTreeSet<String> {
        let bounded = |values: BTreeSet<String>| {
            let mut values: Vec<String> = values.difference(&self.identifiers).cloned().collect();
            values.sort_by_key(String::len);
            values.into_iter().scan(0, |total, value| {
                *total += value.len();
                (*total <= MAX_BYTES).then_some(value)
            })
        };
        bounded(self.secret).chain(bounded(self.other)).collect()
    }
}
