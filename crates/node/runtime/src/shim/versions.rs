//! Compatibility tests. Pods keep running across upgrades, with the shims and records of the version that started them.
//!
//! `tests/protocol/<version>` has that version's messages and records. Never edit them: a failure here means that the
//! next release would lose running pods.

use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::protocol::{PROTOCOL, Reply, Request};
use crate::ContainerState;
use crate::record::{ContainerRecord, SandboxRecord};

fn golden(version: u32, name: &str) -> Value {
    let file = PathBuf::from(format!("{}/tests/protocol/{version}/{name}.json", env!("CARGO_MANIFEST_DIR")));
    let text = std::fs::read(&file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
    serde_json::from_slice(&text).unwrap()
}

/// Parses a version's fixture and asserts that serializing it again preserves every field.
fn round_trip<T: DeserializeOwned + Serialize>(version: u32, name: &str) -> T {
    let old = golden(version, name);
    let parsed: T = serde_json::from_value(old.clone())
        .unwrap_or_else(|e| panic!("{name} of version {version} is not understood: {e}"));
    let new = serde_json::to_value(&parsed).unwrap();
    assert_eq!(
        first_difference(&old, &new, name),
        "",
        "version {version}: what older shims and steads read is gone"
    );
    parsed
}

/// Describes the first field of `old` that is missing or different in `new`. Additional fields are allowed.
fn first_difference(old: &Value, new: &Value, path: &str) -> String {
    let parts: Vec<String> = match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let new_field = |key: &String| new.get(key).unwrap_or(&Value::Null);
            old.iter()
                .map(|(key, value)| first_difference(value, new_field(key), &format!("{path}.{key}")))
                .collect()
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            let pairs = old.iter().zip(new).enumerate();
            pairs.map(|(i, (old, new))| first_difference(old, new, &format!("{path}[{i}]"))).collect()
        }
        _ if old == new => Vec::new(),
        _ => vec![format!("{path}: {old} became {new}")],
    };
    parts.into_iter().find(|part| !part.is_empty()).unwrap_or_default()
}

#[test]
fn all_protocol_versions_round_trip() {
    for version in 1..=PROTOCOL {
        let sandbox: SandboxRecord = round_trip(version, "sandbox");
        assert_eq!(sandbox.protocol, version);
        let _: ContainerRecord = round_trip(version, "container");
        let _: Vec<ContainerState> = round_trip(version, "states");
        let _: Vec<Reply> = round_trip(version, "replies");
        let requests: Vec<Request> = round_trip(version, "requests");
        assert!(requests.iter().all(|request| request.min_protocol() <= version));
    }
}

#[test]
fn dropped_fields_are_detected() {
    use serde_json::json;
    let old = json!({"a": [1, {"b": 2}], "c": null});
    assert_eq!(first_difference(&old, &json!({"a": [1, {"b": 2, "more": 1}]}), "x"), "");
    assert_eq!(first_difference(&old, &json!({"a": [1, {"B": 2}]}), "x"), "x.a[1].b: 2 became null");
}
