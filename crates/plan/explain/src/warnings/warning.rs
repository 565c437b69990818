//! A warning, its name and its identity.

use plan_core::Key;
use planner::alert::Severity;
use serde::{Deserialize, Serialize};
use storage_plan::backup::SYSTEM_NAMESPACE;

use super::LogRequest;
use crate::{Cause, Chain};

/// The longest readable part of a key.
const MAX_PREFIX: usize = 52;

/// The built-in alerts. Within a severity, earlier ones are more urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlertName {
    /// Two servers have each taken over from the other.
    CompetingTakeovers,
    /// A node is not Ready or does not respond.
    NodeLost,
    /// A node's trial of a sandbox has failed.
    SandboxUnavailable,
    /// A node's disk rejects all writes.
    DiskFailed,
    /// The control plane stops if another server fails.
    QuorumAtRisk,
    /// A node's disk is running out of space or inodes.
    DiskFilling,
    /// A volume is running out of space or inodes.
    VolumeFilling,
    /// Probes from the pod network of one node do not reach that of another.
    PodNetworkBlocked,
    /// A container was killed for lack of memory.
    #[serde(rename = "OOMKilled")]
    OomKilled,
    /// A container keeps exiting.
    CrashLoop,
    /// The replacement of an evicted pod was evicted too.
    RepeatedEvictions,
    /// The members of a StatefulSet report that it accepts no writes.
    WritesUnavailable,
    /// A StatefulSet has the condition `Stalled`.
    StatefulSetStalled,
    /// A StatefulSet lacks replicas, and not because they are starting.
    StatefulSetDegraded,
    /// A pod of any other owner has failed, or cannot be created.
    WorkloadDegraded,
    /// A Ready pod does not listen where its Service sends the connections.
    PortNotListening,
    /// A scrub found a change to a volume that change tracking had not reported.
    MissedWrite,
    /// A snapshot or a standby copy has failed its checksums.
    CopyDamaged,
    /// The latest backup, scheduled snapshot, rehearsal, verification or prune failed.
    BackupFailed,
    /// The latest backup lacks volumes.
    BackupPartial,
    /// A scheduled time has passed without a complete backup.
    BackupOverdue,
    /// A recovered cluster is not known to be a replacement or a rehearsal.
    RecoveryUnconfirmed,
    /// The StatefulSet of a database's continuous archive is deleted or has no replicas.
    ArchiveMissing,
    /// A database has removed logs that a point-in-time recovery needs, to keep its volume from filling.
    RecoveryWindowShortened,
    /// A standby copy is too old, or cannot be created.
    StandbyStale,
    /// A workload would not recover from a loss against which it is configured to be protected.
    ProtectionLost,
    /// A copy that may have writes that its volume lacks is set aside.
    VolumeCopyKept,
    /// Copies of a volume freeze its pods for long.
    LongFreeze,
    /// A container is held at its CPU limit.
    #[serde(rename = "CPUThrottled")]
    CpuThrottled,
    /// A pod spends its time waiting for memory.
    MemoryStalled,
    /// A pod spends its time waiting for disks.
    #[serde(rename = "IOStalled")]
    IoStalled,
    /// A Job failed.
    JobFailed,
    /// An object keeps waiting for a cause that no other alert reports.
    Stuck,
    /// A certificate is near its expiry.
    CertificateExpiring,
    /// A node's clock is wrong.
    ClockWrong,
    /// The notifications to an AlertReceiver fail.
    ReceiverFailing,
}

impl AlertName {
    /// Parses the displayed name. Returns `None` for the alerts of a later release.
    pub fn parse(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }

    /// Returns whether the alert needs measurements, which only the leader has.
    pub fn is_measured(self) -> bool {
        matches!(
            self,
            Self::CertificateExpiring
                | Self::ClockWrong
                | Self::CopyDamaged
                | Self::CpuThrottled
                | Self::DiskFilling
                | Self::IoStalled
                | Self::MemoryStalled
                | Self::PodNetworkBlocked
                | Self::PortNotListening
                | Self::LongFreeze
                | Self::MissedWrite
                | Self::VolumeFilling
        )
    }

    /// Returns the name shared by the alerts that are stages of one problem.
    pub(super) fn family(self) -> &'static str {
        match self {
            Self::CompetingTakeovers => "takeover",
            Self::NodeLost => "node",
            Self::SandboxUnavailable => "sandbox",
            Self::DiskFailed => "failed-disk",
            Self::QuorumAtRisk => "quorum",
            Self::DiskFilling => "disk",
            Self::VolumeFilling => "volume",
            Self::OomKilled
            | Self::CrashLoop
            | Self::RepeatedEvictions
            | Self::WritesUnavailable
            | Self::StatefulSetStalled
            | Self::StatefulSetDegraded
            | Self::WorkloadDegraded => "workload",
            Self::BackupFailed | Self::BackupPartial | Self::BackupOverdue => "backup",
            Self::RecoveryUnconfirmed => "recovery",
            Self::ArchiveMissing => "archive",
            Self::RecoveryWindowShortened => "log",
            Self::StandbyStale => "standby",
            Self::ProtectionLost => "protection",
            Self::VolumeCopyKept => "copy",
            Self::LongFreeze => "freeze",
            Self::MissedWrite => "scrub",
            Self::CopyDamaged => "damage",
            Self::PodNetworkBlocked => "network",
            Self::PortNotListening => "port",
            Self::CpuThrottled => "cpu",
            Self::MemoryStalled => "memory",
            Self::IoStalled => "io",
            Self::JobFailed => "job",
            Self::Stuck => "stuck",
            Self::CertificateExpiring => "certificate",
            Self::ClockWrong => "clock",
            Self::ReceiverFailing => "receiver",
        }
    }
}

impl std::fmt::Display for AlertName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// The object that a warning is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Subject {
    /// The kind, such as `StatefulSet`.
    pub kind: String,
    /// Empty for cluster-scoped objects.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl Subject {
    /// Creates a subject.
    pub fn new(kind: &str, namespace: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Returns the [`Warning::key`] of an alert. `detail` distinguishes alerts of one subject, such as those
    /// of a node's disks.
    pub fn key(&self, alert: AlertName, detail: &str) -> Key {
        let family = alert.family();
        let Self { kind, namespace, name } = self;
        let hash = apimachinery::hash::fnv1a_32(format!("{kind}/{name}/{detail}").bytes());
        let prefix = format!("{family}-{name}").to_ascii_lowercase();
        let prefix = prefix.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let namespace = if namespace.is_empty() { SYSTEM_NAMESPACE } else { namespace };
        Key::new(namespace, &format!("{prefix:.MAX_PREFIX$}-{hash:08x}"))
    }
}

impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.kind.to_lowercase(), self.name)
    }
}

/// A problem that deserves a notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The namespace and `spec.key` of its Alert. Only this field stays the same when the problem evolves.
    pub key: Key,
    /// The alert name.
    pub name: AlertName,
    /// The urgency.
    pub severity: Severity,
    /// The affected object.
    pub subject: Subject,
    /// One line.
    pub summary: String,
    /// The explanation, as `stead why` prints it.
    pub chain: Chain,
    /// Whether it reports a final outcome, and so need not persist for the alert delay.
    pub is_immediate: bool,
    /// Whether nothing is broken yet.
    pub is_advisory: bool,
    /// The measured percentage that the summary states.
    pub percent: Option<u64>,
    /// The warning that reports the underlying cause.
    pub covered_by: Option<Key>,
    /// The logs that would complete the explanation.
    pub logs: Vec<LogRequest>,
    /// The PVCs that cannot be written because of this problem. It covers the failures of their pods.
    pub(crate) full_claims: Vec<Key>,
    /// Identifies a cause that has no warning of its own. Of the warnings that share it, one covers the others.
    pub(crate) shared_cause: Option<String>,
}

impl Warning {
    /// Creates a warning that must persist. Its summary is the first line of `cause`.
    pub(crate) fn new(name: AlertName, severity: Severity, subject: Subject, cause: Cause) -> Self {
        Self {
            key: subject.key(name, ""),
            name,
            severity,
            subject,
            summary: cause.text.clone(),
            chain: Chain { causes: vec![cause] },
            is_immediate: false,
            is_advisory: false,
            percent: None,
            covered_by: None,
            logs: Vec::new(),
            full_claims: Vec::new(),
            shared_cause: None,
        }
    }

    /// Returns the first command of the explanation that is safe to show without its condition or warning.
    pub fn command(&self) -> Option<&str> {
        let steps = self.chain.steps().into_iter();
        steps
            .filter(|step| !step.remedy.is_some_and(crate::Remedy::endangers_data))
            .find_map(|step| step.command.as_deref())
    }
}
