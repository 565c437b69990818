//! Omits the finished snapshots of schedules from a list, for clients that look for problems. A day of `stead protect`
//! leaves thousands, and parsing them would take longer than everything else that `stead status` does.
//!
//! The stored JSON is only searched. It has no whitespace, and quotes within strings are escaped, so each pattern can
//! match only a key and its value.

use std::collections::HashSet;

use memchr::memmem::Finder;
use registry::Kind;
use stead_api::group::SCHEDULE_LABEL;

use super::codec::Stored;

/// The value of the schedule's label on a snapshot from before an update. Those are few, and explain data versions.
const BEFORE_UPDATE: &[u8] = b"before_update";

/// Removes the complete snapshots of schedules from `items`, except each schedule's last GroupSnapshot. Its planner
/// needs that one to tell whether a failure has been superseded. Other kinds are left alone.
pub(crate) fn omit(kind: &Kind, items: &mut Vec<Stored>) {
    let (success, keeps_last) = match (kind.group, kind.kind) {
        ("stead.dev", "GroupSnapshot") => (r#""phase":"Completed""#, true),
        ("snapshot.storage.k8s.io", "VolumeSnapshot" | "VolumeSnapshotContent") => {
            (r#""readyToUse":true"#, false)
        }
        _ => return,
    };
    let label = format!(r#""{SCHEDULE_LABEL}":""#);
    let label = Finder::new(&label);
    let namespace = Finder::new(r#""namespace":""#);
    let deletion = Finder::new(r#""deletionTimestamp":""#);
    let success = Finder::new(success);
    let mut seen = HashSet::new();
    // The names of a schedule's snapshots sort by time.
    items.reverse();
    items.retain(|item| {
        let json = &*item.bytes;
        let Some(schedule) = string_after(&label, json) else { return true };
        if schedule == BEFORE_UPDATE || success.find(json).is_none() || deletion.find(json).is_some() {
            return true;
        }
        keeps_last && seen.insert((string_after(&namespace, json).map(<[u8]>::to_vec), schedule.to_vec()))
    });
    items.reverse();
}

/// Returns the rest of the string that `start` opens. Label values and namespaces need no escapes.
fn string_after<'j>(start: &Finder<'_>, json: &'j [u8]) -> Option<&'j [u8]> {
    let rest = &json[start.find(json)? + start.needle().len()..];
    Some(&rest[..memchr::memchr(b'"', rest)?])
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn object(path: &str, schedule: Option<&str>, status: &Value) -> Value {
        let (namespace, name) = path.split_once('/').expect("a namespace");
        let labels = schedule.map(|schedule| json!({SCHEDULE_LABEL: schedule}));
        json!({"metadata": {"name": name, "namespace": namespace, "labels": labels}, "status": status})
    }

    fn kept(kind: &str, objects: &[Value]) -> Vec<String> {
        let stored = |object: &Value| Stored { bytes: object.to_string().into(), revision: 1 };
        let mut items = objects.iter().map(stored).collect();
        omit(registry::by_name(kind).expect("a kind"), &mut items);
        let parsed = items.iter().map(|item| serde_json::from_slice::<Value>(&item.bytes).expect("JSON"));
        parsed.map(|object| object["metadata"]["name"].as_str().expect("a name").to_owned()).collect()
    }

    #[test]
    fn each_schedule_keeps_its_last_complete_group_and_all_others() {
        let complete = json!({"phase": "Completed"});
        let failed = json!({"phase": "Failed", "message": complete.to_string()});
        let groups = [
            object("a/old", Some("db"), &complete),
            object("a/last", Some("db"), &complete),
            object("a/failed", Some("db"), &failed),
            object("a/other-schedule", Some("web"), &complete),
            object("b/other-namespace", Some("db"), &complete),
        ];
        assert_eq!(kept("groupsnapshot", &groups), ["last", "failed", "other-schedule", "other-namespace"]);
    }

    #[test]
    fn only_ready_snapshots_of_schedules_are_omitted() {
        let ready = json!({"readyToUse": true});
        let mut deleted = object("a/deleted", Some("db"), &ready);
        deleted["metadata"]["deletionTimestamp"] = json!("2027-01-01T00:00:00Z");
        let snapshots = [
            object("a/ready", Some("db"), &ready),
            object("a/copying", Some("db"), &json!({"readyToUse": false})),
            object("a/manual", None, &ready),
            object("a/update", Some("before_update"), &ready),
            deleted,
        ];
        for kind in ["volumesnapshot", "volumesnapshotcontent"] {
            assert_eq!(kept(kind, &snapshots), ["copying", "manual", "update", "deleted"]);
        }
        assert_eq!(kept("pod", &snapshots).len(), snapshots.len());
    }
}
