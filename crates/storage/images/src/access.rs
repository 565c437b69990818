//! Which pods may use a pulled image (`KubeletEnsureSecretPulledImages`, KEP-2535).
//!
//! `pulls.json` records the credentials of successful pulls, per repository and image ID. A record is written before
//! the image's name, so a name without a record was preloaded and every pod may use it. That is the kubelet's default
//! policy, `NeverVerifyPreloadedImages`.

use std::collections::{BTreeMap, BTreeSet};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::digest::Digest;
use crate::owners::Owner;
use crate::refs::{CopyRecord, ImportLabel};
use crate::store::io_error;
use crate::{Auth, Image, ImageStore, Reference, StoreError};

const FILE: &str = "pulls.json";
/// Secrets remembered per image. Pods with an older one authenticate with the registry again.
const MAX_SECRETS: usize = 100;

/// Credentials from one of a pod's `imagePullSecrets`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullSecret {
    /// The UID of the Secret.
    pub uid: String,
    /// Its credentials for the image.
    pub auth: Auth,
}

/// How an image entered the store.
pub(crate) enum Origin {
    Imported(ImportLabel),
    Copied(CopyRecord, ImportLabel),
    /// `None` for a pull that was anonymous or used the node's own credentials.
    Pulled(Option<PullSecret>),
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PullRecord {
    all_pods: bool,
    secrets: Vec<VerifiedSecret>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct VerifiedSecret {
    uid: String,
    hash: Digest,
}

impl VerifiedSecret {
    fn new(secret: &PullSecret, salt: &str) -> Self {
        let fields = match &secret.auth {
            Auth::Anonymous => json!([salt]),
            Auth::Basic { username, password } => json!([salt, "basic", username, password]),
            Auth::Identity { token } => json!([salt, "identity", token]),
            Auth::Token { token } => json!([salt, "token", token]),
        };
        Self { uid: secret.uid.clone(), hash: Digest::compute(fields.to_string().as_bytes()) }
    }
}

impl PullRecord {
    /// Accepts the same credentials in any Secret, and the same Secret after its credentials were rotated.
    fn allows(&self, key: &str, secrets: &[PullSecret]) -> bool {
        self.all_pods
            || secrets.iter().map(|secret| VerifiedSecret::new(secret, key)).any(|offered| {
                self.secrets.iter().any(|known| known.hash == offered.hash || known.uid == offered.uid)
            })
    }
}

fn key(name: &Reference, id: &str) -> String {
    format!("{} {id}", name.without_version())
}

fn references(image: &Image) -> impl Iterator<Item = Reference> {
    image.names.iter().filter_map(|name| Reference::parse(name).ok())
}

impl ImageStore {
    /// Like [`ImageStore::resolve`], but returns `None` for an image that the pod has to pull first to prove its
    /// access. `secrets` returns the pod's credentials for a repository.
    pub fn resolve_for_pod(
        &self,
        name: &str,
        secrets: impl Fn(&Reference) -> Vec<PullSecret>,
    ) -> Option<Image> {
        let image = self.resolve(name)?;
        if image.imported {
            return Some(image);
        }
        let records = self
            .pull_records()
            .inspect_err(|error| tracing::warn!(%error, "cannot read pull records"))
            .ok()?;
        let allows = |reference: Reference| {
            let key = key(&reference, &image.id);
            records.get(&key).is_none_or(|record| record.allows(&key, &secrets(&reference)))
        };
        let allowed = if name == image.id {
            references(&image).any(allows)
        } else {
            allows(Reference::parse(name).ok()?)
        };
        allowed.then_some(image)
    }

    /// Records a successful pull and drops the records of removed images. The caller holds the store's lock.
    pub(crate) fn record_pull(
        &self,
        name: &Reference,
        id: &str,
        secret: Option<&PullSecret>,
    ) -> Result<(), StoreError> {
        let (before, present) = (self.pull_records()?, self.record_keys()?);
        let mut records = before.clone();
        records.retain(|key, _| present.contains(key));
        let key = key(name, id);
        let secret = secret.map(|secret| VerifiedSecret::new(secret, &key));
        let record = records.entry(key).or_default();
        match secret {
            None => *record = PullRecord { all_pods: true, secrets: Vec::new() },
            Some(secret) if record.all_pods || record.secrets.contains(&secret) => {}
            Some(secret) => {
                record.secrets.insert(0, secret);
                record.secrets.truncate(MAX_SECRETS);
            }
        }
        if records == before {
            return Ok(());
        }
        let path = self.dir().join(FILE);
        let write = || atomic_file::write(&path, &serde_json::to_vec(&records)?, 0o600);
        write().map_err(|cause| io_error(&path, cause))
    }

    /// Restricts the layers of private images that a release without owners of layers has pulled. Blocks.
    pub fn restrict_private_layers(&self) -> Result<(), StoreError> {
        let _lock = self.lock()?;
        if self.pull_records()?.values().all(|record| record.all_pods) {
            return Ok(());
        }
        let (public, private): (Vec<Image>, Vec<Image>) = self.list()?.into_iter().partition(|image| {
            image.names.iter().any(|name| self.resolve_for_pod(name, |_| Vec::new()).is_some())
        });
        let public: BTreeSet<_> = public.iter().flat_map(|image| &image.layers).collect();
        for image in &private {
            let Some(name) = references(image).next() else { continue };
            let owner = Owner::new(&name.without_version(), true);
            for layer in image.layers.iter().filter(|layer| !public.contains(layer) && layer.is_dir()) {
                owner.restrict(layer).map_err(|cause| io_error(layer, cause))?;
            }
        }
        Ok(())
    }

    /// Reads the records. If the file is corrupt, every pulled image has to be verified again.
    fn pull_records(&self) -> Result<BTreeMap<String, PullRecord>, StoreError> {
        let path = self.dir().join(FILE);
        match fs::read(&path).map(|bytes| serde_json::from_slice(&bytes)) {
            Ok(Ok(records)) => Ok(records),
            Ok(Err(_)) => {
                Ok(self.record_keys()?.into_iter().map(|key| (key, PullRecord::default())).collect())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            Err(cause) => Err(io_error(&path, cause)),
        }
    }

    fn record_keys(&self) -> Result<BTreeSet<String>, StoreError> {
        let ids = self.ids_by_name()?;
        Ok(ids.iter().filter_map(|(name, id)| Some(key(&Reference::parse(name).ok()?, id))).collect())
    }
}
