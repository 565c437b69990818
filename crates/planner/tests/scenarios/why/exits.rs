//! Causes that are recognised in a container's last output.

use planner::explain::{VOLUME_FULL, volume_full_message};
use serde_json::{Value, json};

use super::{container, moment, set_with, warning, why_with};

/// Explains a container that ran from second 10 and failed with this output.
fn explain(output: &str, events: Value) -> String {
    let mounts = [("data", "/db"), ("wal", "/db/wal/"), ("archive", "/db/wal-archive")];
    let mut sim = set_with("set replicas=1", |spec| {
        spec["volumes"] =
            json!(mounts.map(|(name, _)| json!({"name": name, "emptyDir": {"medium": "Memory"}})));
        spec["containers"][0]["volumeMounts"] =
            json!(mounts.map(|(name, path)| json!({"name": name, "mountPath": path})));
    });
    let end = json!({"exitCode": 1, "message": output, "startedAt": moment(10)});
    container(&mut sim, "web-0", &json!({"state": {"terminated": end}}));
    why_with(&sim, "pod/web-0", events)
}

#[test]
fn the_path_in_an_enospc_error_selects_the_innermost_mount() {
    for (output, expected) in [
        ("could not write to file \"/db/wal/1\": No space left on device", "volume wal,"),
        ("opened /db/wal/1\nwrite /db/base/1: no space left on device", "volume data,"),
        ("cp '/db/wal/1' to '/db/wal-archive/1': No space left on device", "volume archive,"),
        ("/dev/shm/1: No space left on device", "neither the node nor the output"),
        ("No space left on device", "neither the node nor the output"),
    ] {
        let why = explain(output, json!([]));
        assert!(why.contains(expected) && why.matches("is full").count() == 1, "{why}");
    }
}

#[test]
fn only_a_measurement_of_the_last_run_overrides_the_path() {
    for (second, expected) in [(11, "volume wal,"), (9, "volume data,")] {
        let event = warning("Pod/web-0", second, VOLUME_FULL, &volume_full_message("wal", false));
        let why = explain("/db/pg_wal/1: No space left on device", json!([event]));
        assert!(why.contains(expected) && why.contains("emptyDir.sizeLimit"), "{why}");
    }
}

#[test]
fn a_version_mismatch_without_an_earlier_revision_asks_for_the_image() {
    let why = explain("1:M # Can't handle RDB format version 12", json!([]));
    assert!(why.contains("another version of Redis: stead set image sts/web web=IMAGE\n"), "{why}");
}
