//! The description of a pod that is stored with its logs.

use std::path::Path;
use std::{fs, io};

use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};

const FILE: &str = "pod.json";
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// Identifies the pod that wrote a directory of logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodRecord {
    pub(crate) namespace: String,
    /// Distinguishes the namespace from a successor with the same name.
    pub(crate) namespace_uid: Option<String>,
    pub(crate) name: String,
    pub(crate) uid: String,
    /// The name under which the logs count towards the size limit.
    pub(crate) group: String,
    /// The container names, starting with the default one.
    pub(crate) containers: Vec<String>,
}

impl PodRecord {
    /// Describes a pod. Without the uid of its namespace, its logs are readable only while it exists.
    pub fn new(pod: &Pod, namespace_uid: Option<String>) -> Self {
        let meta = &pod.metadata;
        let mut containers = Vec::new();
        if let Some(spec) = &pod.spec {
            let all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
            containers.extend(all.map(|container| container.name.clone()));
        }
        let default = meta.annotations.as_ref().and_then(|all| all.get(DEFAULT_CONTAINER));
        containers.sort_by_key(|name| Some(name) != default);
        Self {
            namespace: meta.namespace.clone().unwrap_or_default(),
            namespace_uid,
            name: meta.name.clone().unwrap_or_default(),
            uid: meta.uid.clone().unwrap_or_default(),
            group: group(pod),
            containers,
        }
    }

    /// Reads the record in a directory of logs.
    pub fn read(dir: &Path) -> Option<Self> {
        Self::try_read(dir).ok()?
    }

    /// Like [`Self::read`], for decisions that delete logs. A record that a power cut has left incomplete is `None`.
    pub(crate) fn try_read(dir: &Path) -> io::Result<Option<Self>> {
        let bytes = crate::files::if_exists(fs::read(dir.join(FILE)))?;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Stores the record. An existing one is replaced only to add the uid of the namespace.
    ///
    /// # Errors
    ///
    /// Fails if the directory is not writable.
    pub fn save(&self, dir: &Path) -> io::Result<()> {
        if Self::read(dir).is_some_and(|saved| saved.namespace_uid.is_some() || self.namespace_uid.is_none())
        {
            return Ok(());
        }
        fs::create_dir_all(dir)?;
        atomic_file::write_unsynced(&dir.join(FILE), &serde_json::to_vec(self)?, 0o600)
    }

    /// Adds the record that is stored in `from` to `to`. Unlike a new file, a link is not empty after a power cut.
    pub(crate) fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from.join(FILE), to.join(FILE)).or_else(|_| self.save(to))
    }
}

/// Returns the pod's name, or the name of its workload if each replacement gets another name.
fn group(pod: &Pod) -> String {
    let meta = &pod.metadata;
    let owner = meta.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
    let Some(owner) = owner.filter(|owner| owner.kind != "StatefulSet" && meta.generate_name.is_some())
    else {
        return meta.name.clone().unwrap_or_default();
    };
    // A Deployment appends a hash to its name, and a CronJob the scheduled time.
    let workload = match (owner.kind.as_str(), owner.name.rsplit_once('-')) {
        ("ReplicaSet", Some((deployment, _))) => deployment,
        ("Job", Some((cron_job, time))) if time.parse::<u64>().is_ok() => cron_job,
        _ => &owner.name,
    };
    format!("{}/{workload}", owner.kind)
}
