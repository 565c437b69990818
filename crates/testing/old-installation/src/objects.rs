//! Reads and writes the objects in the store of a stopped daemon.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use store::{Durability, Embedded, Expect, Revision, Store, Write};
use tokio::runtime::Handle;

use crate::template::{Template, Uids};
use crate::text;

/// The resources whose objects exist since the installation was set up.
const LONG_LIVED: [&str; 10] = [
    "apps/deployments",
    "apps/statefulsets",
    "core/namespaces",
    "core/nodes",
    "core/persistentvolumeclaims",
    "core/persistentvolumes",
    "core/services",
    "stead.dev/backuprepositories",
    "stead.dev/backupschedules",
    "stead.dev/snapshotschedules",
];

/// A stored object.
pub(crate) struct Stored {
    key: Arc<str>,
    revision: Revision,
    pub(crate) value: Value,
}

impl Stored {
    pub(crate) fn uid(&self) -> &str {
        text(&self.value["metadata"]["uid"])
    }

    pub(crate) fn template(&self, uids: &Uids) -> ObjectTemplate {
        ObjectTemplate {
            key: Template::new(&self.key, uids),
            value: Template::new(&self.value.to_string(), uids),
        }
    }
}

/// The key and the value from which an object's copies are made.
pub(crate) struct ObjectTemplate {
    pub(crate) key: Template,
    pub(crate) value: Template,
}

/// The open store.
pub(crate) struct Objects {
    store: Arc<Embedded>,
    runtime: Handle,
}

impl Objects {
    pub(crate) fn open(data_dir: &Path, runtime: &Handle) -> Result<Self> {
        Ok(Self { store: Embedded::open(data_dir.join("state.redb"))?, runtime: runtime.clone() })
    }

    /// Returns the objects of a resource, which is written as `GROUP/PLURAL`.
    pub(crate) fn list(&self, resource: &str) -> Result<Vec<Stored>> {
        let page = self.runtime.block_on(self.store.list(&format!("/{resource}/"), None, 0, None))?;
        let mut all = Vec::new();
        for item in page.items {
            all.push(Stored {
                value: serde_json::from_slice(&item.value)?,
                key: item.key,
                revision: item.revision,
            });
        }
        Ok(all)
    }

    /// Stores the copy of an object that is older by `age`.
    pub(crate) fn add_copy(&self, object: &ObjectTemplate, age: SignedDuration) -> Result<()> {
        self.create(&object.key.render(age), object.value.render(age))
    }

    pub(crate) fn create(&self, key: &str, value: String) -> Result<()> {
        self.write(key.into(), value, Expect::Absent)
    }

    /// Moves the creation of the long-lived objects into the past, so that no copy is older than its source.
    pub(crate) fn backdate(&self, age: SignedDuration) -> Result<()> {
        for resource in LONG_LIVED {
            for mut object in self.list(resource)? {
                let created = &mut object.value["metadata"]["creationTimestamp"];
                *created = json!(text(created).parse::<Timestamp>()? - age);
                self.write(object.key, object.value.to_string(), Expect::Revision(object.revision))?;
            }
        }
        Ok(())
    }

    /// Writes all changes to the disk.
    pub(crate) fn close(self) -> Result<()> {
        Ok(self.runtime.block_on(self.store.close())?)
    }

    fn write(&self, key: Arc<str>, value: String, expect: Expect) -> Result<()> {
        let write = Write { key, value: Some(value.into()), expect, durability: Durability::Deferred };
        self.runtime.block_on(self.store.write(write))?;
        Ok(())
    }
}
