//! Refuses a runtime that would ignore a container's AppArmor profile, as gVisor does.
//!
//! The runtime is asked, because the kernel shows a process's next profile only to that process.

use std::fs::{self, File};

use serde_json::Value;

use super::OciContainer;
use super::command::TempFile;
use crate::ContainerConfig;
use crate::shim::protocol::ShimError;

impl OciContainer<'_> {
    pub(super) fn check_app_armor(&self, config: &ContainerConfig) -> Result<(), ShimError> {
        let Some(profile) = &config.security.app_armor_profile else { return Ok(()) };
        let operation = format!("cannot enforce the AppArmor profile {profile}");
        if self.supports_app_armor().map_err(|e| ShimError::system(&operation, e))? {
            return Ok(());
        }
        let cause = format!(
            "the handler {} does not support AppArmor; set securityContext.appArmorProfile.type to Unconfined, or \
             remove spec.runtimeClassName",
            self.runtime.handler
        );
        Err(ShimError::system(operation, cause))
    }

    fn supports_app_armor(&self) -> std::io::Result<bool> {
        // Older versions of runc and crun lack `features`. runc fails if it cannot apply a profile.
        let version = self.output_of("--version")?;
        if version.starts_with("runc version") || version.contains("+APPARMOR") {
            return Ok(true);
        }
        let features = serde_json::from_str::<Value>(&self.output_of("features").unwrap_or_default());
        Ok(features.is_ok_and(|features| features["linux"]["apparmor"]["enabled"] == true))
    }

    fn output_of(&self, subcommand: &str) -> std::io::Result<String> {
        let file = TempFile(self.temp_path("out"));
        self.run(self.command(subcommand).stdout(File::create(&file.0)?))?;
        fs::read_to_string(&file.0)
    }
}
