//! Jobs: every state that a job of up to two completions can come into.
//!
//! What may happen: a pod succeeds, fails, is deleted before or after that, and ends; time passes; somebody suspends
//! the job and lets it go on. What is bounded: how many pods succeed and fail, by the job itself; how often it is
//! suspended; a pause after a failure is over at once or not yet. Beside the state that the planner sees stands what
//! really happened: how many pods have ever succeeded, so that no run is one too many, whatever the status says.

mod model;
mod rules;
mod state;

use serde_json::{Value, json};

use crate::explore;
use model::JobModel;

/// What does not change in a search, and what may happen in it.
#[derive(Clone, Copy, Debug)]
struct Config {
    /// What the test is called.
    name: &'static str,
    completions: Option<usize>,
    parallelism: usize,
    indexed: bool,
    /// After how many failures the job fails.
    backoff_limit: usize,
    backoff_limit_per_index: Option<usize>,
    /// Whether a pod that is being deleted is replaced at once, or when it has ended.
    replaces_at_once: bool,
    /// Whether pods fail.
    failures: bool,
    /// Whether somebody deletes pods.
    deletions: bool,
    /// How often somebody suspends the job, to let it go on later.
    suspensions: u8,
}

const JOB: Config = Config {
    name: "",
    completions: Some(2),
    parallelism: 2,
    indexed: false,
    backoff_limit: 1,
    backoff_limit_per_index: None,
    replaces_at_once: true,
    failures: false,
    deletions: false,
    suspensions: 0,
};

const INDEXED: Config = Config { indexed: true, ..JOB };

impl Config {
    fn spec(&self) -> Value {
        json!({"completions": self.completions, "parallelism": self.parallelism, "backoffLimit": self.backoff_limit,
            "backoffLimitPerIndex": self.backoff_limit_per_index,
            "completionMode": if self.indexed { "Indexed" } else { "NonIndexed" },
            "podReplacementPolicy": if self.replaces_at_once { "TerminatingOrFailed" } else { "Failed" },
            "selector": {"matchLabels": {"job": "import"}},
            "template": {"metadata": {"labels": {"job": "import"}},
                "spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "import:1"}]}}})
    }
}

/// A test for each configuration: its name, what differs from the base, and how many states there are at least.
macro_rules! searches {
    ($($test:ident: $base:ident { $($change:tt)* } at least $states:literal;)*) => {
        $(
            #[test]
            fn $test() {
                explore(JobModel::new(Config { name: stringify!($test), $($change)* ..$base }), $states);
            }
        )*
    };
}

searches! {
    jobs_whose_pods_fail: JOB { failures: true, } at least 100;
    jobs_whose_pods_are_deleted: JOB { deletions: true, } at least 100;
    jobs_that_run_one_pod_after_the_other: JOB { parallelism: 1, failures: true, deletions: true, } at least 100;
    jobs_that_are_suspended: JOB { suspensions: 1, } at least 50;
    jobs_that_wait_for_the_end_of_deleted_pods: JOB { replaces_at_once: false, deletions: true, } at least 100;
    jobs_without_a_number_of_completions: JOB { completions: None, failures: true, } at least 50;
    indexed_jobs_whose_pods_fail_and_are_deleted: INDEXED {
        failures: true, deletions: true, backoff_limit: 0,
    } at least 100;
    indexed_jobs_that_are_suspended: INDEXED { suspensions: 1, } at least 50;
    indexed_jobs_with_a_limit_for_each_index: INDEXED {
        failures: true, backoff_limit: 100, backoff_limit_per_index: Some(1),
    } at least 100;
}
