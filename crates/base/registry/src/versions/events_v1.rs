//! `events.k8s.io/v1` Event: the core Event with different field names.

use super::{Version, rename};
use crate::kind::Kind;
use crate::kinds::event;

/// The registry entry for this version.
pub(super) static VERSION: Version = Version {
    served: Kind { group: "events.k8s.io", ..event::KIND },
    stored: &event::KIND,
    field_labels: &[
        ("reason", "reason"),
        ("regarding.kind", "involvedObject.kind"),
        ("regarding.namespace", "involvedObject.namespace"),
        ("regarding.name", "involvedObject.name"),
        ("regarding.uid", "involvedObject.uid"),
        ("regarding.apiVersion", "involvedObject.apiVersion"),
        ("regarding.resourceVersion", "involvedObject.resourceVersion"),
        ("regarding.fieldPath", "involvedObject.fieldPath"),
        ("reportingController", "reportingComponent"),
        ("type", "type"),
    ],
    to_stored: |event| RENAMED_FIELDS.iter().for_each(|(new, old)| rename(event, new, old)),
    from_stored: |event| RENAMED_FIELDS.iter().for_each(|(new, old)| rename(event, old, new)),
    null_fields: &["eventTime"],
    check_new: event::check_new,
};

/// The fields whose names differ, as (`events.k8s.io`, core) (upstream: `pkg/apis/core/v1` and `pkg/apis/events/v1`,
/// conversion.go).
const RENAMED_FIELDS: [(&str, &str); 7] = [
    ("regarding", "involvedObject"),
    ("note", "message"),
    ("deprecatedSource", "source"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedCount", "count"),
    ("reportingController", "reportingComponent"),
];

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn event_round_trips_between_versions() {
        let core = json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "e"}, "message": "said",
            "involvedObject": {"kind": "Pod"}, "count": 2, "reportingComponent": "kubelet", "reportingInstance": "n",
            "reason": "Tested", "source": {}});
        let mut event = core.clone();
        VERSION.from_stored(&mut event);
        let expected = json!({"apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": {"name": "e"},
            "note": "said", "regarding": {"kind": "Pod"}, "deprecatedCount": 2, "reportingController": "kubelet",
            "reportingInstance": "n", "reason": "Tested", "deprecatedSource": {}, "eventTime": null});
        assert_eq!(event, expected);
        VERSION.to_stored(&mut event);
        assert_eq!(event, core);
        let non_object: Value = json!([1]);
        let mut same = non_object.clone();
        VERSION.to_stored(&mut same);
        assert_eq!(same, non_object);
    }
}
