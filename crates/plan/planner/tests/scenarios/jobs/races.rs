//! Property test: under any interleaving, a Job never runs excess pods and counts each finished pod once.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::harness::Harness;

/// The random seed from which all step sequences are generated.
const SEED: u64 = 1;

#[derive(Clone, Copy, Debug)]
enum Step {
    Plan { steps: usize, lost: usize },
    DeliverEvents(usize),
    Succeed(usize),
    Fail(usize),
    Delete(usize),
    Suspend(bool),
    Tick(i64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0_usize..8, prop_oneof![3 => Just(usize::MAX), 1 => 0_usize..4])
            .prop_map(|(steps, lost)| Step::Plan { steps, lost }),
        4 => (0_usize..5).prop_map(Step::DeliverEvents),
        2 => (0_usize..4).prop_map(Step::Succeed),
        2 => (0_usize..4).prop_map(Step::Fail),
        1 => (0_usize..4).prop_map(Step::Delete),
        1 => any::<bool>().prop_map(Step::Suspend),
        1 => (1_i64..700).prop_map(Step::Tick),
    ]
}

fn spec(completions: i64, parallelism: i64, indexed: bool, replaces: bool) -> Value {
    json!({"completions": completions, "parallelism": parallelism, "backoffLimit": 10_000,
        "completionMode": if indexed { "Indexed" } else { "NonIndexed" },
        "podReplacementPolicy": if replaces { "TerminatingOrFailed" } else { "Failed" },
        "selector": {"matchLabels": {"job": "import"}},
        "template": {"metadata": {"labels": {"job": "import"}},
            "spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "import:1"}]}}})
}

fn perform(harness: &mut Harness, step: Step) {
    let pods = harness.pods();
    let pod = |number: usize| pods.get(number % pods.len().max(1)).cloned();
    match step {
        Step::Plan { steps, lost } => drop(harness.plan(steps, lost)),
        Step::DeliverEvents(count) => harness.deliver_events(count),
        Step::Succeed(number) => pod(number).into_iter().for_each(|pod| harness.finish_pod(pod, "Succeeded")),
        Step::Fail(number) => pod(number).into_iter().for_each(|pod| harness.finish_pod(pod, "Failed")),
        Step::Delete(number) => pod(number).into_iter().for_each(|pod| drop(harness.delete(pod))),
        Step::Suspend(suspend) => harness.suspend(suspend),
        Step::Tick(seconds) => harness.tick(seconds),
    }
}

proptest_in_two_sizes! {
    cases: 400, seed: SEED;

    #[test]
    fn no_job_runs_a_pod_too_many_and_each_counts_once(
        completions in 1_i64..5, parallelism in 1_i64..4, indexed: bool, replaces: bool,
        steps in prop::collection::vec(step(), 0..60)
    ) {
        let mut harness = Harness::new(&spec(completions, parallelism, indexed, replaces));
        steps.into_iter().for_each(|step| perform(&mut harness, step));
        // Stop injecting faults and let the Job complete.
        harness.suspend(false);
        for _ in 0..200 {
            harness.deliver_events(usize::MAX);
            if !harness.plan(usize::MAX, usize::MAX) {
                if harness.is_complete() {
                    break;
                }
                harness.tick(600);
                harness.pods().into_iter().for_each(|pod| harness.finish_pod(pod, "Succeeded"));
            }
        }
        let status = &harness.job()["status"];
        prop_assert!(harness.is_complete(), "{status:#}");
        prop_assert_eq!(status["succeeded"].as_i64(), Some(completions), "{:#}", status);
        if !indexed {
            prop_assert!(harness.successes.len() as i64 <= completions);
        }
        for pod in harness.pods() {
            prop_assert!(pod["metadata"]["finalizers"].as_array().is_none_or(Vec::is_empty), "{pod:#}");
        }
        // The controller has no further actions.
        harness.deliver_events(usize::MAX);
        prop_assert!(!harness.plan(usize::MAX, usize::MAX));
        prop_assert!(harness.peak as i64 <= parallelism);
    }
}

/// Returns a Job whose only pod was deleted and has ended with an ignored exit code, and that pod's name.
fn evicted(indexed: bool) -> (Harness, Value) {
    let mut spec = spec(1, 1, indexed, false);
    spec["podFailurePolicy"] =
        json!({"rules": [{"action": "Ignore", "onExitCodes": {"operator": "In", "values": [1]}}]});
    let mut harness = Harness::new(&spec);
    settle(&mut harness, usize::MAX);
    let pod = harness.delete(harness.pods().remove(0));
    harness.finish_pod(pod.clone(), "Failed");
    (harness, pod["metadata"]["name"].clone())
}

/// Plans until nothing changes. Each plan ends after `steps` actions.
fn settle(harness: &mut Harness, steps: usize) {
    harness.deliver_events(usize::MAX);
    while harness.plan(steps, usize::MAX) {
        harness.deliver_events(usize::MAX);
    }
}

#[test]
fn replacement_of_an_ignored_pod_has_another_name_although_plans_are_interrupted() {
    for indexed in [false, true] {
        let (mut harness, name) = evicted(indexed);
        settle(&mut harness, 1);
        let [replacement] = &harness.pods()[..] else { panic!("{:#?}", harness.pods()) };
        assert_ne!(replacement["metadata"]["name"], name);
    }
}

#[test]
fn ignored_pod_is_released_although_no_replacement_is_created() {
    let (mut harness, _) = evicted(false);
    harness.tick(10);
    harness.deliver_events(usize::MAX);
    // The status and the finalizer precede the creation.
    harness.plan(2, usize::MAX);
    assert_eq!(harness.pods(), [] as [Value; 0]);
}
