//! Saves and marks the destination's PVCs before their data is replaced (`cluster_move::outdated`).

use apimachinery::meta::ObjectExt;
use cluster_move::claims::Claim;
use cluster_move::outdated::{Outdated, Saved};
use cluster_move::set::Placement;
use cluster_move::state::ANNOTATION;
use futures::future;
use serde_json::json;

use super::ownership::FIELD_MANAGER;
use super::plan::has_passwords;
use super::steps::Migration;
use crate::api::PatchType;
use crate::error::Error;

impl Migration<'_> {
    /// Marks the destination's PVCs as outdated, after saving the data of those that are not marked yet.
    pub(super) async fn prepare_overwrite(&self) -> Result<(), Error> {
        let all = self.destination.list("pvc").await?;
        let existing = self.claims.iter().filter_map(|claim| claim.counterpart(&all));
        let current = self
            .with_claims(existing.filter(|claim| Outdated::of(&claim.object, &self.source.id()).is_none()));
        if self.saves_data && !current.claims.is_empty() {
            for (claim, saved) in current.claims.iter().zip(current.save().await?) {
                let (kind, name) = match &saved {
                    Saved::Snapshot(name) => ("volumesnapshots", name),
                    Saved::Claim(name) => ("pvc", name),
                };
                // Without this label, it is no longer temporary.
                self.destination.patch_metadata(kind, name, json!({"labels": {ANNOTATION: null}})).await?;
                self.session.println(format!(
                    "{saved} has the previous data of pvc/{} in {}",
                    claim.name,
                    self.destination.describe()
                ))?;
                let mark = Outdated { outdated_copy_of: self.source.id(), saved: Some(saved) };
                self.annotate(claim, &mark.to_string()).await?;
            }
        }
        self.mark_outdated().await
    }

    /// Records that the source has all the data of the destination's PVCs.
    pub(super) async fn mark_outdated(&self) -> Result<(), Error> {
        self.set_marks(Some(Outdated { outdated_copy_of: self.source.id(), saved: None })).await
    }

    /// Records that the destination's PVCs may get writes that the source lacks.
    pub(super) async fn mark_current(&self) -> Result<(), Error> {
        self.set_marks(None).await
    }

    async fn set_marks(&self, mark: Option<Outdated>) -> Result<(), Error> {
        let other_id = self.source.id();
        let value = mark.as_ref().map_or_else(|| other_id.clone(), ToString::to_string);
        let all = self.destination.list("pvc").await?;
        let needs_change = |claim: &&Claim| {
            let object = all.iter().find(|object| object.name() == claim.name);
            object.is_some_and(|object| Outdated::of(object, &other_id).is_some() != mark.is_some())
        };
        let patches = self.claims.iter().filter(needs_change).map(|claim| self.annotate(claim, &value));
        future::try_join_all(patches).await.map(drop)
    }

    async fn annotate(&self, claim: &Claim, value: &str) -> Result<(), Error> {
        self.destination.patch_metadata("pvc", &claim.name, json!({"annotations": {ANNOTATION: value}})).await
    }

    /// Copies the passwords of a generated database to its existing Secret. They may have been changed after a leak.
    pub(super) async fn copy_passwords(&self) -> Result<(), Error> {
        let site = self.destination;
        for name in self.survey.originals.iter().filter(|object| has_passwords(object)).map(ObjectExt::name) {
            let url = site.url("secrets", Some(name)).await?;
            let current =
                self.source.session.api.find(&self.source.url("secrets", Some(name)).await?).await?;
            let (Some(current), Some(old)) = (current, site.session.api.find(&url).await?) else { continue };
            if current["data"] != old["data"] {
                let url = url.with("fieldManager", FIELD_MANAGER);
                site.session
                    .api
                    .quiet()
                    .patch(&url, PatchType::Merge, &json!({"data": current["data"]}))
                    .await?;
                site.reassign_fields(&old).await?;
                self.session
                    .println(format!("secret/{name} in {} has the current passwords", site.describe()))?;
            }
        }
        Ok(())
    }

    /// Saves the data of `claims`, which are PVCs of the destination, in snapshots or else in new PVCs.
    async fn save(&self) -> Result<Vec<Saved>, Error> {
        let site = self.destination;
        let name = |claim: &Claim| format!("{}-before-move-{}", claim.name, self.run_id);
        let snapshots = self.claims.iter().map(async |claim| site.snapshot(claim, &name(claim)).await);
        // Leftovers only take space, and a user without permission for snapshots gets PVCs.
        site.remove_snapshots().await.ok();
        let Err(error) = future::try_join_all(snapshots).await else {
            return Ok(self.claims.iter().map(|claim| Saved::Snapshot(name(claim))).collect());
        };
        site.remove_snapshots().await.ok();
        let cause =
            if error.is_not_found() { "it has no VolumeSnapshots".to_owned() } else { error.to_string() };
        self.session.println(format!(
            "saving the data in {} to new PVCs, which --no-snapshot skips ({})",
            site.describe(),
            cause.trim_start_matches("error: ")
        ))?;
        for claim in &self.claims {
            site.create(&claim.temporary(&name(claim), &site.set)).await?;
        }
        self.copy_within(|claim| claim.name.clone(), name).await?;
        Ok(self.claims.iter().map(|claim| Saved::Claim(name(claim))).collect())
    }

    /// Gives PVCs of the destination their saved data back.
    pub(super) async fn revert(&self, claims: &[(Claim, Saved)]) -> Result<(), Error> {
        let site = self.destination;
        for (claim, saved) in claims {
            self.session.println(format!("restoring pvc/{} from {saved}", claim.name))?;
            let origin = match saved {
                Saved::Claim(name) => {
                    site.session.api.get(&site.url("pvc", Some(name)).await?).await?;
                    name.clone()
                }
                Saved::Snapshot(name) => {
                    let snapshot =
                        site.session.api.get(&site.url("volumesnapshots", Some(name)).await?).await?;
                    let name = self.temporary_name(claim);
                    site.create(&claim.from_snapshot(&snapshot, &name, &site.set)).await?;
                    name
                }
            };
            let only = self.with_claims([claim.clone()]);
            only.copy_within(|_| origin.clone(), |claim| claim.name.clone()).await?;
            site.remove_all("pvc").await?;
        }
        Ok(())
    }

    /// Copies between PVCs of the destination that no pod uses.
    async fn copy_within(
        &self,
        from: impl Fn(&Claim) -> String,
        to: impl Fn(&Claim) -> String,
    ) -> Result<(), Error> {
        let site = self.destination;
        // The names of the pods must differ.
        let second = Migration { run_id: format!("to-{}", self.run_id), ..self.clone() };
        let (old, new) = future::try_join(
            self.copiers_of(site, |_| Placement::Anywhere, from),
            second.copiers_of(site, |_| Placement::Anywhere, to),
        )
        .await?;
        self.final_copy(&self.volumes(&old, &new), Vec::new()).await?;
        site.remove_copiers().await
    }
}
