//! `--undo` for all replicas together (`cluster_move::undo`).
//!
//! The source stays in its phase until it starts, and its PVCs stay marked until then. A later command therefore
//! repeats the whole undo, of which only the differences remain to be copied.

use cluster_move::state::{Phase, State, annotation_patch, replicas, stop_patch};
use cluster_move::undo::UndoPlan;

use super::site::Precondition;
use super::steps::Migration;
use crate::error::Error;

impl Migration<'_> {
    /// Stops the destination, and starts the source on the planned data. `state` is that of the source.
    pub(super) async fn undo(&self, state: &State, plan: &UndoPlan) -> Result<(), Error> {
        let Err(error) = self.undo_steps(state, plan).await else { return self.await_source().await };
        self.reversed().clean_up().await;
        if !plan.returning.is_empty() {
            self.session.eprintln(
                "the undo is incomplete: repeat the command, omit --undo to stay at the destination, or add \
                 --keep-source-data to return without its writes",
            )?;
        }
        Err(error)
    }

    async fn undo_steps(&self, state: &State, plan: &UndoPlan) -> Result<(), Error> {
        self.take_over(state, plan).await?;
        self.remove_copiers().await?;
        if plan.returning.is_empty() {
            self.stop_destination().await?;
        } else {
            let back = self.reversed().with_claims(plan.returning.iter().cloned());
            let is_running = self.survey.destination_set.as_ref().is_some_and(|set| replicas(set) > 0);
            back.prepare_overwrite().await?;
            back.transfer(is_running, self.stop_destination()).await?;
            if state.phase == Phase::Moved {
                back.copy_passwords().await?;
            }
            back.reversed().mark_outdated().await?;
            self.remove_copiers().await?;
        }
        self.with_claims(plan.reverting.iter().map(|(claim, _)| claim.clone())).mark_current().await?;
        self.reversed().revert(&plan.reverting).await?;
        if state.one_by_one || state.phase == Phase::Leaving {
            self.remove_mirrored_endpoints().await?;
        }
        if replicas(&self.survey.set) > 0 && state.phase != Phase::Leaving {
            self.release_source().await
        } else {
            self.restart_source(state).await
        }
    }

    /// Becomes the owner of the move, so that any other command that works on it exits.
    async fn take_over(&self, state: &State, plan: &UndoPlan) -> Result<(), Error> {
        let mut owned = State { run_id: self.run_id.clone(), ..state.clone() };
        match state.phase {
            Phase::Moved => owned.moving_back = !plan.returning.is_empty() || !plan.reverting.is_empty(),
            // Once the destination has stopped, the replica counts no longer show which replica is in transit.
            Phase::Leaving => owned.one_by_one = false,
            _ => {}
        }
        self.source
            .patch_set(Precondition::Unchanged(&self.survey.set), &annotation_patch(Some(&owned)))
            .await?;
        let Some(existing) = &self.survey.destination_set else { return Ok(()) };
        let owned = State { run_id: self.run_id.clone(), ..State::from_set(existing).unwrap_or_default() };
        self.destination.patch_set(Precondition::Unchanged(existing), &annotation_patch(Some(&owned))).await
    }

    async fn stop_destination(&self) -> Result<(), Error> {
        let site = self.destination;
        let Some(existing) = &self.survey.destination_set else { return Ok(()) };
        let stop = stop_patch(&self.destination_move_state(Phase::Receiving));
        site.patch_set(Precondition::OwnedBy(&self.run_id), &stop).await?;
        if replicas(existing) > 0 {
            self.session.println(format!("stopping statefulset/{} in {}", site.set, site.describe()))?;
        }
        site.wait_until_stopped(existing).await
    }

    /// Waits until the source is ready.
    pub(super) async fn await_source(&self) -> Result<(), Error> {
        self.source.wait_until_ready().await?;
        self.session.println(format!("statefulset/{} runs in {}", self.source.set, self.source.describe()))
    }
}
