//! Finds deleted pods whose logs are retained.

use std::collections::HashSet;

use apimachinery::meta::ObjectExt;
use http::Method;
use serde_json::{Value, json};

use crate::api::{Url, segment};
use crate::error::Error;
use crate::pods;
use crate::selection::{self, Filters, ObjectQuery};
use crate::session::Session;

/// The response header that lists a deleted pod's containers, starting with the default one.
const CONTAINERS_HEADER: &str = "stead-containers";
/// The number of timeline entries that are searched for a workload's pods.
const MAX_ENTRIES: &str = "10000";

/// Returns the name in `POD` or `pod/POD`.
pub(super) async fn pod_name<'a>(session: &Session, reference: &'a str) -> Result<Option<&'a str>, Error> {
    let (kind, name) = reference.split_once('/').unwrap_or(("pod", reference));
    Ok((session.resource(kind).await?.kind == "Pod").then_some(name))
}

/// Returns a pod with only a name and container names, or `None` if no logs are retained under this name.
pub(super) async fn deleted_pod(session: &Session, name: &str) -> Result<Option<Value>, Error> {
    let url = session.resource("pods").await?.subresource_url(&session.namespace, name, "log");
    let url = url.flag("history", true).with("tailLines", "0");
    let response = match session.api.quiet().send(Method::GET, &url, &[], Vec::new()).await {
        Err(error) if error.is_not_found() => return Ok(None),
        other => other?,
    };
    let names = response.headers().get(CONTAINERS_HEADER).and_then(|names| names.to_str().ok());
    Ok(names.map(|names| {
        let containers: Vec<Value> = names.split(',').map(|name| json!({"name": name})).collect();
        json!({"metadata": {"name": name, "namespace": session.namespace}, "spec": {"containers": containers}})
    }))
}

/// Adds the type to the name of a workload, unless a pod has or had that name.
pub(super) async fn qualify(session: &Session, reference: &str) -> Result<String, Error> {
    if !reference.contains('/')
        && let Ok(None) = find_pod(session, reference).await
        && let Some(workload) = selection::find_workload(session, reference).await?
    {
        return Ok(format!("{}/{reference}", workload.resource.kind.to_lowercase()));
    }
    Ok(reference.to_owned())
}

/// Returns an existing pod, or else a [deleted one](deleted_pod).
async fn find_pod(session: &Session, name: &str) -> Result<Option<Value>, Error> {
    let query = ObjectQuery::named(session.resource("pods").await?, &session.namespace, name);
    match session.api.find(&query.url(&Filters::default())).await? {
        None => deleted_pod(session, name).await,
        existing => Ok(existing),
    }
}

/// Returns the pods of a Deployment or DaemonSet that were deleted after `since`, oldest first. The pods of a
/// StatefulSet keep their names, so their logs include those of their predecessors.
pub(super) async fn replaced_pods(
    session: &Session,
    reference: &str,
    since: &str,
) -> Result<Vec<Value>, Error> {
    let Some((kind, _)) = reference.split_once('/') else { return Ok(Vec::new()) };
    let mut replaced = Vec::new();
    if matches!(&*session.resource(kind).await?.kind, "Deployment" | "DaemonSet") {
        for name in recorded_pods(session, reference, since).await? {
            match find_pod(session, &name).await {
                // A deleted pod has no UID, and a terminating one has been replaced too.
                Ok(pod) => replaced.extend(pod.filter(|pod| pod.uid().is_empty() || pod.is_terminating())),
                Err(error) => session.eprintln(format!("Warning: pod {name}: {error}"))?,
            }
        }
    }
    Ok(replaced)
}

/// Like [`pods::resolve_pods`], but falls back to the latest deleted pod. With `all`, the pods that were deleted after
/// `since` precede the existing ones.
pub(super) async fn resolve_pods(
    session: &Session,
    reference: &str,
    since: &str,
    all: bool,
) -> Result<Vec<Value>, Error> {
    let (mut found, error) = match pods::resolve_pods(session, reference).await {
        Ok(found) if !all => return Ok(found),
        Ok(found) => (found, None),
        Err(error) if error.is_not_found() || matches!(error, Error::Plain(_)) => (Vec::new(), Some(error)),
        Err(error) => return Err(error),
    };
    let names = match pod_name(session, reference).await? {
        Some(name) => vec![name.to_owned()],
        None => recorded_pods(session, reference, since).await?,
    };
    for name in names.iter().rev() {
        if found.iter().any(|pod| pod.name() == name) {
            continue;
        }
        // A CronJob selects no pods, so its existing ones are found only here.
        match find_pod(session, name).await {
            Ok(Some(pod)) if !all => return Ok(vec![pod]),
            Ok(Some(pod)) => found.insert(0, pod),
            Ok(None) => {}
            Err(error) if all => session.eprintln(format!("Warning: pod {name}: {error}"))?,
            Err(error) => return Err(error),
        }
    }
    match error {
        Some(error) if found.is_empty() => Err(error),
        _ => Ok(found),
    }
}

/// Returns the pod names in a workload's timeline, oldest first.
async fn recorded_pods(session: &Session, reference: &str, since: &str) -> Result<Vec<String>, Error> {
    let (kind, name) = reference.split_once('/').unwrap_or_default();
    let url = Url::new(format!("/apis/stead.dev/v1/namespaces/{}/timelines", segment(&session.namespace)))
        .with("kind", &session.resource(kind).await?.kind)
        .with("name", name)
        .with("since", since)
        .with("limit", MAX_ENTRIES);
    let timeline = match session.api.get(&url).await {
        Err(error) if error.is_not_found() || error.is_forbidden() => return Ok(Vec::new()),
        other => other?,
    };
    if timeline["truncated"] == true {
        session.eprintln(format!("Warning: only the latest pods of {reference} were searched"))?;
    }
    let mut seen = HashSet::new();
    let entries = timeline["items"].as_array().into_iter().flatten().filter(|entry| entry["kind"] == "Pod");
    Ok(entries
        .filter_map(|entry| entry["name"].as_str())
        .filter(|name| seen.insert(*name))
        .map(str::to_owned)
        .collect())
}
