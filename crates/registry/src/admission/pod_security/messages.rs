//! How findings name who does what.

use std::collections::BTreeSet;

use serde_json::Value;

use super::checks::Pod;
use crate::value::text;

/// `"a", "b"`
pub(super) fn quoted<S: AsRef<str>>(values: impl IntoIterator<Item = S>) -> String {
    let values = values.into_iter().map(|value| format!("\"{}\"", value.as_ref()));
    values.collect::<Vec<_>>().join(", ")
}

/// The first word for one, the second for more.
pub(super) fn plural<'w>(count: usize, singular: &'w str, plural_form: &'w str) -> &'w str {
    if count == 1 { singular } else { plural_form }
}

/// The names of the containers that are so.
pub(super) fn matching_containers<'p>(
    pod: Pod<'p>,
    mut predicate: impl FnMut(&'p Value) -> bool,
) -> Vec<&'p str> {
    pod.containers()
        .filter(|container| predicate(container))
        .map(|container| text(&container["name"]))
        .collect()
}

/// `container "a"`, `containers "a", "b"`
pub(super) fn format_containers(containers: &[&str]) -> String {
    format!("{} {}", plural(containers.len(), "container", "containers"), quoted(containers))
}

/// Who has a security context that is so, the pod as a whole first: `pod and container "a"`. Nothing when nobody has.
pub(super) fn describe_offenders<'p>(
    pod: Pod<'p>,
    mut predicate: impl FnMut(&'p Value) -> bool,
) -> Option<String> {
    let mut offenders = Vec::new();
    if predicate(&pod.spec["securityContext"]) {
        offenders.push("pod".to_owned());
    }
    let containers = matching_containers(pod, |container| predicate(&container["securityContext"]));
    if !containers.is_empty() {
        offenders.push(format_containers(&containers));
    }
    (!offenders.is_empty()).then(|| offenders.join(" and "))
}

/// Whether a field has a value that is not among these; that value is noted.
pub(super) fn record_if_forbidden<'p>(
    value: &'p Value,
    allowed: &[&str],
    forbidden: &mut BTreeSet<&'p str>,
) -> bool {
    let is_forbidden = !value.is_null() && !allowed.contains(&text(value));
    if is_forbidden {
        forbidden.insert(text(value));
    }
    is_forbidden
}
