//! Reads the StandbyCopy of a PVC, which may lag behind the nodes' disks.

use std::time::Duration;

use anyhow::Result;
use serde::Deserialize;
use storage_plan::backup::API_VERSION;
use storage_plan::copies::Role;
use storage_plan::copies::list::CopyList;
use storage_plan::standby::StandbyCopy;
use tokio::time::{Instant, sleep, timeout};

use super::copies;
use super::group::get;
use crate::session::Session;

/// The time for the list of copies. It takes longer only if a node or a repository does not respond.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for the leader to record a copy. It first waits for the nodes that are still Ready.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Returns the StandbyCopy of a PVC, or an empty one. If only a disk has the copy of a lost volume, it waits until the
/// leader has recorded that.
///
/// # Errors
///
/// Fails if the object cannot be read.
pub async fn find_standby(session: &Session, claim: &str) -> Result<StandbyCopy> {
    let mut copy = read(session, claim).await?;
    if copy.sync_time().is_some() {
        return Ok(copy);
    }
    let is_expected = has_only_standby(session, claim).await;
    let started = Instant::now();
    loop {
        copy = read(session, claim).await?;
        if copy.sync_time().is_some() || !is_expected || started.elapsed() > SURVEY_TIMEOUT {
            return Ok(copy);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn read(session: &Session, claim: &str) -> Result<StandbyCopy> {
    let copy = get(session, &format!("apis/{API_VERSION}"), &format!("standbycopies/{claim}")).await?;
    Ok(copy.map(StandbyCopy::deserialize).transpose()?.unwrap_or_default())
}

/// Returns whether a node reports a complete standby copy, and none the volume.
async fn has_only_standby(session: &Session, claim: &str) -> bool {
    let Ok(Ok(response)) = timeout(LIST_TIMEOUT, copies::fetch(session, claim)).await else { return false };
    let items = CopyList::deserialize(&response).unwrap_or_default().items;
    let has = |role| items.iter().any(|item| item.copy.role == role);
    has(Role::Standby) && !has(Role::Live)
}
