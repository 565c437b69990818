//! Resolves pod and container arguments: `web-0`, `sts/web`, selectors and the default container.

use std::time::Duration;

use apimachinery::labels::Selector;
use apimachinery::meta::ObjectExt;
pub(crate) use explain::timeline::container_status;
use serde_json::Value;

use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::selection::{self, Filters, ObjectQuery};
use crate::session::Session;

/// How long to wait for a workload's first pod; `kubectl logs` waits as long.
const FIRST_POD_TIMEOUT: Duration = Duration::from_secs(20);
/// The annotation that names a pod's default container.
const DEFAULT_CONTAINER_ANNOTATION: &str = "kubectl.kubernetes.io/default-container";
/// The lists of a pod's containers, in the order that they run.
const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// Returns the named pod, or the pods selected by a reference such as `sts/web` or `svc/web`. A name that no pod has
/// can be that of a workload. Running and ready pods come first.
///
/// # Errors
///
/// Fails if the object has no selector or no pods.
pub(crate) async fn resolve_pods(session: &Session, reference: &str) -> Result<Vec<Value>, Error> {
    let (kind, name) = reference.split_once('/').unwrap_or(("pod", reference));
    let resource = session.resource(kind).await?;
    let mut target = ObjectQuery::named(resource, &session.namespace, name);
    let object = match session.api.get(&target.url(&Filters::default())).await {
        Err(error) if error.is_not_found() && name == reference => {
            target = selection::find_workload(session, name).await?.ok_or(error)?;
            session.api.get(&target.url(&Filters::default())).await?
        }
        response => response?,
    };
    if target.resource.kind == "Pod" {
        return Ok(vec![object]);
    }
    let selector = selector_of(&object).ok_or_else(|| {
        Error::plain(format!("{reference} selects no pods: name a pod, or something with spec.selector"))
    })?;
    let all = ObjectQuery {
        resource: session.resource("pods").await?,
        namespace: session.namespace.clone(),
        name: None,
    };
    let filters = Filters { selector: selector.to_string(), ..Filters::default() };
    let mut found = selection::fetch(session, &all, &filters).await?;
    if found.is_empty() && expects_pods(&target.resource.kind, &object) {
        session.eprintln(format!("Waiting for {reference} to create a pod..."))?;
        let url = all.watch_url(&filters);
        let first_pod = follow(&session.api, &url, false, |update| {
            let is_empty = matches!(update, WatchUpdateRef::List(list) if list["items"][0].is_null());
            Ok((!is_empty).then_some(()))
        });
        tokio::time::timeout(FIRST_POD_TIMEOUT, first_pod).await.unwrap_or(Ok(()))?;
        found = selection::fetch(session, &all, &filters).await?;
    }
    let mut pods: Vec<Value> = found.into_iter().map(|found| found.object).collect();
    pods.sort_by_key(|pod| (phase_rank(pod), !is_ready(pod), pod.is_terminating(), pod.name().to_owned()));
    if pods.is_empty() {
        return Err(Error::plain(format!("{reference} has no pods: see describe {reference}")));
    }
    Ok(pods)
}

/// Returns whether a controller is expected to create a pod for the object.
fn expects_pods(kind: &str, object: &Value) -> bool {
    match kind {
        "DaemonSet" => true,
        // A Job's conditions are only true when it is suspended or finished.
        "Job" => {
            object["status"]["conditions"].as_array().into_iter().flatten().all(|c| c["status"] != "True")
        }
        _ => object["spec"]["replicas"].as_i64().is_some_and(|replicas| replicas > 0),
    }
}

/// Orders pods that run before those that only have logs, and those before pods that have not started.
fn phase_rank(pod: &Value) -> u8 {
    match pod["status"]["phase"].as_str() {
        Some("Running") => 0,
        Some("Succeeded") => 1,
        Some("Failed") => 2,
        _ => 3,
    }
}

/// Parses the `spec.selector` of a workload (a `LabelSelector`) or a Service (a label map).
pub(crate) fn selector_of(object: &Value) -> Option<Selector> {
    let selector = &object["spec"]["selector"];
    let fields = selector.as_object().filter(|fields| !fields.is_empty())?;
    if fields.contains_key("matchLabels") || fields.contains_key("matchExpressions") {
        return Selector::from_label_selector(selector).ok();
    }
    Some(Selector::from_set(fields.iter().filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))))
}

fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    conditions.iter().any(|c| c["type"] == "Ready" && c["status"] == "True")
}

/// Returns all container names of a pod, with a suffix for init and ephemeral containers.
fn containers(pod: &Value) -> Vec<(String, &'static str)> {
    let notes = [" (init)", "", " (ephem)"];
    let lists = CONTAINER_LISTS.iter().zip(notes);
    lists
        .flat_map(|(list, note)| {
            let items = pod["spec"][list].as_array().map(Vec::as_slice).unwrap_or_default();
            items.iter().filter_map(move |c| Some((c["name"].as_str()?.to_owned(), note)))
        })
        .collect()
}

/// Returns the spec of the named container.
pub(crate) fn container_spec<'a>(pod: &'a Value, name: &str) -> Option<&'a Value> {
    let lists = CONTAINER_LISTS.iter().filter_map(|list| pod["spec"][list].as_array());
    lists.flatten().find(|container| container["name"] == name)
}

/// The names of all containers of a pod, in the order that they run.
pub(crate) fn all_containers(pod: &Value) -> Vec<String> {
    containers(pod).into_iter().map(|(name, _)| name).collect()
}

/// Selects `requested`, else the annotated default container, else the first. The second value is a notice to print if
/// the container was defaulted.
///
/// # Errors
///
/// Fails if the pod has no such container.
pub(crate) fn container(pod: &Value, requested: Option<&str>) -> Result<(String, Option<String>), Error> {
    let mut all = containers(pod);
    // List init containers last, as kubectl does.
    all.sort_by_key(|(_, note)| *note == " (init)");
    let listed: Vec<String> = all.iter().map(|(name, note)| format!("{name}{note}")).collect();
    let listed = listed.join(", ");
    let known = |name: &str| all.iter().any(|(known, _)| known == name);
    if let Some(requested) = requested {
        return if known(requested) {
            Ok((requested.to_owned(), None))
        } else {
            Err(Error::plain(format!(
                "container {requested} not found in pod {}; it has: {listed}",
                pod.name()
            )))
        };
    }
    if let Some(name) = pod.annotation(DEFAULT_CONTAINER_ANNOTATION).filter(|name| known(name)) {
        return Ok((name.to_owned(), None));
    }
    let regular = all.iter().find(|(_, note)| note.is_empty());
    let (first, _) = regular.ok_or_else(|| Error::plain(format!("pod {} has no containers", pod.name())))?;
    let notice = (all.len() > 1).then(|| format!("Defaulted container {first:?} out of: {listed}"));
    Ok((first.clone(), notice))
}

/// Returns the warning for a pod that would continue elsewhere without its data outside PVCs.
pub(crate) fn move_warning(pod: &Value) -> Option<String> {
    plan_core::inventory::move_warning(&codec::Codec::read(pod.into()).ok()?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn defaulted_container_is_reported() {
        let pod = json!({"metadata": {"name": "p"}, "spec": {"initContainers": [{"name": "i"}], "containers": [{"name": "a"}, {"name": "b"}]}});
        let chosen = container(&pod, None).expect("a container");
        assert_eq!(
            chosen,
            ("a".to_owned(), Some("Defaulted container \"a\" out of: a, b, i (init)".to_owned()))
        );
        assert_eq!(container(&pod, Some("i")).expect("a container"), ("i".to_owned(), None));
        let error = container(&pod, Some("x")).expect_err("no such container").to_string();
        assert_eq!(error, "error: container x not found in pod p; it has: a, b, i (init)");
        assert_eq!(all_containers(&pod), ["i", "a", "b"]);
    }

    #[test]
    fn annotation_selects_default_container() {
        let pod = json!({"metadata": {"name": "p", "annotations": {DEFAULT_CONTAINER_ANNOTATION: "b"}},
            "spec": {"containers": [{"name": "a"}, {"name": "b"}]}});
        assert_eq!(container(&pod, None).expect("a container"), ("b".to_owned(), None));
    }

    #[test]
    fn workloads_and_services_select_by_labels() {
        let labels = json!({"app": "web"});
        let labels = labels.as_object();
        let set = json!({"spec": {"selector": {"matchLabels": {"app": "web"}}}});
        let service = json!({"spec": {"selector": {"app": "web"}}});
        assert!(selector_of(&set).is_some_and(|s| s.matches(&labels)));
        assert!(selector_of(&service).is_some_and(|s| s.matches(&labels)));
        assert!(selector_of(&json!({"spec": {"selector": {}}})).is_none());
    }
}
