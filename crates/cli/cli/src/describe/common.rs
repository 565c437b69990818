//! Helpers shared by the describers: names, labels, events and timestamps.

use apimachinery::meta::ObjectExt;
use apimachinery::time::{self, human_age};
use jiff::Timestamp;
use serde_json::{Map, Value};

use crate::apply::LAST_APPLIED;

/// The maximum length of an annotation that is printed on the same line as its key.
const MAX_INLINE_ANNOTATION_LEN: usize = 140;

/// The output buffer of a describer. Tabs are later aligned into columns.
pub(crate) struct Lines {
    text: String,
    pub(super) now: Timestamp,
}

impl Lines {
    pub(crate) fn new(now: Timestamp) -> Self {
        Self { text: String::new(), now }
    }

    pub(crate) fn into_text(self) -> String {
        self.text
    }

    /// Writes a line, indented by two spaces per level.
    pub(crate) fn line(&mut self, level: usize, line: impl AsRef<str>) {
        self.text.extend(std::iter::repeat_n("  ", level));
        self.text.push_str(line.as_ref());
        self.text.push('\n');
    }

    /// Writes `Title:  value`.
    pub(crate) fn field(&mut self, level: usize, title: &str, value: impl AsRef<str>) {
        self.line(level, format!("{title}:\t{}", value.as_ref()));
    }

    /// Writes a field unless its value is empty.
    pub(crate) fn optional(&mut self, level: usize, title: &str, value: impl AsRef<str>) {
        if !value.as_ref().is_empty() {
            self.field(level, title, value);
        }
    }

    /// Writes a field with one value per line.
    pub(crate) fn multi(&mut self, level: usize, title: &str, values: &[String]) {
        match values.split_first() {
            None => self.field(level, title, "<none>"),
            Some((first, rest)) => {
                self.field(level, title, first);
                rest.iter().for_each(|value| self.line(level, format!("\t{value}")));
            }
        }
    }

    /// Writes a map such as `Labels` or `Node-Selectors`, one `key=value` per line.
    pub(crate) fn labels(&mut self, level: usize, title: &str, labels: Option<&Map<String, Value>>) {
        let pairs = labels.into_iter().flatten();
        let pairs: Vec<String> = pairs.map(|(key, value)| format!("{key}={}", value_text(value))).collect();
        self.multi(level, title, &pairs);
    }

    /// Writes the annotations, except the last-applied configuration. Long values start on a new line.
    pub(crate) fn annotations(&mut self, level: usize, object: &Value) {
        let mut values = Vec::new();
        for (key, value) in object.meta_map("annotations").into_iter().flatten() {
            let value = value_text(value);
            if key == LAST_APPLIED {
                continue;
            }
            if value.contains('\n') || key.len() + value.len() + 2 > MAX_INLINE_ANNOTATION_LEN {
                values.push(format!("{key}:"));
                values.extend(value.trim_end().lines().map(|line| format!("  {line}")));
            } else {
                values.push(format!("{key}: {value}"));
            }
        }
        self.multi(level, "Annotations", &values);
    }

    /// Returns the human-readable age of a timestamp.
    pub(crate) fn age(&self, timestamp: &Value) -> String {
        age(timestamp, self.now)
    }
}

/// Returns the human-readable age of a timestamp, or `<unknown>` if it is missing.
pub(crate) fn age(timestamp: &Value, now: Timestamp) -> String {
    timestamp
        .as_str()
        .and_then(time::parse)
        .map_or_else(|| "<unknown>".to_owned(), |then| human_age(then, now))
}

/// Returns the value at a JSON pointer as text, or an empty string if it is missing.
pub(crate) fn text_at(object: &Value, pointer: &str) -> String {
    object.pointer(pointer).map(value_text).unwrap_or_default()
}

/// Formats a value as text. Null becomes an empty string.
pub(crate) fn value_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Returns the array at a JSON pointer, or an empty slice if there is none.
pub(crate) fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// The map at a JSON pointer.
pub(crate) fn map<'a>(object: &'a Value, pointer: &str) -> Option<&'a Map<String, Value>> {
    object.pointer(pointer).and_then(Value::as_object)
}

/// Joins the items of a list with `separator`.
pub(crate) fn joined(list: &[Value], separator: &str) -> String {
    list.iter().map(value_text).collect::<Vec<_>>().join(separator)
}

/// Returns `text`, or `fallback` if it is empty.
pub(crate) fn non_empty_or(text: String, fallback: &str) -> String {
    if text.is_empty() { fallback.to_owned() } else { text }
}

/// Formats the timestamp at a JSON pointer as `Mon, 02 Jan 2006 15:04:05 +0000`.
pub(crate) fn timestamp_at(object: &Value, pointer: &str) -> String {
    let text = text_at(object, pointer);
    match time::parse(&text) {
        Some(timestamp) => timestamp
            .to_zoned(stead_console::zone::displayed())
            .strftime("%a, %d %b %Y %H:%M:%S %z")
            .to_string(),
        None => text,
    }
}

/// Abbreviates access modes, as `RWO,ROX` (`k8s.io/kubectl/pkg/util/storage.GetAccessModesAsString`).
pub(crate) fn access_modes(modes: &[Value]) -> String {
    let short = |mode: &Value| match mode.as_str() {
        Some("ReadWriteOnce") => "RWO".to_owned(),
        Some("ReadOnlyMany") => "ROX".to_owned(),
        Some("ReadWriteMany") => "RWX".to_owned(),
        Some("ReadWriteOncePod") => "RWOP".to_owned(),
        _ => value_text(mode),
    };
    modes.iter().map(short).collect::<Vec<_>>().join(",")
}

/// Returns the object's controller owner, as `StatefulSet/web`.
pub(crate) fn controller(object: &Value) -> String {
    let owner = items(object, "/metadata/ownerReferences").iter().find(|owner| owner["controller"] == true);
    owner.map(|owner| format!("{}/{}", text_at(owner, "/kind"), text_at(owner, "/name"))).unwrap_or_default()
}

/// Formats an event's age, as `5s` or `5s (x3 over 2m)`.
pub(crate) fn interval(event: &Value, now: Timestamp) -> String {
    let first = match &event["eventTime"] {
        Value::Null => age(&event["firstTimestamp"], now),
        timestamp => age(timestamp, now),
    };
    let last =
        [&event["series"]["lastObservedTime"], &event["lastTimestamp"]].into_iter().find(|t| !t.is_null());
    match (count(event), last) {
        (times @ 2.., Some(last)) => format!("{} (x{times} over {first})", age(last, now)),
        _ => first,
    }
}

/// Returns the number of occurrences of an event.
pub(crate) fn count(event: &Value) -> i64 {
    event["series"]["count"].as_i64().or_else(|| event["count"].as_i64()).unwrap_or(1)
}

/// Returns the component that reported an event.
fn source(event: &Value) -> String {
    non_empty_or(text_at(event, "/source/component"), &text_at(event, "/reportingComponent"))
}

pub(super) fn events(lines: &mut Lines, events: &[Value]) {
    if events.is_empty() {
        return lines.field(0, "Events", "<none>");
    }
    lines.line(0, "Events:");
    lines.line(1, "Type\tReason\tAge\tFrom\tMessage");
    lines.line(1, "----\t------\t----\t----\t-------");
    for event in events {
        // Prefix the message with the field path, such as `spec.containers{db}`.
        let field_path = Some(text_at(event, "/involvedObject/fieldPath")).filter(|path| !path.is_empty());
        let field_path = field_path.map_or_else(String::new, |path| path + ": ");
        let cells = [
            text_at(event, "/type"),
            text_at(event, "/reason"),
            interval(event, lines.now),
            source(event),
            field_path + text_at(event, "/message").trim(),
        ];
        lines.line(1, cells.join("\t"));
    }
}
