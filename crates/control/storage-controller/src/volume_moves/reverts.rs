//! Executes [`storage_plan::placement::reverts`]. The caller holds the locks of the transfers.

use jiff::Timestamp;
use storage_plan::placement::DiskStep;
use storage_plan::placement::reverts::{SyncMark, forks, next_mark, reverted_to};
use storage_plan::volume_stop::record_emptied;

use super::nanoseconds;
use super::placement::Session;
use super::transfers::Source;
use crate::{Context, Error, Result};

async fn open<'a>(cx: &'a Context, sources: &[Source], target: &str) -> Vec<Session<'a>> {
    let mut sessions = Vec::new();
    for source in sources {
        sessions.push(
            Session::open(cx, &source.replica.name, &[source.node.clone(), target.to_owned()].into()).await,
        );
    }
    sessions
}

/// Forks the volumes if one has lost writes, so that new transfers set their replicas aside. Returns whether it did.
pub(super) async fn fork(cx: &Context, sources: &[Source], target: &str) -> Result<bool> {
    let mut sessions = open(cx, sources, target).await;
    let volumes: Vec<_> = sessions.iter().map(|session| (&*session.volume, &session.copies)).collect();
    let forks = forks(&cx.informers.world(), &volumes, target, cx.now());
    for (index, steps) in &forks {
        let (session, node) = (&mut sessions[*index], &sources[*index].node);
        let live = session.copies.get(node);
        let stop = live.and_then(|live| record_emptied(&cx.informers.world(), &session.volume, live, steps));
        if let Some(stop) = stop {
            cx.moves.executor.execute_action(&stop).await?;
        }
        session.execute(node, steps.clone()).await?;
    }
    Ok(!forks.is_empty())
}

/// Fails if a commit would overwrite writes that a volume has lost. The next attempt then calls [`fork`].
pub(super) fn check(cx: &Context, sessions: &[Session<'_>], target: &str) -> Result<()> {
    let world = cx.informers.world();
    match sessions
        .iter()
        .find(|session| reverted_to(&world, &session.volume, &session.copies, target).is_some())
    {
        Some(session) => Err(Error::Other(format!(
            "volume {} was emptied or reverted, so its copy on node {target} is set aside first",
            session.volume
        ))),
        None => Ok(()),
    }
}

/// Checks and marks the volumes and their replicas, between a capture at `time` and its commit.
pub(super) async fn mark(cx: &Context, sources: &[Source], target: &str, time: Timestamp) -> Result<()> {
    let mut sessions = open(cx, sources, target).await;
    check(cx, &sessions, target)?;
    for (Source { node, generation, .. }, session) in sources.iter().zip(&mut sessions) {
        session.require(node)?;
        session.require(target)?;
        let wanted = SyncMark { generation: *generation, time: nanoseconds(time) };
        let mark = next_mark(&session.copies[node], (target, &session.copies[target]), wanted);
        session.execute(node, vec![DiskStep::MarkVolume(target.to_owned(), mark)]).await?;
        if session.copies[node].sent_mark(target) == Some(mark) {
            session.execute(target, vec![DiskStep::MarkReplica(mark)]).await?;
        }
    }
    Ok(())
}
