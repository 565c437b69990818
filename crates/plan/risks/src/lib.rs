//! Implements `stead risks`: predicts the data and the time that the loss of a node or a disk would cost.
//!
//! `simulation` runs the controllers' own planners on a copy of the [`World`] in which the loss has happened, and
//! `forecast` adds the commands with which a user would respond. This crate decides only what no planner knows: when
//! an application is in service, according to its annotation, and which copy of its data remains.
//!
//! **Invariant: a prediction is never more optimistic than the outcome.** Without evidence, it is "unknown".
//!
//! **Invariant: the risk of a workload names no object of another namespace.**

mod backups;
mod control_plane;
mod data;
mod drain;
mod forecast;
mod group;
mod loss;
mod obstacle;
mod recovery;
mod report;
mod simulation;
#[cfg(test)]
mod tests;
mod workload;

use explain::stock::Unreplicated;
use jiff::Timestamp;
use plan_core::World;

pub use backups::backup_states;
pub use drain::worsened_by_drain;
use forecast::Forecast;
pub use loss::Loss;
pub use report::{
    Advice, BackupState, DataLoss, Extent, Level, Mode, Notice, Recovery, Report, Risk, Subject,
};
use workload::Workload;

/// Selects workloads. An empty field matches all.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scope<'a> {
    /// The namespace.
    pub namespace: &'a str,
    /// The kind, such as `StatefulSet`.
    pub kind: &'a str,
    /// The name.
    pub name: &'a str,
}

impl Scope<'_> {
    fn includes(&self, subject: &Subject) -> bool {
        let matches = |wanted: &str, actual: &str| wanted.is_empty() || wanted == actual;
        (subject.namespace.is_empty() || matches(self.namespace, &subject.namespace))
            && matches(self.kind, &subject.kind)
            && matches(self.name, &subject.name)
    }
}

/// Predicts the loss of each node, of each disk and of all nodes. Omits the workloads that a loss does not affect.
pub fn survey(world: &World, scope: Scope<'_>, now: Timestamp) -> Report {
    let mut report = predict(world, &Loss::candidates(world), scope, now);
    report
        .items
        .retain(|risk| risk.recovery.mode != Mode::Unaffected || risk.data_loss.extent != Extent::None);
    report
}

/// Predicts each of the losses for every workload in the scope.
pub fn predict(world: &World, losses: &[Loss], scope: Scope<'_>, now: Timestamp) -> Report {
    let all = Workload::all(world);
    let selected: Vec<&Workload<'_>> =
        all.iter().filter(|workload| scope.includes(&workload.subject)).collect();
    let mut stateless = Workload::stateless(world);
    stateless.retain(|workload| scope.includes(&workload.subject));
    let mut items = Vec::new();
    for loss in losses {
        let mut assessed = selected.clone();
        // A workload without data depends on no disk, and without any node there is nothing to predict for it.
        if !loss.is_all && (1..world.nodes.len()).contains(&loss.nodes.len()) {
            assessed.extend(&stateless);
        }
        if !assessed.is_empty() {
            let forecast = Forecast::new(world, loss, &all, now);
            items.extend(assessed.iter().map(|workload| recovery::assess(&forecast, workload)));
        }
        items.extend(control_plane::risk(world, loss, now).filter(|risk| scope.includes(&risk.subject)));
    }
    items.sort_by_cached_key(|risk| (risk.subject.namespace.is_empty(), risk.subject.clone()));
    let degraded = selected.iter().filter(|workload| workload.is_degraded());
    Report {
        items,
        degraded: degraded.map(|workload| workload.subject.clone()).collect(),
        unreplicated: selected.iter().filter_map(|workload| unreplicated(world, workload)).collect(),
        ..Report::default()
    }
}

fn unreplicated(world: &World, workload: &Workload<'_>) -> Option<Notice> {
    let found = Unreplicated::find(world, workload.object(world)?)?;
    let (text, command) = found.replacement().first_step()?;
    Some(Notice {
        subject: workload.subject.clone(),
        text: found.message(),
        advice: Advice { text, command },
    })
}

/// Returns whether a [`survey`] can find a risk of [`Level::Alert`]. This is much cheaper than the survey.
pub fn may_alert(world: &World) -> bool {
    world.nodes.len() > 1
        && (!world.standby_copies.is_empty()
            || Workload::all(world)
                .iter()
                .any(|workload| workload.promotes || workload.replicates().is_some()))
}
