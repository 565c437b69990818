//! API resource types for the CLI: names, scope and URL paths.

use apimachinery::spelling;
use registry::{Kind, Scope};
use serde_json::Value;

use crate::api::{Api, Url, segment};
use crate::error::Error;

/// A kind of object that the server has, from the built-in table or from discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resource {
    /// The API group; empty for core.
    pub(crate) group: String,
    /// The version.
    pub(crate) version: String,
    /// The kind, such as `StatefulSet`.
    pub(crate) kind: String,
    /// The plural name, such as `statefulsets`.
    pub(crate) plural: String,
    /// The singular name, such as `statefulset`.
    pub(crate) singular: String,
    /// The short names, such as `sts`.
    pub(crate) short_names: Vec<String>,
    /// The categories, such as `all`.
    pub(crate) categories: Vec<String>,
    /// Whether objects live inside namespaces.
    pub(crate) namespaced: bool,
}

impl From<&Kind> for Resource {
    fn from(kind: &Kind) -> Self {
        let owned = |names: &[&str]| names.iter().map(|w| (*w).to_owned()).collect();
        Self {
            group: kind.group.to_owned(),
            version: kind.version.to_owned(),
            kind: kind.kind.to_owned(),
            plural: kind.plural.to_owned(),
            singular: kind.singular.to_owned(),
            short_names: owned(kind.short_names),
            categories: owned(kind.categories),
            namespaced: kind.scope == Scope::Namespaced,
        }
    }
}

impl Resource {
    /// Returns the API version, such as `v1` or `apps/v1`.
    pub(crate) fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }

    /// Returns the name used in command results, such as `statefulset.apps`.
    pub(crate) fn type_name(&self) -> String {
        self.with_group(&self.kind.to_lowercase())
    }

    /// Returns the name used in errors and by `wait`, such as `statefulsets.apps`.
    pub(crate) fn plural_name(&self) -> String {
        self.with_group(&self.plural)
    }

    fn with_group(&self, base_name: &str) -> String {
        if self.group.is_empty() { base_name.to_owned() } else { format!("{base_name}.{}", self.group) }
    }

    /// Whether `name` is a name, short name or group-qualified name of this resource.
    pub(crate) fn matches_name(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        let (base_name, rest) = name.split_once('.').map_or((name.as_str(), None), |(n, r)| (n, Some(r)));
        let name_matches = base_name == self.plural
            || base_name == self.singular
            || base_name == self.kind.to_lowercase()
            || self.short_names.iter().any(|short| short == base_name);
        let versioned = format!("{}.{}", self.version, self.group);
        name_matches && rest.is_none_or(|rest| rest == self.group || rest == versioned.trim_end_matches('.'))
    }

    /// Returns the collection URL. It is cluster-wide if the kind is cluster-scoped or `namespace` is `None`.
    pub(crate) fn collection(&self, namespace: Option<&str>) -> Url {
        let root = if self.group.is_empty() { "/api" } else { "/apis" };
        let base = format!("{root}/{}", self.api_version());
        match namespace {
            Some(namespace) if self.namespaced => {
                Url::new(format!("{base}/namespaces/{}/{}", segment(namespace), self.plural))
            }
            _ => Url::new(format!("{base}/{}", self.plural)),
        }
    }

    /// Returns the URL of an object.
    pub(crate) fn url(&self, namespace: &str, name: &str) -> Url {
        Url::new(format!("{}/{}", self.collection(Some(namespace)).as_str(), segment(name)))
    }

    /// Returns the URL of an object's subresource.
    pub(crate) fn subresource_url(&self, namespace: &str, name: &str, subresource: &str) -> Url {
        Url::new(format!("{}/{subresource}", self.url(namespace, name).as_str()))
    }
}

/// Returns one resource per served version of a CustomResourceDefinition, or none for other objects.
pub(crate) fn crd_resources(definition: &Value) -> Vec<Resource> {
    let (spec, names) = (&definition["spec"], &definition["spec"]["names"]);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let is_definition = definition["kind"] == "CustomResourceDefinition";
    let versions = spec["versions"].as_array().filter(|_| is_definition).into_iter().flatten();
    let served = versions.filter(|version| version["served"] == true).map(|version| Resource {
        group: text(&spec["group"]),
        version: text(&version["name"]),
        kind: text(&names["kind"]),
        plural: text(&names["plural"]),
        singular: text(&names["kind"]).to_lowercase(),
        short_names: Vec::new(),
        categories: Vec::new(),
        namespaced: spec["scope"] == "Namespaced",
    });
    served.collect()
}

/// Returns the error for an unknown resource type, suggesting the closest name.
pub(crate) fn unknown_resource_type(all: &[Resource], name: &str) -> Error {
    let names = all.iter().flat_map(|resource| {
        let short_names = resource.short_names.iter().map(String::as_str);
        [resource.plural.as_str(), resource.singular.as_str()].into_iter().chain(short_names)
    });
    let hint = match spelling::nearest(name, names) {
        Some(closest) => format!("did you mean {closest:?}?"),
        None => "run api-resources to list the supported types".to_owned(),
    };
    Error::plain(format!("the server doesn't have a resource type {name:?}; {hint}"))
}

/// Returns the error for an unknown `apiVersion` and `kind`, suggesting the closest match.
pub(crate) fn unknown_kind(all: &[Resource], api_version: &str, kind: &str) -> Error {
    let closest = spelling::nearest(kind, all.iter().map(|resource| resource.kind.as_str()));
    let hint = match all.iter().find(|resource| Some(resource.kind.as_str()) == closest) {
        Some(closest) if closest.kind == kind => format!("write apiVersion: {}", closest.api_version()),
        Some(closest) => format!("did you mean kind {} in version {}?", closest.kind, closest.api_version()),
        None => "run api-resources to list the supported kinds".to_owned(),
    };
    Error::plain(format!("no matches for kind {kind:?} in version {api_version:?}: {hint}"))
}

/// Discovers all resources: the core group first, then each group's preferred version in the server's order.
pub(crate) async fn discover(api: &Api) -> Result<Vec<Resource>, Error> {
    let mut all = parse_resource_list(&api.get(&Url::new("/api/v1")).await?);
    let groups = api.get(&Url::new("/apis")).await?;
    for group in groups["groups"].as_array().map(Vec::as_slice).unwrap_or_default() {
        if let Some(group_version) = group["preferredVersion"]["groupVersion"].as_str() {
            all.extend(parse_resource_list(&api.get(&Url::new(format!("/apis/{group_version}"))).await?));
        }
    }
    Ok(all)
}

/// Discovers the resources of one group version, which need not be the preferred one.
pub(crate) async fn discover_group_version(
    api: &Api,
    group: &str,
    version: &str,
) -> Result<Vec<Resource>, Error> {
    let root = if group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", segment(group)) };
    let list = api.find(&Url::new(format!("{root}/{}", segment(version)))).await?;
    Ok(list.as_ref().map(parse_resource_list).unwrap_or_default())
}

/// Parses an `APIResourceList`, skipping subresources such as `pods/log`.
fn parse_resource_list(list: &Value) -> Vec<Resource> {
    let group_version = list["groupVersion"].as_str().unwrap_or_default();
    let (group, version) = group_version.split_once('/').unwrap_or(("", group_version));
    let items = list["resources"].as_array().map(Vec::as_slice).unwrap_or_default();
    let text = |item: &Value, field: &str| item[field].as_str().unwrap_or_default().to_owned();
    let names = |item: &Value, field: &str| {
        let names = item[field].as_array().map(Vec::as_slice).unwrap_or_default();
        names.iter().filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let top_level = items.iter().filter(|item| !text(item, "name").contains('/'));
    top_level
        .map(|item| Resource {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: text(item, "kind"),
            plural: text(item, "name"),
            singular: text(item, "singularName"),
            short_names: names(item, "shortNames"),
            categories: names(item, "categories"),
            namespaced: item["namespaced"] == true,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn resource(name: &str) -> Resource {
        Resource::from(registry::by_name(name).expect("a built-in kind"))
    }

    #[test]
    fn only_namespaced_kinds_have_namespace_in_path() {
        let (pods, nodes, sets) = (resource("pods"), resource("nodes"), resource("sts"));
        assert_eq!(pods.url("shop", "db-0").as_str(), "/api/v1/namespaces/shop/pods/db-0");
        assert_eq!(pods.collection(None).as_str(), "/api/v1/pods");
        assert_eq!(nodes.url("shop", "n1").as_str(), "/api/v1/nodes/n1");
        assert_eq!(
            sets.subresource_url("shop", "db", "scale").as_str(),
            "/apis/apps/v1/namespaces/shop/statefulsets/db/scale"
        );
    }

    #[test]
    fn kinds_of_other_servers_come_from_discovery() {
        let found = parse_resource_list(&json!({"groupVersion": "apps/v1", "resources": [
            {"name": "deployments", "singularName": "deployment", "namespaced": true, "kind": "Deployment",
             "shortNames": ["deploy"], "categories": ["all"]},
            {"name": "deployments/scale", "namespaced": true, "kind": "Scale"},
        ]}));
        let [deployment] = found.as_slice() else { panic!("one kind: {found:?}") };
        assert_eq!(deployment.type_name(), "deployment.apps");
        for name in ["deploy", "Deployment", "deployments.apps", "deployments.v1.apps"] {
            assert!(deployment.matches_name(name), "{name}");
        }
        assert!(!deployment.matches_name("deployments.extensions"));
    }

    #[test]
    fn unknown_kind_error_suggests_closest_match() {
        let all = [resource("sts"), resource("pods")];
        let kind = |api_version, kind| unknown_kind(&all, api_version, kind).to_string();
        assert_eq!(
            kind("apps/v1beta1", "StatefulSet"),
            "error: no matches for kind \"StatefulSet\" in version \"apps/v1beta1\": write apiVersion: apps/v1"
        );
        assert_eq!(
            kind("apps/v1", "Statefulset"),
            "error: no matches for kind \"Statefulset\" in version \"apps/v1\": \
             did you mean kind StatefulSet in version apps/v1?"
        );
        assert!(kind("example.com/v1", "Tree").ends_with(": run api-resources to list the supported kinds"));
        let name = |name| unknown_resource_type(&all, name).to_string();
        assert_eq!(
            name("stss"),
            "error: the server doesn't have a resource type \"stss\"; did you mean \"sts\"?"
        );
        assert!(name("trees").ends_with("; run api-resources to list the supported types"));
    }
}
