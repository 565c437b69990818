use serde_json::json;

use super::{exit_pod, job, run_script};
use crate::sim::Sim;

#[test]
fn a_job_runs_until_enough_pods_have_succeeded() {
    insta::assert_snapshot!(run_script("job completions=3 parallelism=2\n run 1 2\n succeed 1\n succeed 2 3"), @r"
    > job completions=3 parallelism=2
    create job/import
    create pod/p1
    create pod/p2
      PodsRunning: 2 pods have not finished yet, including p2
    = 2 active, 0 succeeded, 0 failed
    > run 1 2
      PodsRunning: 2 pods have not finished yet, including p2
    = 2 active, 0 succeeded, 0 failed
    > succeed 1
    create pod/p3
      PodsRunning: 2 pods have not finished yet, including p3
    = 2 active, 1 succeeded, 0 failed
    > succeed 2 3
    ! Completed Job completed
    = 0 active, 3 succeeded, 0 failed; SuccessCriteriaMet, Complete
    ");
}

#[test]
fn failed_pod_is_replaced_with_backoff_until_limit() {
    insta::assert_snapshot!(run_script("job backoffLimit=1\n fail 1\n tick 9\n tick 1\n fail 2"), @r"
    > job backoffLimit=1
    create job/import
    create pod/p1
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > fail 1
      BackingOff: it creates the next pod in 10 s, backing off after a failure
    = 0 active, 0 succeeded, 1 failed
    > tick 9
      BackingOff: it creates the next pod in 1 s, backing off after a failure
    = 0 active, 0 succeeded, 1 failed
    > tick 1
    create pod/p2
      PodsRunning: p2 has not finished yet
    = 1 active, 0 succeeded, 1 failed
    > fail 2
    ! BackoffLimitExceeded Job has reached the specified backoff limit
      JobFailed: it has failed permanently: Job has reached the specified backoff limit (BackoffLimitExceeded)
    = 0 active, 0 succeeded, 2 failed; FailureTarget, Failed
    ");
}

#[test]
fn deleted_pod_is_replaced_without_backoff() {
    insta::assert_snapshot!(run_script("job\n run 1\n delete 1\n fail 1\n succeed 2"), @r"
    > job
    create job/import
    create pod/p1
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > run 1
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > delete 1
    delete pod/p1
    create pod/p2
      PodsRunning: p2 has not finished yet
    = 1 active, 0 succeeded, 1 failed, 1 terminating
    > fail 1
    gone pod/p1
      PodsRunning: p2 has not finished yet
    = 1 active, 0 succeeded, 1 failed
    > succeed 2
    ! Completed Job completed
    = 0 active, 1 succeeded, 1 failed; SuccessCriteriaMet, Complete
    ");
    insta::assert_snapshot!(run_script("job podReplacementPolicy=Failed\n run 1\n delete 1\n fail 1\n succeed 2"), @r"
    > job podReplacementPolicy=Failed
    create job/import
    create pod/p1
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > run 1
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > delete 1
    delete pod/p1
      PodsTerminating: p1 is still terminating
    = 0 active, 0 succeeded, 0 failed, 1 terminating
    > fail 1
    gone pod/p1
    create pod/p2
      PodsRunning: p2 has not finished yet
    = 1 active, 0 succeeded, 1 failed
    > succeed 2
    ! Completed Job completed
    = 0 active, 1 succeeded, 1 failed; SuccessCriteriaMet, Complete
    ");
}

#[test]
fn each_index_has_a_pod_of_its_own() {
    insta::assert_snapshot!(run_script("job indexed completions=3 parallelism=2\n succeed 2\n fail 1\n tick 10\n succeed 3 4"), @r"
    > job indexed completions=3 parallelism=2
    create job/import
    create pod/p1
    create pod/p2
      PodsRunning: 2 pods have not finished yet, including p1
    = 2 active, 0 succeeded, 0 failed
    > succeed 2
    create pod/p3
      PodsRunning: 2 pods have not finished yet, including p1
    = 2 active, 1 succeeded (done: 1), 0 failed
    > fail 1
    create pod/p4
      PodsRunning: 2 pods have not finished yet, including p4
    = 2 active, 1 succeeded (done: 1), 1 failed
    > tick 10
      PodsRunning: 2 pods have not finished yet, including p4
    = 2 active, 1 succeeded (done: 1), 1 failed
    > succeed 3 4
    ! Completed Job completed
    = 0 active, 3 succeeded (done: 0-2), 1 failed; SuccessCriteriaMet, Complete
    ");
}

#[test]
fn an_index_that_fails_too_often_does_not_end_the_others() {
    let script = "job indexed completions=2 parallelism=2 backoffLimitPerIndex=1 backoffLimit=99\n fail 1\n succeed 2\n tick 10\n fail 3";
    insta::assert_snapshot!(run_script(script), @r"
    > job indexed completions=2 parallelism=2 backoffLimitPerIndex=1 backoffLimit=99
    create job/import
    create pod/p1
    create pod/p2
      PodsRunning: 2 pods have not finished yet, including p1
    = 2 active, 0 succeeded, 0 failed
    > fail 1
      BackingOff: it creates the next pod in 10 s, backing off after a failure
      PodsRunning: p2 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > succeed 2
      BackingOff: it creates the next pod in 10 s, backing off after a failure
    = 0 active, 1 succeeded (done: 1), 0 failed
    > tick 10
    create pod/p3
      PodsRunning: p3 has not finished yet
    = 1 active, 1 succeeded (done: 1), 1 failed
    > fail 3
    ! FailedIndexes Job has failed indexes
      JobFailed: it has failed permanently: Job has failed indexes (FailedIndexes)
    = 0 active, 1 succeeded (done: 1) (lost: 0), 2 failed; FailureTarget, Failed
    ");
    let script = "job indexed completions=3 parallelism=3 backoffLimitPerIndex=0 maxFailedIndexes=0 backoffLimit=99\n run 2\n fail 1\n fail 2 3";
    insta::assert_snapshot!(run_script(script), @r"
    > job indexed completions=3 parallelism=3 backoffLimitPerIndex=0 maxFailedIndexes=0 backoffLimit=99
    create job/import
    create pod/p1
    create pod/p2
    create pod/p3
      PodsRunning: 3 pods have not finished yet, including p1
    = 3 active, 0 succeeded, 0 failed
    > run 2
      PodsRunning: 3 pods have not finished yet, including p1
    = 3 active, 0 succeeded, 0 failed
    > fail 1
    delete pod/p2
    delete pod/p3
      PodsTerminating: p2 is still terminating
    = 0 active, 0 succeeded (lost: 0), 2 failed, 2 terminating; FailureTarget
    > fail 2 3
    gone pod/p3
    gone pod/p2
    ! MaxFailedIndexesExceeded Job has exceeded the specified maximal number of failed indexes
      JobFailed: it has failed permanently: Job has exceeded the specified maximal number of failed indexes (MaxFailedIndexesExceeded)
    = 0 active, 0 succeeded (lost: 0), 3 failed; FailureTarget, Failed
    ");
}

#[test]
fn pod_failure_policy_matches_exit_codes() {
    let policy = r#"{"rules":[{"action":"FailJob","onExitCodes":{"operator":"In","values":[42]}},{"action":"Ignore","onExitCodes":{"operator":"In","values":[7]}}]}"#;
    let script = format!("job backoffLimit=0 podFailurePolicy={policy}\n exit 1 7\n tick 10\n exit 2 42");
    insta::assert_snapshot!(run_script(&script), @r#"
    > job backoffLimit=0 podFailurePolicy={"rules":[{"action":"FailJob","onExitCodes":{"operator":"In","values":[42]}},{"action":"Ignore","onExitCodes":{"operator":"In","values":[7]}}]}
    create job/import
    create pod/p1
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > exit 1 7
      BackingOff: it creates the next pod in 10 s, backing off after a failure
    = 0 active, 0 succeeded, 0 failed
    > tick 10
    create pod/p2
      PodsRunning: p2 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > exit 2 42
    ! PodFailurePolicy Container main for pod default/p2 failed with exit code 42 matching FailJob rule at index 0
      JobFailed: it has failed permanently: Container main for pod default/p2 failed with exit code 42 matching FailJob rule at index 0 (PodFailurePolicy)
    = 0 active, 0 succeeded, 1 failed; FailureTarget, Failed
    "#);
}

#[test]
fn success_policy_terminates_remaining_pods() {
    let policy = r#"{"rules":[{"succeededIndexes":"0"}]}"#;
    let script = format!(
        "job indexed completions=3 parallelism=3 successPolicy={policy}\n run 2 3\n succeed 1\n fail 2 3"
    );
    insta::assert_snapshot!(run_script(&script), @r#"
    > job indexed completions=3 parallelism=3 successPolicy={"rules":[{"succeededIndexes":"0"}]}
    create job/import
    create pod/p1
    create pod/p2
    create pod/p3
      PodsRunning: 3 pods have not finished yet, including p1
    = 3 active, 0 succeeded, 0 failed
    > run 2 3
      PodsRunning: 3 pods have not finished yet, including p1
    = 3 active, 0 succeeded, 0 failed
    > succeed 1
    delete pod/p2
    delete pod/p3
      PodsTerminating: p2 is still terminating
    = 0 active, 1 succeeded (done: 0), 0 failed, 2 terminating; SuccessCriteriaMet
    > fail 2 3
    gone pod/p2
    gone pod/p3
    ! Completed Job completed
    = 0 active, 1 succeeded (done: 0), 0 failed; SuccessCriteriaMet, Complete
    "#);
}

#[test]
fn suspended_job_has_no_pods_and_no_deadline() {
    insta::assert_snapshot!(run_script("job suspend=true activeDeadlineSeconds=30\n tick 60\n resume\n run 1\n suspend\n fail 1\n resume\n tick 31\n fail 2"), @r"
    > job suspend=true activeDeadlineSeconds=30
    create job/import
    ! Suspended Job suspended
      JobSuspended: it is suspended (spec.suspend) and runs no pods
    = 0 active, 0 succeeded, 0 failed; Suspended
    > tick 60
      JobSuspended: it is suspended (spec.suspend) and runs no pods
    = 0 active, 0 succeeded, 0 failed; Suspended
    > resume
    create pod/p1
    ! Resumed Job resumed
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > run 1
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > suspend
    delete pod/p1
    ! Suspended Job suspended
      JobSuspended: it is suspended (spec.suspend) and runs no pods
      PodsTerminating: p1 is still terminating
    = 0 active, 0 succeeded, 0 failed, 1 terminating; Suspended
    > fail 1
    gone pod/p1
      JobSuspended: it is suspended (spec.suspend) and runs no pods
    = 0 active, 0 succeeded, 0 failed; Suspended
    > resume
    create pod/p1
    ! Resumed Job resumed
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > tick 31
    delete pod/p1
      PodsTerminating: p1 is still terminating
    = 0 active, 0 succeeded, 0 failed, 1 terminating; FailureTarget
    > fail 2
    gone pod/p1
    ! DeadlineExceeded Job was active longer than specified deadline
      JobFailed: it has failed permanently: Job was active longer than specified deadline (DeadlineExceeded)
    = 0 active, 0 succeeded, 1 failed; FailureTarget, Failed
    ");
}

#[test]
fn resuming_restarts_the_active_deadline() {
    let script = "job activeDeadlineSeconds=30\n run 1\n suspend\n fail 1\n tick 60\n resume\n tick 29";
    let output = run_script(script);
    assert!(output.contains("Job resumed") && !output.contains("FailureTarget"), "{output}");
    let output = run_script(&format!("{script}\n tick 2"));
    assert!(output.contains("FailureTarget"), "{output}");
}

#[test]
fn lower_parallelism_deletes_pods_without_counting_failures() {
    insta::assert_snapshot!(run_script("job completions=4 parallelism=3\n run 1\n parallelism 1\n fail 2 3\n succeed 1"), @r"
    > job completions=4 parallelism=3
    create job/import
    create pod/p1
    create pod/p2
    create pod/p3
      PodsRunning: 3 pods have not finished yet, including p3
    = 3 active, 0 succeeded, 0 failed
    > run 1
      PodsRunning: 3 pods have not finished yet, including p3
    = 3 active, 0 succeeded, 0 failed
    > parallelism 1
    delete pod/p3
    delete pod/p2
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed, 2 terminating
    > fail 2 3
    gone pod/p2
    gone pod/p3
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > succeed 1
    create pod/p2
      PodsRunning: p2 has not finished yet
    = 1 active, 1 succeeded, 0 failed
    ");
}

#[test]
fn a_job_without_a_number_of_completions_is_a_queue_of_work() {
    insta::assert_snapshot!(run_script("job completions=null parallelism=2\n succeed 1\n fail 2"), @r"
    > job completions=null parallelism=2
    create job/import
    create pod/p1
    create pod/p2
      PodsRunning: 2 pods have not finished yet, including p2
    = 2 active, 0 succeeded, 0 failed
    > succeed 1
      PodsRunning: p2 has not finished yet
    = 1 active, 1 succeeded, 0 failed
    > fail 2
    ! Completed Job completed
    = 0 active, 1 succeeded, 1 failed; SuccessCriteriaMet, Complete
    ");
}

#[test]
fn finished_job_is_deleted_after_ttl() {
    insta::assert_snapshot!(run_script("job ttlSecondsAfterFinished=60\n succeed 1\n tick 59\n tick 1"), @r"
    > job ttlSecondsAfterFinished=60
    create job/import
    create pod/p1
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > succeed 1
    ! Completed Job completed
    = 0 active, 1 succeeded, 0 failed; SuccessCriteriaMet, Complete
    > tick 59
    = 0 active, 1 succeeded, 0 failed; SuccessCriteriaMet, Complete
    > tick 1
    delete job/import
    gone job/import
    delete pod/p1
    gone pod/p1
    = none
    ");
}

#[test]
fn deleted_job_releases_its_pods() {
    insta::assert_snapshot!(run_script("job\n run 1\n delete-job\n fail 1"), @r"
    > job
    create job/import
    create pod/p1
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > run 1
      PodsRunning: p1 has not finished yet
    = 1 active, 0 succeeded, 0 failed
    > delete-job
    delete job/import
    gone job/import
    delete pod/p1
    = none
    > fail 1
    gone pod/p1
    = none
    ");
}

#[test]
fn pod_that_no_longer_matches_is_replaced_under_another_name() {
    for job in ["job", "job indexed"] {
        let transcript = run_script(&format!("{job}\n unlabel 1\n unlabel 2\n succeed 3"));
        assert_eq!(transcript.matches("create pod/").count(), 3, "{transcript}");
        assert!(transcript.ends_with("Complete\n"), "{transcript}");
    }
}

#[test]
fn a_job_of_another_controller_is_left_to_it() {
    insta::assert_snapshot!(run_script("job managedBy=example.com/queue"), @r"
    > job managedBy=example.com/queue
    create job/import
      ManagedByOthers: it is managed by example.com/queue
    = 0 active, 0 succeeded, 0 failed
    ");
}

#[test]
fn indexed_pods_carry_completion_index() {
    let mut sim = Sim::new();
    sim.create_object(job(&["indexed", "completions=1", "backoffLimitPerIndex=2"]));
    sim.settle();
    let name = sim.names("Pod").remove(0);
    let pod = sim.pod(&name).expect("it").clone();
    assert!(name.starts_with("import-0-") && name.len() == "import-0-".len() + 5, "{name}");
    assert_eq!(pod["metadata"]["generateName"], "import-0-");
    assert_eq!(pod["metadata"]["labels"]["batch.kubernetes.io/job-completion-index"], "0");
    assert_eq!(pod["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"], "0");
    assert_eq!(pod["metadata"]["annotations"]["batch.kubernetes.io/job-index-failure-count"], "0");
    assert_eq!(pod["metadata"]["finalizers"], json!(["batch.kubernetes.io/job-tracking"]));
    assert_eq!(pod["spec"]["hostname"], "import-0");
    assert_eq!(pod["spec"]["containers"][0]["env"][0]["name"], "JOB_COMPLETION_INDEX");
    exit_pod(&mut sim, &name, 1);
    sim.settle();
    sim.tick(10);
    sim.settle();
    let next = sim.names("Pod").into_iter().find(|other| *other != name).expect("a successor");
    let failure_count = &sim.pod(&next).expect("it")["metadata"]["annotations"]["batch.kubernetes.io/job-index-failure-count"];
    assert_eq!(failure_count, "1");
}

#[test]
fn matching_pod_is_adopted_and_counted() {
    let mut sim = Sim::new();
    sim.create_object(
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "old", "namespace": "default",
        "labels": {"job": "import"}}, "spec": {"restartPolicy": "Never", "containers": []}}),
    );
    sim.create_object(job(&[]));
    sim.settle();
    assert_eq!(sim.names("Pod"), ["old"]);
    let metadata = &sim.pod("old").expect("it")["metadata"];
    assert_eq!(
        (&metadata["ownerReferences"][0]["kind"], &metadata["finalizers"]),
        (&json!("Job"), &json!(["batch.kubernetes.io/job-tracking"]))
    );
    exit_pod(&mut sim, "old", 0);
    sim.settle();
    let job = sim.get("Job", "default", "import").expect("it");
    assert_eq!(
        (&job["status"]["succeeded"], &job["status"]["conditions"][1]["type"]),
        (&json!(1), &json!("Complete"))
    );
}
