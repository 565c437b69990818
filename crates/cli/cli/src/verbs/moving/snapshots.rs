//! Copies data from snapshots: for `--copy`, and for the first pass over ReadWriteOncePod volumes.

use std::time::Instant;

use apimachinery::size::format_bytes;
use cluster_move::claims::Claim;
use cluster_move::set::Placement;
use cluster_move::state::{ANNOTATION, Phase, start_patch};
use futures::future;
use serde_json::{Value, json};

use super::progress::format_duration;
use super::site::Precondition;
use super::steps::{Copiers, Migration};
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};

impl Migration<'_> {
    /// Copies the set from snapshots, and starts the copy.
    pub(super) async fn copy(&self) -> Result<(), Error> {
        let set = &self.source.set;
        self.remove_leftovers().await?;
        self.create_objects().await?;
        self.check_images().await?;
        let new = self.copiers(self.destination).await?;
        let old = self.copiers_of_snapshots().await?;
        self.final_copy(&self.volumes(&old, &new), Vec::new()).await?;
        self.remove_leftovers().await?;
        let state = self.destination_move_state(Phase::Arrived);
        self.destination.patch_set(Precondition::OwnedBy(&self.run_id), &start_patch(&state, None)).await?;
        self.reassign_set(self.destination).await?;
        self.destination.wait_until_ready().await?;
        self.session.println(format!("a copy of statefulset/{set} runs in {}", self.destination.describe()))
    }

    /// Pre-copies ReadWriteOncePod volumes from snapshots while the source runs. Without snapshot support, all data is
    /// copied after the source stops.
    pub(super) async fn copy_from_snapshots(&self, new: &Copiers<'_>) -> Result<(), Error> {
        if !self.remove_snapshots().await? {
            return Ok(());
        }
        match self.copiers_of_snapshots().await {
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
        self.remove_snapshots().await.map(drop)
    }

    /// Snapshots each volume, and returns copier pods that mount the restored snapshots.
    async fn copiers_of_snapshots(&self) -> Result<Copiers<'_>, Error> {
        let all = self.survey.claims.iter().map(|(claim, _)| self.snapshot(claim));
        let snapshots = future::try_join_all(all).await?;
        self.session.println(format!("took a snapshot of each volume of {}", self.source.set))?;
        for ((claim, _), snapshot) in self.survey.claims.iter().zip(&snapshots) {
            self.source.create(&claim.from_snapshot(snapshot)).await?;
        }
        self.copiers_of(self.source, |_| Placement::Anywhere, |claim| self.snapshot_name(claim)).await
    }

    /// Deletes the temporary pods, PVCs and snapshots of earlier copies.
    async fn remove_leftovers(&self) -> Result<(), Error> {
        self.remove_copiers().await?;
        if self.remove_snapshots().await? { Ok(()) } else { Err(self.no_snapshots()) }
    }

    /// Deletes the snapshots of this StatefulSet's moves, and their PVCs. Returns whether the source supports
    /// snapshots.
    pub(super) async fn remove_snapshots(&self) -> Result<bool, Error> {
        self.source.remove_all("pvc").await?;
        match self.source.remove_all("volumesnapshots").await {
            Err(error) if error.is_not_found() => Ok(false),
            done => done.map(|_| true),
        }
    }

    fn no_snapshots(&self) -> Error {
        Error::plain(format!(
            "{} does not support VolumeSnapshots, which are needed to copy a running StatefulSet: omit \
             --copy",
            self.source.describe()
        ))
    }

    fn snapshot_name(&self, claim: &Claim) -> String {
        format!("move-{}-{}", claim.name, self.run_id)
    }

    /// Takes a snapshot, and waits until it is complete.
    async fn snapshot(&self, claim: &Claim) -> Result<Value, Error> {
        let name = self.snapshot_name(claim);
        let snapshot = json!({
            "apiVersion": "snapshot.storage.k8s.io/v1",
            "kind": "VolumeSnapshot",
            "metadata": {"name": name, "namespace": self.source.session.namespace, "labels": {ANNOTATION: self.source.set}},
            "spec": {"source": {"persistentVolumeClaimName": claim.name}},
        });
        self.source.create(&snapshot).await?;
        let url = self
            .source
            .url("volumesnapshots", None)
            .await?
            .with("fieldSelector", format!("metadata.name={name}"));
        let is_ready = |snapshot: &Value| {
            if let Some(cause) = snapshot["status"]["error"]["message"].as_str() {
                return Err(Error::plain(format!("cannot take a snapshot of PVC {}: {cause}", claim.name)));
            }
            Ok((snapshot["status"]["readyToUse"] == true).then(|| snapshot.clone()))
        };
        follow(&self.source.session.api, &url, false, |event| match event {
            WatchUpdateRef::List(list) => is_ready(&list["items"][0]),
            WatchUpdateRef::Change("DELETED", _) => {
                Err(Error::plain(format!("volumesnapshot/{name} was deleted")))
            }
            WatchUpdateRef::Change(_, snapshot) => is_ready(snapshot),
        })
        .await
    }
}
