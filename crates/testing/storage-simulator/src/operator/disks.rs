//! Changes disks without stead's knowledge.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::Operator;
use crate::disk::{self, DiskCopy, Role};
use crate::harm::exempt;
use crate::host::{self, Space};
use crate::script::Set;

impl Operator {
    pub(super) fn save_disk(&self, node: &str) -> Result<()> {
        let dir = self.site.data_dir(node);
        if !dir.exists() {
            return Ok(());
        }
        let _ = fs::remove_dir_all(dir.with_extension("image"));
        ensure!(Command::new("cp").arg("-a").arg(&dir).arg(dir.with_extension("image")).status()?.success());
        Ok(())
    }

    fn survey(&self, node: &'static str) -> Result<Vec<DiskCopy>> {
        let volumes = self.site.machine(node).disk.clone().context("no disk")?;
        exempt(|| disk::survey(node, &volumes))
    }

    pub(super) fn limit_space(&self, node: &str) {
        let space = Space::Low(disk::TABLE_BYTES - disk::BLOCK);
        host::with_disks(|disks| disks.space.insert(self.site.data_dir(node), space));
    }

    pub(super) async fn revert_disk(&mut self, node: &'static str) -> Result<()> {
        let dir = self.site.data_dir(node);
        if !dir.with_extension("image").exists() || !dir.exists() {
            self.site.boot(node);
            return Ok(());
        }
        self.has_lost_disk = true;
        self.erase(node).await?;
        fs::rename(dir.with_extension("image"), dir)?;
        self.site.install(node)?;
        // The user has chosen the image, so pods may start on it.
        let copies = self.survey(node)?;
        for set in Set::ALL {
            let own =
                copies.iter().filter(|copy| copy.role == Role::Live && set.claims().contains(&copy.claim));
            self.sim.oracle().history(set).named.extend(own.map(|copy| copy.last));
        }
        self.site.boot(node);
        Ok(())
    }

    pub(super) fn empty(&self, set: Set) -> Result<()> {
        let node = self.site.node_of(set).context("the pod does not run")?;
        let copies = self.survey(node)?;
        let pod = self.site.machine(node).pods.remove(&set);
        for file in pod.iter().flat_map(|pod| &pod.files) {
            fs::remove_file(file)?;
            fs::remove_dir_all(file.with_file_name(disk::DIRECTORY))?;
        }
        let mut oracle = self.sim.oracle();
        oracle.copies.extend(copies);
        oracle.on_disk_lost(node);
        oracle.history(set).named.push(0);
        Ok(())
    }

    pub(super) async fn report_kept_copies(&self) {
        let (cache, now) = (self.cache().await, jiff::Timestamp::now());
        let copies = self.sim.oracle().copies.clone();
        for copy in copies.into_iter().filter(|copy| copy.role == Role::SetAside) {
            let why = explain::explain(
                &cache.world(),
                &[],
                &Value::Null,
                "PersistentVolumeClaim",
                "default",
                copy.claim,
                now,
            );
            let is_named = why.to_string().contains(&format!("keeps it as volume {}", copy.name));
            self.sim.report().kept.push((copy.name, is_named));
        }
    }
}
