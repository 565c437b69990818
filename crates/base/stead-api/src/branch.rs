//! The `Branch` kind of `stead.dev/v1`.

use std::collections::BTreeMap;

use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::Retries;
use crate::change::Hazard;
use crate::meta::{has_finalizer, is_terminating, name, namespace, uid};

/// The label of a branch's namespaces. Its value is the Branch's uid.
pub const LABEL: &str = "stead.dev/branch";
/// The annotation of those namespaces with the Branch, as `NAMESPACE/NAME`.
pub const OWNER: &str = "stead.dev/branch-of";
/// The annotation of those namespaces with the scope of the source's imported images, which their pods can use.
pub const IMAGE_SCOPE: &str = "stead.dev/image-scope";
/// The finalizer of a Branch that may have a namespace.
pub const FINALIZER: &str = "stead.dev/branch";
/// The annotation of a Secret that a copy has from another namespace without having named it.
pub const COPIED_FROM: &str = "stead.dev/copied-from";

/// An isolated copy of the object's namespace, or of some of its workloads, in a new namespace with the object's name.
/// It has none of the original's passwords, and can be refreshed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Branch {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The desired state.
    pub spec: BranchSpec,
    /// The observed state.
    pub status: BranchStatus,
}

/// The contents and the lifetime of a branch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BranchSpec {
    /// The workloads to copy, such as `sts/db`. The default is the whole namespace. It is immutable.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<String>,
    /// Takes the data from the newest snapshot or backup up to this time, instead of a new snapshot. Scheduled
    /// refreshes ignore it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub at: Option<Time>,
    /// The SQL that removes private data, by the names of generated databases. The names are immutable.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub scrub: BTreeMap<String, String>,
    /// The PVCs or workloads that get no data.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub empty: Vec<String>,
    /// The PVCs or workloads whose data is copied unchanged, although `scrub` is set.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copy_volumes: Vec<String>,
    /// The Secrets to copy. The passwords of the branch's databases are replaced in them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copy_secrets: Vec<String>,
    /// The times of refreshes, in cron format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The time zone of the schedule. The default is UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The time at which the branch is removed with its data.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub expires_at: Option<Time>,
    /// Each change of this number requests a refresh.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refresh: Option<u32>,
    /// Whether to only report the plan in the status. Removing it creates the branch.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// The user whose permissions apply. The API server sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::UserInfo>")]
    pub requester: Option<UserInfo>,
}

/// The phases of a refresh, in order. The first refresh creates the branch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(from = "String")]
pub enum BranchPhase {
    /// The request is being checked.
    #[default]
    Pending,
    /// The source is being captured.
    Snapshotting,
    /// Databases are starting in hidden namespaces.
    Preparing,
    /// They are being scrubbed, dumped and loaded.
    Scrubbing,
    /// The branch's volumes are getting their data.
    Copying,
    /// The branch's databases are starting.
    Starting,
    /// A dry run has ended.
    Planned,
    /// The last refresh succeeded.
    Ready,
    /// The last refresh failed.
    Failed,
}

impl From<String> for BranchPhase {
    fn from(name: String) -> Self {
        match name.as_str() {
            "" | "Pending" => Self::Pending,
            "Snapshotting" => Self::Snapshotting,
            "Preparing" => Self::Preparing,
            "Scrubbing" => Self::Scrubbing,
            "Copying" => Self::Copying,
            "Starting" => Self::Starting,
            "Planned" => Self::Planned,
            "Ready" => Self::Ready,
            _ => Self::Failed,
        }
    }
}

/// The progress and result of the last refresh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BranchStatus {
    /// The current phase.
    pub phase: BranchPhase,
    /// The cause of the failure, or the last error of a step that is being retried.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The current step, for display.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub progress: String,
    /// The number of refreshes that have begun before the last one.
    pub run: u32,
    /// The value of `spec.refresh` when the last refresh began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_refresh: Option<u32>,
    /// Whether the schedule has started the last refresh.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub scheduled: bool,
    /// The node for whose other workloads the last refresh empties the branch's volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub evicted_from: Option<String>,
    /// The uid of the branch's namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_uid: Option<String>,
    /// Whether all objects have been created. From then on, they are the branch's own.
    pub populated: bool,
    /// Whether hidden namespaces or Restores may remain.
    pub needs_cleanup: bool,
    /// The workloads whose consistency groups are captured, such as `sts/db`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub captured: Vec<String>,
    /// The generated databases.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub databases: Vec<BranchDatabase>,
    /// The origin of each PVC's data, for display.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, String>,
    /// The keys of each Secret that workloads need, and that the branch lacked at the last refresh, for display.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub missing_secrets: BTreeMap<String, String>,
    /// The decisions that the spec lacks. With any, nothing is copied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hazards: Vec<Hazard>,
    /// The omissions of the last refresh.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The time at which the data was last replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub last_refresh_time: Option<Time>,
    /// The time at which the current phase began.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub last_transition_time: Option<Time>,
    /// The retries of a running refresh.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<Retries>,
    /// `Reconciling` during a refresh; then `Complete`, or `Failed` and `Stalled`. The API server derives them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<crate::upstream::Condition>")]
    pub conditions: Vec<Condition>,
}

/// A generated database of a branch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BranchDatabase {
    /// Its name.
    pub name: String,
    /// Its template.
    pub app: String,
    /// Whether a copy first runs in a hidden namespace.
    pub prepared: bool,
    /// Whether the branch gets a dump of that copy, instead of its volumes.
    pub dumped: bool,
}

/// A namespace of a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The hidden one in which databases run on the source's data.
    Scrub,
    /// The hidden one in which new databases load the dumps.
    Load,
    /// The one that users get.
    Main,
}

crate::resource!(Branch, NamespaceResourceScope, "branches");

impl Part {
    /// All parts.
    pub const ALL: [Self; 3] = [Self::Scrub, Self::Load, Self::Main];

    /// Returns the word in the names of its objects.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Scrub => "scrub",
            Self::Load => "load",
            Self::Main => "copy",
        }
    }
}

impl BranchPhase {
    /// Describes the phase after the word "is".
    pub fn activity(self) -> &'static str {
        match self {
            Self::Pending => "checking the request",
            Self::Snapshotting => "taking snapshots",
            Self::Preparing => "starting hidden copies of its databases",
            Self::Scrubbing => "scrubbing and reloading its databases",
            Self::Copying => "copying data",
            Self::Starting => "starting its databases",
            Self::Planned | Self::Ready | Self::Failed => "cleaning up",
        }
    }
}

impl Branch {
    /// Returns the name of one of its namespaces. Each refresh has its own hidden ones.
    pub fn namespace_of(&self, part: Part) -> String {
        match part {
            Part::Main => name(&self.metadata).to_owned(),
            hidden => self.derived_name(hidden.as_str()),
        }
    }

    /// Returns the name of an object of the current refresh.
    pub fn derived_name(&self, suffix: &str) -> String {
        let short_uid = uid(&self.metadata).split('-').next().unwrap_or_default();
        format!("branch-{short_uid}-{}-{suffix}", self.status.run)
    }

    /// Returns the names of the databases that run in a hidden namespace during the current refresh.
    pub fn hidden_databases(&self, part: Part) -> Vec<&str> {
        let is_hidden = |one: &&BranchDatabase| if part == Part::Load { one.dumped } else { one.prepared };
        self.status.databases.iter().filter(is_hidden).map(|one| one.name.as_str()).collect()
    }

    /// Returns the source, such as `ns/shop` or `sts/db in namespace shop`.
    pub fn source(&self) -> String {
        let own = namespace(&self.metadata);
        match &self.spec.only[..] {
            [] => format!("ns/{own}"),
            only => format!("{} in namespace {own}", only.join(", ")),
        }
    }

    /// Returns the time up to which the current refresh takes existing copies, unless it takes new snapshots.
    pub fn at(&self) -> Option<&Time> {
        self.spec.at.as_ref().filter(|_| !self.status.scheduled && self.status.evicted_from.is_none())
    }

    /// Returns whether a refresh is in progress.
    pub fn is_running(&self) -> bool {
        self.status.phase < BranchPhase::Planned && !is_terminating(&self.metadata)
    }

    /// Returns whether the backup controller has steps to execute.
    pub fn has_work(&self) -> bool {
        if is_terminating(&self.metadata) {
            return has_finalizer(&self.metadata, FINALIZER);
        }
        self.is_running() || self.status.needs_cleanup
    }
}
