//! Finds the pods of a workload's newest revision, and the problems that keep them from running.

use apimachinery::meta::ObjectExt;
use apimachinery::value::items;
use codec::Codec;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use plan_core::objects::{controller_of, is_terminating, name, uid};
use plan_core::pods::{self, container_statuses, is_ready, is_stuck_reason, is_terminal, node_name};
use plan_core::stateful_sets::identity::{REVISION_LABEL, pod_revision, revision_label};
use plan_core::update_hold;

use super::{history, revision_resource};
use crate::error::Error;
use crate::rollout;
use crate::selection::FetchedObject;
use crate::session::Session;

/// A reason why a rollout cannot finish.
pub(super) struct Problem {
    pub(super) id: ProblemId,
    pub(super) message: String,
}

/// Identifies a problem across observations.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ProblemId {
    /// A container waits for its restart.
    Crash(ContainerId),
    /// A container cannot get its image, or cannot be created.
    Start(ContainerId),
    /// The pod with this uid fits no node.
    Unschedulable(String),
    /// The API rejects the pods.
    Rejected,
    /// The pods need a ConfigMap or Secret that does not exist.
    MissingObject,
    /// The update has not begun, and needs the user.
    Held,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ContainerId {
    pub(super) pod: String,
    pod_uid: String,
    pub(super) container: String,
}

/// A workload with the pods of its newest revision.
pub(super) struct NewPods {
    pub(super) workload: FetchedObject,
    /// Empty while the controller has not begun that revision.
    pub(super) pods: Vec<Pod>,
    /// Whether a pod of any revision is terminating.
    has_terminating: bool,
}

impl NewPods {
    /// Reads the workload before its pods, so that they are at least as recent as its status.
    pub(super) async fn fetch(session: &Session, found: &FetchedObject) -> Result<Self, Error> {
        let object = session.api.get(&found.url()).await?;
        let workload = FetchedObject { resource: found.resource.clone(), object };
        let object = &workload.object;
        let selector = crate::pods::selector_of(object).map_or_else(String::new, |labels| labels.to_string());
        let url = session.resource("pods").await?.collection(Some(object.namespace()));
        let list = session.api.get(&url.with("labelSelector", selector)).await?;
        let all = items(&list["items"]).iter().filter_map(|pod| Pod::read(pod.into()).ok());
        let mut pods: Vec<Pod> = all.filter(|pod| !is_terminal(pod)).collect();
        let has_terminating = pods.iter().any(|pod| is_terminating(&pod.metadata));
        let (owner, label) = newest_revision(session, &workload).await?;
        // A paused Deployment records no revision for a new template.
        let has_begun = rollout::is_observed(object) && object["spec"]["paused"] != true;
        pods.retain(|pod| {
            let is_owned = controller_of(&pod.metadata).is_some_and(|controller| controller.uid == owner);
            let is_new = is_owned && label.as_ref().is_none_or(|label| pod_revision(pod) == label);
            has_begun && is_new && !is_terminating(&pod.metadata)
        });
        Ok(Self { workload, pods, has_terminating })
    }

    /// Describes the permissions that [`Self::fetch`] needs beyond those on the workload.
    pub(super) fn permissions(found: &FetchedObject) -> String {
        let revisions = match &*found.resource.kind {
            "StatefulSet" => String::new(),
            kind => format!(" and {}", revision_resource(kind)),
        };
        let namespace = found.object.namespace();
        format!(
            "permission to list pods{revisions} in namespace {namespace}, which the role stead:deploy has"
        )
    }

    /// Returns the problems that the pods and the workload's conditions report now.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let object = &self.workload.object;
        let containers = self.pods.iter().flat_map(|pod| container_statuses(pod).map(move |one| (pod, one)));
        let mut problems: Vec<_> = containers.filter_map(|(pod, one)| container_problem(pod, one)).collect();
        if !self.may_free_capacity() {
            problems.extend(self.pods.iter().filter_map(scheduling_problem));
            problems.extend(rollout::rejection(object).map(|message| Problem {
                id: ProblemId::Rejected,
                message: format!("its pods cannot be created: {message}"),
            }));
        }
        if let Some(hold) = rollout::condition(object, update_hold::HELD)
            && hold["reason"].as_str().is_some_and(update_hold::is_blocked)
        {
            let message = hold["message"].as_str().unwrap_or_default().to_owned();
            problems.push(Problem { id: ProblemId::Held, message });
        }
        problems
    }

    /// Returns whether a pod is stopping or starting. After that, another one may fit into the nodes and quotas.
    fn may_free_capacity(&self) -> bool {
        let count = |field: &str| self.workload.object["status"][field].as_i64().unwrap_or_default();
        let is_starting = |pod: &Pod| node_name(pod).is_some() && !is_ready(pod);
        self.has_terminating
            || self.pods.iter().any(is_starting)
            || count("readyReplicas") > count("availableReplicas")
    }
}

/// Returns the uid of the new pods' controller, and their revision label if that also controls older pods.
async fn newest_revision(
    session: &Session,
    workload: &FetchedObject,
) -> Result<(String, Option<String>), Error> {
    let (object, kind) = (&workload.object, &*workload.resource.kind);
    if kind == "StatefulSet" {
        let revision = object["status"]["updateRevision"].as_str().unwrap_or_default();
        return Ok((object.uid().to_owned(), Some(revision_label(revision).to_owned())));
    }
    let newest = history(session, workload).await?.pop().unwrap_or_default();
    Ok(match kind {
        "Deployment" => (newest.uid().to_owned(), None),
        _ => (object.uid().to_owned(), Some(newest.label(REVISION_LABEL).unwrap_or_default().to_owned())),
    })
}

fn container_problem(pod: &Pod, status: &ContainerStatus) -> Option<Problem> {
    let waiting = status.state.as_ref()?.waiting.as_ref()?;
    let reason = waiting.reason.as_deref().filter(|reason| is_stuck_reason(reason))?;
    let id = ContainerId {
        pod: name(&pod.metadata).to_owned(),
        pod_uid: uid(&pod.metadata).to_owned(),
        container: status.name.clone(),
    };
    let subject = format!("container {} of pod/{}", id.container, id.pod);
    if reason != "CrashLoopBackOff" {
        let message = format!("{subject} cannot start: {}", waiting.message.as_deref().unwrap_or(reason));
        return Some(Problem { id: ProblemId::Start(id), message });
    }
    let exit = status.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let exit = exit.map_or_else(String::new, |exit| {
        format!(" ({}, exit code {})", exit.reason.as_deref().unwrap_or("Error"), exit.exit_code)
    });
    Some(Problem { id: ProblemId::Crash(id), message: format!("{subject} keeps crashing{exit}") })
}

fn scheduling_problem(pod: &Pod) -> Option<Problem> {
    let scheduled = pods::condition(pod, "PodScheduled")?;
    let cause = scheduled.message.as_deref().unwrap_or_default();
    (scheduled.reason.as_deref() == Some("Unschedulable")).then(|| Problem {
        id: ProblemId::Unschedulable(uid(&pod.metadata).to_owned()),
        message: format!("pod/{} fits no node: {cause}", name(&pod.metadata)),
    })
}
