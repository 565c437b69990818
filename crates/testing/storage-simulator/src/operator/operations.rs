//! Starts and cancels operations.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use http::Method;
use serde_json::{Value, json};
use storage_plan::backup::{API_VERSION, SYSTEM_NAMESPACE};

use super::{Operator, Saved};
use crate::disk::Write;
use crate::script::Set;

const OBJECTS: &str = "/apis/stead.dev/v1/namespaces/default";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    Backup,
    Prune,
    Snapshot(Set),
    Restore(Set),
    Move(Set),
}

impl Goal {
    /// Returns the kind and the namespace of its objects.
    pub(super) fn kind(self) -> (&'static str, &'static str) {
        match self {
            Self::Backup => ("Backup", SYSTEM_NAMESPACE),
            Self::Prune => ("BackupMaintenance", SYSTEM_NAMESPACE),
            Self::Snapshot(_) => ("GroupSnapshot", "default"),
            Self::Restore(_) => ("Restore", "default"),
            Self::Move(_) => ("VolumeMove", "default"),
        }
    }
}

/// An operation that has not ended.
#[derive(Clone)]
pub(super) struct Operation {
    pub(super) name: String,
    pub(super) goal: Goal,
    /// The last write and the number of forks of each set at the time of the request.
    pub(super) before: BTreeMap<Set, (Write, usize)>,
}

impl Operator {
    pub(super) async fn start(&mut self, goal: Goal, spec: Value) -> Result<()> {
        self.started += 1;
        let (kind, namespace) = goal.kind();
        let name = format!("{}-{}", kind.to_lowercase(), self.started);
        let state = |set: &Set| {
            let mut oracle = self.sim.oracle();
            (*set, (oracle.history(*set).head, oracle.history(*set).forks))
        };
        let (before, metadata) =
            (self.sets.iter().map(state).collect(), json!({"name": name, "namespace": namespace}));
        self.create(json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "spec": spec}))
            .await?;
        self.pending.push(Operation { name, goal, before });
        Ok(())
    }

    /// Requests the copy that ends at `last`, unless the set is being restored.
    pub(super) async fn restore(&mut self, set: Set, spec: Value, last: Option<Write>) -> Result<()> {
        if std::mem::replace(&mut self.sim.oracle().history(set).is_restoring, true) {
            return Ok(());
        }
        self.sim.oracle().history(set).named.extend(last);
        self.start(Goal::Restore(set), spec).await
    }

    pub(super) async fn return_to(&mut self, set: Set, saved: Option<Saved>) -> Result<()> {
        let Some(Saved { spec, last, .. }) = saved else { return Ok(()) };
        self.restore(set, spec, Some(last)).await
    }

    pub(super) async fn delete_snapshot(&mut self, set: Set) -> Result<()> {
        let Some(Saved { object, .. }) = self.snapshots.remove(&set) else { return Ok(()) };
        self.send(Method::DELETE, &format!("{OBJECTS}/groupsnapshots/{object}"), json!({})).await.map(drop)
    }

    pub(super) async fn start_move(&mut self, set: Set, mut spec: Value) -> Result<()> {
        // A user who promotes names the standby copy.
        self.sim.oracle().history(set).may_fail_over |= spec["promote"] == true;
        spec["claimName"] = set.claims()[0].into();
        self.start(Goal::Move(set), spec).await
    }

    pub(super) async fn move_to_standby(&mut self, set: Set) -> Result<()> {
        let copy = self.cache().await.world().standby_copies.get("default", set.claims()[0]).cloned();
        let node = copy.context("the set has no standby copy")?.spec.node_name.clone();
        self.start_move(set, json!({"toNode": node})).await
    }

    pub(super) async fn cancel_moves(&self) -> Result<()> {
        self.send(Method::DELETE, &format!("{OBJECTS}/volumemoves"), json!({})).await.map(drop)
    }
}
