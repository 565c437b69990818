//! Finds a StatefulSet's dependencies: objects that its pod template references or whose selectors match its pods.

use std::collections::BTreeSet;

use apimachinery::labels::Selector;
use apimachinery::meta::ObjectExt;
use registry::serving_cert;
use serde_json::{Map, Value};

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

/// Objects that every cluster creates automatically in each namespace.
const NAMESPACE_DEFAULTS: [(&str, &str); 2] =
    [("ConfigMap", "kube-root-ca.crt"), ("ServiceAccount", "default")];

type KindAndName = (&'static str, String);

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Collects the kinds and names of all objects that a pod spec references.
fn collect_references(value: &Value, names: &mut BTreeSet<KindAndName>) {
    let mut add = |kind, name: &Value| {
        if !text(name).is_empty() {
            names.insert((kind, text(name).to_owned()));
        }
    };
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect_references(item, names)),
        Value::Object(fields) => {
            for (field, value) in fields {
                match field.as_str() {
                    "configMap" | "configMapRef" | "configMapKeyRef" => add("ConfigMap", &value["name"]),
                    "secretRef" | "secretKeyRef" | "nodePublishSecretRef" => add("Secret", &value["name"]),
                    // A Secret volume uses `secretName`; a projected volume source uses `name`.
                    "secret" => {
                        add("Secret", &value["secretName"]);
                        add("Secret", &value["name"]);
                    }
                    "serviceAccountName" => add("ServiceAccount", value),
                    "imagePullSecrets" => {
                        value.as_array().into_iter().flatten().for_each(|item| add("Secret", &item["name"]));
                    }
                    _ => {}
                }
            }
            fields.values().for_each(|value| collect_references(value, names));
        }
        _ => {}
    }
}

/// Labels whose values differ for each pod of a StatefulSet.
const PER_POD_LABELS: [&str; 2] = ["statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index"];

/// Returns whether `name` is the StatefulSet's name followed by an ordinal.
pub(crate) fn is_pod_name_of(name: &Value, set: &str) -> bool {
    parse_ordinal(name, set).is_some()
}

/// Returns the ordinal if `name` is a pod name of the StatefulSet.
pub(crate) fn parse_ordinal(name: &Value, set: &str) -> Option<u32> {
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
    let (template, set_name) = (&set["spec"]["template"], set.name());
    let labels = template.meta_map("labels");
    let mut names = BTreeSet::new();
    collect_references(&template["spec"], &mut names);
    names.insert(("Service", text(&set["spec"]["serviceName"]).to_owned()));
    let find = |kind: &str, name: &str| objects.iter().find(|o| o["kind"] == kind && o.name() == name);
    for (kind, name) in names.clone() {
        if let Some(account) = find(kind, &name).filter(|_| kind == "ServiceAccount") {
            collect_references(account, &mut names);
        }
        // Without its CA, the certificate would be replaced by one that clients and peers do not trust.
        if kind == "Secret" && find(kind, &name).is_some_and(serving_cert::is_managed) {
            names.insert((kind, serving_cert::CA_SECRET.to_owned()));
        }
    }
    let is_account = |subject: &Value| {
        subject["kind"] == "ServiceAccount"
            && names.contains(&("ServiceAccount", text(&subject["name"]).to_owned()))
            && text(&subject["name"]) != "default"
    };
    let binds = |object: &&Value| {
        object["kind"] == "RoleBinding"
            && object["subjects"].as_array().is_some_and(|all| all.iter().any(is_account))
    };
    let roles = objects.iter().filter(binds).filter(|binding| binding["roleRef"]["kind"] == "Role");
    let roles: BTreeSet<&str> = roles.map(|binding| text(&binding["roleRef"]["name"])).collect();
    let is_dependency = |object: &&Value| {
        let (kind, spec) = (text(&object["kind"]), &object["spec"]);
        let is_referenced =
            names.iter().any(|(referenced_kind, name)| *referenced_kind == kind && name == object.name());
        let is_namespace_default = NAMESPACE_DEFAULTS.contains(&(kind, object.name()));
        let is_token = object["type"] == "kubernetes.io/service-account-token";
        let targets_set = match kind {
            "Service" => {
                selects(&spec["selector"], labels)
                    || selects_single_pod(&spec["selector"], set_name, labels)
                    || selects_by_role(&spec["selector"], set)
            }
            "PodDisruptionBudget" => selects(&spec["selector"], labels),
            "NetworkPolicy" => selects(&spec["podSelector"], labels),
            "HorizontalPodAutoscaler" => {
                spec["scaleTargetRef"]["kind"] == "StatefulSet" && spec["scaleTargetRef"]["name"] == set_name
            }
            "RoleBinding" => binds(object),
            "Role" => roles.contains(object.name()),
            _ => false,
        };
        (is_referenced || targets_set) && !is_namespace_default && !is_token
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
        let moved = crate::clean::sanitize(&service, "shop", &BTreeSet::new());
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
