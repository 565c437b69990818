//! The StatefulSet controller: identity, storage, ordering, updates and revisions (`pkg/controller/statefulset`).
//!
//! [`plan_set`] runs these steps: adoption, revisions, scale-up in ascending order, scale-down in descending order,
//! rolling update, history truncation and status. Each step adds actions and wait reasons to the plan. Work that
//! depends on an API response is left to the next plan.

mod conditions;
mod expansion;
mod member;
pub(crate) mod pods;
pub mod reasons;
mod revisions;
mod rolling_update;
mod scale;
mod snapshot;
mod status;
mod storage;

use apimachinery::annotations::PAUSED;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use plan_core::cause::{HoldWait, RolloutWait};
use plan_core::objects::{annotation, controller_of, is_terminating, name};
use plan_core::plan::deletion_requested_at;
use plan_core::pods::{stuck_reason, unready_since, unschedulable_grace_remaining};
use plan_core::stateful_sets::identity::{pod_name, revision_label};
use plan_core::stateful_sets::ordinals::Ordinals;
use plan_core::update_hold::{self, PendingUpdate};
use plan_core::workload::{Workload, stateful_sets_for_claim};
use plan_core::{Key, KindName, Object, Plan, Planner, RejectedWrite, World, stateful_sets};

use crate::check;
use crate::conditions::requeue_for_deadline;
use crate::controller_ref::{adopt, release};
use member::Member;
use revisions::Revisions;
use snapshot::Snapshot;

/// The StatefulSet controller.
pub struct StatefulSetPlanner;

impl Planner for StatefulSetPlanner {
    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:statefulset-controller"
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[("apps/v1", "StatefulSet"), ("apps/v1", "ControllerRevision")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let meta = object.metadata();
        let ns = plan_core::objects::namespace(meta);
        let owner = controller_of(meta).filter(|o| o.kind == "StatefulSet").map(|o| Key::new(ns, &o.name));
        match object {
            Object::StatefulSet(set) => vec![Key::from_meta(&set.metadata)],
            Object::Pod(_) => {
                let mut keys: Vec<Key> = owner.into_iter().collect();
                keys.extend(snapshot::set_of_pod_name(ns, name(meta)).filter(|key| !keys.contains(key)));
                keys.retain(|key| world.stateful_sets.get(&key.namespace, &key.name).is_some());
                keys
            }
            Object::PersistentVolumeClaim(_) => stateful_sets_for_claim(world, ns, name(meta)),
            Object::StorageClass(_) => {
                let with_claims =
                    world.stateful_sets.iter().filter(|set| !stateful_sets::claim_templates(set).is_empty());
                with_claims.map(|set| Key::from_meta(&set.metadata)).collect()
            }
            Object::ControllerRevision(_) => owner.into_iter().collect(),
            Object::Namespace(_) => {
                world.stateful_sets.in_namespace(name(meta)).map(|s| Key::from_meta(&s.metadata)).collect()
            }
            _ => update_hold::keys(world, object, "StatefulSet"),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let Some(snapshot) = Snapshot::for_key(world, key) else { return Plan::default() };
        let plan = plan_set(world, &snapshot, None, now);
        debug_assert_eq!(check::violations(world, key, &plan, now), Vec::<String>::new());
        plan
    }

    /// Plans only the status update, which the failed write may have prevented, and includes the API error.
    fn plan_after_rejection(
        &self,
        rejection: &RejectedWrite,
        world: &World,
        key: &Key,
        now: Timestamp,
    ) -> Plan {
        let Some(snapshot) = Snapshot::for_key(world, key) else { return Plan::default() };
        plan_set(world, &snapshot, Some(rejection), now).into_status()
    }

    fn violations(&self, world: &World, key: &Key, plan: &Plan, now: Timestamp) -> Vec<String> {
        check::violations(world, key, plan, now)
    }
}

/// An ordinal and its current pod, if any.
struct Replica<'w> {
    set: &'w StatefulSet,
    ordinal: i64,
    pod: Option<Member<'w>>,
}

impl Replica<'_> {
    /// Returns the replica's pod name.
    fn name(&self) -> String {
        pod_name(self.set, self.ordinal)
    }
}

/// A snapshot with its pods split into desired and condemned replicas.
struct SetView<'s, 'w> {
    snapshot: &'s Snapshot<'w>,
    revisions: &'s Revisions<'w>,
    now: Timestamp,
    min_ready_seconds: i32,
    /// The pods that the StatefulSet controls, in ascending ordinal order.
    members: Vec<Member<'w>>,
    /// The desired ordinals.
    ordinals: Ordinals,
    /// The desired replicas in ascending order: all that have a pod, and the first [`scale::MAX_BURST`] that do not.
    replicas: Vec<Replica<'w>>,
    /// Owned pods outside the desired ordinals, in descending order.
    condemned: Vec<Replica<'w>>,
}

/// Reconciles a StatefulSet. `rejection` is the API error from the previous plan, if any.
fn plan_set(
    world: &World,
    snapshot: &Snapshot<'_>,
    rejection: Option<&RejectedWrite>,
    now: Timestamp,
) -> Plan {
    let mut plan = Plan::default();
    if !snapshot.is_terminating && do_plan_adoption(snapshot, &mut plan) {
        return plan;
    }
    let mut revisions = revisions::do_plan_revisions(snapshot, &mut plan);
    if let Some(update) = PendingUpdate::held(world, Workload::StatefulSet(snapshot.set)) {
        revisions.hold_at(snapshot, name(update.active.metadata));
        update.report(world, now, &mut plan);
    }
    let view = SetView::new(snapshot, &revisions, now);
    if snapshot.is_terminating {
        plan.wait(snapshot.set, snapshot.set, reasons::BEING_DELETED, HoldWait::DeletingStatefulSet);
    } else {
        scale::do_plan_retention(&view, &mut plan);
        let complete = scale::do_plan_replicas(&view, &mut plan);
        if complete {
            scale::do_plan_condemned(&view, &mut plan);
        } else {
            view.wait_for_survivors(&mut plan);
        }
        rolling_update::do_plan_update(&view, &mut plan);
        expansion::do_plan_expansion(&view, world, &mut plan);
        revisions::do_plan_history(snapshot, &revisions, &mut plan);
    }
    status::do_plan_status(&view, rejection, &mut plan);
    view.requeue_for_pods(&mut plan);
    requeue_for_deadline(now, &mut plan);
    // A pod depends on its revision and, with OrderedReady, on its PVCs. Otherwise one failed action need not stop the
    // rest.
    plan.independent =
        !revisions.is_new && (!view.is_ordered() || stateful_sets::claim_templates(snapshot.set).is_empty());
    // As upstream, a Parallel set scales down in no particular order.
    plan.concurrent_deletions = !view.is_ordered() && view.condemned.len() > 1;
    plan
}

/// Records that the StatefulSet has been waiting for a pod since the pod became unready or began terminating.
fn wait_for_pod(set: &StatefulSet, pod: &Pod, reason: &'static str, cause: RolloutWait, plan: &mut Plan) {
    let since = deletion_requested_at(&pod.metadata).or_else(|| unready_since(pod));
    plan.wait_since(since, set, pod, reason, cause);
}

/// Adopts orphans and releases pods that no longer match (`PodControllerRefManager`). Returns `true` if planning must
/// restart after these writes.
fn do_plan_adoption(snapshot: &Snapshot<'_>, plan: &mut Plan) -> bool {
    let set = snapshot.set;
    let to_release = snapshot.pods_to_release.iter().filter(|pod| !is_terminating(&pod.metadata));
    plan.actions.extend(to_release.map(|pod| release(set, *pod)));
    plan.actions.extend(snapshot.orphans.iter().map(|orphan| adopt(set, *orphan)));
    plan.actions.extend(snapshot.orphan_revisions.iter().map(|orphan| adopt(set, *orphan)));
    plan.independent = true;
    !plan.actions.is_empty()
}

impl<'s, 'w> SetView<'s, 'w> {
    fn new(snapshot: &'s Snapshot<'w>, revisions: &'s Revisions<'w>, now: Timestamp) -> Self {
        let set: &'w StatefulSet = snapshot.set;
        let ordinals = Ordinals::for_set(set);
        let min_ready_seconds = set.spec.as_ref().and_then(|spec| spec.min_ready_seconds).unwrap_or(0);
        let update_revision = revision_label(revisions.update_name());
        let members: Vec<Member<'w>> = snapshot
            .pods
            .iter()
            .map(|pod| Member::new(pod, update_revision, min_ready_seconds, now))
            .collect();
        let (mut replicas, mut condemned) = (Vec::with_capacity(members.len()), Vec::new());
        for member in &members {
            let bucket = if ordinals.contains(member.ordinal) { &mut replicas } else { &mut condemned };
            bucket.push(Replica { set, ordinal: member.ordinal, pod: Some(*member) });
        }
        let has_pod =
            |ordinal: &i64| replicas.binary_search_by_key(ordinal, |replica| replica.ordinal).is_ok();
        // `replicas` contains only desired ordinals, so the difference is the number of missing pods.
        let missing = usize::try_from(ordinals.count()).unwrap_or(usize::MAX) - replicas.len();
        let missing: Vec<i64> =
            ordinals.iter().filter(|o| !has_pod(o)).take(missing.min(scale::MAX_BURST)).collect();
        replicas.extend(missing.into_iter().map(|ordinal| Replica { set, ordinal, pod: None }));
        // The list consists of two sorted runs, which the stable sort detects and merges.
        replicas.sort_by_key(|replica| replica.ordinal);
        condemned.reverse();
        Self { snapshot, revisions, now, min_ready_seconds, members, ordinals, replicas, condemned }
    }

    /// Returns the number of desired replicas before this ordinal.
    fn rank(&self, ordinal: i64) -> i64 {
        self.ordinals.rank(ordinal).unwrap_or(i64::MAX)
    }

    fn is_paused(&self) -> bool {
        annotation(&self.snapshot.set.metadata, PAUSED) == Some("true")
    }

    fn is_ordered(&self) -> bool {
        let spec = self.snapshot.set.spec.as_ref();
        spec.and_then(|spec| spec.pod_management_policy.as_deref()) != Some("Parallel")
    }

    fn is_rolling_update(&self) -> bool {
        let strategy = self.snapshot.set.spec.as_ref().and_then(|spec| spec.update_strategy.as_ref());
        strategy.and_then(|s| s.type_.as_deref()) != Some("OnDelete")
    }

    /// Returns the partition, or `None` if the spec has no `rollingUpdate` section.
    fn partition(&self) -> Option<i64> {
        let strategy = self.snapshot.set.spec.as_ref()?.update_strategy.as_ref()?;
        Some(strategy.rolling_update.as_ref()?.partition.unwrap_or(0).max(0).into())
    }

    /// Returns whether an update may use its `maxUnavailable` budget. With OrderedReady, every replica must exist (the
    /// budget accounts for unavailable ones) and no scale-down may be pending.
    fn has_scaled(&self) -> bool {
        let all_exist = self.replicas.iter().all(|replica| replica.pod.is_some());
        !self.is_ordered() || (all_exist && self.condemned.is_empty())
    }

    /// Returns whether a condemned pod can be deleted now. Available, terminal and stuck pods always can. Any other pod
    /// must be the unhealthy pod with the lowest ordinal. (Upstream deadlocks when two pods have failed.)
    fn can_delete_condemned(&self, pod: &Member<'_>) -> bool {
        if pod.is_terminal || stuck_reason(pod, self.now).is_some() {
            return true;
        }
        let all = self.replicas.iter().chain(self.condemned.iter().rev());
        let first_unhealthy = all.filter_map(|replica| replica.pod).find(|pod| !pod.is_healthy());
        pod.is_available() || first_unhealthy.is_some_and(|first| first.ordinal == pod.ordinal)
    }

    /// With OrderedReady, returns the name of the first missing pod after `index`.
    fn next_missing_pod(&self, index: usize) -> Option<String> {
        let mut after = self.replicas.iter().skip(index + 1);
        if self.is_ordered() { after.find(|replica| replica.pod.is_none()).map(Replica::name) } else { None }
    }

    /// With OrderedReady, reports that a scale-down is waiting for the remaining pods to become available.
    fn wait_for_survivors(&self, plan: &mut Plan) {
        let Some(condemned) = self.condemned.first() else { return };
        let unhealthy = self.replicas.iter().find_map(|r| r.pod.filter(|pod| !pod.is_available()));
        if let Some(pod) = unhealthy {
            let cause = RolloutWait::SurvivorUnavailable { pod: condemned.name() };
            wait_for_pod(self.snapshot.set, &pod, reasons::SURVIVOR_UNHEALTHY, cause, plan);
        }
    }

    /// Requeues for the time at which a pod becomes available or counts as stuck, because no event signals that.
    fn requeue_for_pods(&self, plan: &mut Plan) {
        for pod in &self.members {
            // A Ready pod is already scheduled.
            let until_stuck =
                if pod.is_running_and_ready { None } else { unschedulable_grace_remaining(pod, self.now) };
            let delays = pod.available_in.into_iter().chain(until_stuck);
            delays.filter(SignedDuration::is_positive).for_each(|delay| plan.requeue(delay));
        }
    }
}
