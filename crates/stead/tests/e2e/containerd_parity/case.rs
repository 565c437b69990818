//! The format of the tables.

use std::collections::BTreeMap;

use serde::Deserialize;

/// The result of a case whose image cannot be pulled, or whose container cannot start.
pub(super) const REFUSED: &str = "refused";

/// An image, a container of it, and the recorded result.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Case {
    /// The name of the repository and of the pod.
    pub(super) name: String,
    /// The JSON text of the image configuration's field `config`.
    pub(super) config: Option<String>,
    /// Replacements in the text of the image's configuration and manifest.
    pub(super) replace: BTreeMap<String, String>,
    /// The layers above busybox. An entry is `DIR/`, `FILE`, `FILE = TEXT`, `SYMLINK -> TARGET` or `LINK => TARGET`.
    pub(super) layers: Vec<Vec<String>>,
    /// Whether the registry redirects to another one, which has its own token server.
    pub(super) redirect: bool,
    /// The shell script that replaces the image's command.
    pub(super) script: Option<String>,
    pub(super) args: Vec<String>,
    pub(super) env: BTreeMap<String, String>,
    pub(super) mounts: Vec<Mount>,
    pub(super) read_only_root: bool,
    /// containerd's [`outcome`], or [`REFUSED`].
    pub(super) result: String,
    /// stead's result, where it differs on purpose.
    pub(super) stead: Option<String>,
}

/// The mount of an emptyDir, or of a ConfigMap with these files.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Mount {
    pub(super) path: String,
    pub(super) config_map: Option<BTreeMap<String, String>>,
    pub(super) sub_path: Option<String>,
}

impl Case {
    /// Returns the container's `command`.
    pub(super) fn command(&self) -> Vec<String> {
        self.script.iter().flat_map(|script| ["/bin/sh", "-c", script]).map(str::to_owned).collect()
    }
}

pub(super) fn parse(table: &str) -> Vec<Case> {
    serde_saphyr::from_str(table).expect("a list of cases")
}

/// Returns a container's log in one line, followed by its exit code unless that is 0.
pub(super) fn outcome(log: &str, exit_code: i32) -> String {
    let failure = (exit_code != 0).then(|| format!("exit {exit_code}"));
    log.lines().chain(failure.as_deref()).collect::<Vec<_>>().join("; ")
}
