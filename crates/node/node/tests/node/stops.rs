//! Tests of pod termination and sandbox failures.

use nix::sys::signal::Signal;
use runtime::fake::Script;
use serde_json::json;

use crate::fixture::{TestNode, is_ready};
use crate::flaky::FailPoint;

fn signals(fixture: &TestNode) -> Vec<i32> {
    fixture.runtime.fake.signals().into_iter().map(|(_, _, signal)| signal).collect()
}

#[test]
#[ignore = "needs root"]
fn a_name_is_free_only_when_the_processes_are_gone() {
    let fixture = TestNode::start();
    fixture.runtime.fake.script(|_| Script { ignores_sigterm: true, ..Script::default() });
    let uid = fixture.create("db-0", &json!({"terminationGracePeriodSeconds": 3600}));
    fixture.wait_ready("db-0");
    fixture.delete("db-0", 3600);
    fixture.runtime_until(|runtime| !runtime.fake.signals().is_empty());
    assert_eq!(signals(&fixture), [Signal::SIGTERM as i32]);
    assert_eq!(fixture.pod("db-0").metadata.uid.as_deref(), Some(uid.as_str()), "it holds its name");
    fixture.runtime.fake.exit(&uid, "main.0", 0).unwrap();
    fixture.wait_deleted("db-0", &uid);
    assert_eq!(signals(&fixture), [Signal::SIGTERM as i32], "it was not killed");
    assert!(fixture.sandboxes().is_empty() && !fixture.has_files(&uid, ""));
}

#[test]
#[ignore = "needs root"]
fn second_deletion_shortens_grace_period() {
    let fixture = TestNode::start();
    fixture.runtime.fake.script(|_| Script { ignores_sigterm: true, ..Script::default() });
    let uid = fixture.create("db-0", &json!({"terminationGracePeriodSeconds": 3600}));
    fixture.wait_ready("db-0");
    fixture.delete("db-0", 3600);
    fixture.runtime_until(|runtime| !runtime.fake.signals().is_empty());
    fixture.delete("db-0", 1);
    fixture.wait_deleted("db-0", &uid);
    assert_eq!(signals(&fixture), [Signal::SIGTERM as i32, Signal::SIGKILL as i32]);
}

#[test]
#[ignore = "needs root"]
fn a_pod_without_grace_is_killed_at_once() {
    let fixture = TestNode::start();
    fixture.runtime.fake.script(|_| Script { ignores_sigterm: true, ..Script::default() });
    let uid = fixture.create("db-0", &json!({"terminationGracePeriodSeconds": 0}));
    fixture.wait_ready("db-0");
    fixture.delete("db-0", 0);
    fixture.wait_deleted("db-0", &uid);
    fixture.runtime_until(|runtime| !runtime.fake.signals().is_empty());
    assert_eq!(signals(&fixture), [Signal::SIGKILL as i32]);
}

#[test]
#[ignore = "needs root"]
fn replacement_reports_unkillable_predecessor() {
    let fixture = TestNode::start();
    fixture.runtime.fake.script(|_| Script { ignores_sigkill: true, ..Script::default() });
    let predecessor = fixture.create("db-0", &json!({}));
    fixture.wait_ready("db-0");
    fixture.delete("db-0", 0);
    fixture.create("db-0", &json!({}));
    let message = fixture.event("db-0", "FailedKillPod");
    assert!(message.starts_with("the last one cannot be killed: container main: "), "{message}");
    assert_eq!(fixture.sandboxes(), [predecessor.as_str()], "the next one has not begun");
    fixture.runtime.fake.exit(&predecessor, "main.0", 0).unwrap();
    fixture.wait_ready("db-0");
}

#[test]
#[ignore = "needs root"]
fn failed_sandbox_is_reported_cleaned_up_and_retried() {
    let fixture = TestNode::start();
    fixture.runtime.fail(Some(FailPoint::RunPodSandbox));
    fixture.create("db-0", &json!({}));
    assert_eq!(
        fixture.event("db-0", "FailedCreatePodSandBox"),
        "Failed to create pod sandbox: RunPodSandbox: the test says so"
    );
    fixture.runtime.fail(None);
    fixture.wait_ready("db-0");
    // A pod that never had a sandbox can also be deleted.
    fixture.runtime.fail(Some(FailPoint::RunPodSandbox));
    let uid = fixture.create("db-1", &json!({}));
    fixture.event("db-1", "FailedCreatePodSandBox");
    fixture.delete("db-1", 30);
    fixture.wait_deleted("db-1", &uid);
}

#[test]
#[ignore = "needs root"]
fn a_container_is_ready_only_after_its_post_start_hook() {
    let fixture = TestNode::start();
    let (finish_hook, hook_finished) = std::sync::mpsc::channel::<()>();
    let hook_finished = std::sync::Mutex::new(hook_finished);
    fixture.runtime.fake.on_exec(move |_, _| {
        // The hook blocks until the test sends on the channel or drops it.
        i32::from(hook_finished.lock().unwrap().recv().is_err())
    });
    let hook = json!({"postStart": {"exec": {"command": ["prepare"]}}});
    fixture.create(
        "db-0",
        &json!({"containers": [{"name": "main", "image": "app", "command": ["run"], "lifecycle": hook}]}),
    );
    let running = fixture.pod_until("db-0", |pod| {
        let statuses = pod.status.as_ref().and_then(|s| s.container_statuses.as_ref());
        statuses.is_some_and(|containers| containers[0].state.as_ref().is_some_and(|s| s.running.is_some()))
    });
    assert!(!is_ready(&running));
    finish_hook.send(()).unwrap();
    fixture.wait_ready("db-0");
}
