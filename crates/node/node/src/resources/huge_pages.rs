//! Huge pages: the limits of pods and containers, and the page size of an emptyDir. Pure.

use std::collections::BTreeMap;

use apimachinery::quantity::Quantity;
use apimachinery::resource_list::{add, huge_page_size, pod_total};
use k8s_openapi::api::core::v1::{Container, Pod};
use volumes::Medium;

use super::{Text, limits, pod_level_resources};

fn amounts(list: Option<&BTreeMap<String, Text>>) -> BTreeMap<&str, i64> {
    let huge = list.into_iter().flatten().filter(|(name, _)| huge_page_size(name).is_some());
    huge.filter_map(|(name, amount)| Some((name.as_str(), Quantity::parse(&amount.0).ok()?.value())))
        .collect()
}

fn pod_level(pod: &Pod) -> BTreeMap<&str, i64> {
    amounts(pod_level_resources(pod).and_then(|resources| resources.limits.as_ref()))
}

fn by_page_size<'a>(amounts: impl IntoIterator<Item = (&'a str, i64)>) -> BTreeMap<u64, u64> {
    let convert =
        |(name, bytes): (&str, i64)| Some((huge_page_size(name)?.unsigned_abs(), u64::try_from(bytes).ok()?));
    amounts.into_iter().filter_map(convert).collect()
}

/// Returns bytes by page size: the container's limits, or else the pod-level ones (`GetHugepageLimitsFromResources`).
pub(super) fn container_limits(pod: &Pod, container: &Container) -> BTreeMap<u64, u64> {
    let mut all = pod_level(pod);
    all.extend(amounts(limits(container)));
    by_page_size(all)
}

/// Returns bytes by page size for the pod's cgroup.
pub(super) fn pod_limits(pod: &Pod) -> BTreeMap<u64, u64> {
    let Some(spec) = &pod.spec else { return BTreeMap::new() };
    let init = spec.init_containers.iter().flatten();
    let init = init.map(|c| (c.restart_policy.as_deref() == Some("Always"), amounts(limits(c))));
    let mut total = pod_total(spec.containers.iter().map(|c| amounts(limits(c))), init, pod_level(pod));
    add(&mut total, amounts(spec.overhead.as_ref()));
    by_page_size(total)
}

/// Parses `emptyDir.medium`. Huge pages must have a size that the pod requests (`getPageSizeMountOption`).
pub(crate) fn medium(pod: &Pod, medium: &str) -> Result<Medium, String> {
    let unknown = || {
        format!("unknown storage medium {medium:?}; use Memory, HugePages or HugePages-<size>, or omit it")
    };
    let requested_size = match (medium, medium.strip_prefix("HugePages-")) {
        ("", _) => return Ok(Medium::Disk),
        ("Memory", _) => return Ok(Medium::Memory),
        ("HugePages", _) => None,
        (_, Some(size)) => {
            Some(huge_page_size(&format!("hugepages-{size}")).ok_or_else(unknown)?.unsigned_abs())
        }
        (_, None) => return Err(unknown()),
    };
    let mut sizes = pod_limits(pod)
        .into_keys()
        .filter(|size| requested_size.is_none_or(|requested_size| requested_size == *size));
    match (sizes.next(), sizes.next()) {
        (Some(size), None) => Ok(Medium::HugePages(size)),
        (Some(_), Some(_)) => Err(format!(
            "medium {medium} is ambiguous because the pod requests several page sizes; name one, as in HugePages-2Mi"
        )),
        (None, _) => Err(format!(
            "medium {medium} has no matching resource request for huge pages; add hugepages-<size> to resources.limits"
        )),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn limits_and_media_follow_the_requested_sizes() {
        let limited = |amount: &str| json!({"name": "c", "resources": {"limits": {"hugepages-2Mi": amount}}});
        let spec = json!({"initContainers": [limited("4Mi")],
            "containers": [limited("2Mi"), limited("4Mi"), {"name": "none"}]});
        let mut pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        let limits_of =
            |pod: &Pod, index: usize| container_limits(pod, &pod.spec.as_ref().unwrap().containers[index]);
        assert_eq!(pod_limits(&pod), [(2 << 20, 6 << 20)].into());
        assert_eq!(limits_of(&pod, 2), BTreeMap::new());
        assert_eq!(medium(&pod, "HugePages"), Ok(Medium::HugePages(2 << 20)));
        assert!(medium(&pod, "HugePages-1Gi").unwrap_err().contains("no matching resource request"));
        for unknown in ["memory", "HugePages-0", "HugePagesX"] {
            assert!(medium(&pod, unknown).unwrap_err().starts_with("unknown storage medium"));
        }

        let pod_resources = json!({"limits": {"hugepages-2Mi": "8Mi", "hugepages-1Gi": "1Gi"}});
        pod.spec.as_mut().unwrap().resources = serde_json::from_value(pod_resources).unwrap();
        assert_eq!(pod_limits(&pod), [(2 << 20, 8 << 20), (1 << 30, 1 << 30)].into());
        assert_eq!(limits_of(&pod, 0), [(2 << 20, 2 << 20), (1 << 30, 1 << 30)].into());
        assert_eq!(medium(&pod, "HugePages-1Gi"), Ok(Medium::HugePages(1 << 30)));
        assert!(medium(&pod, "HugePages").unwrap_err().contains("ambiguous"));
    }
}
