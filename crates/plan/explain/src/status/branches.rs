//! Lists the branches for `stead status`, `stead why` and the web UI.

use jiff::Timestamp;
use plan_core::World;
use plan_core::objects::{name, namespace};
use serde::Serialize;
use storage_plan::branch::{self, BranchPhase};

/// The state of a branch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BranchSummary {
    /// The name of the Branch and of its namespace.
    pub name: String,
    /// The copied namespace or workloads.
    pub source: String,
    /// The phase of the last refresh.
    pub phase: BranchPhase,
    /// The time of its creation.
    pub created: Option<Timestamp>,
    /// The time at which its data was last replaced.
    pub refreshed: Option<Timestamp>,
    /// The time of its removal.
    pub expires: Option<Timestamp>,
    /// All of this, as it follows the name in a sentence.
    pub description: String,
}

impl BranchSummary {
    /// Returns the branches of a namespace, and the one that it is; or all.
    pub fn all(world: &World, scope: Option<&str>, now: Timestamp) -> Vec<Self> {
        let branches = world.branches.iter().filter(|one| {
            let meta = &one.metadata;
            !one.spec.dry_run && scope.is_none_or(|scope| [namespace(meta), name(meta)].contains(&scope))
        });
        let summaries = branches.map(|one| Self {
            name: name(&one.metadata).to_owned(),
            source: one.source(),
            phase: one.status.phase,
            created: one.metadata.creation_timestamp.as_ref().map(|time| time.0),
            refreshed: one.status.last_refresh_time.as_ref().map(|time| time.0),
            expires: one.spec.expires_at.as_ref().map(|time| time.0),
            description: branch::describe(one, now),
        });
        summaries.collect()
    }
}
