//! Checks a BackupRepository that is new, has changed, failed to open, or is due for its daily check.

use jiff::{SignedDuration, Timestamp};
use plan_core::{Plan, World};

use super::{Failure, Next, Operation};
use crate::backup::{BackupRepository, SYSTEM_NAMESPACE};

/// The interval at which a repository that failed to open is tried again.
const RECHECK_INTERVAL: SignedDuration = SignedDuration::from_secs(60);

/// An attempt to open a repository with one version of its settings, and to find its backups. It records the result in
/// the status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    generation: Option<i64>,
    secret_version: Option<String>,
}

fn check(repository: &BackupRepository, world: &World) -> Check {
    let secret = world.secrets.get(SYSTEM_NAMESPACE, &repository.spec.secret_name);
    let secret_version = secret.and_then(|secret| secret.metadata.resource_version.clone());
    Check { generation: repository.metadata.generation, secret_version }
}

impl Operation for BackupRepository {
    type Step = Check;

    fn has_work(&self) -> bool {
        self.status.observed_generation != self.metadata.generation
            || !self.status.reason.is_empty()
            || self.status.check_requested
    }

    fn next_step(&self, world: &World, _now: Timestamp) -> Next<Check> {
        Next::Run(check(self, world))
    }

    fn after_failure(&self, _world: &World, _failure: &Failure, _now: Timestamp) -> Plan {
        Plan { requeue_after: Some(RECHECK_INTERVAL), ..Plan::default() }
    }

    fn ends_delay(&self, world: &World, step: &Check) -> bool {
        self.status.observed_generation.is_none() || check(self, world) != *step
    }
}
