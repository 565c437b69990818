//! Copies data from snapshots: for `--copy`, and for the first pass over ReadWriteOncePod volumes.

use std::time::{Duration, Instant};

use apimachinery::meta::ObjectExt;
use apimachinery::size::format_bytes;
use apimachinery::value::items;
use cluster_move::claims::Claim;
use cluster_move::set::Placement;
use cluster_move::state::{ANNOTATION, Phase, start_patch};
use futures::future;
use serde_json::{Value, json};

use super::progress::format_duration;
use super::site::{Precondition, Site};
use super::steps::{Copiers, Migration};
use crate::error::Error;

/// How long a new snapshot may have no status. A cluster can have the CRDs of snapshots without their controller.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(60);

impl Migration<'_> {
    /// Copies the set from snapshots, and starts the copy.
    pub(super) async fn copy(&self) -> Result<(), Error> {
        let set = &self.source.set;
        self.remove_leftovers().await?;
        self.create_objects().await?;
        self.check_images().await?;
        let new = self.copiers(self.destination).await?;
        let old = self.copiers_of_snapshots(&self.group_snapshot().await?).await?;
        self.final_copy(&self.volumes(&old, &new), Vec::new()).await?;
        self.remove_leftovers().await?;
        self.mark_current().await?;
        let state = self.destination_move_state(Phase::Arrived);
        self.destination.patch_set(Precondition::OwnedBy(&self.run_id), &start_patch(&state, None)).await?;
        self.reassign_set(self.destination).await?;
        self.destination.wait_until_ready().await?;
        self.session.println(format!("a copy of statefulset/{set} runs in {}", self.destination.describe()))
    }

    /// Pre-copies ReadWriteOncePod volumes from snapshots while the source runs. Without snapshot support, all data is
    /// copied after the source stops.
    pub(super) async fn copy_from_snapshots(&self, new: &Copiers<'_>) -> Result<(), Error> {
        if !self.source.remove_snapshots().await? {
            return Ok(());
        }
        match self.copiers_of_snapshots(&[]).await {
            Ok(old) => {
                let started = Instant::now();
                let (transferred, _) = self.copy_pass(&self.volumes(&old, new), Vec::new()).await?;
                let (transferred, time) = (format_bytes(transferred), format_duration(started.elapsed()));
                self.session
                    .println(format!("{transferred} copied in {time} while {} runs", self.source.set))?;
            }
            Err(error) => {
                self.session.eprintln(format!("{error}: data is copied once the set has stopped"))?;
            }
        }
        self.source.remove_copiers().await?;
        self.source.remove_snapshots().await.map(drop)
    }

    /// Returns snapshots of all volumes at one instant, or none if the source cannot take them.
    async fn group_snapshot(&self) -> Result<Vec<Value>, Error> {
        let site = self.source;
        if self.claims.len() < 2 || !site.is_stead().await? {
            return Ok(Vec::new());
        }
        let name = format!("move-{}-{}", site.set, self.run_id);
        let group = json!({"apiVersion": stead_api::API_VERSION, "kind": "GroupSnapshot",
            "metadata": {"name": name, "labels": {ANNOTATION: site.set}}, "spec": {"statefulSet": site.set}});
        site.create(&group).await?;
        let has_ended =
            |group: &Value| matches!(group["status"]["phase"].as_str(), Some("Completed" | "Failed"));
        let group = site.wait_for("groupsnapshots.stead.dev", &name, has_ended).await?;
        let is_complete = group["status"]["phase"] == "Completed";
        let members = items(&group["status"]["snapshots"]);
        let mut snapshots = site.list("volumesnapshots").await?;
        snapshots.retain(|snapshot| is_complete && members.iter().any(|member| member == snapshot.name()));
        Ok(snapshots)
    }

    /// Snapshots each volume that is not among `taken`, and returns copier pods that mount the restored snapshots.
    async fn copiers_of_snapshots(&self, taken: &[Value]) -> Result<Copiers<'_>, Error> {
        let all = self.claims.iter().map(async |claim| {
            match taken
                .iter()
                .find(|snapshot| snapshot["spec"]["source"]["persistentVolumeClaimName"] == *claim.name)
            {
                Some(snapshot) => Ok(snapshot.clone()),
                None => self.source.snapshot(claim, &self.temporary_name(claim)).await,
            }
        });
        let snapshots = future::try_join_all(all).await?;
        let is_atomic = snapshots.iter().all(|snapshot| taken.contains(snapshot));
        let instant = if is_atomic { " at one instant" } else { "" };
        self.session.println(format!("took a snapshot of each volume of {}{instant}", self.source.set))?;
        for (claim, snapshot) in self.claims.iter().zip(&snapshots) {
            self.source
                .create(&claim.from_snapshot(snapshot, &self.temporary_name(claim), &self.source.set))
                .await?;
        }
        self.copiers_of(self.source, |_| Placement::Anywhere, |claim| self.temporary_name(claim)).await
    }

    /// Deletes the temporary pods, PVCs and snapshots of earlier copies.
    async fn remove_leftovers(&self) -> Result<(), Error> {
        self.remove_copiers().await?;
        if self.source.remove_snapshots().await? { Ok(()) } else { Err(self.no_snapshots()) }
    }

    fn no_snapshots(&self) -> Error {
        Error::plain(format!(
            "{} does not support VolumeSnapshots, which are needed to copy a running StatefulSet: omit \
             --copy",
            self.source.describe()
        ))
    }

    /// Returns the name of a temporary snapshot of the PVC, and of the PVC that restores it.
    pub(super) fn temporary_name(&self, claim: &Claim) -> String {
        format!("move-{}-{}", claim.name, self.run_id)
    }
}

impl Site {
    /// Takes a temporary snapshot, and waits until it is complete.
    pub(super) async fn snapshot(&self, claim: &Claim, name: &str) -> Result<Value, Error> {
        let snapshot = json!({
            "apiVersion": "snapshot.storage.k8s.io/v1",
            "kind": "VolumeSnapshot",
            "metadata": {"name": name, "namespace": self.session.namespace, "labels": {ANNOTATION: self.set}},
            "spec": {"source": {"persistentVolumeClaimName": claim.name}},
        });
        self.create(&snapshot).await?;
        let failure =
            |cause: &str| Error::plain(format!("cannot take a snapshot of PVC {}: {cause}", claim.name));
        let observed = self.wait_for("volumesnapshots", name, |snapshot| snapshot["status"].is_object());
        tokio::time::timeout(CONTROLLER_TIMEOUT, observed)
            .await
            .map_err(|_| failure("no snapshot controller responds"))??;
        let has_ended = |snapshot: &Value| {
            snapshot["status"]["readyToUse"] == true || snapshot["status"]["error"]["message"].is_string()
        };
        let snapshot = self.wait_for("volumesnapshots", name, has_ended).await?;
        match snapshot["status"]["error"]["message"].as_str() {
            Some(cause) => Err(failure(cause)),
            None => Ok(snapshot),
        }
    }
}
