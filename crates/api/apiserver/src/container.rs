//! Selects the container for a log or exec request (upstream: pkg/registry/core/pod/strategy.go, `streamLocation` and
//! `LogLocation`).

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use serde_json::Value;
use tunnel::node_streams::ContainerRef;

/// Returns the container named `requested`, or the pod's only container. Fails with 400 if it is ambiguous or missing.
pub(crate) fn choose(pod: &Value, requested: Option<&str>) -> Result<ContainerRef, Status> {
    let name = pod.name();
    let (containers, init) = (names(pod, "containers"), names(pod, "initContainers"));
    let container = match (requested, containers.as_slice()) {
        (Some(requested), _) => {
            let ephemeral = names(pod, "ephemeralContainers");
            if ![&containers, &init, &ephemeral].iter().any(|list| list.contains(&requested)) {
                return Err(Status::bad_request(format!(
                    "container {requested} is not valid for pod {name}"
                )));
            }
            requested
        }
        (None, [only]) => *only,
        (None, []) => {
            return Err(Status::bad_request(format!("a container name must be specified for pod {name}")));
        }
        (None, many) => {
            let mut message = format!(
                "a container name must be specified for pod {name}, choose one of: [{}]",
                many.join(" ")
            );
            if !init.is_empty() {
                message += &format!(" or one of the init containers: [{}]", init.join(" "));
            }
            return Err(Status::bad_request(message));
        }
    };
    Ok(ContainerRef { container: container.to_owned(), ..pod_ref(pod) })
}

/// Returns a reference to the pod with an empty container name.
pub(crate) fn pod_ref(pod: &Value) -> ContainerRef {
    ContainerRef {
        node: pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned(),
        namespace: pod.namespace().to_owned(),
        pod: pod.name().to_owned(),
        uid: pod.uid().to_owned(),
        container: String::new(),
    }
}

/// Returns `container`, or 400 if its pod is not scheduled yet.
pub(crate) fn require_scheduled(container: ContainerRef) -> Result<ContainerRef, Status> {
    if container.node.is_empty() {
        return Err(Status::bad_request(format!("pod {} does not have a host assigned", container.pod)));
    }
    Ok(container)
}

fn names<'a>(pod: &'a Value, list: &str) -> Vec<&'a str> {
    pod["spec"][list].as_array().into_iter().flatten().filter_map(|c| c["name"].as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn multi_container_pod_requires_container_name() {
        let pod = json!({"metadata": {"name": "p"}, "spec": {
            "containers": [{"name": "a"}, {"name": "b"}], "initContainers": [{"name": "i"}]}});
        let error_message = |requested| choose(&pod, requested).expect_err("no container").message;
        assert_eq!(
            error_message(None),
            "a container name must be specified for pod p, choose one of: [a b] or one of the init containers: [i]"
        );
        assert_eq!(error_message(Some("x")), "container x is not valid for pod p");
        assert_eq!(choose(&pod, Some("i")).expect("an init container").container, "i");
        let single = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a"}]}});
        assert_eq!(choose(&single, None).expect("the only one").container, "a");
    }
}
