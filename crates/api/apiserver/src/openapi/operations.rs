//! The OpenAPI operations and parameters of each path.

use apimachinery::schema::Schema;
use registry::{Kind, Scope, Subresource};
use serde_json::{Map, Value, json};

use super::types::reference;
use super::{api_version, gvk};
use crate::discovery;
use crate::endpoints::patching;
use crate::endpoints::route::path_segment;

/// A query parameter: name, type and description.
type Parameter = (&'static str, &'static str, &'static str);

const PRETTY: Parameter = ("pretty", "string", "If 'true', then the output is pretty printed.");
const DRY_RUN: Parameter =
    ("dryRun", "string", "If 'All', the request is fully processed but not persisted.");
const FIELD_MANAGER: Parameter =
    ("fieldManager", "string", "The name of the actor making the change, recorded in managedFields.");
const FIELD_VALIDATION: Parameter = (
    "fieldValidation",
    "string",
    "What to do about unknown and duplicate fields: 'Ignore', 'Warn' (the default) or 'Strict'.",
);
const FORCE: Parameter =
    ("force", "boolean", "Whether an apply takes over fields that others own. Only for apply patches.");
const LABEL_SELECTOR: Parameter =
    ("labelSelector", "string", "Restricts the objects by their labels. Defaults to everything.");
const FIELD_SELECTOR: Parameter =
    ("fieldSelector", "string", "Restricts the objects by their fields. Defaults to everything.");
const GRACE_PERIOD: Parameter =
    ("gracePeriodSeconds", "integer", "Seconds before the object is deleted; 0 means at once.");
const PROPAGATION: Parameter = (
    "propagationPolicy",
    "string",
    "How dependents are garbage collected: 'Orphan', 'Background' or 'Foreground'.",
);
const CONTINUE: Parameter = ("continue", "string", "The continue token from the previous page of the list.");
const LIMIT: Parameter = ("limit", "integer", "The maximum number of objects to return.");
const RESOURCE_VERSION: Parameter = (
    "resourceVersion",
    "string",
    "Constrains the resource version that the request is served from. Defaults to the latest.",
);
const RESOURCE_VERSION_MATCH: Parameter =
    ("resourceVersionMatch", "string", "How resourceVersion is understood: 'Exact' or 'NotOlderThan'.");
const SEND_INITIAL_EVENTS: Parameter =
    ("sendInitialEvents", "boolean", "Whether a watch begins with the present state as events.");
const TIMEOUT: Parameter = ("timeoutSeconds", "integer", "The timeout for the call, in seconds.");
const BOOKMARKS: Parameter =
    ("allowWatchBookmarks", "boolean", "Whether the watch may send events of the type BOOKMARK.");
const WATCH: Parameter = ("watch", "boolean", "Whether changes are sent as they happen.");

const WRITE: &[Parameter] = &[PRETTY, DRY_RUN, FIELD_MANAGER, FIELD_VALIDATION];
const PATCH: &[Parameter] = &[PRETTY, DRY_RUN, FIELD_MANAGER, FIELD_VALIDATION, FORCE];
const DELETE: &[Parameter] = &[PRETTY, DRY_RUN, GRACE_PERIOD, PROPAGATION];
const DELETE_COLLECTION: &[Parameter] = &[
    PRETTY,
    CONTINUE,
    DRY_RUN,
    FIELD_SELECTOR,
    GRACE_PERIOD,
    LABEL_SELECTOR,
    LIMIT,
    PROPAGATION,
    RESOURCE_VERSION,
    RESOURCE_VERSION_MATCH,
    SEND_INITIAL_EVENTS,
    TIMEOUT,
];
const LIST: &[Parameter] = &[
    PRETTY,
    BOOKMARKS,
    CONTINUE,
    FIELD_SELECTOR,
    LABEL_SELECTOR,
    LIMIT,
    RESOURCE_VERSION,
    RESOURCE_VERSION_MATCH,
    SEND_INITIAL_EVENTS,
    TIMEOUT,
    WATCH,
];

/// The list of a kind's objects in all namespaces.
pub(super) fn all_namespaces(kind: &'static Kind) -> Value {
    let list =
        Operation { id: ("list", "", "ForAllNamespaces"), ..Operation::for_action(kind, "list", LIST) };
    json!({"get": Operation { namespaced: false, ..list }.json()})
}

/// Returns the operations on a kind's collection.
pub(super) fn collection(kind: &'static Kind) -> Value {
    let verbs = discovery::verbs(kind);
    let mut operations = json!({});
    if verbs.contains(&"create") {
        operations["post"] = Operation::for_action(kind, "post", WRITE).json();
    }
    if verbs.contains(&"list") {
        operations["get"] =
            Operation { id: ("list", "", ""), ..Operation::for_action(kind, "list", LIST) }.json();
    }
    if verbs.contains(&"deletecollection") {
        let id = ("delete", "Collection", "");
        let delete = Operation { id, ..Operation::for_action(kind, "deletecollection", DELETE_COLLECTION) };
        operations["delete"] = delete.json();
    }
    operations["parameters"] = path_parameters(kind, false);
    operations
}

/// Returns the operations on a single object.
pub(super) fn item(kind: &'static Kind) -> Value {
    let mut operations = json!({"get": Operation::for_action(kind, "get", &[PRETTY]).json()});
    if discovery::verbs(kind).contains(&"update") {
        operations["put"] = Operation::for_action(kind, "put", WRITE).json();
        operations["patch"] = Operation::for_action(kind, "patch", PATCH).json();
        operations["delete"] = Operation::for_action(kind, "delete", DELETE).json();
    }
    operations["parameters"] = path_parameters(kind, true);
    operations
}

/// Returns the operations on a subresource.
pub(super) fn subresource(kind: &'static Kind, subresource: Subresource) -> Value {
    let mut all = json!({"parameters": path_parameters(kind, true)});
    for verb in discovery::subresource_info(kind, subresource).verbs {
        let (method, parameters) = match *verb {
            "create" => ("post", WRITE),
            "update" => ("put", WRITE),
            "patch" => ("patch", PATCH),
            _ => ("get", &[PRETTY][..]),
        };
        let operation =
            Operation { subresource: Some(subresource), ..Operation::for_action(kind, method, parameters) };
        all[method] = operation.json();
    }
    all
}

/// The parameters in the path.
fn path_parameters(kind: &Kind, named: bool) -> Value {
    let parameter = |name: &str, description: &str| {
        json!({"name": name, "in": "path", "required": true, "description": description,
            "schema": {"type": "string", "uniqueItems": true}})
    };
    let name = named.then(|| parameter("name", &format!("name of the {}", kind.kind)));
    let namespace = (kind.scope == Scope::Namespaced)
        .then(|| parameter("namespace", "object name and auth scope, such as for teams and projects"));
    name.into_iter().chain(namespace).collect()
}

/// One operation.
struct Operation {
    kind: &'static Kind,
    /// `x-kubernetes-action`.
    action: &'static str,
    parameters: &'static [Parameter],
    /// The parts of the operation ID: the verb, the infix before the kind, and the suffix.
    id: (&'static str, &'static str, &'static str),
    namespaced: bool,
    subresource: Option<Subresource>,
}

impl Operation {
    fn for_action(kind: &'static Kind, action: &'static str, parameters: &'static [Parameter]) -> Self {
        let verb = match action {
            "post" => "create",
            "get" => "read",
            "put" => "replace",
            other => other,
        };
        let namespaced = kind.scope == Scope::Namespaced;
        Self { kind, action, parameters, id: (verb, "", ""), namespaced, subresource: None }
    }

    /// Returns the group, version and kind of the request and response bodies.
    fn body_gvk(&self) -> (&'static str, &'static str, &'static str) {
        match self.subresource.map(|subresource| discovery::subresource_info(self.kind, subresource)) {
            Some(info) => (info.group, info.version, info.kind),
            None => (self.kind.group, self.kind.version, self.kind.kind),
        }
    }

    fn json(&self) -> Value {
        let (group, version, kind) = self.body_gvk();
        let body_schema = match self.action {
            "list" => schema_of(&api_version(group, version), &self.kind.list_kind()),
            "delete" | "deletecollection" => schema_of("v1", "Status"),
            _ => schema_of(&api_version(group, version), kind),
        };
        let media_types: &[&str] = match self.action {
            "list" => &["application/json", "application/json;stream=watch"],
            _ => &["application/json"],
        };
        let query = |(name, ty, description): &Parameter| {
            json!({"name": name, "in": "query", "description": description,
                "schema": {"type": ty, "uniqueItems": true}})
        };
        let mut responses = json!({"401": {"description": "Unauthorized"}});
        for (code, reason_phrase) in self.codes() {
            responses[*code] =
                json!({"description": reason_phrase, "content": content(media_types, &body_schema)});
        }
        let mut operation = json!({
            "description": self.description(),
            "operationId": self.operation_id(),
            "tags": [tag(self.kind)],
            "parameters": self.parameters.iter().map(query).collect::<Vec<Value>>(),
            "responses": responses,
            "x-kubernetes-action": self.action,
            "x-kubernetes-group-version-kind": gvk(group, version, kind),
        });
        let request_body = match self.action {
            "post" | "put" => Some((true, content(&["*/*"], &body_schema))),
            "patch" => Some((true, content(patching::media_types(self.kind), &json!({"type": "object"})))),
            "delete" | "deletecollection" => {
                Some((false, content(&["*/*"], &schema_of("v1", "DeleteOptions"))))
            }
            _ => None,
        };
        if let Some((required, content)) = request_body {
            operation["requestBody"] = json!({"content": content});
            if required {
                operation["requestBody"]["required"] = true.into();
            }
        }
        operation
    }

    /// Returns the success status codes.
    fn codes(&self) -> &'static [(&'static str, &'static str)] {
        const OK: (&str, &str) = ("200", "OK");
        const CREATED: (&str, &str) = ("201", "Created");
        const ACCEPTED: (&str, &str) = ("202", "Accepted");
        match self.action {
            "post" => &[OK, CREATED, ACCEPTED],
            "put" | "patch" => &[OK, CREATED],
            "delete" => &[OK, ACCEPTED],
            _ => &[OK],
        }
    }

    fn description(&self) -> String {
        let kind = self.kind.kind;
        let prefix = self
            .subresource
            .map(|subresource| format!("{} of ", path_segment(subresource)))
            .unwrap_or_default();
        match self.action {
            "list" => format!("list or watch objects of kind {kind}"),
            "post" => format!("create {prefix}a {kind}"),
            "get" => format!("read {prefix}the specified {kind}"),
            "put" => format!("replace {prefix}the specified {kind}"),
            "patch" => format!("partially update {prefix}the specified {kind}"),
            "deletecollection" => format!("delete collection of {kind}"),
            _ => format!("delete a {kind}"),
        }
    }

    /// Returns the name that generated clients use, such as `listAppsV1NamespacedStatefulSet`.
    fn operation_id(&self) -> String {
        let (verb, before, after) = self.id;
        let namespaced = if self.namespaced { "Namespaced" } else { "" };
        let subresource =
            self.subresource.map(|subresource| capitalize(path_segment(subresource))).unwrap_or_default();
        let (group, version) = (group_camel_case(self.kind.group), capitalize(self.kind.version));
        format!(
            "{verb}{}{version}{before}{namespaced}{}{subresource}{after}",
            capitalize(&group),
            self.kind.kind
        )
    }
}

/// Returns the operation tag, such as `apps_v1` or `rbacAuthorization_v1`.
fn tag(kind: &Kind) -> String {
    format!("{}_{}", group_camel_case(kind.group), kind.version)
}

/// The group without the domain, as one word: `core`, `apps`, `rbacAuthorization`.
fn group_camel_case(group: &str) -> String {
    if group.is_empty() {
        return "core".to_owned();
    }
    let mut words = group.trim_end_matches(".k8s.io").split('.');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |all, word| all + &capitalize(word))
}

fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_uppercase().chain(letters).collect()).unwrap_or_default()
}

fn schema_of(api_version: &str, kind: &str) -> Value {
    let schema = Schema::builtin();
    let custom =
        || json!({"$ref": format!("#/components/schemas/{}", super::custom::name(api_version, kind))});
    schema.gvk(api_version, kind).map_or_else(custom, |id| reference(schema, id))
}

fn content(media_types: &[&str], schema: &Value) -> Map<String, Value> {
    media_types.iter().map(|media_type| ((*media_type).to_owned(), json!({"schema": schema}))).collect()
}
