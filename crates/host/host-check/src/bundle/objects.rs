//! Lists the API objects of a bundle.

use std::collections::BTreeSet;

use http::Method;
use kube::Client;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use stead_console::format_error;
use tokio::time::{Instant, timeout_at};

use super::values::Values;
use super::{Content, Part};
use crate::facts::{Observed, Role};
use crate::gather::TIMEOUT;
use crate::target::Target;

/// The included resources. Custom resources are absent because the meaning of their fields is unknown.
const RESOURCES: [(&str, &str); 9] = [
    (
        "api/v1",
        "nodes pods events namespaces services persistentvolumeclaims persistentvolumes resourcequotas",
    ),
    ("apis/apps/v1", "statefulsets deployments daemonsets"),
    (
        "apis/stead.dev/v1",
        "alerts alertreceivers backups backuprepositories backupschedules branches restores groupsnapshots standbycopies volumemoves",
    ),
    ("apis/batch/v1", "jobs cronjobs"),
    ("apis/storage.k8s.io/v1", "storageclasses volumeattachments"),
    ("apis/discovery.k8s.io/v1", "endpointslices"),
    ("apis/networking.k8s.io/v1", "networkpolicies"),
    ("apis/node.k8s.io/v1", "runtimeclasses"),
    ("apis/policy/v1", "poddisruptionbudgets"),
];
const PAGE_SIZE: usize = 100;
const MAX_PAGES: usize = 20;

/// Returns a part for each resource that has objects, and the values that messages must not repeat.
pub(super) async fn collect(target: &Target, client: Option<&Client>) -> (Vec<Part>, BTreeSet<String>) {
    let Some(client) = client else {
        return (vec![("objects".to_owned(), Err("the API is unavailable".to_owned()))], BTreeSet::new());
    };
    let (mut parts, mut values, deadline) = (Vec::new(), Values::default(), Instant::now() + 2 * TIMEOUT);
    let secrets = list(client, "/api/v1/secrets?", deadline, |secret| values.add_secret(&secret)).await;
    let maps = list(client, "/api/v1/configmaps?", deadline, |map| values.add("", &map)).await;
    if let Err(reason) = secrets.and(maps) {
        parts.push(("search for the values of Secrets and ConfigMaps".to_owned(), Err(reason)));
    }
    for (group, resource) in
        RESOURCES.iter().flat_map(|(group, names)| names.split(' ').map(move |name| (group, name)))
    {
        let selector = match &target.node_name {
            Some(node) if resource == "pods" && target.role == Role::Worker => {
                format!("fieldSelector=spec.nodeName%3D{node}&")
            }
            _ => String::new(),
        };
        let (mut name, mut items) = (format!("objects/{resource}.yaml"), Vec::new());
        let result = list(client, &format!("/{group}/{resource}?{selector}"), deadline, |mut object| {
            if let Some(metadata) = object["metadata"].as_object_mut() {
                metadata.remove("managedFields");
            }
            values.add("", &object);
            items.push(object);
        })
        .await;
        if !items.is_empty() {
            parts.push((name.clone(), Ok(Content::Data(json!({"items": items})))));
            name.insert_str(0, "the rest of ");
        }
        parts.extend(result.err().map(|reason| (name, Err(reason))));
    }
    (parts, values.finish())
}

/// Passes each object to `each`. `path` ends where another query parameter can follow.
async fn list(client: &Client, path: &str, deadline: Instant, mut each: impl FnMut(Value)) -> Observed<()> {
    let mut next = String::new();
    for _ in 0..MAX_PAGES {
        let path = format!("{path}limit={PAGE_SIZE}{next}");
        let response =
            timeout_at(deadline, informers::send_json(client, Method::GET, &path, &Value::Null)).await;
        let mut page = response.map_err(|_| "timed out")?.map_err(|error| format_error(&error.into()))?;
        if let Value::Array(items) = page["items"].take() {
            items.into_iter().for_each(&mut each);
        }
        match page["metadata"]["continue"].as_str() {
            None | Some("") => return Ok(()),
            Some(token) => next = format!("&continue={}", utf8_percent_encode(token, NON_ALPHANUMERIC)),
        }
    }
    Err(format!("there are more than {} objects", PAGE_SIZE * MAX_PAGES))
}
