//! Observes whether restored workloads serve again.

use std::time::{Duration, Instant};

use anyhow::Result;
use plan_core::World;
use plan_core::objects::{is_terminating, name};
use plan_core::pods::{container_statuses, is_running_and_ready};
use plan_core::workload::{Workload, WorkloadRef};
use stead_console::ProgressLine;
use storage_plan::restore::application::rehearsal::has_probe;
use storage_plan::restore::{Rehearsal, lasting_failure};

use crate::session::Session;

const KINDS: [&str; 4] = ["Deployment", "Pod", "ReplicaSet", "StatefulSet"];
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// An application may crash a few times while its database starts.
const MAX_RESTARTS: i32 = 3;

/// The state in which [`wait`] has found the workloads.
pub(super) enum Outcome<'r> {
    /// All are Ready, except for these, which have no replicas.
    Ready { stopped: Vec<WorkloadRef<'r>> },
    /// This one has failed or is late, for this reason.
    NotReady(WorkloadRef<'r>, String),
}

/// Waits until the workloads are Ready, or one has failed.
pub(super) async fn wait<'r>(
    session: &Session,
    workloads: &[WorkloadRef<'r>],
    timeout: Duration,
) -> Result<Outcome<'r>> {
    let started = Instant::now();
    let line = ProgressLine::new(&session.err);
    let mut ready_since = started;
    let mut known_restarts = 0;
    loop {
        let world = session.world(&KINDS).await?;
        let mut existing = Vec::new();
        for &reference in workloads {
            match Workload::find(&world, &session.namespace, reference) {
                Some(workload) if !is_terminating(workload.metadata()) => {
                    existing.push((reference, workload));
                }
                _ => return Ok(Outcome::NotReady(reference, "it was deleted".to_owned())),
            }
        }
        let unready: Vec<_> =
            existing.iter().filter(|(_, workload)| !is_serving(&world, *workload)).collect();
        let is_starting = unready.iter().any(|(_, workload)| failure(&world, *workload).is_none());
        let is_late = started.elapsed() >= timeout;
        // Another workload that is still starting may be the cause of a failure.
        if !is_starting || is_late {
            for (reference, workload) in &unready {
                if let Some(problem) = failure(&world, *workload) {
                    return Ok(Outcome::NotReady(*reference, problem));
                }
            }
        }
        let restarts = existing.iter().map(|(_, workload)| restart_count(&world, *workload)).sum();
        if !unready.is_empty() || restarts != known_restarts {
            ready_since = Instant::now();
            known_restarts = restarts;
        }
        let is_stable = ready_since.elapsed().as_secs() >= Rehearsal::MIN_READY_SECONDS.into();
        match unready.first() {
            Some((reference, _)) if is_late => {
                return Ok(Outcome::NotReady(*reference, format!("timed out after {} s", timeout.as_secs())));
            }
            Some((reference, _)) => line.show(&format!("waiting for {reference} to become Ready")),
            None if is_late || is_stable || existing.iter().all(|(_, workload)| has_probe(*workload)) => {
                existing.retain(|(_, workload)| workload.replicas() == 0);
                return Ok(Outcome::Ready { stopped: existing.iter().map(|(one, _)| *one).collect() });
            }
            None => line.show("checking that the pods without a readiness probe keep running"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Counts the pods, because the workload's status may be older than the restore.
fn is_serving(world: &World, workload: Workload<'_>) -> bool {
    let pods = workload.pods(world);
    let ready = pods.iter().filter(|pod| is_running_and_ready(pod) && !is_terminating(&pod.metadata));
    workload.is_observed() && i64::try_from(ready.count()).is_ok_and(|count| count >= workload.replicas())
}

fn failure(world: &World, workload: Workload<'_>) -> Option<String> {
    let pods = workload.pods(world);
    let mut current = pods.iter().filter(|pod| !is_terminating(&pod.metadata));
    current.find_map(|pod| {
        Some(format!("in pod/{}, {}", name(&pod.metadata), lasting_failure(pod, MAX_RESTARTS)?))
    })
}

fn restart_count(world: &World, workload: Workload<'_>) -> i32 {
    workload.pods(world).into_iter().flat_map(container_statuses).map(|status| status.restart_count).sum()
}
