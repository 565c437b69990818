//! `DIR/store.json`: where the state is, and what is to be removed from elsewhere.
//!
//! A move changes it in one step when everything has arrived. What a move that was cut short has left at its goal is a
//! remnant, and so is afterwards what it leaves where it came from. Each has a name of its own, which an etcd knows: so
//! the state is never taken for a remnant, by whichever addresses that etcd is called.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};
use store::{Etcd, OpenEtcdError, TlsFiles};

use super::flags::{Backend, StoreLocation};
use super::managed_etcd;
use crate::files;
use crate::instance::Instance;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoreRecord {
    #[serde(flatten)]
    pub(super) state: StoreConfig,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) remnants: Vec<StoreConfig>,
    /// Only where other servers use the state, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) shared: Option<EtcdMembership>,
}

/// What one of several servers knows of an etcd that they run themselves. For one of somebody else's it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EtcdMembership {
    /// The member to which the data in `DIR/etcd` belongs, as etcd calls it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) member: Option<u64>,
    /// Where clients reach the members of the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "others")]
    pub(super) other_endpoints: Vec<String>,
}

/// A state, or a part of one, somewhere.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoreConfig {
    /// Its name, which says to an etcd whose it is.
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) location: StoreLocation,
}

impl StoreConfig {
    /// One that is not there yet.
    pub(super) fn new(location: StoreLocation) -> Self {
        Self { name: format!("{:032x}", rand::random::<u128>()), location }
    }
}

/// A spot as it stands in the file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct SerializedLocation {
    store: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cafile: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    certfile: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    keyfile: Option<PathBuf>,
    #[serde(default)]
    prefix: String,
}

impl Serialize for StoreLocation {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { backend, tls, prefix } = self.clone();
        let TlsFiles { ca: cafile, certificate: certfile, key: keyfile } = tls;
        SerializedLocation { store: backend.to_string(), cafile, certfile, keyfile, prefix }
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StoreLocation {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let SerializedLocation { store, cafile, certfile, keyfile, prefix } =
            SerializedLocation::deserialize(deserializer)?;
        let backend: Backend = store.parse().map_err(serde::de::Error::custom)?;
        let tls = TlsFiles { ca: cafile, certificate: certfile, key: keyfile };
        Ok(Self { backend, tls, prefix })
    }
}

impl StoreRecord {
    /// What the file says; `None` when there is none.
    pub(super) fn read(instance: &Instance) -> Result<Option<Self>> {
        let path = instance.store_record();
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        let record = serde_json::from_slice(&text).map_err(|error| {
            anyhow!("{} does not say where the state is ({error}): put it back from a backup", path.display())
        });
        record.map(Some)
    }

    pub(super) fn write(&self, instance: &Instance) -> Result<()> {
        files::replace(&instance.store_record(), &(serde_json::to_string_pretty(self)? + "\n"), 0o600)
    }

    /// Changes what the file says now: others of this process may have written meanwhile.
    pub(super) fn update(instance: &Instance, change: impl FnOnce(&mut Self)) -> Result<()> {
        static LOCK: Mutex<()> = Mutex::new(());
        let _guard = LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let mut record = Self::read(instance)?.unwrap_or_default();
        change(&mut record);
        record.write(instance)
    }

    /// Of a start that has failed, nothing stays.
    pub(super) fn delete(instance: &Instance) {
        let _ = std::fs::remove_file(instance.store_record());
    }
}

/// Removes what moves have left where the state is not. Nobody may be moving it.
pub(super) async fn remove_remnants(instance: &Instance) -> Result<()> {
    let Some(record) = StoreRecord::read(instance)? else { return Ok(()) };
    for remnant in &record.remnants {
        // There is one file, and one etcd of our own: where the state is there, it has taken the remnant's place.
        let is_replaced = !remnant.location.backend.is_external()
            && remnant.location.backend == record.state.location.backend;
        if !is_replaced {
            remove(instance, remnant).await?;
        }
        StoreRecord::update(instance, |record| record.remnants.retain(|entry| entry.name != remnant.name))?;
    }
    Ok(())
}

/// Removes what there is of a state.
pub(super) async fn remove(instance: &Instance, config: &StoreConfig) -> Result<()> {
    match config.location.backend {
        Backend::Embedded => instance.remove_state(),
        Backend::Managed => managed_etcd::remove(instance),
        Backend::Etcd(_) => {
            let (_, options) = super::prepare_etcd(instance, config)?;
            match Etcd::remove(&options).await {
                // Another one has taken its place.
                Ok(()) | Err(OpenEtcdError::InUse { .. }) => Ok(()),
                Err(error) => Err(error.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_round_trips() {
        let home = tempfile::tempdir().unwrap();
        let instance = Instance::open(home.path()).unwrap();
        assert_eq!(StoreRecord::read(&instance).unwrap(), None);
        let tls = TlsFiles { ca: Some("/ca.crt".into()), ..TlsFiles::default() };
        let backend = "https://10.0.0.1:2379".parse().unwrap();
        let state = StoreConfig::new(StoreLocation { backend, tls, prefix: "/stead".into() });
        let shared = Some(EtcdMembership {
            member: Some(u64::MAX),
            other_endpoints: vec!["https://10.0.0.2:2379".into()],
        });
        let record =
            StoreRecord { state, remnants: vec![StoreConfig::new(StoreLocation::default())], shared };
        record.write(&instance).unwrap();
        assert_eq!(StoreRecord::read(&instance).unwrap(), Some(record));
        std::fs::write(instance.store_record(), "{").unwrap();
        let message = StoreRecord::read(&instance).unwrap_err().to_string();
        assert!(message.contains("store.json does not say where the state is"), "{message}");
    }
}
