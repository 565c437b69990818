//! Commands that a pod wants to have run around a snapshot of its volumes. The pod says them, not the snapshot: whoever
//! may take snapshots may not run commands by that.

use std::time::Duration;

use apimachinery::meta::ObjectExt;
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use crate::objects::annotation;

/// The annotation of a pod with what runs in it before its volumes are copied: a JSON list, as `command` in a
/// container.
pub const BEFORE: &str = "stead.dev/before-snapshot";
/// The same for after, whatever has become of the copy.
pub const AFTER: &str = "stead.dev/after-snapshot";
/// How long each may take, in seconds.
pub const TIMEOUT: &str = "stead.dev/snapshot-timeout-seconds";
/// The annotation that names the container for commands, as kubectl reads it.
const CONTAINER: &str = "kubectl.kubernetes.io/default-container";
/// How long a command may take when nobody says.
const USUAL_TIMEOUT: Duration = Duration::from_secs(30);
/// No command may take longer: other snapshots wait for their turn.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(600);

/// What to run in a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commands {
    /// Before the copy; nothing when empty.
    pub before: Vec<String>,
    /// After it.
    pub after: Vec<String>,
    /// How long each may take.
    pub timeout: Duration,
    /// Where.
    pub container: String,
}

impl Commands {
    /// Reads the pod's annotations.
    ///
    /// # Errors
    /// One sentence: which annotation is wrong, and what to write.
    pub fn of(pod: &Pod) -> Result<Self, String> {
        let command = |key: &str| match annotation(&pod.metadata, key) {
            None => Ok(Vec::new()),
            Some(text) => serde_json::from_str(text).map_err(|_| {
                format!(
                    "metadata.annotations[{key}]: {text:?}: write a JSON list, like [\"sync-all\", \"--now\"]"
                )
            }),
        };
        let timeout = match annotation(&pod.metadata, TIMEOUT) {
            None => USUAL_TIMEOUT,
            Some(text) => {
                let seconds = text.parse().map(Duration::from_secs).ok();
                seconds.filter(|seconds| *seconds <= LONGEST_TIMEOUT).ok_or_else(|| {
                    let most = LONGEST_TIMEOUT.as_secs();
                    format!("metadata.annotations[{TIMEOUT}]: {text:?}: write a number of seconds up to {most}, like 60")
                })?
            }
        };
        let first = pod.spec.as_ref().and_then(|spec| Some(spec.containers.first()?.name.as_str()));
        let container = annotation(&pod.metadata, CONTAINER).or(first).unwrap_or_default().to_owned();
        Ok(Self { before: command(BEFORE)?, after: command(AFTER)?, timeout, container })
    }

    /// Whether there is nothing to run.
    pub fn are_none(&self) -> bool {
        self.before.is_empty() && self.after.is_empty()
    }
}

/// Returns the annotation by which a pod update changes which commands run, where, or for how long. Such an update
/// needs the `pods/exec` permission. Removing a command does not.
pub fn changed_annotation(new: &Value, old: &Value) -> Option<&'static str> {
    let is_set = |key: &&str| new.annotation(key).is_some();
    let redirects = [BEFORE, AFTER].iter().any(is_set).then_some(CONTAINER);
    let mut keys = [BEFORE, AFTER, TIMEOUT].into_iter().filter(is_set).chain(redirects);
    keys.find(|key| new.annotation(key) != old.annotation(key))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of(annotations: &serde_json::Value) -> Result<Commands, String> {
        let containers = json!([{"name": "db"}, {"name": "log"}]);
        let pod = json!({"metadata": {"annotations": annotations}, "spec": {"containers": containers}});
        Commands::of(&serde_json::from_value(pod).expect("a pod"))
    }

    #[test]
    fn a_pod_says_what_runs_around_a_snapshot() {
        let quiet = of(&json!({})).unwrap();
        assert_eq!((quiet.before, quiet.container.as_str()), (vec![], "db"));
        let said = of(&json!({BEFORE: "[\"sync\", \"-a\"]", TIMEOUT: "5", CONTAINER: "log"})).unwrap();
        assert_eq!((said.before, said.after), (vec!["sync".to_owned(), "-a".to_owned()], vec![]));
        assert_eq!((said.timeout, said.container.as_str()), (Duration::from_secs(5), "log"));
        for (key, text, words) in [
            (BEFORE, "sync -a", "write a JSON list"),
            (TIMEOUT, "1m", "number of seconds"),
            (TIMEOUT, "601", "up to 600"),
        ] {
            let refusal = of(&json!({key: text})).unwrap_err();
            assert!(refusal.contains(key) && refusal.contains(words), "{refusal}");
        }
    }
}
