//! Finds a repository's master key from its password.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::format::FormatError;
use crate::format::id::Id;
use crate::format::key::{Key, KeyFile};
use crate::storage::{Kind, NO_ID, Storage, StorageError};

const MAX_CACHED_KEYS: usize = 64;

/// The results of key derivation, which is slow by design, by the digests of the key file and the password. The mutex
/// also limits memory use to one derivation at a time.
static CACHE: Mutex<BTreeMap<(Id, Id), Option<Key>>> = Mutex::new(BTreeMap::new());

/// Returns the master key, or `None` if the password opens no key file.
pub(crate) fn unlock(storage: &Storage, password: &str) -> Result<Option<Key>, StorageError> {
    let config = storage.read(Kind::Config, &NO_ID)?;
    let mut damage = None;
    for (id, _) in storage.list(Kind::Key)? {
        let file = match storage.read(Kind::Key, &id) {
            // A change of password has removed it.
            Err(StorageError::Missing(_)) => continue,
            file => file?,
        };
        match open(&file, password) {
            // An interrupted initialization leaves a key file that does not belong to the config.
            Ok(Some(key)) => match key.decrypt(&config) {
                Ok(_) => return Ok(Some(key)),
                Err(cause) => damage = Some(StorageError::Damaged { path: Kind::Config.root(), cause }),
            },
            Ok(None) => {}
            Err(cause) => damage = Some(FormatError(format!("key file {id} cannot be used: {cause}")).into()),
        }
    }
    damage.map_or(Ok(None), Err)
}

/// Caches the key of a new key file.
pub(crate) fn remember(file: Id, password: &str, key: &Key) {
    let mut cache = CACHE.lock();
    if cache.len() < MAX_CACHED_KEYS {
        cache.insert((file, Id::digest(password.as_bytes())), Some(key.clone()));
    }
}

/// Returns the master key in a key file, or `None` if the password is wrong.
pub(crate) fn open(file: &[u8], password: &str) -> Result<Option<Key>, FormatError> {
    let digests = (Id::digest(file), Id::digest(password.as_bytes()));
    let mut cache = CACHE.lock();
    if let Some(key) = cache.get(&digests) {
        return Ok(key.clone());
    }
    let file: KeyFile = serde_json::from_slice(file).map_err(|error| FormatError(error.to_string()))?;
    let key = file.open(password)?;
    if cache.len() >= MAX_CACHED_KEYS {
        cache.pop_first();
    }
    cache.insert(digests, key.clone());
    Ok(key)
}
