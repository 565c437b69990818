//! Runs the steps of `stead takeover` on the server that does not lead.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use jiff::Timestamp;
use plan_core::World;
use plan_core::nodes::is_ready;
use plan_core::objects::name;
use serde_json::json;
use storage_plan::failover::{Decision, Group, Trigger, decide};

use super::{Operator, SETTLE_TIMEOUT};
use crate::script::{Bug, NODES, Set};
use crate::site::Site;

impl Operator {
    pub(super) async fn take_over(&mut self) -> Result<()> {
        let former = self.site.leader();
        let survivor = self.site.follower();
        let is_lost = |node: &&str| *node == former || (*node != survivor && self.site.agent(node).is_none());
        let lost: BTreeSet<String> = NODES.into_iter().filter(is_lost).map(str::to_owned).collect();
        lost.iter().for_each(|node| self.fail(node, Site::power_off));
        self.reset(survivor, &lost).await?;

        let has_noticed = |world: &World| {
            world.nodes.iter().all(|node| is_ready(node) != lost.contains(name(&node.metadata)))
        };
        self.wait_for_world(has_noticed).await;
        self.declare_off().await?;
        let is_surveyed = |world: &World| {
            let mut decisions = decisions(world, &lost).into_iter();
            !decisions.any(|(_, decision)| matches!(decision, Decision::Keep | Decision::AwaitNodes))
        };
        // A move from a lost node ends first.
        self.wait_for_world(is_surveyed).await;
        let world = World::clone(&self.cache().await.world());
        for (set, decision) in decisions(&world, &lost) {
            self.sim.report().trace(&format!("  {set:?}: {decision:?}"));
            ensure!(decision != Decision::AwaitNodes || self.has_lost_node(&lost), "the survey does not end");
            if matches!(decision, Decision::Promote { obstacle: None, .. }) {
                self.start_move(set, json!({"promote": true})).await?;
            }
        }
        Ok(())
    }

    /// Returns whether a fault has stopped another node since the takeover began.
    fn has_lost_node(&self, lost: &BTreeSet<String>) -> bool {
        NODES.into_iter().any(|node| !lost.contains(node) && self.site.agent(node).is_none())
    }

    async fn reset(&mut self, survivor: &str, lost: &BTreeSet<String>) -> Result<()> {
        let copy = {
            let mut server = self.site.server();
            let current = server.read_state();
            server.leader = 1 - server.leader;
            // The former leader keeps its state until it rejoins.
            server.outdated.replace(current.clone()).unwrap_or(current)
        };
        // The state may lack these operations.
        self.pending.clear();
        let running = NODES.into_iter().filter(|node| !lost.contains(*node)).map(str::to_owned).collect();
        let mut values = cluster::state::recovery::taken_over(copy, survivor, &running, Timestamp::now());
        if self.sim.bug == Some(Bug::TakeoverTrustsItsState) {
            for (_, value) in &mut values {
                *value = String::from_utf8_lossy(value)
                    .replace("stead.dev/unverified-location", "example.com/ignored")
                    .into();
            }
        }
        self.replace_state(values).await
    }

    async fn wait_for_world(&mut self, is_done: impl Fn(&World) -> bool) {
        let has_world = |this: &Self| {
            let cache = this.site.server().cache.clone();
            cache.is_some_and(|cache| is_done(&cache.world()))
        };
        self.wait(SETTLE_TIMEOUT, has_world).await;
    }
}

/// Returns the decision for each set whose volumes are on a lost node.
fn decisions<'w>(world: &'w World, lost: &BTreeSet<String>) -> Vec<(Set, Decision<'w>)> {
    let decide = |set: Set| {
        let group =
            Group::of(world, "default", set.claims()[0]).filter(|group| lost.contains(group.source))?;
        Some((set, decide(world, &group, Trigger::Takeover, Timestamp::now())))
    };
    Set::ALL.into_iter().filter_map(decide).collect()
}
