//! The storage encoding: JSON that starts with the kind and `metadata` and omits `metadata.resourceVersion`, so that
//! reads can splice in the revision without parsing.

use std::io::Write as _;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use bytes::Bytes;
use registry::Kind;
use serde_json::Value;
use store::{Revision, Versioned};

/// An encoded object and its revision.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) bytes: Bytes,
    pub(crate) revision: Revision,
}

impl From<Versioned> for Stored {
    fn from(versioned: Versioned) -> Self {
        Self { bytes: versioned.value, revision: versioned.revision }
    }
}

/// Returns the JSON prefix shared by all stored objects of a kind.
pub(crate) fn prefix(kind: &Kind) -> String {
    prefix_for_version(&kind.api_version(), kind)
}

pub(crate) fn prefix_for_version(api_version: &str, kind: &Kind) -> String {
    format!(r#"{{"apiVersion":"{api_version}","kind":"{}","metadata":{{"#, kind.kind)
}

/// Encodes an object for storage.
pub(crate) fn encode(kind: &Kind, object: &Value) -> Bytes {
    // A custom resource's storage version may differ from the requested version.
    match kind.strategy.custom().and_then(|custom| Some((custom.to_storage(object)?, custom))) {
        None => encode_in_version(&kind.api_version(), kind, object),
        Some((stored, custom)) => encode_in_version(custom.stored_api_version(), kind, &stored),
    }
}

/// Encodes an object with the given `apiVersion`.
pub(crate) fn encode_in_version(api_version: &str, kind: &Kind, object: &Value) -> Bytes {
    let mut out = prefix_for_version(api_version, kind).into_bytes();
    let mut first = true;
    for (key, value) in object.get("metadata").and_then(Value::as_object).into_iter().flatten() {
        if key != "resourceVersion" {
            write_field(&mut out, &mut first, key, value);
        }
    }
    out.push(b'}');
    first = false;
    for (key, value) in object.as_object().into_iter().flatten() {
        if !matches!(key.as_str(), "apiVersion" | "kind" | "metadata") {
            write_field(&mut out, &mut first, key, value);
        }
    }
    out.push(b'}');
    Bytes::from(out)
}

fn write_field(out: &mut Vec<u8>, first: &mut bool, key: &str, value: &Value) {
    if !std::mem::take(first) {
        out.push(b',');
    }
    serde_json::to_writer(&mut *out, key).expect("writing to memory");
    out.push(b':');
    serde_json::to_writer(&mut *out, value).expect("writing to memory");
}

/// Appends the object with its `resourceVersion`, as clients read it.
pub(crate) fn write_object(out: &mut Vec<u8>, prefix: &str, bytes: &[u8], revision: Revision) {
    out.reserve(bytes.len() + 40);
    match bytes.strip_prefix(prefix.as_bytes()) {
        // A dry run has no revision to show.
        Some(_) if revision == 0 => out.extend_from_slice(bytes),
        Some(rest) => {
            out.extend_from_slice(prefix.as_bytes());
            let comma = if rest.starts_with(b"}") { "" } else { "," };
            write!(out, r#""resourceVersion":"{revision}"{comma}"#).expect("writing to memory");
            out.extend_from_slice(rest);
        }
        // Only data written by another program lacks the prefix; return it unchanged.
        None => out.extend_from_slice(bytes),
    }
}

/// Decodes a stored object and sets its `resourceVersion`.
pub(crate) fn decode(stored: &Stored) -> Result<Value, Status> {
    let mut object: Value = serde_json::from_slice(&stored.bytes)
        .map_err(|error| Status::internal(format!("a stored object is not valid JSON: {error}")))?;
    // A dry run has no revision.
    if stored.revision > 0 {
        object.meta_mut().insert("resourceVersion".to_owned(), stored.revision.to_string().into());
    }
    Ok(object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn resource_version_is_added_on_read_and_omitted_on_write() {
        let kind = registry::by_name("configmap").expect("a kind");
        let object = json!({"kind": "ConfigMap", "apiVersion": "v1", "data": {"a": "b"},
            "metadata": {"name": "x", "resourceVersion": "4"}});
        let stored = Stored { bytes: encode(kind, &object), revision: 7 };
        assert_eq!(
            stored.bytes,
            r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"x"},"data":{"a":"b"}}"#
        );
        let mut output = Vec::new();
        write_object(&mut output, &prefix(kind), &stored.bytes, stored.revision);
        assert_eq!(
            String::from_utf8(output).expect("text"),
            r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"resourceVersion":"7","name":"x"},"data":{"a":"b"}}"#
        );
        assert_eq!(decode(&stored).expect("JSON").resource_version(), "7");
    }
}
