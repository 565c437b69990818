//! Finds a StatefulSet's dependencies: objects that its pod template references or whose selectors match its pods.

use std::collections::BTreeSet;

use apimachinery::labels::Selector;
use apimachinery::meta::ObjectExt;
use apimachinery::value::text;
use registry::serving_cert;
use serde_json::{Map, Value};

use super::clean::sanitize;
use super::{accounts, kind, list};

/// The resources that can be dependencies of a StatefulSet, in creation order.
pub const KINDS: &[&str] = &[
    "serviceaccounts",
    "configmaps",
    "secrets",
    "roles",
    "rolebindings",
    "services",
    "poddisruptionbudgets",
    "networkpolicies",
    "horizontalpodautoscalers",
];

/// A reference in a pod spec or a ServiceAccount.
pub struct Reference<'v> {
    /// `Secret` or `ConfigMap`.
    pub kind: &'static str,
    /// The object's name.
    pub name: &'v str,
    source: &'v Value,
}

impl Reference<'_> {
    /// Returns whether pods receive this key of the Secret or ConfigMap.
    pub fn includes(&self, key: &str) -> bool {
        let mut keys =
            list(&self.source["items"]).chain([self.source]).filter_map(|item| item.get("key")).peekable();
        keys.peek().is_none() || keys.any(|selected| selected == key)
    }
}

/// Returns the references below a value.
pub fn references(value: &Value) -> Vec<Reference<'_>> {
    let mut found: Vec<_> = list(value).flat_map(references).collect();
    for (field, value) in value.as_object().into_iter().flatten() {
        let kind = match field.as_str() {
            "configMap" | "configMapRef" | "configMapKeyRef" => "ConfigMap",
            "secret"
            | "secrets"
            | "secretRef"
            | "secretKeyRef"
            | "nodePublishSecretRef"
            | "imagePullSecrets" => "Secret",
            _ => {
                found.extend(references(value));
                continue;
            }
        };
        found.extend(list(value).chain([value]).filter_map(|source| {
            // A Secret volume uses `secretName`; a projected volume source uses `name`.
            Some(Reference { kind, name: source["name"].as_str().or(source["secretName"].as_str())?, source })
        }));
    }
    found
}

fn account_name(workload: &Value) -> &str {
    let name = workload["spec"]["template"]["spec"]["serviceAccountName"].as_str();
    name.filter(|name| !name.is_empty()).unwrap_or("default")
}

fn binds(object: &Value, is_wanted: impl Fn(&str) -> bool) -> bool {
    kind(object) == "RoleBinding"
        && list(&object["subjects"])
            .any(|subject| kind(subject) == "ServiceAccount" && is_wanted(text(&subject["name"])))
}

/// Returns the kinds and names of the objects that a workload references, directly or indirectly.
fn referenced_names<'v>(set: &'v Value, objects: &'v [Value]) -> BTreeSet<(&'v str, &'v str)> {
    let find = |kind: &str, name: &str| objects.iter().find(|o| o["kind"] == kind && o.name() == name);
    let account = find("ServiceAccount", account_name(set));
    let found = account.into_iter().chain([&set["spec"]["template"]["spec"]]).flat_map(references);
    let mut names: BTreeSet<(&str, &str)> = found.map(|to| (to.kind, to.name)).collect();
    let tokens = objects.iter().filter(|object| accounts::of_token(object) == Some(account_name(set)));
    names.extend(tokens.map(|token| ("Secret", token.name())));
    names.retain(|(_, name)| !account.is_some_and(|account| accounts::is_generated(account, name)));
    for object in names.clone().into_iter().filter_map(|(kind, name)| find(kind, name)) {
        names.extend(accounts::of_token(object).map(|account| ("ServiceAccount", account)));
        // Without its CA, the certificate would be replaced by one that clients and peers do not trust.
        if kind(object) == "Secret" && serving_cert::is_managed(object) {
            names.insert(("Secret", serving_cert::CA_SECRET));
        }
    }
    names.extend([("ServiceAccount", account_name(set)), ("Service", text(&set["spec"]["serviceName"]))]);
    names
}

/// Returns whether every new namespace gets an equivalent object.
pub(crate) fn is_namespace_default(object: &Value) -> bool {
    if accounts::is_default(object) {
        return accounts::merge(&Value::Null, &sanitize(object, "", &BTreeSet::new())).is_none();
    }
    kind(object) == "ConfigMap" && object.name() == "kube-root-ca.crt"
}

/// Returns whether an object applies to the workload's pods, but is no dependency because it affects all others too.
pub fn is_namespace_wide(workload: &Value, object: &Value) -> bool {
    let selects_all = object["spec"]["podSelector"].as_object().is_none_or(Map::is_empty);
    (kind(object) == "NetworkPolicy" && selects_all)
        || (account_name(workload) == "default" && binds(object, |name| name == "default"))
}

/// Labels whose values differ for each pod of a StatefulSet.
const PER_POD_LABELS: [&str; 2] = ["statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index"];

/// Returns whether `name` is the StatefulSet's name followed by an ordinal.
pub fn is_pod_name_of(name: &Value, set: &str) -> bool {
    parse_ordinal(name, set).is_some()
}

/// Returns the ordinal if `name` is a pod name of the StatefulSet.
pub fn parse_ordinal(name: &Value, set: &str) -> Option<u32> {
    name.as_str()?.strip_prefix(set)?.strip_prefix('-')?.parse().ok()
}

/// Returns whether a Service selects a single pod of the StatefulSet, such as the primary.
fn selects_single_pod(selector: &Value, set: &str, labels: Option<&Map<String, Value>>) -> bool {
    let Some(fields) = selector.as_object() else { return false };
    fields.get(PER_POD_LABELS[0]).is_some_and(|name| is_pod_name_of(name, set))
        && fields
            .iter()
            .filter(|(key, _)| !PER_POD_LABELS.contains(&key.as_str()))
            .all(|(key, value)| labels.and_then(|labels| labels.get(key)) == Some(value))
}

/// Returns whether a Service selects some of the StatefulSet's pods by a label that they get later, such as a role.
fn selects_by_role(selector: &Value, set: &Value) -> bool {
    let labels = set["spec"]["selector"]["matchLabels"].as_object().filter(|labels| !labels.is_empty());
    labels.is_some_and(|labels| labels.iter().all(|(key, value)| selector[key] == *value))
}

/// Returns whether the selector of a Service, PodDisruptionBudget or NetworkPolicy matches `labels`.
fn selects(selector: &Value, labels: Option<&Map<String, Value>>) -> bool {
    let Some(fields) = selector.as_object().filter(|fields| !fields.is_empty()) else { return false };
    let is_label_selector = fields.contains_key("matchLabels") || fields.contains_key("matchExpressions");
    let selector = if is_label_selector {
        Selector::from_label_selector(selector).ok()
    } else {
        Some(Selector::from_set(fields.iter().filter_map(|(k, v)| Some((k.as_str(), v.as_str()?)))))
    };
    selector.is_some_and(|selector| selector.matches(&labels))
}

/// Returns the dependencies of `set` among the objects of its namespace, in the order of [`KINDS`].
pub fn dependencies<'o>(set: &Value, objects: &'o [Value]) -> Vec<&'o Value> {
    let template = &set["spec"]["template"];
    let set_name = set.name();
    let labels = template.meta_map("labels");
    let names = referenced_names(set, objects);
    let binds = |object: &&Value| {
        binds(object, |name| name != "default" && names.contains(&("ServiceAccount", name)))
    };
    let roles = objects.iter().filter(binds).filter(|binding| binding["roleRef"]["kind"] == "Role");
    let roles: BTreeSet<&str> = roles.map(|binding| text(&binding["roleRef"]["name"])).collect();
    let is_dependency = |object: &&Value| {
        let kind = text(&object["kind"]);
        let spec = &object["spec"];
        let is_referenced = names.contains(&(kind, object.name()));
        let targets_set = match kind {
            "Service" => {
                selects(&spec["selector"], labels)
                    || selects_single_pod(&spec["selector"], set_name, labels)
                    || selects_by_role(&spec["selector"], set)
            }
            "PodDisruptionBudget" => selects(&spec["selector"], labels),
            "NetworkPolicy" => selects(&spec["podSelector"], labels),
            "HorizontalPodAutoscaler" => {
                spec["scaleTargetRef"]["kind"] == set["kind"].as_str().unwrap_or("StatefulSet")
                    && spec["scaleTargetRef"]["name"] == set_name
            }
            "RoleBinding" => binds(object),
            "Role" => roles.contains(object.name()),
            _ => false,
        };
        (is_referenced || targets_set) && !is_namespace_default(object)
    };
    objects.iter().filter(is_dependency).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn named(kind: &str, name: &str, rest: Value) -> Value {
        let mut object = json!({"kind": kind, "metadata": {"name": name}});
        if let (Some(fields), Value::Object(rest)) = (object.as_object_mut(), rest) {
            fields.extend(rest);
        }
        object
    }

    fn stateful_set() -> Value {
        json!({"metadata": {"name": "db"}, "spec": {"serviceName": "db-pods",
        "selector": {"matchLabels": {"app": "db"}}, "template": {
        "metadata": {"labels": {"app": "db", "tier": "x"}},
        "spec": {
            "serviceAccountName": "db",
            "containers": [{"env": [{"valueFrom": {"secretKeyRef": {"name": "password", "key": "p"}}}],
                "envFrom": [{"configMapRef": {"name": "env"}}]}],
            "volumes": [{"configMap": {"name": "conf"}}, {"secret": {"secretName": "tls"}},
                {"projected": {"sources": [{"secret": {"name": "part"}}, {"configMap": {"name": "kube-root-ca.crt"}}]}}],
        }}}})
    }

    #[test]
    fn serving_certificate_moves_with_its_ca_and_its_annotation() {
        let managed = |name: &str| json!({"kind": "Secret", "metadata": {"name": name, "labels": {serving_cert::MANAGED_LABEL: "true"}}});
        let objects = [managed("tls"), managed(serving_cert::CA_SECRET)];
        for (secret, count) in [("tls", 2), ("other", 0)] {
            let set =
                json!({"spec": {"template": {"spec": {"volumes": [{"secret": {"secretName": secret}}]}}}});
            assert_eq!(dependencies(&set, &objects).len(), count);
        }
        let service = json!({"metadata": {"annotations": {serving_cert::SECRET_ANNOTATION: "tls"}}});
        let moved = sanitize(&service, "shop", &BTreeSet::new());
        assert_eq!(moved.annotation(serving_cert::SECRET_ANNOTATION), Some("tls"));
    }

    #[test]
    fn dependencies_are_found_by_reference_and_selector() {
        let set = stateful_set();
        let app = json!({"app": "db"});
        let objects = [
            named("ServiceAccount", "db", json!({"imagePullSecrets": [{"name": "pull"}]})),
            named("ServiceAccount", "default", json!({})),
            named("ConfigMap", "env", json!({})),
            named("ConfigMap", "conf", json!({})),
            named("ConfigMap", "kube-root-ca.crt", json!({})),
            named("ConfigMap", "other", json!({})),
            named("Secret", "password", json!({})),
            named("Secret", "pull", json!({})),
            named("Secret", "tls", json!({})),
            named("Secret", "part", json!({})),
            named("Secret", "other", json!({})),
            named("Role", "reader", json!({})),
            named("Role", "other", json!({})),
            named(
                "RoleBinding",
                "db",
                json!({"roleRef": {"kind": "Role", "name": "reader"},
                "subjects": [{"kind": "ServiceAccount", "name": "db"}]}),
            ),
            named("RoleBinding", "other", json!({"subjects": [{"kind": "User", "name": "db"}]})),
            named("Service", "db-pods", json!({"spec": {"selector": {"elsewhere": "x"}}})),
            named("Service", "db", json!({"spec": {"selector": app}})),
            named("Service", "web", json!({"spec": {"selector": {"app": "web"}}})),
            named("Service", "primary", json!({"spec": {"selector": {PER_POD_LABELS[0]: "db-1"}}})),
            named("Service", "read", json!({"spec": {"selector": {"app": "db", "role": "replica"}}})),
            named("Service", "db-web", json!({"spec": {"selector": {PER_POD_LABELS[0]: "db-web-1"}}})),
            named("Service", "by-hand", json!({"spec": {}})),
            named("PodDisruptionBudget", "db", json!({"spec": {"selector": {"matchLabels": app}}})),
            named("NetworkPolicy", "all", json!({"spec": {"podSelector": {}}})),
            named("NetworkPolicy", "db", json!({"spec": {"podSelector": {"matchLabels": app}}})),
            named(
                "HorizontalPodAutoscaler",
                "db",
                json!({"spec": {"scaleTargetRef": {"kind": "StatefulSet", "name": "db"}}}),
            ),
        ];
        let found: Vec<String> = dependencies(&set, &objects)
            .iter()
            .map(|o| format!("{}/{}", text(&o["kind"]), o.name()))
            .collect();
        assert_eq!(
            found,
            [
                "ServiceAccount/db",
                "ConfigMap/env",
                "ConfigMap/conf",
                "Secret/password",
                "Secret/pull",
                "Secret/tls",
                "Secret/part",
                "Role/reader",
                "RoleBinding/db",
                "Service/db-pods",
                "Service/db",
                "Service/primary",
                "Service/read",
                "PodDisruptionBudget/db",
                "NetworkPolicy/db",
                "HorizontalPodAutoscaler/db",
            ]
        );
    }
}
