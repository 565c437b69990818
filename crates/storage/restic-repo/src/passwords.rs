//! Adds and removes the passwords of a repository. Each has a key file with the same master key.
//!
//! **Invariant: a key file is removed only while the storage has another that the current password opens.**

use bytes::Bytes;

use crate::error::Error;
use crate::format::FormatError;
use crate::format::id::Id;
use crate::format::key::KeyFile;
use crate::repository::Repository;
use crate::storage::{Kind, NO_ID, StorageError};
use crate::{keys, settings};

/// The key files that remain beside those of the current password.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemainingKeys {
    /// The paths of those with a former password, which the storage has refused to delete.
    pub protected: Vec<String>,
    /// The number of those with unknown passwords.
    pub unknown: usize,
}

impl Repository {
    /// Makes the repository also open with `new`, which is [trimmed](settings::trim), and tests that.
    ///
    /// # Errors
    ///
    /// Fails if `current` is wrong, `new` is blank, or the key file cannot be written and read back.
    pub fn add_password(&self, current: &str, new: &str) -> Result<(), Error> {
        let new = settings::trim(new);
        if new.is_empty() {
            return Err(Error::settings(self.location())(
                "its new password is blank: choose another".to_owned(),
            ));
        }
        if self.find_key(new)?.is_some() {
            return Ok(());
        }
        let (file, current) = self.find_key(current)?.ok_or_else(|| self.wrong_password())?;
        let write = || -> Result<(), StorageError> {
            let invalid = |error: serde_json::Error| FormatError(error.to_string());
            let file: KeyFile = serde_json::from_slice(&file).map_err(invalid)?;
            let Some(file) = file.with_password(current, new)? else { return Ok(()) };
            let file = serde_json::to_vec(&file).map_err(invalid)?;
            self.files.storage.write(Kind::Key, &Id::digest(&file), file.into())
        };
        write().map_err(self.map_error())?;
        let lost = || FormatError("the storage does not return the new key file".to_owned());
        self.find_key(new)?.map(drop).ok_or_else(|| self.map_error()(lost().into()))
    }

    /// Removes the key files that one of the `former` passwords opens, and `current` does not.
    ///
    /// # Errors
    ///
    /// Fails if `current` is wrong, or the storage cannot be accessed.
    pub fn remove_passwords(&self, former: &[String], current: &str) -> Result<RemainingKeys, Error> {
        self.find_key(current)?.ok_or_else(|| self.wrong_password())?;
        let mut remaining = RemainingKeys::default();
        for (id, file) in self.key_files()? {
            let opens = |password: &str| {
                forms(password).into_iter().any(|form| matches!(keys::open(&file, form), Ok(Some(_))))
            };
            if opens(current) {
                continue;
            }
            if !former.iter().any(|password| opens(password)) {
                remaining.unknown += 1;
            } else if !self.files.storage.try_remove(Kind::Key, &id).map_err(self.map_error())? {
                remaining.protected.push(Kind::Key.path(&id).to_string());
            }
        }
        Ok(remaining)
    }

    /// Returns a stored key file whose master key decrypts the config, and the form of the password that opens it.
    fn find_key<'p>(&self, password: &'p str) -> Result<Option<(Bytes, &'p str)>, Error> {
        let config = self.files.storage.read(Kind::Config, &NO_ID).map_err(self.map_error())?;
        Ok(self.key_files()?.into_iter().find_map(|(id, file)| {
            let opens = |form: &&str| matches!(keys::open(&file, form), Ok(Some(key)) if key.decrypt(&config).is_ok());
            // restic ignores a file whose content does not match its name.
            let form = forms(password).into_iter().find(opens).filter(|_| Id::digest(&file) == id)?;
            Some((file, form))
        }))
    }

    fn key_files(&self) -> Result<Vec<(Id, Bytes)>, Error> {
        let storage = &self.files.storage;
        let listed = storage.list(Kind::Key).map_err(self.map_error())?;
        let read = |(id, _)| storage.read(Kind::Key, &id).map(|file| (id, file)).map_err(self.map_error());
        listed.into_iter().map(read).collect()
    }

    fn wrong_password(&self) -> Error {
        Error::Password { location: self.location().to_owned() }
    }
}

/// Returns the forms of a password that [`Repository::open`] tries.
fn forms(password: &str) -> [&str; 2] {
    [settings::trim(password), password]
}
