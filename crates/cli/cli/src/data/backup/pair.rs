//! Finds or adds the two repositories of a command, and follows the copy between those of a schedule.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use http::Method;
use plan_core::World;
use plan_core::objects::name;
use plan_core::recovery::Purpose;
use plan_core::world::to_value;
use serde::Deserialize;
use serde_json::{Value, json};
use storage_plan::backup::maintenance::copy::{self, State};
use storage_plan::backup::maintenance::{BackupMaintenanceSpec, BackupMaintenanceStatus, CopySpec};
use storage_plan::backup::pair::Pair;
use storage_plan::backup::{Backup, Phase};
use storage_plan::operation::Reason;

use super::registration::find;
use super::{Env, RepositoryArgs, access};
use crate::data::operations::path_of;
use crate::session::Session;

/// The kinds that tell the state of a schedule's copy.
const KINDS: [&str; 5] = ["Backup", "BackupMaintenance", "BackupRepository", "BackupSchedule", "Namespace"];
/// The time for the leader to create the copy that follows a backup, and the interval at which that is checked.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const START_INTERVAL: Duration = Duration::from_millis(100);

impl Session {
    /// Returns the references of two repositories, as [`Self::repository`] does. The second is created if it is new.
    /// The credentials are for the new locations, or else for the second.
    pub(crate) async fn repository_pair(
        &self,
        first: &RepositoryArgs,
        second: &str,
        env: &Env<'_>,
        init_first: bool,
    ) -> Result<[String; 2]> {
        let mut first = first.clone();
        let mut other = RepositoryArgs { repository: Some(second.to_owned()), ..first.clone() };
        let Some(all) = self.repositories().await? else {
            return Ok([
                self.repository(&first, env, false).await?,
                self.repository(&other, env, false).await?,
            ]);
        };
        let known_first = match &first.repository {
            Some(text) => find(&all, text)?,
            None => Some(self.default_repository(&all).await?),
        };
        let known_second = find(&all, second)?;
        // A misspelled name must not become a repository in the working directory.
        ensure!(
            known_second.is_some() || second.contains(['/', ':']),
            "there is no BackupRepository {second:?}: write the name of one, the path of a directory, or \
             s3://BUCKET/FOLDER"
        );
        if let (None, None, Some(location)) = (known_first, known_second, &first.repository) {
            let storage = &first.credentials.storage;
            other.credentials.storage = storage.shared(second, location);
            first.credentials.storage = storage.shared(location, second);
        }
        let first_name = match known_first {
            Some(known) => name(&known.metadata).to_owned(),
            None => self.repository(&first, env, init_first).await?,
        };
        let second_name = match known_second.filter(|_| known_first.is_none()) {
            Some(known) => name(&known.metadata).to_owned(),
            None => self.repository(&other, env, true).await?,
        };
        ensure!(
            first_name != second_name,
            "both locations are repository {first_name}: specify two different ones"
        );
        // The copies must not be open to more namespaces than their originals.
        if let Some(known) =
            known_first.filter(|known| known_second.is_none() && !known.spec.namespaces.is_empty())
        {
            let mut created = to_value(known);
            created["metadata"]["name"] = json!(second_name);
            let patch = json!({"spec": {"namespaces": known.spec.namespaces}});
            self.send(Method::PATCH, &path_of(&created)?, &patch).await?;
        }
        Ok([first_name, second_name])
    }

    /// Has the leader copy the backups of the session's namespace, or from `kube-system` all of them.
    pub(crate) async fn copy_backups(
        &self,
        [from, to]: [&str; 2],
        dry_run: bool,
    ) -> Result<BackupMaintenanceStatus> {
        let copy = Some(CopySpec { to: to.to_owned(), schedule: None, dry_run });
        let spec =
            BackupMaintenanceSpec { repository: from.to_owned(), copy, ..BackupMaintenanceSpec::default() };
        access::complete(self, &spec).await
    }

    /// Waits until a stored backup is in both repositories of its schedule, if that has two. An obstacle is an error,
    /// although the cluster retries the copy.
    pub(crate) async fn await_second_copy(&self, backup: &Value) -> Result<()> {
        let backup = Backup::deserialize(backup)?;
        let session = self.in_namespace(plan_core::objects::namespace(&backup.metadata));
        if Pair::all(&session.world(&["BackupSchedule"]).await?).next().is_none() {
            return Ok(());
        }
        let mut waiting_since = Instant::now();
        loop {
            let world = &session.world(&KINDS).await?;
            let Some(pair) = pair_of(world, &backup) else { return Ok(()) };
            let (run, is_own) = match copy::state(world, pair, jiff::Timestamp::now()) {
                State::Idle => return Ok(()),
                State::Behind(run) => (run, false),
                State::Started(run) => (run, true),
                State::Due if waiting_since.elapsed() < START_TIMEOUT => {
                    tokio::time::sleep(START_INTERVAL).await;
                    continue;
                }
                State::Due => bail!("the copy to the other repository has not started: see `stead status`"),
            };
            let status = session.follow(&to_value(run), check).await?;
            if is_own && status.phase == Phase::Completed {
                writeln!(self.out, "{}", status.message);
                return Ok(());
            }
            ensure!(
                !is_own && status.phase.is_finished(),
                "repositories {} and {} do not have the same backups yet, and the copy is retried: {}",
                pair.first,
                pair.second,
                status.message
            );
            waiting_since = Instant::now();
        }
    }
}

fn pair_of<'w>(world: &'w World, backup: &Backup) -> Option<Pair<'w>> {
    let meta = &backup.metadata;
    let stored = world.backups.get(plan_core::objects::namespace(meta), name(meta))?;
    Pair::of_backup(world, stored).filter(|_| Purpose::of(world) != Purpose::Rehearsal)
}

/// Stops at the end of a copy, or at an obstacle other than this cluster's own prune.
fn check(run: &Value) -> ControlFlow<BackupMaintenanceStatus, String> {
    let status = BackupMaintenanceStatus::deserialize(&run["status"]).unwrap_or_default();
    let is_queued = status.reason.as_deref() == Some(Reason::Queued.as_str());
    if status.phase.is_finished() || !(status.message.is_empty() || is_queued) {
        return ControlFlow::Break(status);
    }
    ControlFlow::Continue(status.progress.map_or(status.message, |progress| format!("copying: {progress}")))
}
