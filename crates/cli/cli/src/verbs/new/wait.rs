//! Waits for the workloads of an applied manifest.

use futures::future::try_join_all;
use jiff::SignedDuration;

use crate::duration;
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::manifests::ResolvedObject;
use crate::selection::{FetchedObject, Filters, ObjectQuery};
use crate::session::Session;
use crate::verbs::rollout::status::Status;

/// Waits for the Jobs, which may restart the database, and then for all rollouts. A `timeout` of zero waits forever.
pub(super) async fn until_ready(
    session: &Session,
    objects: &[ResolvedObject],
    timeout: SignedDuration,
) -> Result<(), Error> {
    let of_kind = |kind| objects.iter().filter(move |object| object.resource.kind == kind);
    let ready = async {
        try_join_all(of_kind("Job").map(|job| until_complete(session, job))).await?;
        for workload in of_kind("StatefulSet").chain(of_kind("Deployment")) {
            let workload =
                FetchedObject { resource: workload.resource.clone(), object: workload.object.clone() };
            Status::until_done().watch_one(session, &workload).await?;
        }
        Ok(())
    };
    if timeout.is_zero() {
        return ready.await;
    }
    tokio::time::timeout(duration::effective_timeout(timeout), ready).await.map_err(|_| {
        Error::plain(format!(
            "the manifest is applied, but the database is not ready yet: see {}",
            session.suggest("why")
        ))
    })?
}

async fn until_complete(session: &Session, job: &ResolvedObject) -> Result<(), Error> {
    let logs = session.suggest(&format!("logs job/{}", job.name));
    session.println(format!("Waiting for {} to complete ({logs})...", job.source))?;
    let url =
        ObjectQuery::named(job.resource.clone(), &job.namespace, &job.name).watch_url(&Filters::default());
    follow(&session.api, &url, false, |update| {
        let (current, is_deleted) = match update {
            WatchUpdateRef::List(list) => (&list["items"][0], list["items"][0].is_null()),
            WatchUpdateRef::Change(change, current) => (current, change == "DELETED"),
        };
        let conditions = current["status"]["conditions"].as_array().into_iter().flatten();
        let is = |kind: &str| conditions.clone().any(|c| c["type"] == kind && c["status"] == "True");
        match (is("Complete"), is("Failed")) {
            (true, _) => Ok(Some(())),
            (_, true) => Err(Error::plain(format!("{} failed: see {logs}", job.source))),
            _ if is_deleted => {
                Err(Error::plain(format!("{} was deleted: run this command again", job.source)))
            }
            _ => Ok(None),
        }
    })
    .await
}
