//! Containers that say for themselves whether they are started again.

use super::*;

/// A container that runs once, unless it ends with 7 or 42.
fn picky() -> Value {
    json!({"name": "db", "restartPolicy": "Never", "restartPolicyRules": [
        {"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [7]}},
        {"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}}]})
}

#[test]
fn a_rule_decides_by_the_exit_code_and_the_containers_policy_does_the_rest() {
    let ended = |exit_code| Pod::new(&json!({"containers": [picky()]})).ended("db", 0, exit_code).told();
    insta::assert_snapshot!(ended(42), @r#"
    do StartContainer { id: ContainerId { name: "db", attempt: 1 }, backoff_step: 1 }
    Running ready=false
    db: terminated Error ready=false restarts=0
    "#);
    for exit_code in [1, 8] {
        insta::allow_duplicates!(insta::assert_snapshot!(ended(exit_code), @r"
        Failed ready=false
        db: terminated Error ready=false restarts=0
        "));
    }
}

#[test]
fn a_rule_may_name_the_codes_that_it_is_not_for() {
    let rule = json!({"action": "Restart", "exitCodes": {"operator": "NotIn", "values": [0, 3]}});
    let container = json!({"name": "db", "restartPolicy": "Never", "restartPolicyRules": [rule]});
    let restarts = |exit_code| {
        let pod = Pod::new(&json!({"containers": [container]})).ended("db", 0, exit_code);
        matches!(pod.plan().actions[..], [PodAction::StartContainer { .. }])
    };
    assert_eq!([0, 1, 3, 4].map(restarts), [false, true, false, true]);
}

#[test]
fn a_container_that_runs_once_ends_beside_one_that_goes_on() {
    let spec = json!({"containers": [{"name": "db"}, {"name": "import", "restartPolicy": "Never"}]});
    insta::assert_snapshot!(Pod::new(&spec).runs("db", 0).ended("import", 0, 1).told(), @r"
    Running ready=false
    db: running ready=true restarts=0
    import: terminated Error ready=false restarts=0
    ");
}

#[test]
fn an_init_container_may_be_tried_again_in_a_pod_that_runs_once() {
    let setup = json!({"name": "setup", "restartPolicy": "OnFailure"});
    let spec = json!({"restartPolicy": "Never", "initContainers": [setup], "containers": [{"name": "db"}]});
    insta::assert_snapshot!(Pod::new(&spec).ended("setup", 0, 1).told(), @r#"
    do StartContainer { id: ContainerId { name: "setup", attempt: 1 }, backoff_step: 1 }
    Pending ready=false
    setup: terminated Error ready=false restarts=0
    db: waiting PodInitializing ready=false restarts=0
    "#);
}

#[test]
fn after_a_lost_sandbox_a_container_that_runs_once_has_had_its_run() {
    let spec = json!({"containers": [{"name": "db"}, {"name": "import", "restartPolicy": "Never"}]});
    let mut pod = Pod::new(&spec).runs("db", 0).runs("import", 0);
    pod.pod.status = Some(pod.plan().status);
    pod.records.clear();
    insta::assert_snapshot!(pod.told(), @r#"
    do StartContainer { id: ContainerId { name: "db", attempt: 1 }, backoff_step: 0 }
    Running ready=false
    db: waiting ContainerCreating ready=false restarts=0
    import: terminated ContainerStatusUnknown ready=false restarts=0
    "#);
}

#[test]
fn a_failed_probe_says_whether_the_container_is_started_again() {
    let then = |container: Value| {
        let pod = Pod::new(&json!({"containers": [container]}));
        after_failure(&pod.pod, &pod.pod.spec.as_ref().unwrap().containers[0])
    };
    assert_eq!(then(picky()), ", will be restarted", "it may be");
    assert_eq!(then(json!({"name": "db", "restartPolicy": "Never"})), "");
    assert_eq!(then(json!({"name": "db"})), ", will be restarted");
}
