//! The data that the objects of a backup refer to and that the backup does not contain.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether a gap makes a backup partial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum GapKind {
    /// The data is excluded, or is of a type that stead never backs up.
    Skipped,
    /// A complete backup would contain the data.
    #[default]
    #[serde(other)]
    Missing,
}

impl GapKind {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Skipped => "skipped",
        }
    }
}

/// A volume, a snapshot or a path whose data is not in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Gap {
    /// `missing`, which makes the backup partial, or `skipped`.
    pub kind: GapKind,
    /// `NAMESPACE/NAME` of a PVC, `NAMESPACE/NAME:/PATH`, `pv:NAME`, or `KIND:NAMESPACE/NAME` of a snapshot, a workload
    /// or a pod.
    pub name: String,
    /// The name of the PV or of the snapshot's data.
    pub volume: String,
    /// The node that has the data; empty if unknown.
    pub node: String,
    /// The reason why the data is absent.
    pub reason: String,
}

impl Gap {
    /// Returns the gap for an excluded path of the PVC `NAMESPACE/NAME`. It names no volume, because that is stored.
    pub fn of_path(claim: &str, path: &str) -> Self {
        let reason = "the PVC's annotation excludes this path".to_owned();
        Self { kind: GapKind::Skipped, name: format!("{claim}:/{path}"), reason, ..Self::default() }
    }

    /// Returns whether this is an excluded path of the PVC `NAMESPACE/NAME`.
    pub fn is_path_of(&self, claim: &str) -> bool {
        self.name.strip_prefix(claim).is_some_and(|rest| rest.starts_with(":/"))
    }

    /// Returns the restic tag that records this gap.
    pub fn tag(&self) -> String {
        format!("{}-data={}", self.kind.as_str(), self.name)
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefixed = self.name.split_once(':').filter(|(kind, _)| !kind.contains('/'));
        let (kind, name) = prefixed.unwrap_or(("PVC", &self.name));
        write!(f, "{}: {kind} {name} ({})", self.kind.as_str(), self.reason)
    }
}

/// Formats gaps as indented lines, each preceded by a line break.
pub fn lines(gaps: &[Gap]) -> String {
    gaps.iter().map(|gap| format!("\n  {gap}")).collect()
}

/// Returns whether a backup with these gaps is partial.
pub fn is_partial(gaps: &[Gap]) -> bool {
    gaps.iter().any(|gap| gap.kind == GapKind::Missing)
}
