//! The two plans that `stead takeover` presents: before it declares the lost nodes off, and before it promotes.

use std::collections::BTreeSet;

use jiff::Timestamp;
use plan_core::World;
use plan_core::nodes::{is_out_of_service, is_ready, is_silent, workload_nodes};
use plan_core::objects::name;
use stead_api::change::{ChangePlan, Hazard};

use super::{Decision, Group, Refusal, Trigger, decide};
use crate::backup::missed::{self, Verdict};
use crate::standby::describe_age;

/// The user's request.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The nodes that are powered off.
    pub lost: BTreeSet<String>,
    /// The other nodes whose copies the user gives up if they do not report them.
    pub without_nodes: BTreeSet<String>,
    /// Whether the user accepts a survivor that was down while the lost nodes ran.
    pub accepts_outdated: bool,
}

/// The outcome for the volumes of the lost nodes.
#[derive(Default)]
pub struct Promotions<'w> {
    /// The groups to promote.
    pub groups: Vec<Group<'w>>,
    /// A message for each group that should be promoted, but cannot be.
    pub failures: Vec<String>,
    /// The same, for the user.
    pub plan: ChangePlan,
}

/// Returns the hazard of continuing without the copies of a node.
pub fn unheard_node(node: &str, message: String) -> Hazard {
    Hazard::new("UnheardNode", message)
        .with_choice(&[node], format!("declares {node} lost too, if it is powered off"))
        .with_choice(&["--without-node", node], "continues with the other nodes' copies")
}

impl Request {
    /// Returns the first plan, for a survivor that `is_outdated` if it has not reached the others since it started.
    pub fn plan_start(&self, is_outdated: bool) -> ChangePlan {
        let mut plan = ChangePlan::default();
        for node in &self.lost {
            let change = "is declared off; its volumes lose the writes since their last standby sync";
            plan.add_effect(format!("node/{node}"), change);
        }
        if is_outdated && !self.accepts_outdated {
            let lost = Vec::from_iter(self.lost.iter().map(String::as_str)).join(" and ");
            let message = format!(
                "this server has not reached {lost} since it started, so it lacks everything that was written there \
                 while it was down: if you can, start {lost} instead"
            );
            let result = "continues with this server's data, and with any newer backups";
            plan.hazards
                .push(Hazard::new("OutdatedServer", message).with_choice(&["--accept-outdated"], result));
        }
        plan
    }

    /// Decides on each group with volumes on a lost node.
    pub fn plan_promotions<'w>(&self, world: &'w World, now: Timestamp) -> Promotions<'w> {
        let mut promotions = Promotions::default();
        for group in Group::all_on(world, &self.lost) {
            promotions.add(world, group, now);
        }
        if promotions.groups.is_empty() {
            return promotions;
        }
        // The survivor's state may lack a move or a promotion to such a node.
        let unheard = workload_nodes(world)
            .filter(|node| (!is_ready(node) || is_silent(node)) && !is_out_of_service(node))
            .map(|node| name(&node.metadata))
            .filter(|node| !self.lost.contains(*node) && !self.without_nodes.contains(*node));
        for node in unheard {
            let message =
                format!("node {node} does not respond, and may have newer copies: if you can, start it");
            promotions.plan.hazards.push(unheard_node(node, message));
        }
        promotions
    }
}

impl<'w> Promotions<'w> {
    fn add(&mut self, world: &'w World, group: Group<'w>, now: Timestamp) {
        let Group { namespace, claim, source, unit } = &group;
        let describe = |claim: &str| format!("pvc/{claim} in namespace {namespace}");
        let subject = describe(claim);
        let first_claim = unit.volumes[claim].0;
        match decide(world, &group, Trigger::Takeover, now) {
            Decision::Promote { .. } if missed::is_uncompared(first_claim) => {}
            Decision::AwaitNodes => self.failures.push(format!(
                "cannot promote {subject}: the nodes have not confirmed where its newest copy is; see `stead why \
                 pvc/{claim} -n {namespace}`, and run this command again"
            )),
            Decision::Promote { synced, obstacle: None, .. } => {
                let change = match missed::verdict(first_claim) {
                    None => format!("continues from a standby copy that is {}", describe_age(synced, now)),
                    Some(Verdict::Newer { backup, .. }) => {
                        format!("continues from backup {}, which is newer than its standby copy", backup.id)
                    }
                    Some(Verdict::Diverged(_)) => "has a standby copy and a backup that have diverged".to_owned(),
                };
                for claim in unit.volumes.keys() {
                    self.plan.add_effect(describe(claim), &change);
                }
                self.groups.push(group);
            }
            Decision::Promote { node, obstacle: Some(obstacle), .. } => {
                let problem = format!("its pod cannot run on node {node}: {obstacle}");
                self.failures
                    .push(format!("cannot promote {subject}: {problem}; correct that, and run this command again"));
                self.plan.add_effect(subject, format!("stays on node {source}: {problem}"));
            }
            Decision::Refuse(Refusal::NoCopy(lacking)) if lacking == *claim => {
                self.plan.add_effect(subject, format!("stays on node {source}: it has no standby copy"));
            }
            Decision::Refuse(Refusal::NoCopy(lacking)) => {
                let change = format!("stays on node {source}: pvc/{lacking} of the same pod has no standby copy");
                self.plan.add_effect(subject, change);
            }
            Decision::Refuse(Refusal::Replicated(reason)) => {
                self.plan.add_effect(subject, format!("stays on node {source} unless you promote it yourself; {reason}"));
            }
            Decision::Keep | Decision::StopPods { .. } | Decision::Refuse(_) => {
                self.failures.push(format!("cannot promote {subject}: node {source} has returned"));
            }
        }
    }
}
