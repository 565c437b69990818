//! The format of `faults/NAME.yaml`.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;

use crate::examples::manifests;
use crate::guides::generate;

/// The scripts that exercise an example, and the expected outcome of each fault. Scripts are run by `sh`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Entry {
    /// The StatefulSet. Its first container is the database.
    pub(super) set: String,
    /// The arguments of `stead new`, for a template that has no example.
    new: Option<String>,
    /// The Secrets that client pods mount at `/secrets/NAME`.
    #[serde(default)]
    pub(super) secrets: Vec<String>,
    /// The image of the client pods.
    pub(super) client: String,
    /// Runs `read`, `isPrimary` and `ready` in the member's database container instead of the client pod.
    #[serde(default)]
    pub(super) in_member: bool,
    /// Prepended to every script.
    #[serde(default)]
    pub(super) functions: String,
    /// Retried until it succeeds, once all pods are Ready for the first time.
    #[serde(default)]
    pub(super) setup: String,
    /// The body of a function that stores the word `w$n` and succeeds if that was acknowledged.
    pub(super) write: String,
    /// Prints the words that `$member` holds.
    pub(super) read: String,
    /// Succeeds if `$member` is the primary.
    pub(super) is_primary: String,
    /// For `slow-copy`: stores a new line from the function `blob` for each number in `$blobs`.
    #[serde(default)]
    pub(super) ballast: String,
    /// Retried before each fault until it succeeds.
    #[serde(default)]
    pub(super) settled: String,
    /// Must succeed as soon as `$member` is Ready after an interrupted first start.
    #[serde(default)]
    pub(super) ready: String,
    /// Patterns of expected log lines that look like script errors.
    #[serde(default)]
    pub(super) allowed_errors: Vec<String>,
    /// Run in order, on the same pods where possible.
    pub(super) cases: Vec<Case>,
}

impl Entry {
    /// Returns the manifests of the example or template.
    pub(super) fn manifests(&self, name: &str) -> Vec<String> {
        self.new.as_ref().map_or_else(|| manifests(name), |args| vec![generate(args)])
    }

    pub(super) fn load(name: &str) -> Self {
        let path =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/e2e/examples/faults/{name}.yaml"));
        let text =
            std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        serde_saphyr::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }
}

/// One fault and its expected outcome.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Case {
    pub(super) fault: Fault,
    /// `primary`, `replica` or an ordinal. `first-start` needs an ordinal.
    #[serde(default = "primary")]
    pub(super) member: String,
    /// For `first-start`: the container that logs this pattern is killed.
    pub(super) at: Option<String>,
    /// For `slow-copy`: the rate of the copy in KiB/s, for a database that is large even when it is empty.
    pub(super) rate: Option<u32>,
    /// Text to replace in the manifests, such as an image tag.
    #[serde(default)]
    pub(super) replace: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) keeps: Keeps,
    /// The member stays unready, and its log or `stead why` matches this pattern.
    pub(super) stops: Option<String>,
    /// For `lose-majority`: the state that the member reports.
    pub(super) reports: Option<String>,
    /// The commands that recover `$member` after the fault.
    pub(super) recover: Option<String>,
    /// Set on cases that have found a bug. They have their own test.
    #[serde(default)]
    pub(super) ci: bool,
}

fn primary() -> String {
    "primary".to_owned()
}

impl Case {
    /// Returns true if this case can reuse the pods of the previous one.
    pub(super) fn can_follow(&self, previous: &Self) -> bool {
        let is_running = previous.stops.is_none() || previous.recover.is_some();
        is_running && self.fault != Fault::FirstStart && self.replace == previous.replace
    }
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Fault {
    /// SIGKILL for a container during the member's first start.
    FirstStart,
    /// SIGKILL for the member's database container.
    Kill,
    /// SIGKILL for every member's database container.
    KillAll,
    /// The set is scaled to 0 and back.
    StopAll,
    /// The member crashes and loses its PVCs.
    LoseVolume,
    /// Like `LoseVolume`, and the other members send their data slowly.
    SlowCopy,
    /// All members crash together, and the member loses its PVCs.
    KillAllLoseVolume,
    /// The member loses its PVCs while the set is scaled to 0.
    LoseVolumeStopped,
    /// The member and one other lose their PVCs while the set is scaled to 0.
    LoseTwoVolumes,
    /// The other members crash, and stay down until the member reports an outage of writes.
    LoseMajority,
    /// The set is backed up under load, and later restored in place.
    Restore,
}

/// The writes that the example's README promises to keep.
#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Keeps {
    #[default]
    Acknowledged,
    /// The writes that every member had before the fault.
    Replicated,
}
