//! The steps of a move. Each is idempotent, so repeating the command resumes an interrupted move.

use std::collections::BTreeMap;
use std::time::Instant;

use apimachinery::meta::ObjectExt;
use apimachinery::size::format_bytes;
use cluster_move::claims::Claim;
use cluster_move::outdated::Outdated;
use cluster_move::set::{
    Placement, copier_pod, image_check_pod, images, mutable_fields_patch, scaled_to_zero,
};
use cluster_move::state::{
    ANNOTATION, Phase, State, annotation_patch, original_owners, replicas, start_patch, stop_patch,
};
use futures::{StreamExt, TryStreamExt, future};
use serde_json::{Value, json};
use storage_plan::passes::{self, Pass};

use super::copier::{self, Copier, Volume};
use super::ownership::{FIELD_MANAGER, with_last_applied};
use super::plan::{MoveMode, MovePlan, ObjectStatus};
use super::progress::{Progress, format_duration};
use super::site::{Precondition, Site};
use crate::api::PatchType;
use crate::error::Error;
use crate::session::Session;

/// The maximum number of volumes that are copied concurrently.
const MAX_CONCURRENT_COPIES: usize = 4;
/// The maximum number of passes after the source stops.
const MAX_PASSES: usize = 5;

/// A planned move that is ready to execute.
#[derive(Clone)]
pub(super) struct Migration<'a> {
    pub(super) source: &'a Site,
    pub(super) destination: &'a Site,
    pub(super) survey: &'a MovePlan,
    /// The image of the copier pods.
    pub(super) image: &'a str,
    /// The unique ID of this command invocation.
    pub(super) run_id: String,
    /// The session that receives the output.
    pub(super) session: &'a Session,
    /// The PVCs of the source to which the steps apply.
    pub(super) claims: Vec<Claim>,
    /// Whether data that may be in no other place is saved before it is overwritten.
    pub(super) saves_data: bool,
}

/// The copier pods of one site, by replica ordinal.
pub(super) type Copiers<'p> = BTreeMap<i64, Copier<'p>>;

impl Migration<'_> {
    /// Returns the steps for other PVCs.
    pub(super) fn with_claims(&self, claims: impl IntoIterator<Item = Claim>) -> Self {
        Self { claims: claims.into_iter().collect(), ..self.clone() }
    }

    /// Returns the steps that copy and mark data in the opposite direction.
    pub(super) fn reversed(&self) -> Self {
        Self { source: self.destination, destination: self.source, ..self.clone() }
    }

    /// Deletes this command's temporary objects after a failure. The original error matters more than theirs, and the
    /// next command deletes them too.
    pub(super) async fn clean_up(&self) {
        let _ = future::join(
            self.source.remove_own_copiers(&self.run_id),
            self.destination.remove_own_copiers(&self.run_id),
        )
        .await;
        if self.claims.iter().any(Claim::is_read_write_once_pod) {
            let _ = self.source.remove_snapshots().await;
        }
    }

    /// Runs the move from its recorded state to completion. On failure, deletes the copier pods and reports the
    /// StatefulSet's state.
    pub(super) async fn resume(&self) -> Result<(), Error> {
        let Err(error) = self.all_steps().await else { return Ok(()) };
        self.clean_up().await;
        if let Ok(Some(set)) = self.source.find_set().await
            && State::from_set(&set)
                .is_some_and(|state| state.phase == Phase::Stopped && state.run_id == self.run_id)
        {
            self.session.eprintln(format!(
                "statefulset/{} is stopped: repeat the command to resume the move, or add --undo to start \
                 it again",
                self.source.set
            ))?;
        }
        Err(error)
    }

    async fn all_steps(&self) -> Result<(), Error> {
        let state = State::from_set(&self.survey.set);
        let phase = state.as_ref().map_or(Phase::Copying, |state| state.phase);
        let is_running = replicas(&self.survey.set) > 0;
        let unchanged = Precondition::Unchanged(&self.survey.set);
        if let Some(existing) =
            self.survey.destination_set.as_ref().filter(|_| phase == Phase::Moved && !is_running)
        {
            self.source.patch_set(unchanged, &annotation_patch(Some(&self.move_state(Phase::Moved)))).await?;
            return self.start(Precondition::Unchanged(existing), None).await;
        }
        if phase == Phase::Moved && !is_running && !self.survey.existing_claims.is_empty() {
            return Err(Error::plain(format!(
                "statefulset/{0} has been moved to {1}, and deleted there: its newest data is in the \
                 remaining PVCs. Recreate the StatefulSet there, or return the data to the source with --undo",
                self.source.set,
                self.destination.describe()
            )));
        }
        let phase = if is_running { Phase::Copying } else { Phase::Stopped };
        self.source.patch_set(unchanged, &annotation_patch(Some(&self.move_state(phase)))).await?;
        self.remove_copiers().await?;
        self.reversed().mark_current().await?;
        self.create_objects().await?;
        self.check_images().await?;
        let started = self.transfer(is_running, self.stop()).await?;
        self.source
            .patch_set(
                Precondition::OwnedBy(&self.run_id),
                &annotation_patch(Some(&self.move_state(Phase::Moved))),
            )
            .await?;
        self.start(Precondition::OwnedBy(&self.run_id), is_running.then_some(started)).await
    }

    /// Copies the data while the source runs, awaits `stop`, and copies the rest. Returns the start of the downtime.
    pub(super) async fn transfer(
        &self,
        is_running: bool,
        stop: impl Future<Output = Result<(), Error>>,
    ) -> Result<Instant, Error> {
        let new = self.copiers(self.destination).await?;
        let is_shared = !self.claims.iter().any(Claim::is_read_write_once_pod);
        let old = if is_running && is_shared { Some(self.copiers(self.source).await?) } else { None };
        match &old {
            Some(old) => self.precopy(&self.volumes(old, &new)).await?,
            None if is_running => self.copy_from_snapshots(&new).await?,
            None => {}
        }
        let indexes = match &old {
            Some(old) => self.indexes(&self.volumes(old, &new)).await?,
            None => Vec::new(),
        };
        let started = Instant::now();
        stop.await?;
        let old = match old {
            Some(old) => old,
            None => self.copiers(self.source).await?,
        };
        self.final_copy(&self.volumes(&old, &new), indexes).await?;
        Ok(started)
    }

    /// Deletes all copier pods of this StatefulSet.
    pub(super) async fn remove_copiers(&self) -> Result<(), Error> {
        future::try_join(self.source.remove_copiers(), self.destination.remove_copiers()).await.map(drop)
    }

    /// Returns the move state to record on the source.
    pub(super) fn move_state(&self, phase: Phase) -> State {
        let set = &self.survey.set;
        let before = State::from_set(set).filter(|state| replicas(set) == 0 || state.phase == Phase::Leaving);
        let pvc_retention_policy = before.map_or_else(
            || set["spec"]["persistentVolumeClaimRetentionPolicy"].clone(),
            |s| s.pvc_retention_policy,
        );
        State {
            phase,
            other: self.destination.describe(),
            other_id: self.destination.id(),
            run_id: self.run_id.clone(),
            replicas: self.survey.replicas,
            pvc_retention_policy,
            owners: original_owners(set),
            is_reversal: self.survey.is_reversal,
            ..State::default()
        }
    }

    /// Returns the move state to record on the destination.
    pub(super) fn destination_move_state(&self, phase: Phase) -> State {
        State { other: self.source.describe(), other_id: self.source.id(), ..self.move_state(phase) }
    }

    /// Creates the dependencies and the destination StatefulSet, scaled to zero.
    pub(super) async fn create_objects(&self) -> Result<(), Error> {
        self.create_dependencies().await?;
        let state = self.destination_move_state(Phase::Receiving);
        let set = self.survey.new_set(self.destination);
        let mut patch = stop_patch(&state);
        // A move of one replica at a time leaves other ordinals, and the endpoints of the other cluster.
        patch["spec"]["ordinals"] = set["spec"]["ordinals"].clone();
        if self
            .survey
            .destination_set
            .as_ref()
            .and_then(State::from_set)
            .is_some_and(|state| state.one_by_one)
        {
            self.remove_mirrored_endpoints().await?;
        }
        self.create_set(set, &state, &patch).await
    }

    /// Deletes the EndpointSlices with which each cluster's Services include the pods of the other.
    pub(super) async fn remove_mirrored_endpoints(&self) -> Result<(), Error> {
        for site in [self.source, self.destination] {
            site.remove_all("endpointslices").await?;
        }
        Ok(())
    }

    /// Creates the destination StatefulSet scaled to zero, or patches an existing one.
    pub(super) async fn create_set(&self, set: Value, state: &State, patch: &Value) -> Result<(), Error> {
        let Some(existing) = &self.survey.destination_set else {
            let set = with_last_applied(set, &self.survey.set);
            return self.destination.create(&scaled_to_zero(set, state)).await;
        };
        self.destination.patch_set(Precondition::Unchanged(existing), patch).await?;
        let url = self
            .destination
            .url("sts", Some(&self.destination.set))
            .await?
            .with("fieldManager", FIELD_MANAGER);
        self.destination
            .session
            .api
            .quiet()
            .patch(&url, PatchType::Json, &mutable_fields_patch(&set))
            .await
            .map(drop)
    }

    /// Creates the namespace, the PVCs and the StatefulSet's other dependencies.
    pub(super) async fn create_dependencies(&self) -> Result<(), Error> {
        let namespace = &self.destination.session.namespace;
        if !self.survey.has_namespace {
            self.destination.create_namespace().await?;
        }
        for ((object, status), original) in self.survey.objects.iter().zip(&self.survey.originals) {
            if *status == ObjectStatus::New {
                self.destination.create(&with_last_applied(object.clone(), original)).await?;
            }
            if storage_plan::manifests::accounts::is_default(object) {
                self.destination.merge_account(object).await?;
            }
            self.destination.reassign_fields(original).await?;
        }
        let mark = Outdated { outdated_copy_of: self.source.id(), saved: None }.to_string();
        for (claim, class) in &self.survey.claims {
            if !self.survey.existing_claims.contains(&claim.name) {
                let new = claim.for_destination(namespace, class, (ANNOTATION, &mark));
                self.destination.create(&with_last_applied(new, &claim.object)).await?;
            }
            self.destination.reassign_fields(&claim.object).await?;
        }
        if self.survey.is_move_back() {
            self.copy_passwords().await?;
        }
        self.prepare_overwrite().await
    }

    /// Checks that the destination can pull the StatefulSet's images. The copier's image is checked when its pod
    /// starts.
    pub(super) async fn check_images(&self) -> Result<(), Error> {
        let mut images = images(&self.survey.set);
        images.remove(self.image);
        if images.is_empty() {
            return Ok(());
        }
        let pod =
            image_check_pod(&self.survey.set, &self.destination.session.namespace, &images, &self.run_id);
        copier::pull_images(self.destination, &pod).await?;
        self.destination.remove_copiers().await
    }

    /// Starts a copier pod for each replica that has volumes.
    pub(super) async fn copiers<'p>(&self, site: &'p Site) -> Result<Copiers<'p>, Error> {
        let is_old = std::ptr::eq(site, self.source);
        let pods = site.list("pods").await?;
        let node_of = |ordinal: i64| {
            let name = format!("{}-{ordinal}", site.set);
            let pod = pods.iter().find(|pod| pod.name() == name && !pod.controller_uid().is_empty());
            pod.and_then(|pod| pod["spec"]["nodeName"].as_str())
        };
        let at = |ordinal| match node_of(ordinal) {
            Some(node) => Placement::OnNode(node),
            None if is_old => Placement::Anywhere,
            None => Placement::LikeStatefulSet,
        };
        self.copiers_of(site, at, |claim| claim.name.clone()).await
    }

    /// Starts copier pods that mount the PVCs returned by `claim_name` instead of the StatefulSet's own.
    pub(super) async fn copiers_of<'p, 'n>(
        &self,
        site: &'p Site,
        at: impl Fn(i64) -> Placement<'n>,
        claim_name: impl Fn(&Claim) -> String,
    ) -> Result<Copiers<'p>, Error> {
        let mut claims: BTreeMap<i64, Vec<(String, String)>> = BTreeMap::new();
        for claim in &self.claims {
            claims.entry(claim.ordinal).or_default().push((claim.name.clone(), claim_name(claim)));
        }
        let (set, namespace) = (&self.survey.set, &site.session.namespace);
        let pods = claims.iter().map(|(ordinal, claims)| {
            (*ordinal, copier_pod(set, namespace, *ordinal, claims, self.image, at(*ordinal), &self.run_id))
        });
        let start =
            pods.map(async |(ordinal, pod)| Ok::<_, Error>((ordinal, Copier::start(site, &pod).await?)));
        Ok(future::try_join_all(start).await?.into_iter().collect())
    }

    pub(super) fn volumes<'v>(
        &'v self,
        source: &'v Copiers<'v>,
        destination: &'v Copiers<'v>,
    ) -> Vec<Volume<'v>> {
        let of = |(progress_index, claim): (usize, &'v Claim)| {
            let (source, destination) = (source.get(&claim.ordinal)?, destination.get(&claim.ordinal)?);
            Some(Volume { claim, source, destination, progress_index })
        };
        self.claims.iter().enumerate().filter_map(of).collect()
    }

    pub(super) async fn precopy(&self, volumes: &[Volume<'_>]) -> Result<(), Error> {
        let mut passes = Vec::new();
        while passes::CLUSTER_MOVE.needs_another(&passes) {
            let started = Instant::now();
            let (transferred, _) = self.copy_pass(volumes, Vec::new()).await?;
            let time = started.elapsed();
            self.session.println(format!(
                "{} copied in {} while {} runs",
                format_bytes(transferred),
                format_duration(time),
                self.source.set
            ))?;
            passes.push(Pass { bytes: transferred, duration: time });
        }
        Ok(())
    }

    pub(super) async fn indexes(
        &self,
        volumes: &[Volume<'_>],
    ) -> Result<Vec<Option<tokio::fs::File>>, Error> {
        let all = futures::stream::iter(volumes).map(async |volume| volume.index().await.map(Some));
        all.buffered(MAX_CONCURRENT_COPIES).try_collect().await
    }

    /// Copies the differences of each volume. Returns the transferred bytes, and whether both sides now match.
    pub(super) async fn copy_pass(
        &self,
        volumes: &[Volume<'_>],
        indexes: Vec<Option<tokio::fs::File>>,
    ) -> Result<(u64, bool), Error> {
        let progress = Progress::new(self.claims.len());
        let indexes = indexes.into_iter().chain(std::iter::repeat_with(|| None));
        let all = futures::stream::iter(volumes.iter().zip(indexes));
        let all = all.map(async |(volume, index)| volume.copy(index, &progress).await);
        let done: Vec<_> = all.buffered(MAX_CONCURRENT_COPIES).try_collect().await?;
        Ok(done.iter().fold((0, true), |(total, same), (transferred, outcome)| {
            (total + transferred, same && outcome.metadata_matches)
        }))
    }

    async fn stop(&self) -> Result<(), Error> {
        if replicas(&self.survey.set) > 0 {
            self.source
                .patch_set(Precondition::OwnedBy(&self.run_id), &stop_patch(&self.move_state(Phase::Stopped)))
                .await?;
            self.session.println(format!(
                "stopping statefulset/{} in {}",
                self.source.set,
                self.source.describe()
            ))?;
        }
        self.source.wait_until_stopped(&self.survey.set).await
    }

    /// Copies until the source and the destination match.
    pub(super) async fn final_copy(
        &self,
        volumes: &[Volume<'_>],
        mut indexes: Vec<Option<tokio::fs::File>>,
    ) -> Result<(), Error> {
        let started = Instant::now();
        let mut total = 0;
        for _ in 0..MAX_PASSES {
            let (transferred, is_same) = self.copy_pass(volumes, std::mem::take(&mut indexes)).await?;
            total += transferred;
            if is_same {
                let time = format_duration(started.elapsed());
                return self.session.println(format!(
                    "{} copied in {time}, all checksums are the same",
                    format_bytes(total)
                ));
            }
        }
        Err(Error::plain(format!(
            "the volumes in {} do not preserve file names, owners, modes or timestamps: choose another \
             --storage-class",
            self.destination.describe()
        )))
    }

    /// Starts the destination StatefulSet once the source has no pods.
    async fn start(&self, expected: Precondition<'_>, started: Option<Instant>) -> Result<(), Error> {
        let set = &self.source.set;
        self.source.wait_until_stopped(&self.survey.set).await?;
        self.mark_current().await?;
        let state = self.destination_move_state(Phase::Arrived);
        self.destination.patch_set(expected, &start_patch(&state, Some(&state))).await?;
        self.settle().await?;
        let downtime = started.map_or_else(String::new, |started| {
            format!("; it was down for {}", format_duration(started.elapsed()))
        });
        self.session.println(format!("statefulset/{set} runs in {}{downtime}", self.destination.describe()))
    }

    /// Returns the new StatefulSet to its field managers, and waits until it is ready and the copier pods are deleted.
    pub(super) async fn settle(&self) -> Result<(), Error> {
        self.reassign_set(self.destination).await?;
        future::try_join(self.remove_copiers(), self.destination.wait_until_ready()).await.map(drop)
    }

    /// Returns the names of the PVCs that no other workload shares.
    pub(super) fn own_claims(&self) -> Vec<&str> {
        self.claims.iter().filter(|claim| claim.template.is_some()).map(|claim| claim.name.as_str()).collect()
    }

    /// Deletes the source StatefulSet and its PVCs.
    pub(super) async fn finish(&self) -> Result<(), Error> {
        let set = &self.source.set;
        self.reassign_set(self.destination).await?;
        let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": "Background"});
        let api = &self.source.session.api;
        api.delete(&self.source.url("sts", Some(set)).await?, &options).await?;
        let claims = self.own_claims();
        for claim in &claims {
            api.delete(&self.source.url("pvc", Some(claim)).await?, &options).await?;
        }
        if self.survey.mode == MoveMode::OneByOne {
            self.source.remove_all("endpointslices").await?;
        }
        self.destination.patch_set(Precondition::Any, &annotation_patch(None)).await?;
        if !self.source.wait_for_claim_deletion(&claims).await? {
            self.session.println("some PVCs are still terminating: a pod or a finalizer holds them")?;
        }
        self.session.println(format!("statefulset/{set} and its PVCs deleted in {}", self.source.describe()))
    }

    /// Whether all replicas of the new set were ready.
    pub(super) fn is_destination_ready(&self) -> bool {
        let ready = |set: &Value| set["status"]["readyReplicas"].as_i64().unwrap_or(0);
        self.survey
            .destination_set
            .as_ref()
            .is_some_and(|existing| replicas(existing) > 0 && ready(existing) >= replicas(existing))
    }

    /// Returns whether the move is complete, except for deleting the source.
    pub(super) fn is_complete(&self) -> bool {
        let phase = |set: &Value| State::from_set(set).map(|state| state.phase);
        phase(&self.survey.set) == Some(Phase::Moved)
            && self.survey.destination_set.as_ref().and_then(phase) == Some(Phase::Arrived)
    }
}
