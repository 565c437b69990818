//! `stead restore --undo`: reverses the last restore or promotion.

use anyhow::{Context, Result};
use jiff::Timestamp;
use plan_core::World;
use plan_core::objects::{name, namespace};
use storage_plan::backup::SYSTEM_NAMESPACE;
use storage_plan::restore::choice::{self, Members, Subject};
use storage_plan::restore::{self as api, RestoreSpec, replaced};

use super::{Restore, lost_writes, target};
use crate::data::backup::selective;
use crate::data::files;
use crate::session::Session;

/// Reverses the named restore. Otherwise it reverses the last one of a workload or of the namespace, or a later
/// promotion of the workload.
pub(super) async fn run(
    flags: &Restore,
    session: &Session,
    workload: Option<&str>,
    named: Option<&str>,
) -> Result<()> {
    let world = session.world(&choice::KINDS).await?;
    let system = session.in_namespace(SYSTEM_NAMESPACE).world(&["Restore"]).await?;
    let subject = match workload {
        Some(text) => Some(find_subject(session, &world, text).await?),
        None => None,
    };
    let is_relevant = |restore: &&api::Restore| match &subject {
        Some(subject) => subject.is_changed_by(restore),
        None => {
            restore.status.replaced && !restore.is_copy() && restore.source_namespace() == session.namespace
        }
    };
    let restores = world.restores.iter().chain(system.restores.iter()).map(|restore| &**restore);
    let mut restores = restores.filter(is_relevant);
    let claims = match &subject {
        Some(subject) => subject.claims.keys().cloned().collect(),
        None => world.claims.iter().map(|claim| name(&claim.metadata).to_owned()).collect(),
    };
    if let Some(named) = named {
        return match restores.find(|restore| name(&restore.metadata) == named.trim_start_matches("restore/"))
        {
            Some(restore) => undo_restore(flags, session, restore).await,
            None => {
                files::undo::named(session, &claims, named)
                    .await?
                    .undo(session, flags.dry_run, flags.yes)
                    .await
            }
        };
    }
    let last = restores.max_by_key(|restore| replaced::order(restore));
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
    undo_restore(flags, session, last).await
}

async fn find_subject(session: &Session, world: &World, text: &str) -> Result<Subject> {
    let meanings = target::meanings(session, world, text).await?;
    let members = meanings.iter().find_map(|one| Members::find(world, &session.namespace, one));
    let members = members.with_context(|| {
        format!(
            "{text} does not exist in namespace {}: omit it to undo the last restore there",
            session.namespace
        )
    })?;
    target::list_copies(session, world, &members).await
}

async fn undo_restore(flags: &Restore, session: &Session, restore: &api::Restore) -> Result<()> {
    let time = ended(restore).unwrap_or_default();
    writeln!(session.out, "undoing restore/{}: {}", name(&restore.metadata), lost_writes(time));
    let spec = RestoreSpec {
        undo: restore.metadata.name.clone(),
        from_namespace: restore.spec.from_namespace.clone(),
        ..flags.spec()
    };
    selective::submit(session, namespace(&restore.metadata), spec, flags.yes).await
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
