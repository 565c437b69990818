//! Boots, drains, stops and destroys machines.

use anyhow::Result;
use http::Method;
use plan_core::nodes::{DECLARED_OFF, OUT_OF_SERVICE, WITNESS, is_out_of_service, is_ready, taints};
use serde_json::{Value, json};

use super::{Operator, SETTLE_TIMEOUT, home};
use crate::agent::LEASES;
use crate::script::{NODES, SERVER, Set};
use crate::site::Site;

impl Operator {
    pub(super) async fn boot_all(&mut self) {
        NODES.into_iter().for_each(|node| self.site.boot(node));
        let is_up = |this: &Self, node| this.site.agent(node).is_none_or(|agent| agent.is_registered());
        self.wait(SETTLE_TIMEOUT, |this| NODES.into_iter().all(|node| is_up(this, node))).await;
    }

    pub(super) fn fail(&self, node: &str, how: fn(&Site, &str)) {
        how(&self.site, node);
        self.sim.oracle().on_failure(node);
    }

    pub(super) async fn shut_down(&mut self, node: &str) {
        let agent = self.site.agent(node).filter(|agent| agent.is_registered());
        match agent {
            Some(agent) if agent.shut_down().await.is_ok() => self.site.power_off(node),
            _ => self.fail(node, Site::power_off),
        }
    }

    pub(super) async fn lose(&mut self, node: &str) -> Result<()> {
        if node == SERVER {
            return self.lose_server().await;
        }
        self.has_lost_disk = true;
        self.erase(node).await
    }

    pub(super) async fn erase(&mut self, node: &str) -> Result<()> {
        // The machine's threads end, and its last operations are checked, while the disk still exists.
        for _ in 0..3 {
            self.site.power_off(node);
            self.tick().await;
        }
        self.site.power_off(node);
        if self.site.machine(node).disk.take().is_some() {
            std::fs::remove_dir_all(self.site.data_dir(node))?;
        }
        self.sim.oracle().on_disk_lost(node);
        Ok(())
    }

    async fn patch_node(&self, node: &str, spec: Value) -> Result<()> {
        self.send(Method::PATCH, &format!("/api/v1/nodes/{node}"), json!({"spec": spec})).await.map(drop)
    }

    pub(super) async fn cordon_all(&self, is_cordoned: bool) -> Result<()> {
        for node in NODES {
            self.patch_node(node, json!({"unschedulable": is_cordoned})).await?;
        }
        Ok(())
    }

    pub(super) async fn make_witness(&self, node: &str) -> Result<()> {
        let patch = json!({"metadata": {"annotations": {WITNESS: "simulated"}}});
        self.send(Method::PATCH, &format!("/api/v1/nodes/{node}"), patch).await.map(drop)
    }

    pub(super) async fn declare_off(&self) -> Result<()> {
        for name in NODES {
            let node = self.cache().await.world().nodes.get("", name).cloned();
            let node = node.filter(|node| !is_ready(node) && !is_out_of_service(node));
            let Some(node) = node.filter(|_| !self.site.machine(name).has_power) else { continue };
            let taint = json!({"key": OUT_OF_SERVICE, "value": DECLARED_OFF, "effect": "NoExecute"});
            let all: Vec<Value> = taints(&node).iter().map(|taint| json!(taint)).chain([taint]).collect();
            self.sim.oracle().on_failure(name);
            self.patch_node(name, json!({"taints": all})).await?;
        }
        Ok(())
    }

    async fn sets_on(&self, node: &str) -> Vec<Set> {
        let cache = self.cache().await;
        let is_here = |set: &Set| set.claims().iter().any(|claim| home(&cache.world(), claim) == Some(node));
        self.sets.iter().copied().filter(is_here).collect()
    }

    pub(super) async fn drain(&mut self, node: &str) -> Result<()> {
        self.patch_node(node, json!({"unschedulable": true})).await?;
        for set in self.sets_on(node).await {
            self.start_move(set, json!({"fromNode": node})).await?;
        }
        self.wait(SETTLE_TIMEOUT, |this| this.pending.is_empty()).await;
        self.patch_node(node, json!({"unschedulable": null})).await
    }

    pub(super) async fn remove(&mut self, node: &str) -> Result<()> {
        self.drain(node).await?;
        // `stead node remove` refuses if the node may have the last copy of a volume.
        let runs_elsewhere = |set: &Set| self.site.node_of(*set).is_some_and(|other| other != node);
        if node == SERVER || !self.sets.iter().all(runs_elsewhere) || !self.pending.is_empty() {
            return Ok(());
        }
        self.erase(node).await?;
        self.send(Method::DELETE, &format!("{LEASES}/{node}"), json!({})).await?;
        self.send(Method::DELETE, &format!("/api/v1/nodes/{node}"), json!({})).await.map(drop)
    }
}
