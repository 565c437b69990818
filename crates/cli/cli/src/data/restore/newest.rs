//! Previews the controller's choice with a dry run, and then restores exactly those copies.

use std::sync::Arc;

use anyhow::{Result, bail};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::objects::namespace;
use plan_core::workload::WorkloadRef;
use stead_console::{Consent, gate};
use storage_plan::restore::hazards;
use storage_plan::restore::{self as api, CopyKind, GroupChoice, NewestCopy, RestorePhase, RestoreSpec};

use super::{Restore, lost_writes, target};
use crate::data::backup::selective;
use crate::data::point_in_time;
use crate::data::volume::{self, PromoteArgs};
use crate::session::Session;

/// Restores a workload or a PVC, or else the session's namespace.
pub(super) async fn run(flags: &Restore, session: &Session, workload: Option<&str>) -> Result<()> {
    let names = flags.from.iter().map(|name| name.rsplit('/').next().unwrap_or(name).to_owned());
    let mut from: Vec<String> = names.collect();
    let preview = loop {
        let preview = preview(flags, session, workload, &from).await?;
        match ask_for_lineage(flags, session, &preview)? {
            Some(name) => from.push(name),
            None => break Arc::new(preview),
        }
    };
    print_choice(flags, session, &preview);
    let workloads: Vec<String> =
        preview.status.choices.iter().map(|choice| choice.workload.clone()).collect();
    let others =
        point_in_time::suggest(session, workloads.iter().map(String::as_str).collect(), flags.at).await;
    if preview.status.phase != RestorePhase::Completed {
        print_passed_over(session, &preview);
        bail!("nothing was changed: {}", preview.status.message);
    }
    let mut chosen = preview.status.choices.iter().filter_map(|choice| choice.chosen.as_ref());
    if let Some(standby) = chosen.find(|chosen| chosen.kind == CopyKind::Standby) {
        print_passed_over(session, &preview);
        gate(&session.out, &hazards::plan(&preview), Consent::Given)?;
        return promote(flags, session, &standby.claims).await;
    }
    // The user confirms these copies, and not those that are the newest by then.
    let preview = preview.resolved();
    let is_confirmed = flags.yes || flags.dry_run || flags.to_namespace.is_some();
    selective::gate_preview(session, &preview, Consent::from_yes(is_confirmed))?;
    if flags.dry_run {
        return Ok(());
    }
    let spec = RestoreSpec { dry_run: false, requester: None, ..preview.spec.clone() };
    let restore = selective::execute(session, namespace(&preview.metadata), &spec).await?;
    selective::print_result(session, &restore);
    point_in_time::suggest_after_restore(session, others, flags.at).await;
    Ok(())
}

/// Returns the finished dry run, which may have failed.
async fn preview(
    flags: &Restore,
    session: &Session,
    workload: Option<&str>,
    from: &[String],
) -> Result<api::Restore> {
    let selections = match workload {
        Some(text) => {
            let world = session.world(&target::KINDS).await?;
            target::meanings(session, &world, text).await?.into_iter().map(|one| vec![one]).collect()
        }
        None => vec![Vec::new()],
    };
    let mut first = None;
    for only in selections {
        let newest = Some(NewestCopy { from: from.to_vec() });
        let mut spec = RestoreSpec { newest, only, at: flags.at.map(Time), dry_run: true, ..flags.spec() };
        let home = selective::home(session, session.namespace.clone(), &mut spec).await;
        let result = selective::run_to_end(session, &home, &spec).await?;
        if result.status.phase == RestorePhase::Completed || !result.status.choices.is_empty() {
            return Ok(result);
        }
        first.get_or_insert(result);
    }
    Ok(first.unwrap_or_default())
}

/// Lets a user at a terminal choose among the lineages or clusters of one group. `--yes` never does.
fn ask_for_lineage(flags: &Restore, session: &Session, preview: &api::Restore) -> Result<Option<String>> {
    let undecided = preview.status.choices.iter().find(|choice| !choice.alternatives.is_empty());
    let Some(GroupChoice { workload, alternatives, .. }) = undecided else { return Ok(None) };
    if flags.yes || flags.dry_run || !stead_console::can_ask(&session.out) {
        return Ok(None);
    }
    writeln!(session.out, "not all copies of {workload} are earlier states of its current data:");
    for candidate in alternatives {
        writeln!(session.out, "  {}", candidate.description);
    }
    for candidate in alternatives {
        if stead_console::ask(&session.out, &format!("Use {}?", candidate.name))? {
            return Ok(Some(candidate.name.clone()));
        }
    }
    Ok(None)
}

fn print_choice(flags: &Restore, session: &Session, preview: &api::Restore) {
    // A refusal for one group stops all.
    if preview.status.source.is_none() && preview.status.phase != RestorePhase::Completed {
        return;
    }
    for GroupChoice { workload, chosen, older, .. } in &preview.status.choices {
        let Some(chosen) = chosen else { continue };
        let name =
            WorkloadRef::parse(workload).map_or_else(|| workload.clone(), |workload| workload.to_string());
        let Some(time) = &chosen.time else {
            writeln!(session.out, "the PVCs of {name} still exist, and keep their data");
            continue;
        };
        writeln!(session.out, "restoring {name} from {}", chosen.description);
        if flags.from.is_empty() && preview.status.choices.len() == 1 {
            older
                .iter()
                .for_each(|other| writeln!(session.out, "  older, for --from: {}", other.description));
        }
        let mut volumes =
            preview.status.volumes.iter().filter(|volume| chosen.claims.contains(&volume.claim));
        let is_last_state = chosen.kind == CopyKind::Volume
            && flags.from.is_empty()
            && volumes.all(|volume| !volume.had_data);
        if flags.to_namespace.is_none() && !is_last_state {
            writeln!(session.out, "{}", lost_writes(time.0));
        }
    }
    let mut chosen = preview.status.choices.iter().filter_map(|choice| choice.chosen.as_ref());
    if let Some(backup) = &preview.status.backup
        && chosen.all(|chosen| chosen.name != *backup)
    {
        writeln!(session.out, "any missing objects return as they were in backup {backup}");
    }
}

/// Prints the warnings of a dry run that has not reached its plan.
fn print_passed_over(session: &Session, preview: &api::Restore) {
    for warning in preview.status.choices.iter().flat_map(|choice| &choice.warnings) {
        writeln!(session.err, "warning: {warning}");
    }
}

async fn promote(flags: &Restore, session: &Session, claims: &[String]) -> Result<()> {
    if flags.dry_run {
        return Ok(());
    }
    for claim in claims {
        // The volumes of one pod are promoted together.
        let subject = target::subject(session, &format!("pvc/{claim}")).await?;
        if subject.claims.values().any(|claim| claim.is_gone()) {
            let args = PromoteArgs {
                claim: claim.clone(),
                to: None,
                accept_damage: false,
                accept: flags.accept.clone(),
                yes: flags.yes,
            };
            volume::promote(session, &args).await?;
        }
    }
    Ok(())
}
