//! Adds and removes the passwords that a repository's Secret has. `stead backup password` changes the Secret.

use std::sync::Arc;

use restic_repo::RemainingKeys;
use storage_plan::backup::maintenance::PasswordSpec;
use storage_plan::backup::{FORMER_PASSWORD_PREFIX, NEW_PASSWORD_KEY, SYSTEM_NAMESPACE};

use crate::{Context, Error, Result, blocking};

impl Context {
    /// Runs one step of a change of password, and describes its result.
    pub(crate) async fn change_password(&self, reference: &str, spec: &PasswordSpec) -> Result<String> {
        let object = self.find_repository(SYSTEM_NAMESPACE, reference)?;
        let repository = self.open(&object).await?;
        // A step must not act on a Secret that a later change has outdated.
        let guard = Arc::clone(&self.initializing).lock_owned().await;
        let (current, mut settings) = self.credentials(&object).await?;
        let new = settings.remove(NEW_PASSWORD_KEY);
        let secret = format!("{SYSTEM_NAMESPACE}/{}", object.spec.secret_name);
        let removes = spec.remove_former;
        blocking(move || {
            let _guard = guard;
            let location = repository.location();
            if !removes {
                let missing = || Error::Rejected(format!("the Secret {secret} has no key {NEW_PASSWORD_KEY:?}"));
                repository.add_password(&current, &new.ok_or_else(missing)?)?;
                return Ok(format!("the new password opens {location}"));
            }
            settings.retain(|key, _| key.starts_with(FORMER_PASSWORD_PREFIX));
            let former = Vec::from_iter(settings.into_values());
            let RemainingKeys { protected, unknown } = repository.remove_passwords(&former, &current)?;
            if !protected.is_empty() {
                return Err(Error::Rejected(format!(
                    "the storage of {location} refuses to delete {}: if it is append-only, delete that on its server",
                    protected.join(" and ")
                )));
            }
            let others = format!("; its keys for other passwords remain ({unknown}): see `restic key list`");
            Ok(format!("the old password no longer opens {location}{}", if unknown > 0 { &others } else { "" }))
        })
        .await
    }
}
