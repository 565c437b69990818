//! Tests of crashing and restarting stead at critical moments.

use serde_json::json;

use crate::fixture::{TestNode, is_ready, restarts};
use crate::flaky::FailPoint;

#[test]
#[ignore = "needs root"]
fn running_pods_are_adopted_unchanged() {
    let mut fixture = TestNode::start();
    let uid = fixture.create("db-0", &json!({}));
    let before = fixture.wait_ready("db-0");
    fixture.crash();
    fixture.up();
    // Once a later pod is Ready, the first one has been synced too.
    fixture.create("later", &json!({}));
    fixture.wait_ready("later");
    assert_eq!(fixture.pod("db-0").status, before.status);
    assert_eq!(fixture.containers(&uid), ["main.0"]);
    assert!(fixture.runtime.fake.signals().is_empty());
}

#[test]
#[ignore = "needs root"]
fn container_is_not_duplicated_when_listing_fails() {
    let mut fixture = TestNode::start();
    let uid = fixture.create("db-0", &json!({}));
    fixture.wait_ready("db-0");
    fixture.crash();
    fixture.runtime.fail(Some(FailPoint::Containers));
    fixture.up();
    let failures = fixture.runtime.failures();
    fixture.runtime_until(|runtime| runtime.failures() > failures + 2);
    assert_eq!(fixture.containers(&uid), ["main.0"]);
    fixture.runtime.fail(None);
    fixture.create("later", &json!({}));
    fixture.wait_ready("later");
    fixture.wait_ready("db-0");
    assert_eq!((fixture.containers(&uid), restarts(&fixture.pod("db-0"))), (vec!["main.0".to_owned()], 0));
}

#[test]
#[ignore = "needs root"]
fn interrupted_sandbox_setup_is_completed() {
    let mut fixture = TestNode::start();
    fixture.runtime.fail(Some(FailPoint::AfterRunPodSandbox));
    let uid = fixture.create("db-0", &json!({}));
    fixture.runtime_until(|runtime| runtime.failures() > 0);
    fixture.crash();
    fixture.runtime.fail(None);
    fixture.up();
    fixture.wait_ready("db-0");
    assert!(fixture.has_files(&uid, "etc/resolv.conf"), "the default mounts");
}

#[test]
#[ignore = "needs root"]
fn unstarted_container_is_recreated_without_counting_a_restart() {
    let mut fixture = TestNode::start();
    fixture.runtime.fail(Some(FailPoint::StartContainer));
    let uid = fixture.create("db-0", &json!({}));
    fixture.runtime_until(|runtime| runtime.failures() > 0);
    assert_eq!(fixture.containers(&uid), ["main.0"], "made, and waiting at the gate");
    fixture.crash();
    fixture.runtime.fail(None);
    fixture.up();
    assert_eq!(restarts(&fixture.wait_ready("db-0")), 0);
    assert_eq!(fixture.containers(&uid), ["main.0"]);
}

#[test]
#[ignore = "needs root"]
fn pods_restart_after_reboot() {
    let mut fixture = TestNode::start();
    let uid = fixture.create("db-0", &json!({}));
    fixture.wait_ready("db-0");
    fixture.crash();
    fixture.runtime.fake.kill_sandbox(&uid);
    fixture.up();
    let pod = fixture.pod_until("db-0", |pod| restarts(pod) == 1);
    assert_eq!(pod.metadata.uid.as_deref(), Some(uid.as_str()));
    let status = pod.status.unwrap().container_statuses.unwrap().remove(0);
    assert_eq!(status.last_state.unwrap().terminated.unwrap().exit_code, 137);
    assert_eq!(fixture.containers(&uid), ["main.1"]);
}

#[test]
#[ignore = "needs root"]
fn restart_policy_never_pod_fails_after_sandbox_loss() {
    let mut fixture = TestNode::start();
    for (name, policy) in [("once", "Never"), ("again", "OnFailure")] {
        let uid = fixture.create(name, &json!({"restartPolicy": policy}));
        fixture.wait_ready(name);
        fixture.crash();
        fixture.remove_sandbox(&uid);
        fixture.up();
    }
    fixture.pod_until("again", |pod| restarts(pod) == 1);
    let status = fixture.pod_until("once", node_plan::pod_actions::is_terminal).status.unwrap();
    assert_eq!(status.phase.as_deref(), Some("Failed"));
    let terminated = status.container_statuses.unwrap().remove(0).state.unwrap().terminated.unwrap();
    assert_eq!((terminated.reason.as_deref(), terminated.exit_code), (Some("ContainerStatusUnknown"), 137));
    assert_eq!(fixture.sandboxes().len(), 1);
}

#[test]
#[ignore = "needs root"]
fn a_successor_waits_for_the_processes_of_a_pod_that_was_deleted_by_force() {
    let mut fixture = TestNode::start();
    fixture.runtime.fake.script(|_| runtime::fake::Script { ignores_sigterm: true, ..Default::default() });
    let predecessor = fixture.create("db-0", &json!({}));
    fixture.wait_ready("db-0");
    fixture.crash();
    fixture.delete("db-0", 0);
    let successor = fixture.create("db-0", &json!({}));
    fixture.up();
    fixture.runtime_until(|runtime| !runtime.fake.signals().is_empty());
    assert_eq!(fixture.sandboxes(), [predecessor.as_str()], "one of this name at a time");
    let pod = fixture.wait_ready("db-0");
    assert_eq!(pod.metadata.uid, Some(successor.clone()));
    assert_eq!(fixture.sandboxes(), [successor]);
    assert!(!fixture.has_files(&predecessor, ""));
}

#[test]
#[ignore = "needs root"]
fn orphaned_pod_directories_are_removed() {
    let mut fixture = TestNode::start();
    let uid = fixture.create("db-0", &json!({}));
    fixture.wait_ready("db-0");
    fixture.crash();
    fixture.create_orphaned_pod_dir("0f9c4c5e-4a0e-4a39-8d7b-0d3f0b5d6a11");
    fixture.up();
    assert!(!fixture.has_files("0f9c4c5e-4a0e-4a39-8d7b-0d3f0b5d6a11", ""));
    assert!(fixture.has_files(&uid, ""));
}

#[test]
#[ignore = "needs root"]
fn pod_with_dead_sandbox_is_not_ready_after_restart() {
    let mut fixture = TestNode::start();
    let uid = fixture.create("db-0", &json!({}));
    fixture.wait_ready("db-0");
    fixture.crash();
    fixture.runtime.fake.kill_sandbox(&uid);
    fixture.runtime.fail(Some(FailPoint::SlowRunPodSandbox));
    fixture.up();
    assert!(!is_ready(&fixture.pod("db-0")), "the earlier report is outdated");
    fixture.runtime.fail(None);
    fixture.wait_ready("db-0");
}

#[test]
#[ignore = "needs root"]
fn shutdown_waits_for_the_current_step() {
    let mut fixture = TestNode::start();
    fixture.runtime.fail(Some(FailPoint::SlowRunPodSandbox));
    let uid = fixture.create("db-0", &json!({}));
    fixture.runtime_until(|runtime| runtime.failures() > 0);
    let wait = fixture.stop();
    fixture.runtime.fail(None);
    wait(&fixture);
    assert!(fixture.has_files(&uid, "etc/resolv.conf"), "the sandbox is complete");
    fixture.up();
    fixture.wait_ready("db-0");
}
