//! Keys that a rotation has removed, which older snapshots of the state still need.
//!
//! The archive has one line per rotation: the previous key file, encrypted with a key of the next one. It is useless
//! without the current key file.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::{KeyError, Keys, io_error};
use crate::encrypted::MAGIC;

/// The context that the archive's encryption is bound to.
const CONTEXT: &str = "retired keys";

/// Returns the path and contents of the archive that belongs to a key file.
fn read(key_file: &Path) -> Result<(PathBuf, String), KeyError> {
    let path = key_file.with_added_extension("retired");
    match std::fs::read_to_string(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(io_error(&path, &error)),
        text => Ok((path, text.unwrap_or_default())),
    }
}

/// Archives the key file that `next` is about to replace, if a key would otherwise be lost.
pub(super) fn archive(next: &Keys) -> Result<(), KeyError> {
    let Ok(Some(previous)) = Keys::load(&next.path) else { return Ok(()) };
    if previous.keys.iter().all(|key| next.by_name(key.name).is_some()) {
        return Ok(());
    }
    let (path, lines) = read(&next.path)?;
    let line = hex::encode(next.wrap(CONTEXT, previous.text().as_bytes())?);
    atomic_file::write(&path, format!("{lines}{line}\n").as_bytes(), 0o600)
        .map_err(|error| io_error(&path, &error))
}

impl Keys {
    /// Re-encrypts stored values, given with their storage keys, that may be encrypted with a retired key.
    ///
    /// # Errors
    ///
    /// Fails if a value's key is neither current nor retired.
    pub fn reencrypt<'v>(
        &self,
        values: impl IntoIterator<Item = (&'v String, &'v mut Bytes)>,
    ) -> Result<(), KeyError> {
        let mut all = Self::parse(&self.path, &self.text())?;
        for line in read(&self.path)?.1.lines().rev() {
            if let Some(text) = hex::decode(line).ok().and_then(|line| all.decrypt_wrapped(CONTEXT, &line)) {
                all.keys.extend(Self::parse(&self.path, &String::from_utf8_lossy(&text))?.keys);
            }
        }
        for (key, value) in values {
            let Some(ciphertext) = value.strip_prefix(MAGIC) else { continue };
            let wrong_key = || KeyError::WrongKey { path: self.path.clone(), key: key.clone() };
            let plaintext = all.decrypt_wrapped(key, ciphertext).ok_or_else(wrong_key)?;
            *value = [MAGIC, &self.wrap(key, &plaintext)?].concat().into();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_recovered_after_several_rotations_only_with_the_current_key() {
        let dir = tempfile::tempdir().unwrap();
        let (path, key) = (dir.path().join("keys"), "/secret".to_owned());
        let mut keys = Keys::create(&path).unwrap();
        let original = Bytes::from([MAGIC, &keys.wrap(&key, b"swordfish").unwrap()].concat());
        for _ in 0..3 {
            keys.add().unwrap();
            keys.retain_newest().unwrap();
        }
        let mut value = original.clone();
        keys.reencrypt([(&key, &mut value)]).unwrap();
        assert_eq!(keys.decrypt_wrapped(&key, &value[MAGIC.len()..]).unwrap(), b"swordfish");

        std::fs::remove_file(&path).unwrap();
        let (unrelated, mut value) = (Keys::create(&path).unwrap(), original);
        assert!(matches!(unrelated.reencrypt([(&key, &mut value)]), Err(KeyError::WrongKey { .. })));
    }
}
