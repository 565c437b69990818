//! The response of `risks`, which `stead risks -o json` prints.

use std::fmt;
use std::time::Duration;

use apimachinery::time::human_duration;
use explain::{Fix, Remedy, namespace_flag};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The predictions for some workloads.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The risks, ordered by workload.
    pub items: Vec<Risk>,
    /// The workloads that already lack a member.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub degraded: Vec<Subject>,
    /// The workloads whose stock servers do not replicate.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreplicated: Vec<Notice>,
    /// The workloads that a drain takes out of service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<Subject>,
    /// Whether each workload and PVC is backed up. It is reported on request, in place of the risks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<BackupState>,
}

/// A problem of a workload that precedes any loss.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Notice {
    /// The workload.
    #[serde(flatten)]
    pub subject: Subject,
    /// A description.
    pub text: String,
    /// A change that solves the problem.
    pub advice: Advice,
}

/// The backup of a workload or a PVC, or the reason why it has none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BackupState {
    /// The workload or PVC.
    #[serde(flatten)]
    pub subject: Subject,
    /// The field `backup` or `problem`.
    #[serde(flatten)]
    pub coverage: storage_plan::backup::coverage::Coverage,
}

impl Report {
    /// Returns the worst risk of each workload, if it has at least this level.
    pub fn worst(&self, level: Level) -> Vec<&Risk> {
        let workloads = self.items.chunk_by(|a, b| a.subject == b.subject);
        let worst = workloads.filter_map(|risks| {
            risks.iter().rev().max_by_key(|risk| (risk.level, risk.data_loss.extent, risk.recovery.mode))
        });
        worst.filter(|risk| risk.level >= level).collect()
    }
}

/// A workload, or the control plane.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    /// The namespace; empty for the control plane.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The kind, or `ControlPlane`.
    pub kind: String,
    /// The name.
    pub name: String,
}

impl Subject {
    pub(crate) fn new(kind: &str, namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), kind: kind.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.kind {
            _ if self.namespace.is_empty() => f.write_str("control plane"),
            "StatefulSet" => write!(f, "sts/{}", self.name),
            "Deployment" => write!(f, "deploy/{}", self.name),
            kind => write!(f, "{}/{}", kind.to_lowercase(), self.name),
        }
    }
}

/// The cost of one loss for one workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Risk {
    /// The workload.
    #[serde(flatten)]
    pub subject: Subject,
    /// The loss, as a value of `--lose`.
    pub lose: String,
    /// The loss, for display.
    pub loss: String,
    /// The writes that are gone if the loss is permanent.
    pub data_loss: DataLoss,
    /// The way back into service.
    pub recovery: Recovery,
    /// The attention that the risk deserves.
    pub level: Level,
    /// A change that reduces the risk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<Advice>,
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subject, loss, data_loss, recovery, .. } = self;
        write!(
            f,
            "{subject} without {loss}: data lost: {}; back in service: {}",
            data_loss.text, recovery.text
        )
    }
}

/// The attention that a risk deserves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    /// The workload recovers by itself, or no node remains.
    Info,
    /// The workload may not recover by itself.
    Warning,
    /// Protection that the user configured does not hold.
    Alert,
}

/// The amount of lost data, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Extent {
    /// No acknowledged write.
    None,
    /// The writes that the application had not replicated yet.
    Unreplicated,
    /// The writes since a known time.
    Bounded,
    /// All data of at least one volume.
    Everything,
    /// It depends on replication that stead does not know of.
    #[serde(other)]
    Unknown,
}

/// The writes that a loss destroys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DataLoss {
    /// The amount.
    pub extent: Extent,
    /// The length of a bounded period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// The time before which all writes remain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// A description.
    pub text: String,
}

impl DataLoss {
    pub(crate) fn new(extent: Extent, text: impl Into<String>) -> Self {
        Self { extent, seconds: None, since: None, text: text.into() }
    }

    pub(crate) fn none() -> Self {
        Self::new(Extent::None, "none")
    }

    pub(crate) fn everything(reason: &str) -> Self {
        Self::new(Extent::Everything, format!("everything: {reason}"))
    }

    /// Returns the loss of the writes after a copy was made, whose age regularly reaches `period`.
    pub(crate) fn after(since: Timestamp, period: Duration, now: Timestamp) -> Self {
        let Some(age) = storage_plan::standby::age(since, now) else {
            return Self::new(Extent::Unknown, "unknown: its copy is dated in the future");
        };
        let age = age.max(period);
        let seconds = age.as_secs() + u64::from(age.subsec_nanos() > 0);
        let text = format!("up to {}", human_duration(Duration::from_secs(seconds)));
        Self { extent: Extent::Bounded, seconds: Some(seconds), since: Some(since), text }
    }

    /// Adds the time for which a node that is only cut off keeps writing.
    pub(crate) fn extended(self, time: Duration) -> Self {
        let Some(abrupt) = self.seconds.map(Duration::from_secs) else { return self };
        let total = abrupt + time;
        let text =
            format!("up to {} ({} after a power failure)", human_duration(total), human_duration(abrupt));
        Self { seconds: Some(total.as_secs()), text, ..self }
    }
}

/// The way back into service, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Mode {
    /// No member stops.
    Unaffected,
    /// The application or stead fails over.
    Automatic,
    /// A user must fail over.
    Manual,
    /// A user must restore a backup or an archive, unless the lost part returns.
    Restore,
    /// The lost part must return, or a user must remove an obstacle.
    Unavailable,
    /// It depends on behaviour that stead does not know of.
    #[serde(other)]
    Unknown,
}

/// The return of a workload into service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The way.
    pub mode: Mode,
    /// The estimated time of an automatic failover or a takeover, or the duration of the last rehearsal of a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// A description.
    pub text: String,
}

impl Recovery {
    pub(crate) fn new(mode: Mode, text: impl Into<String>) -> Self {
        Self { mode, seconds: None, text: text.into() }
    }
}

/// A change that reduces a risk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advice {
    /// A description.
    pub text: String,
    /// The command that makes the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

impl Advice {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), command: None }
    }

    /// Advises a `stead` command. An end-to-end test runs the command of each remedy.
    pub(crate) fn run(remedy: Remedy, text: &str, arguments: &str, namespace: &str) -> Self {
        let fix = Fix::run(remedy, text, format!("stead {arguments}{}", namespace_flag(namespace)));
        let (text, command) = fix.first_step().unwrap_or_default();
        Self { text, command }
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        self.command.iter().try_for_each(|command| write!(f, ": {command}"))
    }
}
