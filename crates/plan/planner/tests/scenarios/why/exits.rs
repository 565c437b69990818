//! Causes that are recognised in a container's last output.

use explain::{VOLUME_FULL, survey, volume_full_message};
use serde_json::{Value, json};

use super::{set_container_status, set_with, sim_after, timestamp_at, warning, why, why_with};

/// Explains a container that ran from second 10 and failed with this output.
fn explain(output: &str, events: Value) -> String {
    let mounts = [("data", "/db"), ("wal", "/db/wal/"), ("archive", "/db/wal-archive")];
    let mut sim = set_with("set replicas=1", |spec| {
        spec["volumes"] =
            json!(mounts.map(|(name, _)| json!({"name": name, "emptyDir": {"medium": "Memory"}})));
        spec["containers"][0]["volumeMounts"] =
            json!(mounts.map(|(name, path)| json!({"name": name, "mountPath": path})));
    });
    let end = json!({"exitCode": 1, "message": output, "startedAt": timestamp_at(10)});
    set_container_status(&mut sim, "web-0", &json!({"state": {"terminated": end}}));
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
        let cause = explain(output, json!([]));
        assert!(cause.contains(expected) && cause.matches("is full").count() == 1, "{cause}");
    }
}

#[test]
fn only_a_measurement_of_the_last_run_overrides_the_path() {
    for (second, expected) in [(11, "volume wal,"), (9, "volume data,")] {
        let event = warning("Pod/web-0", second, VOLUME_FULL, &volume_full_message("wal", false));
        let cause = explain("/db/pg_wal/1: No space left on device", json!([event]));
        assert!(cause.contains(expected) && cause.contains("emptyDir.sizeLimit"), "{cause}");
    }
}

#[test]
fn a_version_mismatch_without_an_earlier_revision_asks_for_the_image() {
    let cause = explain("1:M # Can't handle RDB format version 12", json!([]));
    assert!(cause.contains("another version of Redis: stead set image sts/web web=IMAGE\n"), "{cause}");
}

#[test]
fn only_an_upgrade_of_a_stock_server_is_advised_to_create_a_database() {
    let postgres = "The data directory was initialized by PostgreSQL version 14, which is not compatible";
    for (image, output, expected) in [
        ("postgres:17", postgres, Some("postgres web-ha --import-from sts/web --apply")),
        ("postgres:13.2-alpine", postgres, None),
        ("bitnami/postgresql:17", postgres, None),
        ("mongo:7", "Wrong mongod version", Some("mongodb web-ha --apply")),
    ] {
        let mut sim = set_with("set replicas=1", |spec| spec["containers"][0]["image"] = image.into());
        let end = json!({"exitCode": 1, "message": output});
        set_container_status(&mut sim, "web-0", &json!({"state": {"terminated": end}}));
        let cause = why(&sim, "pod/web-0");
        assert!(cause.contains("requires migrating the data"), "{cause}");
        assert_eq!(
            cause.lines().find_map(|line| Some(line.split_once(": stead new ")?.1)),
            expected,
            "{cause}"
        );
    }
}

#[test]
fn version_mismatches_are_recognised_in_the_messages_of_each_engine() {
    for (output, product) in [
        ("Cannot boot server version 80033 on data directory built by version 80402.", "MySQL"),
        ("Invalid MySQL server downgrade: Cannot downgrade from 90001 to 80402.", "MySQL"),
        ("Upgrading the data dictionary from dictionary version '80300' is not supported.", "MySQL"),
        ("Unsupported redo log format. The redo log was created with MariaDB 10.11.6.", "MariaDB"),
        ("UPGRADE PROBLEM: Found an invalid featureCompatibilityVersion document", "MongoDB"),
        ("This version of MongoDB is too recent to start up on the existing data files.", "MongoDB"),
    ] {
        let cause = explain(output, json!([]));
        assert!(cause.contains(&format!("written by another version of {product}")), "{cause}");
    }
    let cause = explain("Failed to start up WiredTiger under any compatibility version.", json!([]));
    assert!(!cause.contains("version mismatch"), "{cause}");
}

#[test]
fn a_crash_is_reported_for_an_hour_by_the_pod_its_owner_and_its_service() {
    let mut sim = sim_after("set replicas=2\n ready web-0\n ready web-1");
    for (pod, exit_code) in [("web-0", 139), ("web-1", 0)] {
        let status = json!({"name": "web", "image": "web:1", "imageID": "", "ready": true, "restartCount": 1,
            "state": {"running": {}}, "lastState": {"terminated": {"exitCode": exit_code, "finishedAt": timestamp_at(0)}}});
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": timestamp_at(0)});
        sim.pod_status(
            pod,
            &json!({"phase": "Running", "containerStatuses": [status], "conditions": [ready]}),
        );
    }
    sim.settle();
    sim.tick(14);
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r"
    pod/web-0 is Running and Ready for 14s
    pod/web-0 crashed 14s ago (1 restart in total)
    └ container web ended with exit code 139 (SIGSEGV) 14s ago
    → read its log: stead logs web-0 -c web --previous
    ");
    for (object, crashes) in [("sts/web", 1), ("svc/web", 1), ("pod/web-1", 0), ("deploy/web", 0)] {
        assert_eq!(why(&sim, object).matches("crashed").count(), crashes, "{object}");
    }
    for (kind, namespace, crashes) in
        [(None, "default", 1), (Some("sts"), "default", 1), (Some("pvc"), "default", 0), (None, "other", 0)]
    {
        let found = survey(&sim.world, &[], kind, Some(namespace), sim.now).expect("a known kind");
        assert_eq!(found.crashes.len(), crashes, "{kind:?} in {namespace}");
    }
    sim.tick(3600);
    assert!(!why(&sim, "sts/web").contains("crashed"));
}

#[test]
fn illegal_instruction_names_the_cpu_feature() {
    for (image, architecture, exit_code, output, expected) in [
        ("mongo:7.0", "amd64", 132, "", Some("MongoDB 5.0 and later need AVX\n")),
        ("mongo:7.0", "arm64", 132, "", Some("MongoDB 5.0 and later need ARMv8.2-A\n")),
        ("app:1", "", 1, "line 9: 26 Illegal instruction mongod", Some("AVX (x86-64) or ARMv8.2-A (arm64)")),
        ("app:1", "amd64", 132, "", Some("app:1 needs a CPU feature that it lacks")),
        (
            "mysql:8.4",
            "amd64",
            127,
            "Fatal glibc error: CPU does not support x86-64-v2",
            Some("mysql:8.4 needs a CPU with x86-64-v2"),
        ),
        ("mongo:7.0", "amd64", 139, "", None),
    ] {
        let mut sim = set_with("set replicas=1", |spec| spec["containers"][0]["image"] = image.into());
        sim.edit("Node", "node-a", |node| node["status"]["nodeInfo"]["architecture"] = architecture.into());
        let status = json!({"state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": exit_code, "message": output}}});
        set_container_status(&mut sim, "web-0", &status);
        let explanation = why(&sim, "sts/web");
        assert_eq!(explanation.contains(expected.unwrap_or("CPU")), expected.is_some(), "{explanation}");
    }
}
