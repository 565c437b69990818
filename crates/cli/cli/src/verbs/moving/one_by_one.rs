//! `--one-by-one`: moves one replica at a time while the others keep running. The `replicas` of both StatefulSets
//! record the split (`cluster_move::ordinal_split`), so any later command can resume.

use std::time::Instant;

use cluster_move::claims::Claim;
use cluster_move::ordinal_split::{Direction, OrdinalSplit, rolling_move_blocker};
use cluster_move::peers::addresses;
use cluster_move::set::{Placement, copier_pod};
use cluster_move::state::{Phase, State, annotation_patch, replicas, start_patch};
use futures::future;
use serde_json::{Value, json};

use super::copier::Copier;
use super::peers::Peers;
use super::progress::format_duration;
use super::site::{Precondition, Site};
use super::steps::Migration;
use crate::error::Error;

impl Migration<'_> {
    /// Returns an error if the replicas can only move together.
    pub(super) fn check_one_by_one(&self) -> Result<(), Error> {
        let survey = self.survey;
        let is_shared = survey.claims.iter().any(|(claim, _)| claim.template.is_none());
        let objects: Vec<&Value> = survey.objects.iter().map(|(object, _)| object).collect();
        rolling_move_blocker(survey.replicas, is_shared, &objects).map_or(Ok(()), |cause| {
            Err(Error::plain(format!(
                "the replicas of statefulset/{} cannot move one after the other: {cause}. Without --one-by-one all of \
                 them move together",
                self.source.set
            )))
        })
    }

    /// Returns whether replicas were moved one by one, and the others can keep running while each returns.
    pub(super) fn undoes_one_by_one(&self) -> bool {
        let Some(state) = State::from_set(&self.survey.set).filter(State::is_rolling_move_source) else {
            return false;
        };
        let there = self.survey.destination_set.as_ref();
        let split = OrdinalSplit::from_sets(&self.survey.set, there, state.replicas);
        let is_split = state.phase == Phase::Leaving && split.old + split.new + 1 >= split.total;
        there.is_some() && (is_split || (split.old == 0 && split.new == split.total))
    }

    /// Moves all remaining replicas in the given direction.
    pub(super) async fn one_by_one(&self, direction: Direction) -> Result<(), Error> {
        let Err(error) = self.move_in_order(direction).await else { return Ok(()) };
        self.clean_up().await;
        if let Ok(Some(set)) = self.source.find_set().await
            && let Some(state) = State::from_set(&set).filter(|state| state.run_id == self.run_id)
            && state.phase == Phase::Leaving
        {
            if replicas(&set) == state.replicas {
                // No replica has moved yet, so restore the source.
                let _ = self.restart_source(&state).await;
                return Err(error);
            }
            self.session.eprintln(format!(
                "statefulset/{} is split across two clusters: repeat the command to resume the move, or add \
                 --undo to move all replicas back",
                self.source.set
            ))?;
        }
        Err(error)
    }

    async fn move_in_order(&self, direction: Direction) -> Result<(), Error> {
        if direction == Direction::Back && replicas(&self.survey.set) == 0 {
            self.reversed().copy_passwords().await?;
        }
        let mut split = self.begin(direction).await?;
        self.remove_copiers().await?;
        if direction == Direction::Forward {
            self.check_images().await?;
            self.check_connectivity(split).await?;
        }
        let peers = Peers::new(self.source, self.destination, self.survey);
        peers.sync().await?;
        tokio::select! {
            done = self.move_replicas(&mut split, direction) => done?,
            () = peers.keep_in_sync() => {}
        }
        self.complete(direction, &peers).await
    }

    /// Records this command as the move's owner in both clusters, and creates missing objects.
    async fn begin(&self, direction: Direction) -> Result<OrdinalSplit, Error> {
        let survey = self.survey;
        let back = State::from_set(&survey.set).is_some_and(|state| state.moving_back);
        let mut split =
            OrdinalSplit::from_sets(&survey.set, survey.destination_set.as_ref(), survey.replicas);
        let state = self.source_state(split, back, "preparing the first replica");
        self.source.patch_set(Precondition::Unchanged(&survey.set), &split.old_patch(&state)).await?;
        if let Some(there) =
            survey.destination_set.as_ref().filter(|_| split.new > 0 || direction == Direction::Back)
        {
            self.destination
                .patch_set(Precondition::Unchanged(there), &split.new_patch(&self.destination_state()))
                .await?;
            return Ok(split);
        }
        split.new = 0;
        self.create_dependencies().await?;
        let mut set = survey.new_set(self.destination);
        set["spec"]["ordinals"] = json!({"start": split.start + split.total});
        self.create_set(set, &self.destination_state(), &split.new_patch(&self.destination_state())).await?;
        Ok(split)
    }

    async fn move_replicas(&self, split: &mut OrdinalSplit, direction: Direction) -> Result<(), Error> {
        let back = State::from_set(&self.survey.set).is_some_and(|state| state.moving_back);
        if let Some(ordinal) = split.in_transit() {
            let is_newest_behind = back == (direction == Direction::Back);
            self.move_replica(split, direction, ordinal, is_newest_behind).await?;
        }
        while let Some(ordinal) = split.next(direction) {
            if direction == Direction::Forward {
                // Stop another replica only when all others are ready.
                future::try_join(self.source.wait_until_ready(), self.destination.wait_until_ready()).await?;
            }
            self.move_replica(split, direction, ordinal, true).await?;
        }
        Ok(())
    }

    /// Moves one replica. If the previous command went in the other direction, the target may already have the newest
    /// data.
    async fn move_replica(
        &self,
        split: &mut OrdinalSplit,
        direction: Direction,
        ordinal: i64,
        is_newest_behind: bool,
    ) -> Result<(), Error> {
        let (from, to) = self.endpoints(direction);
        let (pod, is_back) = (format!("{}-{ordinal}", self.source.set), direction == Direction::Back);
        let only = self.with_claims(self.claims.iter().filter(|claim| claim.ordinal == ordinal).cloned());
        let only = if is_back { only.reversed() } else { only };
        let (mut since, runs) = (Instant::now(), split.in_transit().is_none());
        if is_newest_behind {
            self.record_progress(*split, is_back, &format!("copying the data of {pod}")).await?;
            only.reversed().mark_current().await?;
            only.prepare_overwrite().await?;
            let there = only.copiers(to).await?;
            let is_shared = !self.claims.iter().any(Claim::is_read_write_once_pod);
            let here = if runs && is_shared { Some(only.copiers(from).await?) } else { None };
            let mut indexes = Vec::new();
            if let Some(here) = &here {
                let volumes = only.volumes(here, &there);
                only.precopy(&volumes).await?;
                indexes = only.indexes(&volumes).await?;
            }
            since = Instant::now();
            if runs {
                self.stop_one(split, direction, &pod).await?;
            }
            from.wait_for_pod_deletion(&pod).await?;
            let here = match here {
                Some(here) => here,
                None => only.copiers(from).await?,
            };
            only.final_copy(&only.volumes(&here, &there), indexes).await?;
        }
        if is_back {
            only.reversed().mark_outdated().await?;
        } else {
            only.mark_current().await?;
        }
        self.start_one(split, direction, &pod).await?;
        only.mark_current().await?;
        future::try_join(self.remove_copiers(), to.wait_until_ready()).await?;
        let downtime = if runs {
            format!("; it was down for {}", format_duration(since.elapsed()))
        } else {
            String::new()
        };
        self.session.println(format!("{pod} runs in {}{downtime}", to.describe()))
    }

    /// Returns the sites that replicas move from and to.
    fn endpoints(&self, direction: Direction) -> (&Site, &Site) {
        if direction == Direction::Forward {
            (self.source, self.destination)
        } else {
            (self.destination, self.source)
        }
    }

    async fn stop_one(&self, split: &mut OrdinalSplit, direction: Direction, pod: &str) -> Result<(), Error> {
        let run = Precondition::OwnedBy(&self.run_id);
        let activity = format!("{pod} is stopped until its last changes are copied");
        if direction == Direction::Forward {
            split.old -= 1;
            return self
                .source
                .patch_set(run, &split.old_patch(&self.source_state(*split, false, &activity)))
                .await;
        }
        // Record this first, so that no later command mistakes the source's data for the newest.
        self.record_progress(*split, true, &activity).await?;
        split.new -= 1;
        self.destination.patch_set(run, &split.new_patch(&self.destination_state())).await
    }

    async fn start_one(
        &self,
        split: &mut OrdinalSplit,
        direction: Direction,
        pod: &str,
    ) -> Result<(), Error> {
        let run = Precondition::OwnedBy(&self.run_id);
        let activity = format!("{pod} starts in {}", self.endpoints(direction).1.describe());
        if direction == Direction::Forward {
            split.new += 1;
            self.destination.patch_set(run, &split.new_patch(&self.destination_state())).await?;
            return self.record_progress(*split, false, &activity).await;
        }
        split.old += 1;
        self.source.patch_set(run, &split.old_patch(&self.source_state(*split, true, &activity))).await
    }

    /// Records the current step on the source StatefulSet.
    async fn record_progress(&self, split: OrdinalSplit, back: bool, activity: &str) -> Result<(), Error> {
        self.source
            .patch_set(
                Precondition::OwnedBy(&self.run_id),
                &annotation_patch(Some(&self.source_state(split, back, activity))),
            )
            .await
    }

    fn source_state(&self, split: OrdinalSplit, moving_back: bool, activity: &str) -> State {
        let activity = format!("{} of {} replicas run here; {activity}", split.old, split.total);
        State { one_by_one: true, moving_back, current_step: activity, ..self.move_state(Phase::Leaving) }
    }

    fn destination_state(&self) -> State {
        State { one_by_one: true, ..self.destination_move_state(Phase::Joining) }
    }

    /// Completes the move once one cluster has all replicas.
    async fn complete(&self, direction: Direction, peers: &Peers<'_>) -> Result<(), Error> {
        let run = Precondition::OwnedBy(&self.run_id);
        let set = &self.source.set;
        if direction == Direction::Back {
            let there = self.destination_move_state(Phase::Receiving);
            self.destination.patch_set(run, &annotation_patch(Some(&there))).await?;
            self.remove_mirrored_endpoints().await?;
            self.restart_source(&self.move_state(Phase::Leaving)).await?;
            return self
                .session
                .println(format!("all replicas of statefulset/{set} run in {}", self.source.describe()));
        }
        let state = State { one_by_one: true, ..self.destination_move_state(Phase::Arrived) };
        self.destination.patch_set(run, &start_patch(&state, Some(&state))).await?;
        self.reassign_set(self.destination).await?;
        let moved = State { one_by_one: true, ..self.move_state(Phase::Moved) };
        self.source.patch_set(run, &annotation_patch(Some(&moved))).await?;
        peers.sync().await?;
        self.session.println(format!(
            "all replicas of statefulset/{set} run in {}; the Services in {} point to them",
            self.destination.describe(),
            self.source.describe()
        ))
    }

    /// Checks that pods of both clusters reach each other, and that moved replicas will reach the remaining ones.
    async fn check_connectivity(&self, split: OrdinalSplit) -> Result<(), Error> {
        let pod_at = |site: &Site, at: Placement<'_>| {
            let namespace = &site.session.namespace;
            let mut pod = copier_pod(&self.survey.set, namespace, 0, &[], self.image, at, &self.run_id);
            pod["metadata"]["name"] = format!("move-{}-reach-{}", site.set, self.run_id).into();
            pod
        };
        let (here, there) =
            (pod_at(self.source, Placement::Anywhere), pod_at(self.destination, Placement::LikeStatefulSet));
        let (here, there) =
            future::try_join(Copier::start(self.source, &here), Copier::start(self.destination, &there))
                .await?;
        let unreachable_error = |from: &Site, to: &Site, cause: String| {
            Error::plain(format!(
                "pods in {} do not reach those in {} ({cause}), and nothing was stopped. --one-by-one needs a route between \
                 the pods of both places, and NetworkPolicies that let them pass; without it all replicas move together",
                from.describe(),
                to.describe()
            ))
        };
        there
            .check_reachable_from(&here)
            .await?
            .map_err(|cause| unreachable_error(self.source, self.destination, cause))?;
        here.check_reachable_from(&there)
            .await?
            .map_err(|cause| unreachable_error(self.destination, self.source, cause))?;
        let slices = self.source.list("endpointslices").await?;
        for address in addresses(&slices, &self.source.set, &(split.start..split.start + split.old)) {
            let met = there.check_connection(&address).await?;
            met.map_err(|cause| {
                unreachable_error(self.destination, self.source, format!("{address}: {cause}"))
            })?;
        }
        self.remove_copiers().await
    }
}
