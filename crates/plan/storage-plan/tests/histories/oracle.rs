//! Judges a choice by the writes that the copies really have.

use storage_plan::restore::CopyKind;
use storage_plan::restore::choice::{Decision, Refusal, Request, State};

use crate::model::{Kept, Model, Write, claim_name};

impl Model {
    /// Returns a write and its predecessors.
    fn path(&self, last: Write) -> impl Iterator<Item = Write> {
        std::iter::successors(Some(last), |write| self.parents[*write])
    }

    fn includes(&self, last: Write, write: Write) -> bool {
        self.path(last).any(|other| other == write)
    }

    /// Returns the write with which the lineage of `last` started on empty volumes.
    fn root(&self, last: Write) -> Write {
        self.path(last).last().unwrap()
    }

    /// Returns whether all volumes and copies that recorded some restore or promotion are gone. No choice can know it.
    fn has_forgotten_fork(&self) -> bool {
        let copies = self.copies();
        let recorded = copies.iter().flat_map(|kept| &kept.copy.version.lineage.0);
        self.forks.iter().any(|time| recorded.clone().all(|fork| fork.at != *time))
    }

    /// Returns the first replica's copy in each snapshot and backup that can be read, oldest first.
    fn stored(&self) -> Vec<&Kept> {
        self.kept.iter().filter(|kept| kept.state.is_some() && kept.copy.claim == claim_name(0)).collect()
    }
}

fn ensure(condition: bool, violation: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(violation.to_owned()) }
}

/// Checks what `stead restore --yes` would do now.
pub(crate) fn check(model: &Model) -> Result<(), String> {
    let Some(decision) = model.choose(&Request::default()) else { return Ok(()) };
    let result = match &decision.chosen {
        Ok(state) => check_state(model, state).and_then(|()| check_named(model, state, &decision)),
        Err(refusal) => check_refusal(model, refusal),
    };
    let chosen = decision.chosen.as_ref().map_or_else(ToString::to_string, ToString::to_string);
    result.map_err(|violation| format!("{violation}\n{chosen}\n{}", decision.warnings.join("\n")))
}

fn check_state(model: &Model, state: &State) -> Result<(), String> {
    let last = model.last_write(state, 0).ok_or("the state lacks the first replica")?;
    let stored = model.stored();
    let newest_own =
        stored.iter().map(|kept| kept.last).filter(|last| model.includes(model.head, *last)).max();
    if let Some(newest) = newest_own
        && !model.has_forgotten_fork()
    {
        ensure(model.includes(model.head, last), "the state is not an earlier one of the current data")?;
        ensure(last >= newest, "there is a newer earlier state")?;
    }
    // The source of an earlier restore was such an end, although the workload has continued from it.
    let is_end = model.restored.contains(&last) || model.parents.iter().all(|parent| *parent != Some(last));
    ensure(
        state.kind != CopyKind::Volume || is_end,
        "the volumes were discarded while the others continued",
    )?;
    let has_other_lineage = stored.iter().any(|kept| model.root(kept.last) != model.root(last));
    // A user who has restored a lineage has chosen it.
    let was_chosen = model.restored.iter().any(|write| model.root(*write) == model.root(last));
    ensure(!has_other_lineage || was_chosen, "it has chosen between lineages")
}

/// Each lineage that has writes beyond the chosen state must be named, with a copy that is no older than its last one.
fn check_named(model: &Model, state: &State, decision: &Decision) -> Result<(), String> {
    let last = model.last_write(state, 0).unwrap();
    let is_named = |kept: &&Kept| {
        let name = kept.state.as_ref().unwrap_or(&kept.copy.name);
        decision.warnings.iter().any(|warning| warning.ends_with(&format!("--from {name}`")))
    };
    let named: Vec<&Kept> = model.kept.iter().filter(is_named).collect();
    for kept in model.stored() {
        let is_newer = kept.copy.version.time > state.time && !model.includes(last, kept.last);
        let is_covered = named.iter().any(|other| other.copy.version.time >= kept.copy.version.time);
        ensure(!is_newer || is_covered, &format!("{:?} is newer, and is not named", kept.state))?;
    }
    Ok(())
}

fn check_refusal(model: &Model, refusal: &Refusal) -> Result<(), String> {
    let stored = model.stored();
    let has_own = stored.iter().any(|kept| model.includes(model.head, kept.last));
    let has_one_lineage = model.parents.iter().filter(|parent| parent.is_none()).count() == 1;
    // If all replicas were rebuilt between two copies, nothing shows that the workload was not recreated.
    ensure(
        !has_own || !has_one_lineage || model.was_rebuilt,
        "it refuses although there is only one lineage",
    )?;
    match refusal {
        Refusal::NoCopy { .. } => ensure(stored.is_empty(), "it finds no copy"),
        Refusal::Ambiguous { states, .. } => {
            let text = refusal.to_string();
            ensure(
                states.iter().all(|state| text.contains(&format!("--from {}", state.name))),
                "a --from is missing",
            )?;
            let mut offered = states.iter().filter_map(|state| model.last_write(state, 0));
            ensure(
                !has_own || offered.any(|last| model.includes(model.head, last)),
                "no earlier state is offered",
            )
        }
        _ => Err("it refuses for no reason".to_owned()),
    }
}
