//! The state of one pod's use of a volume, stored in `DIR/pods/UID/csi/`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::kubelet_dir::{STANDARD_PATH, create_dir};
use crate::{Client, Error};

const RECORDS_DIR: &str = "csi";

/// The way in which a pod uses a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeKind {
    /// A PV with a file system.
    Filesystem,
    /// A PV with `volumeMode: Block`.
    Block,
    /// An ephemeral volume in the pod's spec.
    Inline,
}

/// A volume of a pod. Its paths are the kubelet's, because some drivers parse them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// The pod's uid.
    pub pod_uid: String,
    /// The name of the PV or of the inline volume.
    pub name: String,
    /// The driver's name.
    pub driver: String,
    /// The driver's ID of the volume.
    pub handle: String,
    /// The way in which the pod uses it.
    pub kind: VolumeKind,
}

impl Volume {
    /// Returns the path at which the driver publishes the volume.
    pub fn target_path(&self) -> String {
        let Self { pod_uid, name, .. } = self;
        match self.kind {
            VolumeKind::Block => {
                format!("{STANDARD_PATH}/plugins/kubernetes.io/csi/volumeDevices/publish/{name}/{pod_uid}")
            }
            _ => format!("{STANDARD_PATH}/pods/{pod_uid}/volumes/kubernetes.io~csi/{name}/mount"),
        }
    }

    /// Returns the path at which the driver stages the volume for all pods.
    pub fn staging_path(&self) -> String {
        let base = format!("{STANDARD_PATH}/plugins/kubernetes.io/csi");
        match self.kind {
            VolumeKind::Block => format!("{base}/volumeDevices/staging/{}", self.name),
            _ => format!("{base}/{}/{}/globalmount", self.driver, sha256(&self.handle)),
        }
    }

    /// The name is hashed, because a PV's can leave no room for a suffix.
    pub(crate) fn record_path(&self, pods_dir: &Path) -> PathBuf {
        pods_dir.join(&self.pod_uid).join(RECORDS_DIR).join(format!("{}.json", sha256(&self.name)))
    }
}

/// Returns the handle of an inline volume (upstream's `makeVolumeHandle`).
pub fn inline_handle(pod_uid: &str, name: &str) -> String {
    format!("csi-{}", sha256(&format!("{pod_uid}{name}")))
}

fn sha256(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// The calls that must be undone for a volume of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The volume.
    pub volume: Volume,
    /// The driver's last known socket.
    pub client: Client,
    /// Whether the volume must stay attached to the node.
    pub needs_attachment: bool,
    /// Whether the driver applies `fsGroup` itself.
    pub driver_applies_fs_group: bool,
    /// Whether `NodeStageVolume` may have taken effect.
    pub may_be_staged: bool,
    /// Whether `NodePublishVolume` may have taken effect.
    pub may_be_published: bool,
    pub(crate) published: Option<Published>,
}

/// The result of a successful `NodePublishVolume`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Published {
    pub(crate) boot_id: String,
    /// A driver may also create a link, a device file or plain files.
    pub(crate) is_mount: bool,
}

impl Record {
    /// Returns the staging path for requests, which is empty if the driver does not stage.
    pub fn staging_path(&self) -> String {
        if self.may_be_staged { self.volume.staging_path() } else { String::new() }
    }

    pub(crate) fn write(&self, pods_dir: &Path) -> Result<(), Error> {
        let path = self.volume.record_path(pods_dir);
        let dir = path.parent().unwrap_or(pods_dir);
        if !dir.exists() {
            create_dir(dir)?;
            for parent in dir.ancestors().skip(1).take(2) {
                fs::File::open(parent)
                    .and_then(|parent| parent.sync_all())
                    .map_err(Error::io("sync", parent))?;
            }
        }
        let json = serde_json::to_vec(self).map_err(Error::io("encode", &path))?;
        atomic_file::write(&path, &json, 0o600).map_err(Error::io("write", &path))
    }

    /// Reads the records at or below `path`: the pods' directory, a pod's directory of records, or one record.
    pub(crate) fn read_below(pods_dir: &Path, path: &Path, records: &mut Vec<Self>) -> Vec<Unreadable> {
        let mut read = || -> io::Result<Vec<PathBuf>> {
            if path.extension().is_some_and(|extension| extension == "json") {
                records.push(serde_json::from_slice(&fs::read(path)?)?);
                return Ok(Vec::new());
            }
            let entries = fs::read_dir(path)?.map(|entry| Ok(entry?.path()));
            let mut children = entries.collect::<io::Result<Vec<_>>>()?;
            if path == pods_dir {
                children.iter_mut().for_each(|pod| pod.push(RECORDS_DIR));
            } else {
                children.retain(|file| file.extension().is_some_and(|extension| extension == "json"));
            }
            Ok(children)
        };
        match read() {
            Ok(children) => {
                children.iter().flat_map(|child| Self::read_below(pods_dir, child, records)).collect()
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Vec::new()
            }
            Err(error) => vec![Unreadable { path: path.to_owned(), cause: error.to_string() }],
        }
    }
}

/// A record, or a directory of records, that may stand for a mounted volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot read {}: {cause}; repair it, or unmount its volumes and remove it", path.display())]
pub struct Unreadable {
    pub(crate) path: PathBuf,
    cause: String,
}

impl Unreadable {
    /// Returns whether it may hide the use of this volume by any pod.
    pub(crate) fn may_use(&self, volume: &Volume) -> bool {
        self.path.extension().is_none()
            || self.path.file_name() == volume.record_path(Path::new("")).file_name()
    }
}
