//! Estimates for a move: data size, duration, and images that are in no registry.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use serde_json::Value;

/// The throughput of a pair of copiers when there is no other bottleneck.
const COPY_BYTES_PER_SECOND: u64 = 50_000_000;
/// A connection slower than this is the bottleneck. Higher measurements reflect the server more than the connection.
const SLOW_LINK_BYTES_PER_SECOND: u64 = 10_000_000;
/// The rate at which data is reread while the StatefulSet is stopped.
const COMPARE_BYTES_PER_SECOND: u64 = 1_000_000_000;
/// The time to stop the old pods and start the new ones.
const RESTART_DELAY: Duration = Duration::from_secs(3);

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the used bytes of each PVC in a namespace, from the kubelets' `/stats/summary`. For a directory-backed
/// volume, kubelets report the whole disk, so `is_dedicated` decides whether a file system of the given size can be
/// dedicated to the PVC.
pub fn pvc_usage(
    summaries: &[Value],
    namespace: &str,
    is_dedicated: impl Fn(&str, u64) -> bool,
) -> BTreeMap<String, u64> {
    let volumes =
        summaries.iter().flat_map(|summary| items(&summary["pods"])).flat_map(|pod| items(&pod["volume"]));
    let claim_usage = |volume: &Value| {
        let claim = &volume["pvcRef"];
        let name = claim["name"].as_str().filter(|_| claim["namespace"] == namespace)?;
        let capacity = volume["capacityBytes"].as_u64().unwrap_or(0);
        if !is_dedicated(name, capacity) {
            return None;
        }
        Some((name.to_owned(), volume["usedBytes"].as_u64()?))
    };
    volumes.filter_map(claim_usage).collect()
}

/// Returns the images of `pods` that were not pulled from a registry and are on none of the destination's `nodes`.
pub fn local_only_images(pods: &[Value], nodes: &[Value]) -> BTreeSet<String> {
    let known: BTreeSet<&str> = nodes
        .iter()
        .flat_map(|node| items(&node["status"]["images"]))
        .flat_map(|image| items(&image["names"]))
        .filter_map(Value::as_str)
        .collect();
    let mut images = BTreeSet::new();
    for pod in pods {
        for (statuses, containers) in
            [("initContainerStatuses", "initContainers"), ("containerStatuses", "containers")]
        {
            for status in items(&pod["status"][statuses]) {
                // The ID of a pulled image has the repository and the digest: NAME@sha256:…
                let is_imported =
                    status["imageID"].as_str().is_some_and(|id| !id.is_empty() && !id.contains('@'));
                let container =
                    items(&pod["spec"][containers]).find(|container| container["name"] == status["name"]);
                let image = container.and_then(|container| container["image"].as_str());
                images.extend(
                    image
                        .filter(|image| is_imported && !known.contains(&*full_name(image)))
                        .map(str::to_owned),
                );
            }
        }
    }
    images
}

/// Returns the fully qualified image name, as nodes list it: `redis` is `docker.io/library/redis:latest`.
fn full_name(image: &str) -> String {
    let registry = match image.split_once('/') {
        None => "docker.io/library/",
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => "",
        Some(_) => "docker.io/",
    };
    let has_tag = image.rsplit('/').next().is_some_and(|last| last.contains([':', '@']));
    format!("{registry}{image}{}", if has_tag { "" } else { ":latest" })
}

/// Estimates the time to copy `bytes` while the StatefulSet runs, and the downtime afterwards. `rate` is the measured
/// throughput of the connection in bytes per second.
pub fn copy_time_and_downtime(bytes: u64, rate: Option<u64>) -> (Duration, Duration) {
    let copy = bytes
        / rate.filter(|rate| *rate < SLOW_LINK_BYTES_PER_SECOND).unwrap_or(COPY_BYTES_PER_SECOND).max(1);
    (Duration::from_secs(copy), RESTART_DELAY + Duration::from_secs(bytes / COMPARE_BYTES_PER_SECOND))
}

/// Returns the nodes that run the StatefulSet's pods.
pub fn nodes<'p>(set: &Value, pods: &'p [Value]) -> BTreeSet<&'p str> {
    let owned_pods = pods.iter().filter(|pod| pod.controller_uid() == set.uid());
    owned_pods.filter_map(|pod| pod["spec"]["nodeName"].as_str()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pvc_usage_comes_from_kubelet_summaries() {
        let volume = |name: &str, namespace: &str, used: u64| json!({"name": "data", "usedBytes": used, "capacityBytes": 9, "pvcRef": {"name": name, "namespace": namespace}});
        let pods = json!([{"volume": [volume("data-db-0", "shop", 7), volume("data-db-0", "test", 8), {"usedBytes": 9}]},
            {"podRef": {}}]);
        let summaries = [
            json!({"pods": pods}),
            json!({"pods": [{"volume": [volume("data-db-1", "shop", 6)]}]}),
            json!({}),
        ];
        let all: Vec<_> = pvc_usage(&summaries, "shop", |_, _| true).into_iter().collect();
        assert_eq!(all, [("data-db-0".to_owned(), 7), ("data-db-1".to_owned(), 6)]);
        let own = pvc_usage(&summaries, "shop", |name, size| name == "data-db-1" && size == 9);
        assert_eq!(own.len(), 1, "the other one is a folder on a larger disk");
    }

    #[test]
    fn imported_images_are_listed_unless_destination_has_them() {
        let pod = json!({
            "spec": {"initContainers": [{"name": "i", "image": "setup"}], "containers": [
                {"name": "a", "image": "shop:1"}, {"name": "b", "image": "ghcr.io/x/y:2"}, {"name": "c", "image": "z/w:3"}]},
            "status": {
                "initContainerStatuses": [{"name": "i", "imageID": "sha256:1"}],
                "containerStatuses": [{"name": "a", "imageID": "sha256:2"}, {"name": "b", "imageID": "ghcr.io/x/y@sha256:3"},
                    {"name": "c", "imageID": "sha256:4"}]}});
        let node = json!({"status": {"images": [{"names": ["docker.io/z/w@sha256:4", "docker.io/z/w:3"]}]}});
        let images = local_only_images(std::slice::from_ref(&pod), &[node]);
        assert_eq!(images.iter().map(String::as_str).collect::<Vec<_>>(), ["setup", "shop:1"]);
        assert_eq!(full_name("setup"), "docker.io/library/setup:latest");
        assert_eq!(full_name("localhost:5000/a@sha256:1"), "localhost:5000/a@sha256:1");
    }

    #[test]
    fn slow_connection_increases_copy_time_but_not_downtime() {
        let seconds = |bytes, rate| {
            let (copy, downtime) = copy_time_and_downtime(bytes, rate);
            (copy.as_secs(), downtime.as_secs())
        };
        assert_eq!(seconds(20_000_000_000, Some(5_000_000)), (4000, 23));
        assert_eq!(seconds(20_000_000_000, Some(15_000_000)), (400, 23), "that was the server");
        assert_eq!(seconds(20_000_000_000, None), (400, 23));
        assert_eq!(seconds(0, Some(0)), (0, 3));
    }
}
