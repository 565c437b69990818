//! Checks a ceiling of 30 days. Each visit is a step of the clock, which counts only once the user has confirmed it.

use std::time::Duration;

use anyhow::Result;
use explain::status::Category;
use http::Method;
use jiff::Timestamp;
use serde_json::json;
use storage_plan::backup::ceiling::clock::CONFIRMED_ANNOTATION;
use storage_plan::backup::{API_VERSION, SYSTEM_NAMESPACE};

use super::{DAY, RECOVERY_TIME, Year};
use crate::report::Rule;
use crate::script::NODES;

/// The value of `spec.keepAtMost`.
pub(super) const KEEP_AT_MOST: &str = "30d";
const LIMIT: Duration = Duration::from_hours(30 * 24);

/// Returns whether the ceiling may have removed a copy that was first seen at `seen`.
pub(super) fn may_expire(seen: Timestamp, confirmed: Option<Timestamp>) -> bool {
    confirmed.is_some_and(|confirmed| seen + LIMIT - DAY * 2 < confirmed)
}

impl Year<'_> {
    /// Makes a backup that only the ceiling removes.
    pub(super) async fn back_up_by_hand(&self) -> Result<()> {
        let metadata = json!({"name": "manual", "namespace": SYSTEM_NAMESPACE});
        let spec = json!({"allNamespaces": true});
        self.operator
            .create(json!({"apiVersion": API_VERSION, "kind": "Backup", "metadata": metadata, "spec": spec}))
            .await
    }

    /// Follows the advice of `stead status` after a step of the clock.
    pub(super) async fn confirm_clock(&mut self) -> Result<()> {
        let now = Timestamp::now();
        self.seen.confirmed = Some(now);
        let path = format!("/apis/{API_VERSION}/namespaces/{SYSTEM_NAMESPACE}/backupschedules/protect");
        let annotations = json!({CONFIRMED_ANNOTATION: apimachinery::time::format_seconds(now)});
        self.operator.send(Method::PATCH, &path, json!({"metadata": {"annotations": annotations}})).await?;
        self.wait(RECOVERY_TIME).await
    }

    /// Checks that `stead status` reports each place with a copy that is older than the ceiling.
    pub(super) async fn check_ceiling(&self) -> Result<()> {
        let world = self.operator.cache().await.snapshot();
        let backups = Vec::from_iter(self.operator.sim.oracle().backups.iter().map(|backup| backup.time));
        let mut on_nodes = Vec::from_iter(world.group_snapshots.iter().filter_map(|group| group.taken_at()));
        for volumes in NODES.into_iter().filter_map(|node| self.operator.site.machine(node).disk.clone()) {
            // An expired snapshot is backdated, and gone within a minute.
            for entry in volumes.trash()?.into_iter().filter(|entry| !entry.name.starts_with("snapshot-")) {
                on_nodes.push(entry.deleted_at.try_into()?);
            }
        }
        let status = self.status().await;
        for (times, place) in [(backups, "in repository"), (on_nodes, "node")] {
            let is_reported = status.findings.iter().any(|finding| {
                finding.category == Category::Broken
                    && finding.message.contains("exceeds the ceiling")
                    && finding.message.contains(place)
            });
            if let Some(time) =
                times.into_iter().find(|time| *time + LIMIT < Timestamp::now() && !is_reported)
            {
                self.fail(Rule::Unbounded, format!("a copy ({place}) is from {time}, with {status:#?}"));
            }
        }
        Ok(())
    }
}
