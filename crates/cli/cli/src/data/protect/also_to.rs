//! `stead protect --also-to`: gives the schedule a second repository.

use anyhow::{Context, Result, ensure};
use storage_plan::backup::BackupScheduleSpec;

use super::Protect;
use crate::data::Env;
use crate::data::backup::{RepositoryArgs, absolute_url};
use crate::session::Session;

/// The value that removes the second repository. An empty one could be an unset variable.
const NONE: &str = "none";

impl Protect {
    fn second_location(&self) -> Option<&str> {
        self.also_to.as_deref().filter(|location| *location != NONE)
    }

    /// Applies `--also-to` to a schedule.
    pub(super) fn set_second_repository(&self, spec: &mut BackupScheduleSpec) -> Result<()> {
        if self.also_to.is_some() {
            // This rejects a location with a password, which must not be printed.
            self.second_location().map(absolute_url).transpose().context("--also-to")?;
            spec.also_to = self.second_location().map(str::to_owned);
        }
        check_distinct(spec)
    }

    /// Adds the repositories that are new, and replaces their locations in `spec` with their names.
    pub(super) async fn add_repositories(
        &self,
        session: &Session,
        env: &Env<'_>,
        spec: &mut BackupScheduleSpec,
    ) -> Result<()> {
        let repository = Some(spec.repository.clone()).filter(|repository| !repository.is_empty());
        let args = RepositoryArgs { repository, credentials: self.credentials.clone() };
        let Some(location) = self.second_location() else {
            spec.repository = session.repository(&args, env, true).await.context("--backup-to")?;
            check_distinct(spec)?;
            if self.init {
                session.allow_init(&spec.repository).await?;
            }
            return session.warn_about_settings(&spec.repository).await;
        };
        let [first, second] = session.repository_pair(&args, location, env, true).await?;
        // The first one may only be unmounted, so it must be named to start again.
        for repository in self.backup_to.as_ref().map(|_| &first).into_iter().chain([&second]) {
            if self.init {
                session.allow_init(repository).await?;
            }
            session.warn_about_settings(repository).await?;
        }
        // Two locations of one repository would only look like two copies.
        session.copy_backups([&first, &second], true).await.context("--also-to")?;
        (spec.repository, spec.also_to) = (first, Some(second));
        Ok(())
    }
}

fn check_distinct(spec: &BackupScheduleSpec) -> Result<()> {
    ensure!(
        spec.also_to.as_ref() != Some(&spec.repository),
        "{} would be both the first and the second repository: name another with --also-to, or use --also-to {NONE}",
        spec.repository
    );
    Ok(())
}
