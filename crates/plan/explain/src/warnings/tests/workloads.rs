use super::*;

fn set(available: &str) -> Value {
    json!({"spec": {"replicas": 1, "selector": {"matchLabels": {"app": "db"}},
            "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": []}}},
        "status": {"conditions": [{"type": "Available", "status": available, "reason": "Any"}]}})
}

/// Returns a pod of the set `db` that has been running since second 1000, and whose readiness changed at `since`.
fn pod(is_ready: bool, since: i64) -> Value {
    let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }, "lastTransitionTime": at(since)});
    let container = json!({"name": "c", "ready": is_ready, "state": {"running": {"startedAt": at(1000)}}});
    let mut pod = json!({"metadata": owned_by("StatefulSet", "db"), "spec": {"nodeName": "a", "containers": [{"name": "c"}]},
        "status": {"phase": "Running", "conditions": [ready], "containerStatuses": [container]}});
    pod["metadata"]["labels"] = json!({"app": "db"});
    pod
}

/// Returns a Ready pod whose previous run lasted 100 seconds.
fn restarted(restarts: i32, reason: &str) -> Value {
    let mut pod = pod(true, 1000);
    let status = &mut pod["status"]["containerStatuses"][0];
    status["restartCount"] = restarts.into();
    status["lastState"] = json!({"terminated": {"exitCode": 137, "reason": reason, "startedAt": at(900), "finishedAt": at(1000)}});
    pod
}

fn cluster_with(pod: Value) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.put("StatefulSet", "db", set("False"));
    cluster.put("Pod", "db-0", pod);
    cluster
}

const DEGRADED: &str = "+StatefulSetDegraded statefulset/db";

#[test]
fn a_starting_pod_has_the_time_that_its_probes_allow() {
    let mut starting = pod(false, 1000);
    let mut cluster = cluster_with(starting.clone());
    assert_eq!([cluster.step(1100), cluster.step(1130)], ["", DEGRADED]);
    starting["spec"]["containers"][0]["startupProbe"] = json!({"failureThreshold": 30, "periodSeconds": 10});
    let mut cluster = cluster_with(starting);
    assert_eq!([cluster.step(1400), cluster.step(1430)], ["", DEGRADED]);
}

#[test]
fn an_evolving_failure_is_one_alert_until_the_set_is_available() {
    let mut cluster = cluster_with(pod(false, 1005));
    assert_eq!(cluster.step(1010), DEGRADED);
    for stage in [restarted(3, "Error"), restarted(4, "OOMKilled"), pod(false, 1000)] {
        cluster.put("Pod", "db-0", stage);
        assert_eq!(cluster.step(1020), "");
    }
    cluster.put("Pod", "db-0", pod(true, 1030));
    cluster.put("StatefulSet", "db", set("True"));
    assert_eq!(cluster.step(1030), "-statefulset/db");
}

#[test]
fn crashes_of_ready_pods_are_grouped_under_a_custom_owner() {
    for (restarts, reason, expected) in [
        (1, "Error", ["", "", ""]),
        (3, "Error", ["+CrashLoop cluster/pg", "-cluster/pg", ""]),
        (1, "OOMKilled", ["+OOMKilled cluster/pg", "", "-cluster/pg"]),
    ] {
        let (mut cluster, mut pod) = (Cluster::new(), restarted(restarts, reason));
        pod["metadata"] = owned_by("Cluster", "pg");
        cluster.put("Pod", "pg-1", pod.clone());
        cluster.put("Pod", "pg-2", pod);
        assert_eq!([1150, 1250, 1301].map(|second| cluster.step(second)), expected);
    }
}

#[test]
fn a_lost_node_covers_only_its_own_pods_and_copies() {
    let mut cluster = cluster_with(pod(false, 1005));
    let status = json!({"syncTime": "1970-01-01T00:00:00.000000Z"});
    cluster.put(
        "StandbyCopy",
        "data",
        json!({"spec": {"nodeName": "a", "intervalSeconds": 60}, "status": status}),
    );
    cluster.node("a", "Unknown");
    assert_eq!(cluster.step(1010), "+NodeLost node/a");
    assert!(cluster.text.contains("also affected: standbycopy/data, statefulset/db"), "{}", cluster.text);
    let mut elsewhere = pod(false, 1005);
    elsewhere["spec"]["nodeName"] = "b".into();
    cluster.node("b", "True");
    cluster.put("Pod", "db-1", elsewhere);
    assert_eq!(cluster.step(1020), DEGRADED);
    cluster.node("a", "True");
    assert_eq!(cluster.step(1030), "-node/a, +StandbyStale standbycopy/data");
}

#[test]
fn a_lost_server_covers_the_quorum_and_one_or_two_healthy_servers_are_no_risk() {
    use plan_core::nodes::{LEADER, SERVER, WITH_SERVERS};
    let server = |ready: &str| {
        json!({"metadata": {"annotations": {SERVER: "x", LEADER: WITH_SERVERS}},
            "status": {"conditions": [{"type": "Ready", "status": ready}]}})
    };
    let mut cluster = Cluster::new();
    let changes = [("/a", "True"), ("/b", "True"), ("/c", "True"), ("/c", "Unknown")].map(|(name, ready)| {
        cluster.put("Node", name, server(ready));
        cluster.step(0)
    });
    assert_eq!(changes, ["", "", "", "+NodeLost node/c"]);
}

#[test]
fn a_warning_names_no_pod_of_another_namespace() {
    let (cpu, port) = (
        json!({"resources": {"requests": {"cpu": "1"}}}),
        json!({"ports": [{"hostPort": 80, "protocol": "TCP"}]}),
    );
    for container in [cpu, port] {
        let mut pending = pod(false, 0);
        pending["spec"] = json!({"containers": [container]});
        pending["status"] = json!({"phase": "Pending", "conditions":
            [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "lastTransitionTime": at(0)}]});
        let mut cluster = cluster_with(pending);
        cluster.put("Pod", "private/payroll", json!({"spec": {"nodeName": "a", "containers": [container]}}));
        let why =
            crate::explain(&cluster.world, &[], &Value::Null, "pod", "default", "db-0", at(60)).to_string();
        assert!(why.contains("pod/payroll -n private"), "{why}");
        assert_eq!(cluster.step(60), DEGRADED);
        assert!(cluster.text.contains("node/a") && !cluster.text.contains("payroll"), "{}", cluster.text);
    }
}

#[test]
fn why_lists_stored_warnings_by_urgency_and_under_their_objects() {
    let mut mounting = pod(true, 1000);
    mounting["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    let mut cluster = cluster_with(mounting);
    for (path, alert, severity, kind, name, state) in [
        ("x", "VolumeFilling", "warning", "PersistentVolumeClaim", "data", "Pending"),
        ("y", "VolumeFilling", "warning", "PersistentVolumeClaim", "data", "Resolved"),
        ("other/x", "VolumeFilling", "warning", "PersistentVolumeClaim", "data", "Firing"),
        ("kube-system/x", "ClockWrong", "critical", "Node", "a", "Firing"),
    ] {
        let spec = json!({"alertName": alert, "key": path, "severity": severity, "subject": {"kind": kind, "name": name},
            "summary": path, "description": format!("alert {path}\n  → log: stead down\n→ fix it: stead patch")});
        cluster.put("Alert", path, json!({"spec": spec, "status": {"state": state}}));
    }
    let listed = list(&cluster.world, &[], &crate::Survey::default(), Some("default"), at(1000));
    assert_eq!(Vec::from_iter(listed.iter().map(|warning| &*warning.summary)), ["kube-system/x", "x"]);
    for (kind, name, path) in [("sts", "db", "x"), ("pvc", "data", "x"), ("node", "a", "kube-system/x")] {
        let mut chain = crate::explain(&cluster.world, &[], &Value::Null, kind, "default", name, at(1000));
        chain.map_commands(&|command| format!("{command} --flag"));
        chain.causes.retain(|cause| cause.text.starts_with("alert"));
        assert_eq!(
            chain.to_string(),
            format!("alert {path}\n    → log: stead down\n→ fix it: stead patch --flag\n")
        );
    }
}

#[test]
fn a_slow_start_after_several_reboots_is_no_failure() {
    let mut rebooted = restarted(3, "Error");
    rebooted["status"]["containerStatuses"][0]["ready"] = false.into();
    rebooted["status"]["conditions"] =
        json!([{"type": "PodReadyToStartContainers", "lastTransitionTime": at(1000)}]);
    let mut cluster = cluster_with(rebooted);
    assert_eq!([cluster.step(1090), cluster.step(1130)], ["", DEGRADED]);
}

#[test]
fn a_stuck_pod_of_any_owner_is_reported() {
    for kind in ["Cluster", "Job"] {
        let (mut cluster, mut stuck) = (Cluster::new(), pod(false, 1000));
        stuck["metadata"] = owned_by(kind, "x");
        stuck["status"]["containerStatuses"][0]["state"] = json!({"waiting": {"reason": "ImagePullBackOff"}});
        cluster.put("Pod", "x-1", stuck);
        assert_eq!(cluster.step(1000), format!("+WorkloadDegraded {}/x", kind.to_lowercase()));
        assert!(cluster.text.contains("image"), "{}", cluster.text);
    }
}

#[test]
fn a_witness_completes_the_quorum_of_two_servers_until_it_is_lost() {
    use plan_core::nodes::{LEADER, SERVER, VOTER, WITH_SERVERS, WITNESS};
    let mut cluster = Cluster::new();
    let steps =
        [("/a", SERVER, "True"), ("/b", SERVER, "True"), ("/c", WITNESS, "True"), ("/c", WITNESS, "Unknown")];
    let changes = steps.map(|(name, role, ready)| {
        let node = json!({"metadata": {"annotations": {role: "x", VOTER: "true", LEADER: WITH_SERVERS}},
            "status": {"conditions": [{"type": "Ready", "status": ready}]}});
        cluster.put("Node", name, node);
        cluster.step(0)
    });
    assert_eq!(changes, ["", "", "", "+NodeLost node/c"]);
}

#[test]
fn a_pair_alerts_only_while_a_server_lags_or_competes() {
    use plan_core::nodes::{ETCD_LAGGING, LEADER, SERVER, WITH_SERVERS};
    use plan_core::takeover::COMPETING_EPOCHS;
    let mut cluster = Cluster::new();
    let steps = [
        ("/a", LEADER, WITH_SERVERS),
        ("/b", ETCD_LAGGING, "true"),
        ("/b", "x", ""),
        ("/b", COMPETING_EPOCHS, "1"),
    ];
    let changes = steps.map(|(name, key, value)| {
        let node = json!({"metadata": {"annotations": {SERVER: "x", key: value}},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        cluster.put("Node", name, node);
        cluster.step(0)
    });
    assert_eq!(
        changes,
        ["", "+QuorumAtRisk controlplane/servers", "-controlplane/servers", "+CompetingTakeovers node/b"]
    );
    assert!(cluster.text.contains("`stead store choose a` on a"), "{}", cluster.text);
}

#[test]
fn a_node_that_cannot_start_pods_covers_them() {
    let mut waiting = pod(false, 1005);
    waiting["status"]["containerStatuses"][0]["state"] =
        json!({"waiting": {"reason": "CreateContainerError"}});
    let mut cluster = cluster_with(waiting);
    let failed =
        json!({"type": "SandboxUnavailable", "status": "True", "message": "mounting proc: denied; move"});
    cluster.put(
        "Node",
        "/a",
        json!({"status": {"conditions": [{"type": "Ready", "status": "True"}, failed]}}),
    );
    assert_eq!(cluster.step(2000), "+SandboxUnavailable node/a");
    let expected =
        "node/a cannot start any pod\n  mounting proc: denied\n→ move\nalso affected: statefulset/db";
    assert!(cluster.text.contains(expected), "{}", cluster.text);
    cluster.node("a", "True");
    assert_eq!(cluster.step(2010), format!("-node/a, {DEGRADED}"));
}
