//! `describe` of config maps, secrets, namespaces and priority classes.

use apimachinery::meta::ObjectExt;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;

use super::common::{Lines, map, text_at, value_text};

fn write_header(lines: &mut Lines, object: &Value) {
    lines.field(0, "Name", object.name());
    if !object.namespace().is_empty() {
        lines.field(0, "Namespace", object.namespace());
    }
    lines.labels(0, "Labels", object.meta_map("labels"));
    lines.annotations(0, object);
}

pub(super) fn config_map(lines: &mut Lines, object: &Value) {
    write_header(lines, object);
    lines.line(0, "\nData\n====");
    for (key, value) in map(object, "/data").into_iter().flatten() {
        lines.line(0, format!("{key}:\n----\n{}\n", value_text(value)));
    }
    lines.line(0, "\nBinaryData\n====");
    for (key, value) in map(object, "/binaryData").into_iter().flatten() {
        lines.line(0, format!("{key}: {} bytes", decoded_len(value)));
    }
    lines.line(0, "");
}

pub(super) fn secret(lines: &mut Lines, object: &Value) {
    write_header(lines, object);
    lines.line(0, format!("\nType:\t{}", text_at(object, "/type")));
    lines.line(0, "\nData\n====");
    for (key, value) in map(object, "/data").into_iter().flatten() {
        lines.field(0, key, format!("{} bytes", decoded_len(value)));
    }
    lines.line(0, "");
}

pub(super) fn namespace(lines: &mut Lines, object: &Value) {
    write_header(lines, object);
    lines.field(0, "Status", text_at(object, "/status/phase"));
}

pub(super) fn priority_class(lines: &mut Lines, object: &Value) {
    lines.field(0, "Name", object.name());
    lines.field(0, "Value", object["value"].as_i64().unwrap_or(0).to_string());
    lines.field(0, "GlobalDefault", (object["globalDefault"] == true).to_string());
    lines.field(0, "PreemptionPolicy", text_at(object, "/preemptionPolicy"));
    lines.field(0, "Description", text_at(object, "/description"));
    lines.annotations(0, object);
}

/// Returns the decoded size of a base64 string in bytes.
fn decoded_len(value: &Value) -> usize {
    value.as_str().and_then(|text| BASE64.decode(text).ok()).map_or(0, |bytes| bytes.len())
}
