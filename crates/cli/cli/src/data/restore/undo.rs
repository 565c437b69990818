//! `stead restore --undo`: reverses the last restore or promotion.

use anyhow::{Context, Result};
use jiff::Timestamp;
use plan_core::objects::{name, namespace};
use storage_plan::backup::SYSTEM_NAMESPACE;
use storage_plan::restore::choice::{self, Members, Subject};
use storage_plan::restore::{self as api, RestoreSpec};

use super::{Restore, lost_writes, target};
use crate::data::backup::selective;
use crate::data::files;
use crate::session::Session;

/// Reverses the last restore of a workload or of the namespace, or a later promotion of the workload.
pub(super) async fn run(flags: &Restore, session: &Session, workload: Option<&str>) -> Result<()> {
    let world = session.world(&choice::KINDS).await?;
    let system = session.in_namespace(SYSTEM_NAMESPACE).world(&["Restore"]).await?;
    let mut subject = None;
    if let Some(text) = workload {
        let meanings = target::meanings(session, &world, text).await?;
        let members = meanings.iter().find_map(|one| Members::find(&world, &session.namespace, one));
        let members = members.with_context(|| {
            format!(
                "{text} does not exist in namespace {}: omit it to undo the last restore there",
                session.namespace
            )
        })?;
        subject = Some(target::list_copies(session, &world, &members).await?);
    }
    let is_relevant = |restore: &&api::Restore| {
        let mut volumes = restore.status.volumes.iter();
        restore.status.replaced
            && !restore.is_copy()
            && restore.source_namespace() == session.namespace
            && subject.as_ref().is_none_or(|subject| {
                // A workload without volumes has no other trace in a restore.
                restore.status.reverted.contains(&subject.name)
                    || volumes.any(|volume| subject.claims.contains_key(&volume.claim))
            })
    };
    let revision = |restore: &api::Restore| {
        restore.metadata.resource_version.as_ref().and_then(|text| text.parse::<u64>().ok())
    };
    let restores = world.restores.iter().chain(system.restores.iter()).map(|restore| &**restore);
    let last = restores.filter(is_relevant).max_by_key(|restore| (ended(restore), revision(restore)));
    let claims = match &subject {
        Some(subject) => subject.claims.keys().cloned().collect(),
        None => world.claims.iter().map(|claim| name(&claim.metadata).to_owned()).collect(),
    };
    let replaced_at = last.and_then(ended).max(subject.as_ref().and_then(Subject::forked_at));
    if let Some(of_path) = files::undo::last_of_claims(session, &claims, &flags.accept).await?
        && Some(of_path.time) > replaced_at
    {
        return of_path.undo(session, flags.dry_run, flags.yes).await;
    }
    if let Some(subject) = &subject
        && let Some(forked) = subject.forked_at()
        && Some(forked.as_second()) > last.and_then(ended).map(Timestamp::as_second)
    {
        return undo_promotion(flags, session, subject, forked).await;
    }
    let last = last.with_context(|| {
        format!(
            "there is no restore to undo in namespace {}; for a promotion, name its workload",
            session.namespace
        )
    })?;
    let time = ended(last).unwrap_or_default();
    writeln!(session.out, "undoing restore/{}: {}", name(&last.metadata), lost_writes(time));
    let spec = RestoreSpec {
        undo: last.metadata.name.clone(),
        from_namespace: last.spec.from_namespace.clone(),
        ..flags.spec()
    };
    selective::submit(session, namespace(&last.metadata), spec, flags.yes).await
}

fn ended(restore: &api::Restore) -> Option<Timestamp> {
    restore.status.last_transition_time.as_ref().map(|time| time.0)
}

async fn undo_promotion(
    flags: &Restore,
    session: &Session,
    subject: &Subject,
    forked: Timestamp,
) -> Result<()> {
    let before = choice::before_promotion(subject).with_context(|| {
        format!(
            "no node that responds has the data of {} from before its last promotion or restore: start its former node",
            subject.name
        )
    })?;
    writeln!(session.out, "undoing the promotion with volume {}: {}", before.name, lost_writes(forked));
    let copies = choice::source::copies(subject, Some(&before));
    let spec = RestoreSpec { only: vec![subject.argument.clone()], copies, ..flags.spec() };
    selective::submit(session, &session.namespace, spec, flags.yes).await
}
