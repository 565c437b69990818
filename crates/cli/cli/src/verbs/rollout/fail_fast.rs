//! `rollout status --fail-fast`: fails once a problem of the new pods has lasted.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use k8s_openapi::api::core::v1::Pod;
use plan_core::objects::{name, namespace};
use plan_core::pods::{self, container_statuses};
use plan_core::references;
use tokio::time::Instant;

use super::new_pods::{ContainerId, NewPods, Problem, ProblemId};
use crate::error::Error;
use crate::output::escape_terminal;
use crate::rollout;
use crate::selection::FetchedObject;
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long containers without a readiness probe must keep running. They are Ready even just before a crash.
const STABLE_TIME: Duration = Duration::from_secs(10);
const LOG_LINES: &str = "20";
const LOG_TIMEOUT: Duration = Duration::from_secs(10);

/// The times since which the command has seen each state. The client's clock may differ from the cluster's, so the
/// times in objects are not used.
#[derive(Default)]
struct Timers {
    problems: BTreeMap<ProblemId, Instant>,
    /// The number of restarts of a finished rollout, and the time since which it is unchanged.
    finished: Option<(i32, Instant)>,
}

impl Timers {
    /// Records the current problems, and returns one that was first seen at least `limit` ago.
    fn lasting(&mut self, current: Vec<Problem>, limit: Duration, now: Instant) -> Option<Problem> {
        // A container runs or pulls between its failures, which is no recovery.
        self.problems.retain(|id, _| {
            matches!(id, ProblemId::Crash(_) | ProblemId::Start(_)) || current.iter().any(|one| one.id == *id)
        });
        current
            .into_iter()
            .find(|problem| now - *self.problems.entry(problem.id.clone()).or_insert(now) >= limit)
    }

    /// Returns how long the rollout has been finished without a restart. `restarts` is `None` if it is unfinished.
    fn stable_for(&mut self, restarts: Option<i32>, now: Instant) -> Option<Duration> {
        if self.finished.map(|(known, _)| known) != restarts {
            self.finished = restarts.map(|count| (count, now));
        }
        self.finished.map(|(_, since)| now - since)
    }
}

/// Waits until the rollout has finished, and prints its last message.
pub(super) async fn wait(session: &Session, found: &FetchedObject, limit: Duration) -> Result<(), Error> {
    let mut timers = Timers::default();
    let mut has_references = false;
    loop {
        let new = NewPods::fetch(session, found).await.map_err(|error| match error.is_forbidden() {
            true => Error::plain(format!("--fail-fast needs {}", NewPods::permissions(found))),
            false => error,
        })?;
        let progress = rollout::progress(&found.resource.kind, &new.workload.object)?;
        let mut problems = new.problems();
        if !has_references && let Some(pod) = new.pods.iter().find(|pod| pods::phase(pod) == "Pending") {
            let missing = missing_object(session, pod).await?;
            has_references = missing.is_none();
            problems.extend(missing);
        }
        // The workload's status may lag behind its pods.
        let is_finished = progress.done && new.pods.iter().all(pods::is_ready);
        let restarts = new.pods.iter().flat_map(container_statuses).map(|status| status.restart_count).sum();
        let mut containers = new.pods.iter().flat_map(pods::long_running_containers);
        let has_probes = containers.all(|container| container.readiness_probe.is_some());
        let now = Instant::now();
        let stable_for = timers.stable_for(is_finished.then_some(restarts), now);
        if stable_for.is_some_and(|time| has_probes || time >= STABLE_TIME.min(limit)) {
            return session.println(progress.text);
        }
        if let Some(problem) = timers.lasting(problems, limit, now) {
            return Err(failure(session, found, &problem).await);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Finds a missing ConfigMap or Secret, because a pod's status does not report those of volumes.
async fn missing_object(session: &Session, pod: &Pod) -> Result<Option<Problem>, Error> {
    for (kind, object, _) in pod.spec.iter().flat_map(references::required) {
        let resource = kind.to_lowercase();
        let url = session.resource(&resource).await?.url(namespace(&pod.metadata), object);
        match session.api.get(&url).await {
            Err(error) if error.is_not_found() => {
                let message =
                    format!("pod/{} needs {resource}/{object}, which does not exist", name(&pod.metadata));
                return Ok(Some(Problem { id: ProblemId::MissingObject, message }));
            }
            Err(error) if !error.is_forbidden() => return Err(error),
            _ => {}
        }
    }
    Ok(None)
}

async fn failure(session: &Session, found: &FetchedObject, problem: &Problem) -> Error {
    let (kind, object) = (&found.resource.kind, &found.object);
    let cause = session.flags.add_to(&rollout::with_hint(kind, object, &problem.message));
    let mut message = format!("the rollout of {}/{} has failed: {cause}", kind.to_lowercase(), object.name());
    if let ProblemId::Crash(container) = &problem.id {
        let log = tokio::time::timeout(LOG_TIMEOUT, last_log(session, object.namespace(), container)).await;
        message += &match log {
            Ok(Ok(log)) if log.trim().is_empty() => String::new(),
            Ok(Ok(log)) => {
                format!("\nThe last lines of its log:\n  {}", log.trim_end().replace('\n', "\n  "))
            }
            Ok(Err(error)) => format!("\nIts log cannot be read: {error}"),
            Err(_) => "\nIts log cannot be read: the node does not respond".to_owned(),
        };
    }
    Error::plain(escape_terminal(&message))
}

async fn last_log(session: &Session, namespace: &str, id: &ContainerId) -> Result<String, Error> {
    let url = session.resource("pods").await?.subresource_url(namespace, &id.pod, "log");
    let url = url.with("container", &id.container).flag("previous", true).with("tailLines", LOG_LINES);
    session.api.get_text(&url).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first of the seconds at which a problem has lasted for 45 s. It is absent where marked `false`.
    fn failure_time(id: &ProblemId, observations: &[(u64, bool)]) -> Option<u64> {
        let (mut timers, start) = (Timers::default(), Instant::now());
        let fails = |(second, is_present): &&(u64, bool)| {
            let current = is_present.then(|| Problem { id: id.clone(), message: String::new() });
            let now = start + Duration::from_secs(*second);
            timers.lasting(Vec::from_iter(current), Duration::from_secs(45), now).is_some()
        };
        observations.iter().find(fails).map(|(second, _)| *second)
    }

    #[test]
    fn only_a_problem_that_lasts_fails() {
        let crash = ProblemId::Crash(ContainerId::default());
        let recurring = [(0, true), (10, false), (11, true), (44, true), (45, true), (56, true)];
        assert_eq!(failure_time(&crash, &recurring), Some(45));
        assert_eq!(failure_time(&ProblemId::Rejected, &recurring), Some(56));
        assert_eq!(failure_time(&crash, &[(0, true), (29, true), (30, false), (600, false)]), None);
        assert_eq!(failure_time(&crash, &[(0, false), (600, true), (610, false)]), None);
    }

    #[test]
    fn restart_or_unready_pod_resets_the_stable_time() {
        let (mut timers, start) = (Timers::default(), Instant::now());
        let observations = [(0, Some(0)), (5, Some(0)), (6, Some(1)), (8, None), (9, Some(1)), (19, Some(1))];
        let times = observations.map(|(second, restarts)| {
            timers.stable_for(restarts, start + Duration::from_secs(second)).map(|time| time.as_secs())
        });
        assert_eq!(times, [Some(0), Some(5), Some(0), None, Some(0), Some(10)]);
    }
}
