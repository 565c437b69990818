//! Replaces the state of a cluster: from a backup, or from a snapshot of the store.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::Parser;
use datadir::Instance;
use http::Method;
use serde_json::json;
use store::{Durability, Embedded, Encrypted, Expect, Memory, Store, Write};

use super::operations::Goal;
use super::{Operator, SETTLE_TIMEOUT};
use crate::agent::FENCE_TIMEOUT;
use crate::oracle::History;
use crate::repository::{PASSWORD, Stored};
use crate::script::{Bug, NODES, SERVER, Set};
use crate::site::Site;

#[derive(Parser)]
struct BackupCommand {
    #[command(flatten)]
    connection: cli::Connection,
    #[command(flatten)]
    backup: cli::data::backup::Backup,
}

/// Starts the server with a new store. The connected agents restart, because its revisions begin again.
pub(super) async fn replace_state(site: &Arc<Site>, values: Vec<(String, Bytes)>) -> Result<()> {
    let store = Memory::new();
    for (key, value) in values {
        let key = key.into();
        let value = Some(value);
        store.write(Write { key, value, expect: Expect::Absent, durability: Durability::Sync }).await?;
    }
    site.server().store = Arc::new(store);
    for node in NODES.into_iter().filter(|node| *node == site.leader() || site.agent(node).is_some()) {
        site.kill(node);
        site.boot(node);
    }
    Ok(())
}

impl Operator {
    pub(super) async fn restore_state(&mut self) -> Result<()> {
        let Some(snapshot) = self.state.clone() else { return Ok(()) };
        self.site.kill(SERVER);
        let current = self.site.server().read_state();
        // The status of an operation from before the restore says nothing about the restored objects.
        self.pending.retain(|operation| !matches!(operation.goal, Goal::Move(_) | Goal::Snapshot(_)));
        let mut values = cluster::state::recovery::rolled_back(snapshot, current);
        if self.sim.bug == Some(Bug::RestoreIsNotVerified) {
            for (_, value) in &mut values {
                *value = String::from_utf8_lossy(value)
                    .replace("stead.dev/unverified-location", "example.com/ignored")
                    .into();
            }
        }
        replace_state(&self.site, values).await
    }

    pub(super) async fn keep_backups_on(&self, node: &str) -> Result<()> {
        let path = "/apis/stead.dev/v1/backuprepositories/backups";
        self.send(Method::PATCH, path, json!({"spec": {"node": node}})).await.map(drop)
    }

    pub(super) fn reinstall(&self, node: &'static str) -> Result<()> {
        self.site.install(node)?;
        self.site.boot(node);
        Ok(())
    }

    pub(super) fn expect_backed_up(&self, set: Set, forks: usize) -> Result<()> {
        ensure!(self.site.node_of(set).is_some(), "the set does not run");
        let mut oracle = self.sim.oracle();
        let stored = oracle.newest_backup(set).context("the set has no backup")?;
        let History { head, forks: actual, .. } = *oracle.history(set);
        ensure!(oracle.includes(head, stored), "write {head} does not follow write {stored} of the backup");
        ensure!(actual == forks, "the set has started on older data {actual} times");
        Ok(())
    }

    pub(super) fn expect_held_in_trash(&self, count: usize) -> Result<()> {
        let volumes = self.site.machine(self.site.leader()).disk.clone().context("the leader has no disk")?;
        let held = volumes.trash()?.iter().filter(|entry| matches!(entry.is_held(), Ok(true))).count();
        ensure!(held == count, "the trash holds {held} volumes");
        Ok(())
    }

    /// Returns the newest complete backup of this cluster.
    fn recovery_point(&self) -> Option<Stored> {
        self.sim.oracle().backups.iter().rfind(|backup| backup.is_complete && !backup.is_from_drill).cloned()
    }

    /// Runs `stead backup restore`, and starts the server from its data directory.
    async fn recover(&self, flags: &[&str]) -> Result<()> {
        let dir = self.site.data_dir(SERVER);
        let password = self.sim.dir.join("password");
        std::fs::write(&password, PASSWORD)?;
        let [data_dir, password, from] =
            [&dir, &password, &self.sim.repository()].map(|path| path.display().to_string());
        let line = [
            "backup",
            "restore",
            &from,
            "--data-dir",
            &data_dir,
            "--password-file",
            &password,
            "--node-name",
            SERVER,
            "--replacement",
        ];
        let command = BackupCommand::try_parse_from([&line[..], flags].concat())?;
        tokio::task::spawn_blocking(move || {
            cli_local::backup::on_host(&command.connection, async |env| command.backup.run(env).await)
        })
        .await??;
        let instance = Instance::at(&dir);
        let database = Embedded::open(instance.state())?;
        let inner = Arc::clone(&database) as Arc<dyn Store>;
        let store =
            Encrypted::open(inner, registry::encrypted_prefixes(), &instance.encryption_keys()).await?;
        let items = store.list("", None, 0, None).await?.items;
        database.close().await?;
        self.site.install(SERVER)?;
        let values = items.into_iter().map(|item| (item.key.to_string(), item.value)).collect();
        replace_state(&self.site, values).await
    }

    pub(super) async fn lose_server(&mut self) -> Result<()> {
        if self.recovery_point().is_none() {
            return Ok(());
        }
        self.has_lost_disk = true;
        self.state = None;
        self.erase(SERVER).await?;
        self.wait(FENCE_TIMEOUT, |_| false).await;
        // A new machine cannot know which of two clusters it replaces.
        let is_shared = self.sim.oracle().backups.iter().any(|backup| backup.is_from_drill);
        let id = if is_shared { self.recovery_point().map(|backup| backup.id) } else { None };
        let flags: Vec<&str> = id.as_deref().into_iter().chain(["--keep-nodes"]).collect();
        self.recover(&flags).await
    }

    pub(super) async fn drill(&mut self) -> Result<()> {
        self.cache().await;
        self.wait(SETTLE_TIMEOUT, |this| this.pending.is_empty()).await;
        if !self.pending.is_empty() {
            return Ok(());
        }
        let Some(backup) = self.recovery_point() else { return Ok(()) };
        let mut drill = Self { started: self.started, ..Self::new(Site::new(&self.sim, true)) };
        self.sim.is_drilling.store(true, Ordering::Relaxed);
        drill.recover(&[&backup.id]).await?;
        drill
            .wait(SETTLE_TIMEOUT, |drill| backup.sets.keys().all(|set| drill.site.node_of(*set).is_some()))
            .await;
        drill.start(Goal::Backup, json!({"allNamespaces": true})).await?;
        drill.wait(SETTLE_TIMEOUT, |drill| drill.pending.is_empty()).await;
        drill.site.stop();
        self.tick().await;
        self.sim.is_drilling.store(false, Ordering::Relaxed);
        Ok(std::fs::remove_dir_all(drill.site.data_dir(SERVER))?)
    }
}
