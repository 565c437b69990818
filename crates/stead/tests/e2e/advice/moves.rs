//! Advice about moves and standby copies.

use explain::Remedy;
use serde_json::json;
use storage_plan::placement::Doubt;

use super::case::{Case, CaseSpec, claim, mounts_data, object, pod, run, set};
use crate::harness::{Hosts, Stead, kill_daemon_and_pods, poll, until};

pub(super) fn failed_move(case: &Case<'_>) {
    case.apply(&object(
        "stead.dev/v1",
        "VolumeMove",
        "m",
        json!({"spec": {"claimName": "missing", "toNode": "b"}}),
    ));
    case.wait_for_explanation("volumemove/m", "pvc/missing does not exist");
    case.paste("volumemove/m", Remedy::DeleteMove);
    case.wait("delete", "volumemove/m");
}

/// Runs cases on a server whose worker `b` has the set `db` of the default namespace, and is then lost.
pub(super) fn after_node_loss(cases: &[CaseSpec<'_>]) {
    let hosts = Hosts::new(2);
    let server = hosts.up(0, &["busybox"], &["--links=vxlan"]);
    let mut worker = hosts.join(1, &server.run("node token"), &["busybox"], &[]);
    server.wait("condition=Ready", "node/b");
    let class = json!({"provisioner": "stead.dev/local", "volumeBindingMode": "WaitForFirstConsumer",
        "parameters": {"standbyCopies": "1"}});
    server.apply(&object("storage.k8s.io/v1", "StorageClass", "protected", class).to_string());
    server.run("node drain a");
    let claims = json!({"volumeClaimTemplates": [claim("data", json!({"storageClassName": "protected"}))]});
    server.apply(&set(claims, json!({}), mounts_data()).to_string());
    server.wait_for_pod_ready("db-0");
    server.wait("create", "standbycopy/data-db-0");
    server.wait("jsonpath={.status.syncTime}", "standbycopy/data-db-0");
    server.run("node uncordon a");
    try_automatic_promotion(&server);
    kill_daemon_and_pods(&mut worker);
    server.run("node off b");
    // Pasted commands must reach the server's address.
    hosts[0].enter_network();
    cases.iter().for_each(|case| run(&server, case));
}

/// Runs the command of [`Remedy::PromoteAutomatically`], and then reverts it.
fn try_automatic_promotion(server: &Stead) {
    const RISKS: &str = "risks sts/db --lose node/b -o json";
    let command = poll(|| {
        let output = server.run(RISKS);
        let mut report: risks::Report = serde_json::from_str(&output).expect("a report");
        let command = report.items.pop().and_then(|risk| risk.advice?.command);
        command.filter(|command| command.contains("annotate")).ok_or(output)
    });
    server.run(command.strip_prefix("stead ").expect("a command"));
    let next = "to fail over automatically, start node b with --fence-after";
    poll(|| {
        let output = server.run(RISKS);
        if output.contains(next) { Ok(()) } else { Err(output) }
    });
    server.run("annotate sts db stead.dev/when-node-lost-");
}

pub(super) fn lost_volume(case: &Case<'_>) {
    let output = case.paste("sts/db -n default", Remedy::PromoteStandby);
    assert!(output.contains("pvc/data-db-0 now uses the copy on node a"), "{output}");
    case.stead.wait("condition=Ready", "pod/db-0");
}

/// Continues with the volume that [`lost_volume`] has promoted.
pub(super) fn silent_node(case: &Case<'_>) {
    let volume = format!("pv/{}", case.stead.field("pvc/data-db-0", ".spec.volumeName"));
    case.apply(&object("v1", "Node", "silent", json!({})));
    case.patch(
        &volume,
        &json!({"metadata": {"annotations": {"stead.dev/recovered": "{}", "stead.dev/unverified-location": Doubt::Comparing.as_str()}}}),
    );
    case.paste("sts/db -n default", Remedy::ChooseCopy);
    until("the volume is located", || {
        !case.field(&volume, ".metadata.annotations").contains("unverified-location")
    });

    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}}]);
    case.stead.apply(&pod("bare", json!({"nodeName": "silent", "volumes": volumes}), json!({})).to_string());
    case.wait_for_explanation("pod/bare -n default", "cannot follow pvc/data-db-0 to node a");
}
