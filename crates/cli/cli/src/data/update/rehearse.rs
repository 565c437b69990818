//! `stead rollout rehearse`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use apimachinery::meta::ObjectExt;
use plan_core::workload::WorkloadRef;
use plan_core::world::to_value;
use storage_plan::restore::{Rehearsal, Restore, RestorePhase, RestoreSpec};

use crate::data::backup::selective;
use crate::data::volume::group;
use crate::session::Session;

/// Tries other images on an isolated copy of a workload's current data.
pub(crate) async fn rehearse(
    session: &Session,
    workload: WorkloadRef<'_>,
    rehearsal: Rehearsal,
) -> Result<()> {
    let snapshot = group::snapshot(session, workload, None, false).await?;
    let result = compare(session, workload, snapshot.name(), rehearsal).await;
    result.and(session.delete(&snapshot).await)
}

/// Runs the rehearsal and, if that fails, a second one with the current images.
async fn compare(
    session: &Session,
    workload: WorkloadRef<'_>,
    snapshot: &str,
    rehearsal: Rehearsal,
) -> Result<()> {
    let images = Vec::from_iter(rehearsal.images.values().map(String::as_str)).join(" and ");
    writeln!(session.out, "starting a copy of {workload} with {images}");
    let changed = run_rehearsal(session, workload, snapshot, rehearsal.clone()).await?;
    selective::print_warnings(session, &changed);
    if changed.status.phase == RestorePhase::Completed {
        writeln!(session.out, "the rehearsal succeeded: {workload} runs with {images} on a copy of its data");
        selective::print_unproven(session, &changed);
        return Ok(());
    }
    if !changed.status.replaced {
        bail!("the rehearsal is inconclusive, because the data was not copied: {}", changed.status.message);
    }
    writeln!(session.out, "starting an unchanged copy for comparison");
    let unchanged =
        run_rehearsal(session, workload, snapshot, Rehearsal { images: BTreeMap::new(), ..rehearsal }).await;
    match unchanged.context("the rehearsal is inconclusive")?.status {
        status if status.phase == RestorePhase::Completed => {
            bail!(
                "the rehearsal failed with {images}, but the unchanged copy works: {}",
                changed.status.message
            )
        }
        status => {
            bail!("the rehearsal is inconclusive, because the unchanged copy fails too: {}", status.message)
        }
    }
}

async fn run_rehearsal(
    session: &Session,
    workload: WorkloadRef<'_>,
    snapshot: &str,
    rehearsal: Rehearsal,
) -> Result<Restore> {
    let spec = RestoreSpec {
        group_snapshot: Some(snapshot.to_owned()),
        only: vec![workload.argument()],
        rehearsal: Some(rehearsal),
        ..RestoreSpec::default()
    };
    let restore = selective::attempt(session, &session.namespace, &spec).await?;
    // The user has the result, and a failed experiment needs no further attention.
    session.delete(&to_value(&restore)).await?;
    Ok(restore)
}
