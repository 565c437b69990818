//! Keeps the data of Secrets out of events.
//!
//! Requests for confidential resources are recorded without bodies, because patches, annotations and tables can have
//! the data anywhere. Other bodies are searched for embedded Secrets.

use serde_json::Value;

/// Replaces a text that may derive from a Secret.
pub(crate) const REDACTED: &str = "[redacted]";

/// Returns whether the bodies of a resource have credentials.
pub(crate) fn is_confidential(group: &str, resource: &str, subresource: &str) -> bool {
    matches!(
        (group, resource, subresource),
        ("", "secrets", _) | ("", "serviceaccounts", "token") | ("authentication.k8s.io", "tokenreviews", _)
    )
}

/// Removes the data of the Secrets in a value, also of those in strings such as the last-applied annotation.
pub(super) fn embedded_secrets(value: &mut Value) {
    if is_secret(value) {
        *value = REDACTED.into();
    }
    match value {
        Value::Object(fields) => fields.values_mut().for_each(embedded_secrets),
        Value::Array(items) => items.iter_mut().for_each(embedded_secrets),
        _ => {}
    }
}

/// Returns whether [`embedded_secrets`] would change a value.
pub(super) fn embeds_secret(value: &Value) -> bool {
    is_secret(value)
        || match value {
            Value::Object(fields) => fields.values().any(embeds_secret),
            Value::Array(items) => items.iter().any(embeds_secret),
            _ => false,
        }
}

/// Returns whether a value is a Secret or the text of its manifest. A reference to one has no data.
fn is_secret(value: &Value) -> bool {
    const DATA_FIELDS: [&str; 2] = ["data", "stringData"];
    let Value::String(text) = value else {
        return value["kind"] == "Secret" && DATA_FIELDS.iter().any(|field| !value[field].is_null());
    };
    DATA_FIELDS.iter().any(|field| values_of(text, field).next().is_some())
        && values_of(text, "kind").any(|kind| kind.starts_with("Secret"))
}

/// Returns the text after each occurrence of a key in YAML or in JSON, which may be escaped.
fn values_of<'a>(text: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    const QUOTES: [char; 4] = ['"', '\'', '\\', ' '];
    text.match_indices(key).filter(|(start, _)| !text[..*start].ends_with("meta")).filter_map(
        |(start, key)| {
            let value = text[start + key.len()..].trim_start_matches(QUOTES).strip_prefix(':')?;
            Some(value.trim_start_matches(QUOTES))
        },
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn embedded_secrets_are_replaced_and_references_are_kept() {
        let secret = json!({"kind": "Secret", "stringData": {"a": "b"}});
        let yaml = "kind: Secret\ndata:\n  a: Yg==";
        let mut embedded =
            json!({"spec": [secret, secret.to_string(), yaml, json!([secret.to_string()]).to_string()]});
        assert!(embeds_secret(&embedded));
        embedded_secrets(&mut embedded);
        assert_eq!(embedded, json!({"spec": vec![REDACTED; 4]}));
        let reference = json!({"metadata": {}, "ref": {"kind": "Secret", "name": "a"}});
        assert!(!embeds_secret(&json!([reference, reference.to_string()])));
    }
}
