//! Outages of writes in the set `db`, whose members are on the nodes a, b and c.

use node_plan::write_report::CONDITION;
use plan_core::nodes::{DECLARED_OFF, OUT_OF_SERVICE, SILENT};

use super::*;

const OUTAGE: &str = "+WritesUnavailable statefulset/db";
const NODES: [&str; 3] = ["a", "b", "c"];

/// Returns a member that started at second 1000, and has had its report, if any, since second 1010.
fn member(ordinal: usize, is_ready: bool, reason: &str) -> Value {
    let status = if is_ready { "True" } else { "False" };
    let mut conditions = vec![json!({"type": "Ready", "status": status, "lastTransitionTime": at(1000)})];
    if !reason.is_empty() {
        let message = "waiting\n→ run: stead delete ns default";
        conditions.push(
            json!({"type": CONDITION, "reason": reason, "message": message, "lastTransitionTime": at(1010)}),
        );
    }
    let container = json!({"name": "c", "ready": is_ready, "state": {"running": {"startedAt": at(1000)}}});
    let mut pod = json!({"metadata": owned_by("StatefulSet", "db"),
        "spec": {"nodeName": NODES[ordinal], "containers": [{"name": "c"}]},
        "status": {"phase": "Running", "conditions": conditions, "containerStatuses": [container]}});
    pod["metadata"]["labels"] = json!({"app": "db"});
    pod
}

fn set(replication: &str) -> Value {
    json!({"metadata": {"annotations": {"stead.dev/replication": replication}},
        "spec": {"replicas": 3, "selector": {"matchLabels": {"app": "db"}},
            "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": []}},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}}]},
        "status": {"conditions": [{"type": "Available", "status": "True", "reason": "Any"}]}})
}

/// Returns a cluster whose members are Ready, with these reports.
fn database(reasons: [&str; 3]) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.put("StatefulSet", "db", set("writes=majority,failover=majority"));
    for (ordinal, node) in NODES.into_iter().enumerate() {
        let claim = format!("data-db-{ordinal}");
        let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
        let spec = json!({"claimRef": {"namespace": "default", "name": claim, "uid": claim},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}}});
        cluster.node(node, "True");
        cluster.put("PersistentVolume", &format!("/pv-{node}"), json!({"spec": spec}));
        let bound = json!({"metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}},
            "spec": {"volumeName": format!("pv-{node}")}, "status": {"phase": "Bound"}});
        cluster.put("PersistentVolumeClaim", &claim, bound);
        cluster.put("Pod", &format!("db-{ordinal}"), member(ordinal, true, reasons[ordinal]));
    }
    cluster
}

fn declare_off(cluster: &mut Cluster) {
    let taint = json!({"key": OUT_OF_SERVICE, "value": DECLARED_OFF, "effect": "NoExecute"});
    let status = json!({"conditions": [{"type": "Ready", "status": "Unknown"}]});
    cluster.put("Node", "/c", json!({"spec": {"taints": [taint]}, "status": status}));
}

fn why(cluster: &Cluster, second: i64) -> crate::Chain {
    crate::explain(&cluster.world, &[], &Value::Null, "sts", "default", "db", at(second))
}

/// Returns the first cause of the explanation.
fn first_cause(cluster: &Cluster) -> String {
    let mut chain = why(cluster, 1100);
    chain.causes.truncate(1);
    chain.to_string()
}

#[test]
fn outage_needs_an_obstacle_and_no_member_that_may_accept_writes() {
    for (reasons, expected) in [
        (["Refused", "Replica", "Replica"], OUTAGE),
        (["NoQuorum", "Accepted", "Replica"], ""),
        (["NoQuorum", "NoQuorum", ""], ""),
        (["NoQuorum", "NoQuorum", "OfALaterRelease"], ""),
        (["Replica", "Replica", "Replica"], ""),
    ] {
        assert_eq!(database(reasons).step(1100), expected, "{reasons:?}");
    }
}

#[test]
fn short_gap_is_ignored_while_all_members_are_ready() {
    let mut cluster = database(["NoPrimary"; 3]);
    assert!(!why(&cluster, 1039).to_string().contains("no writes"));
    assert_eq!([cluster.step(1039), cluster.step(1040)], ["", OUTAGE]);
    cluster.put("Pod", "db-0", member(0, true, "Accepted"));
    assert_eq!(cluster.step(1041), "-statefulset/db");
}

#[test]
fn report_may_lag_behind_the_return_of_a_member() {
    let mut cluster = database(["MembersMissing", "Replica", "Replica"]);
    let mut returned = member(1, true, "Replica");
    returned["status"]["conditions"][0]["lastTransitionTime"] = json!(at(2000));
    cluster.put("Pod", "db-1", returned);
    assert_eq!([cluster.step(2029), cluster.step(2030)], ["", OUTAGE]);
}

#[test]
fn ordinary_start_or_stop_of_a_member_raises_no_alert() {
    let mut cluster = database(["", "MembersMissing", "MembersMissing"]);
    let mut stopping = member(0, true, "NoPrimary");
    stopping["metadata"]["deletionTimestamp"] = json!(at(1120));
    for primary in [stopping, member(0, false, "")] {
        cluster.put("Pod", "db-0", primary);
        assert_eq!(cluster.step(1100), "");
        assert!(first_cause(&cluster).contains("accepts no writes"));
    }
    assert_eq!(cluster.step(1130), OUTAGE);
}

#[test]
fn report_from_a_silent_node_does_not_count() {
    let silent = json!({"metadata": {"annotations": {SILENT: "true"}},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    for (reasons, is_outage) in
        [(["NoQuorum", "NoQuorum", "Accepted"], true), (["Replica", "Replica", "Refused"], false)]
    {
        let mut cluster = database(reasons);
        cluster.put("Node", "/c", silent.clone());
        assert_eq!(first_cause(&cluster).contains("accepts no writes"), is_outage, "{reasons:?}");
    }
}

#[test]
fn rebuild_is_advised_only_after_the_node_is_declared_off() {
    let mut cluster = database(["MembersMissing", "Replica", "Accepted"]);
    cluster.node("c", "Unknown");
    cluster.put("Pod", "db-2", member(2, false, "Accepted"));
    assert_eq!(cluster.step(1100), format!("+NodeLost node/c, {OUTAGE}"));
    let start = "statefulset/db accepts no writes: it is waiting for absent members\n\
                 └ pod/db-0 reports MembersMissing\n    waiting?? run: stead delete ns default\n\
                 → start node c, to bring back the data of db-2\n";
    let off = "→ if node c is powered off and cannot return, declare it off; this explanation then shows the \
               rebuild: stead node off c\n";
    assert_eq!(first_cause(&cluster), format!("{start}{off}"));

    declare_off(&mut cluster);
    let patch = r#"{"metadata":{"annotations":{"stead.dev/left-behind":"data-db-2"}},"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#;
    let rebuild = format!(
        "→ or rebuild db-2 with empty volumes, and retain the old ones (this loses the writes that no other member \
         has): stead patch pv pv-c -p '{patch}' && stead delete pvc data-db-2\n"
    );
    assert_eq!(first_cause(&cluster), format!("{start}{rebuild}"));
}

#[test]
fn rebuild_is_advised_only_if_an_empty_member_can_copy_the_data() {
    for (reason, replication, is_advised) in [
        ("Accepted", "writes=two,failover=api", true),
        ("Accepted", "none", false),
        ("MembersMissing", "none", false),
        ("NoQuorum", "writes=majority,failover=majority", false),
        ("NoPrimary", "writes=two,failover=api", false),
        ("", "writes=two,failover=api", false),
    ] {
        let mut cluster = database([reason; 3]);
        cluster.put("StatefulSet", "db", set(replication));
        declare_off(&mut cluster);
        let text = why(&cluster, 1100).to_string();
        assert_eq!(
            text.contains("stead delete pvc data-db-2"),
            is_advised,
            "{reason}, {replication}: {text}"
        );
    }
}
