//! Changes the key while values are read and written, in steps that can be taken up again after each:
//!
//! 1. A new key is added to the file, and is not used yet ([`Encrypted::begin_rotation`]). Where several servers have
//!    the keys, it is given to all.
//! 2. It is used from now on: the store itself says so, under [`ACTIVE_KEY_MARKER`], so that whoever opens it next does
//!    the same ([`Encrypted::activate_newest`]).
//! 3. What older keys have sealed is sealed again, and these are forgotten ([`Encrypted::finish_rotation`]).

use std::path::Path;
use std::sync::{Arc, PoisonError};

use tokio::sync::watch;

use super::{Encrypted, KeyError, KeyRing, Keys, MAGIC, OpenEncryptedError};
use crate::{Durability, Error, Expect, Revision, Store, Write};

/// Under this key the store has the name of the key that values are sealed with, once that was changed in this way.
const ACTIVE_KEY_MARKER: &str = "/stead.dev/encryption-key";

/// How far a change of the key is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The names of all keys, the newest first.
    pub keys: Vec<String>,
    /// Which of them new values are sealed with.
    pub active_key: String,
}

impl Rotation {
    /// Whether there is a key that is not used yet.
    pub fn has_pending_key(&self) -> bool {
        self.keys.first() != Some(&self.active_key)
    }

    /// Whether there is one key alone: nothing is left to do.
    pub fn is_finished(&self) -> bool {
        self.keys.len() == 1
    }
}

/// Where the key is that new values are to be sealed with. Without a word in the store it is the newest.
pub(super) async fn active_key(inner: &dyn Store, keys: &Keys) -> Result<usize, Error> {
    let (marker, _) = inner.get(ACTIVE_KEY_MARKER).await?;
    // An older stead has changed keys without a word, and knows no other: then that is forgotten.
    Ok(marker.and_then(|marker| keys.index_of(&String::from_utf8_lossy(&marker.value))).unwrap_or(0))
}

impl Encrypted {
    /// Seals everything with a new key, and forgets the older ones. When it breaks off at any point, everything still
    /// opens, and the next rotation finishes what it began. Nobody else may use the store meanwhile. The answer is how
    /// many values there were.
    ///
    /// # Errors
    /// When the disk refuses.
    pub async fn rotate(
        inner: Arc<dyn Store>,
        prefixes: Vec<String>,
        path: &Path,
    ) -> Result<usize, OpenEncryptedError> {
        let store = Self::open(inner, prefixes, path).await?;
        store.change_keys(|keys, active| {
            *active = 0;
            keys.add()
        })?;
        store.finish_rotation().await
    }

    /// How far a change of the key is.
    pub fn rotation(&self) -> Rotation {
        let ring = self.encryptor.ring();
        Rotation { keys: ring.keys.names(), active_key: ring.active().hex_name() }
    }

    /// Told when the keys have changed.
    pub fn key_changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// What the file of keys holds.
    pub fn keys(&self) -> String {
        self.encryptor.ring().keys.text()
    }

    /// Makes a new key, which is not used yet; unless a change is under way.
    ///
    /// # Errors
    /// When the store or the disk refuses.
    pub async fn begin_rotation(&self) -> Result<(), OpenEncryptedError> {
        let status = self.rotation();
        if !status.is_finished() {
            return Ok(());
        }
        self.record_active_key(&status.active_key).await?;
        self.change_keys(|keys, active| {
            keys.add()?;
            *active = keys.names().len() - 1;
            Ok(())
        })
    }

    /// Seals with the newest key from now on. All who may open the store must have it.
    ///
    /// # Errors
    /// When the store refuses.
    pub async fn activate_newest(&self) -> Result<(), OpenEncryptedError> {
        // What was sealed with the former key is written before this goes on.
        let _guard = self.write_gate.write().await;
        let status = self.rotation();
        if let Some(newest) = status.keys.first().filter(|_| status.has_pending_key()) {
            self.record_active_key(newest).await?;
        }
        self.change_keys(|_, active| {
            *active = 0;
            Ok(())
        })
    }

    /// Seals with the key that is used what others have sealed, and forgets those. Answers how many values there are.
    ///
    /// # Errors
    /// When the store or the disk refuses.
    pub async fn finish_rotation(&self) -> Result<usize, OpenEncryptedError> {
        let start_revision = self.inner.revision();
        let count = loop {
            if let Some(count) = self.reencrypt(start_revision).await? {
                break count;
            }
        };
        // Not before the older keys are nobody's.
        self.inner.flush().await?;
        self.change_keys(|keys, _| keys.retain_newest())?;
        Ok(count)
    }

    /// Seals once more what was not since a revision. `None` when something was left to do: others write meanwhile.
    async fn reencrypt(&self, start_revision: Revision) -> Result<Option<usize>, OpenEncryptedError> {
        let name = self.encryptor.ring().active().name();
        let (mut count, mut is_done) = (0, true);
        for prefix in &self.encryptor.prefixes {
            for value in self.inner.list(prefix, None, 0, None).await?.items {
                count += 1;
                let uses_active_key =
                    value.value.strip_prefix(MAGIC).is_some_and(|rest| rest.starts_with(&name));
                if uses_active_key && value.revision > start_revision {
                    continue;
                }
                let value = self.encryptor.decrypt(value)?;
                let (key, expect) = (value.key, Expect::Revision(value.revision));
                let ciphertext = Some(self.encryptor.encrypt(&key, &value.value)?);
                let write = Write { key, value: ciphertext, expect, durability: Durability::Deferred };
                match self.inner.write(write).await {
                    Ok(_) => {}
                    Err(Error::Conflict { .. }) => is_done = false,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(is_done.then_some(count))
    }

    fn change_keys(
        &self,
        change: impl FnOnce(&mut Keys, &mut usize) -> Result<(), KeyError>,
    ) -> Result<(), OpenEncryptedError> {
        let mut ring = self.encryptor.ring.write().unwrap_or_else(PoisonError::into_inner);
        let KeyRing { keys, active } = &mut *ring;
        let changed = change(keys, active);
        drop(ring);
        self.changed.send_replace(());
        Ok(changed?)
    }

    /// Says in the store which key is used. Only who may write there can do that.
    async fn record_active_key(&self, name: &str) -> Result<(), Error> {
        let (current, _) = self.inner.get(ACTIVE_KEY_MARKER).await?;
        if current.as_ref().is_some_and(|current| *current.value == *name.as_bytes()) {
            return Ok(());
        }
        let expect = current.map_or(Expect::Absent, |current| Expect::Revision(current.revision));
        let value = Some(name.to_owned().into());
        let write = Write { key: ACTIVE_KEY_MARKER.into(), value, expect, durability: Durability::Sync };
        self.inner.write(write).await.map(drop)
    }
}
