//! Replacing pods of an earlier template: the old one first, on no more nodes at a time than may be without, or the new
//! one first, on no more nodes at a time than may have two (`rollingUpdate`).

use k8s_openapi::api::core::v1::Pod;

use super::DaemonSetView;
use super::node_state::Eligibility;
use super::revisions::Revision;
use super::steps::PodChanges;
use crate::plan::Plan;

/// Plans the next step of an update. Each node has the pods that it is to have, as far as their number goes.
pub(super) fn do_plan_update(view: &DaemonSetView<'_>, revision: &Revision<'_>, plan: &mut Plan) {
    let nodes = i64::try_from(view.desired_nodes().count()).unwrap_or(i64::MAX);
    let surge = view.max_surge(nodes);
    let steps = if surge > 0 {
        steps_with_surge(view, revision, surge, nodes)
    } else {
        steps_without_surge(view, revision, nodes)
    };
    steps.do_plan(view, revision, plan);
}

/// As many of them as are left of the budget.
fn within_budget<T>(candidates: Vec<T>, budget: i64) -> impl Iterator<Item = T> {
    candidates.into_iter().take(usize::try_from(budget).unwrap_or(0))
}

/// An old pod that is of no use is replaced whatever the budget is, and takes its part of it.
fn steps_without_surge<'w>(view: &DaemonSetView<'w>, revision: &Revision<'_>, nodes: i64) -> PodChanges<'w> {
    let (mut steps, mut candidates, mut unavailable) = (PodChanges::default(), Vec::new(), 0);
    for state in view.nodes.values().filter(|state| state.eligibility != Eligibility::Ineligible) {
        match state.new_and_old_pod(revision) {
            (None, Some(old)) if view.is_available(old) => candidates.push(old),
            (None, Some(old)) => {
                steps.delete.push(old);
                unavailable += 1;
            }
            (Some(new), None) if view.is_available(new) => {}
            // One is on its way, or out of it.
            (None, None) if state.eligibility != Eligibility::ShouldRun => {}
            _ => unavailable += 1,
        }
    }
    steps.delete.extend(within_budget(candidates, view.max_unavailable(nodes) - unavailable));
    steps
}

/// A node whose old pod is of no use gets a new one whatever the budget is. On a node that is to have none any more the
/// old one goes when enough others are available.
fn steps_with_surge<'w>(
    view: &DaemonSetView<'w>,
    revision: &Revision<'_>,
    surge: i64,
    nodes: i64,
) -> PodChanges<'w> {
    let (mut steps, mut candidates, mut to_remove) = (PodChanges::default(), Vec::new(), Vec::new());
    let (mut surge_count, mut available) = (0, 0);
    let is_available = |pod: Option<&Pod>| pod.is_some_and(|pod| view.is_available(pod));
    for (node, state) in view.nodes.iter().filter(|(_, state)| state.eligibility != Eligibility::Ineligible) {
        let (new, old) = state.new_and_old_pod(revision);
        available += i64::from(is_available(old.or(new)));
        match (new, old) {
            (Some(_), Some(_)) => surge_count += 1,
            (None, Some(old)) => {
                match (state.eligibility == Eligibility::ShouldRun, view.is_available(old)) {
                    (true, true) => candidates.push((*node, 0)),
                    (true, false) => steps.create.push((*node, 0)),
                    (false, true) => to_remove.push(old),
                    (false, false) => steps.delete.push(old),
                }
            }
            (_, None) => {}
        }
    }
    steps.create.extend(within_budget(candidates, surge - surge_count));
    steps.delete.extend(within_budget(to_remove, available - nodes));
    steps
}
