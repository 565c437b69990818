//! Finds the objects of Argo CD and Flux that would undo a restore or a move, and the commands that pause them.

use apimachinery::annotations::LAST_APPLIED;
use apimachinery::meta::ObjectExt;
use apimachinery::value::{items, text};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::objects::{annotation, label};

const ARGO_CD: &str = "argoproj.io";
const FLUX_HELM: &str = "helm.toolkit.fluxcd.io";
const FLUX_KUSTOMIZE: &str = "kustomize.toolkit.fluxcd.io";
/// Argo CD's annotation, with the value `APPLICATION:GROUP/KIND:NAMESPACE/NAME`.
const TRACKING_ID: &str = "argocd.argoproj.io/tracking-id";
/// Requests a comparison with Git. Argo CD removes the annotation afterwards.
const REFRESH: &str = "argocd.argoproj.io/refresh";
const SKIP_RECONCILE: &str = "argocd.argoproj.io/skip-reconcile";
const SYNC_POLICY: &str = "/spec/syncPolicy";

/// The groups and resources to list for [`Managers`].
pub const RESOURCES: [(&str, &str); 4] = [
    (ARGO_CD, "applications"),
    (ARGO_CD, "applicationsets"),
    (FLUX_HELM, "helmreleases"),
    (FLUX_KUSTOMIZE, "kustomizations"),
];

/// Returns whether an object comes from a manifest that may be applied again.
pub fn is_declared(meta: &ObjectMeta) -> bool {
    [LAST_APPLIED, TRACKING_ID, "meta.helm.sh/release-name"].iter().any(|key| annotation(meta, key).is_some())
        || label(meta, &format!("{FLUX_KUSTOMIZE}/name")).is_some()
}

/// Returns whether an object has the mark of an Application of Argo CD.
pub fn is_tracked_by_argo_cd(object: &Value) -> bool {
    tracking_application(object).is_some()
}

/// A cluster's objects of the [`RESOURCES`].
#[derive(Debug, Default)]
pub struct Managers(Vec<Value>);

/// A manager that reverts changes to an object.
#[derive(Debug)]
pub struct SelfHealing<'o> {
    /// The first such object.
    pub object: &'o Value,
    /// Its manager, such as `Argo CD's Application argocd/shop`.
    pub manager: String,
    /// The shell command that pauses the managers of all objects.
    pub pause_command: String,
}

impl Managers {
    /// Adds the items of a list.
    pub fn add(&mut self, mut list: Value) {
        if let Some(Value::Array(items)) = list.get_mut("items") {
            self.0.append(items);
        }
    }

    /// Returns `None` if changes to `objects` would last.
    pub fn self_healing<'o>(&self, objects: &'o [Value]) -> Option<SelfHealing<'o>> {
        let (object, manager) = objects
            .iter()
            .find_map(|object| Some((object, self.0.iter().find(|manager| heals(manager, object))?)))?;
        let (mut remaining, mut commands) = (self.0.iter().collect(), Vec::new());
        objects.iter().for_each(|object| pause_all(object, &mut remaining, &mut commands));
        let tool = if group(manager) == ARGO_CD { "Argo CD" } else { "Flux" };
        let manager = format!("{tool}'s {} {}/{}", kind(manager), manager.namespace(), manager.name());
        Some(SelfHealing { object, manager, pause_command: commands.join(" && ") })
    }

    /// Returns a message if Argo CD may still write one of `objects`, although it is paused.
    ///
    /// A comparison that began before the pause can still start a sync. Comparisons of one Application do not overlap,
    /// so the pause command requests another one, whose end acknowledges the pause.
    pub fn unfinished_sync(&self, objects: &[Value]) -> Option<String> {
        let busy = self.0.iter().filter(|manager| kind(manager) == "Application").find(|application| {
            (application["operation"].is_object() || application.annotation(REFRESH).is_some())
                && application["status"]["reconciledAt"].is_string()
                && application.annotation(SKIP_RECONCILE) != Some("true")
                && objects.iter().any(|object| manages(application, object))
        })?;
        let (namespace, name) = (busy.namespace(), busy.name());
        Some(format!(
            "Argo CD is still refreshing or syncing Application {namespace}/{name}; wait, or disable it if it is \
             stuck: stead annotate applications.{ARGO_CD} {name} -n {namespace} --overwrite {SKIP_RECONCILE}=true"
        ))
    }

    /// Returns the resources and hooks of the last sync of an object's Application, if that is among these.
    pub fn last_sync(&self, object: &Value) -> Option<&[Value]> {
        let application =
            self.0.iter().find(|manager| kind(manager) == "Application" && manages(manager, object))?;
        application["status"]["operationState"]["syncResult"]["resources"].as_array().map(Vec::as_slice)
    }

    /// Returns the tool that has marked an object, if its manager is not among these.
    pub fn external_tool(&self, object: &Value) -> Option<&'static str> {
        let has_flux_label = |group| object["metadata"]["labels"][format!("{group}/name")].is_string();
        let flux = [FLUX_HELM, FLUX_KUSTOMIZE].into_iter().any(has_flux_label).then_some("Flux");
        let tool = tracking_application(object).map(|_| "Argo CD").or(flux);
        tool.filter(|_| !self.0.iter().any(|manager| manages(manager, object)))
    }
}

/// Adds the commands for the managers of `object`. A manager's own manager comes first, because it would resume it.
fn pause_all(object: &Value, remaining: &mut Vec<&Value>, commands: &mut Vec<String>) {
    while let Some(index) = remaining.iter().position(|manager| heals(manager, object)) {
        let manager = remaining.remove(index);
        pause_all(manager, remaining, commands);
        commands.push(pause_command(manager));
    }
}

fn pause_command(manager: &Value) -> String {
    let rule = json!({"jsonPointers": [SYNC_POLICY]});
    let (patch_type, patch) = match kind(manager) {
        // Without `enabled`, any new commit starts a sync. Releases before 3.1 drop that field.
        "Application" => (
            "merge",
            json!({"metadata": {"annotations": {REFRESH: "normal"}},
                "spec": {"syncPolicy": {"automated": {"enabled": false, "selfHeal": false}}}}),
        ),
        "ApplicationSet" if manager["spec"]["ignoreApplicationDifferences"].is_array() => {
            ("json", json!([{"op": "add", "path": "/spec/ignoreApplicationDifferences/-", "value": rule}]))
        }
        "ApplicationSet" => ("merge", json!({"spec": {"ignoreApplicationDifferences": [rule]}})),
        _ => ("merge", json!({"spec": {"suspend": true}})),
    };
    let resource = format!("{}s.{}", kind(manager).to_lowercase(), group(manager));
    format!(
        "stead patch {resource} {} -n {} --type {patch_type} -p '{patch}'",
        manager.name(),
        manager.namespace()
    )
}

fn manages(manager: &Value, object: &Value) -> bool {
    match kind(manager) {
        "Application" => is_in_application(manager, object),
        "ApplicationSet" => object.owner_references().iter().any(|owner| owner["uid"] == manager.uid()),
        _ => ["name", "namespace"].iter().all(|field| {
            object["metadata"]["labels"][format!("{}/{field}", group(manager))] == manager["metadata"][field]
        }),
    }
}

/// Returns whether `manager` reverts changes to `object` without a new commit.
fn heals(manager: &Value, object: &Value) -> bool {
    if !manages(manager, object) {
        return false;
    }
    let spec = &manager["spec"];
    let has_option = |option: &str, value: &str| {
        let key = format!("{}/{option}", group(manager));
        ["annotations", "labels"]
            .iter()
            .any(|map| text(&object["metadata"][map][&key]).eq_ignore_ascii_case(value))
    };
    match kind(manager) {
        "Application" => {
            let automated = &spec["syncPolicy"]["automated"];
            automated["selfHeal"] == true
                && automated["enabled"] != false
                && manager.annotation(SKIP_RECONCILE) != Some("true")
        }
        "ApplicationSet" => !items(&spec["ignoreApplicationDifferences"]).iter().any(|rule| {
            ["", object.name()].contains(&text(&rule["name"]))
                && items(&rule["jsonPointers"]).iter().any(|pointer| pointer == SYNC_POLICY)
        }),
        _ if spec["suspend"] == true || !is_in_inventory(manager, object) => false,
        "HelmRelease" => {
            spec["driftDetection"]["mode"] == "enabled" && !has_option("driftDetection", "disabled")
        }
        _ => {
            !(has_option("reconcile", "disabled")
                || has_option("ssa", "IfNotPresent")
                || has_option("ssa", "Ignore"))
        }
    }
}

fn is_in_application(application: &Value, object: &Value) -> bool {
    let qualified = format!("{}_{}", application.namespace(), application.name());
    let is_named = |name: &str| name == application.name() || name == qualified;
    let destination = &application["spec"]["destination"];
    let is_local =
        destination["server"] == "https://kubernetes.default.svc" || destination["name"] == "in-cluster";
    // Argo CD 2 tracks objects with this label, but charts also set it.
    let has_label = is_named(text(&object["metadata"]["labels"]["app.kubernetes.io/instance"]));
    let id = [group(object), kind(object), object.namespace(), object.name()];
    let is_listed =
        |entry: &Value| ["group", "kind", "namespace", "name"].map(|field| text(&entry[field])) == id;
    tracking_application(object).is_some_and(is_named)
        || match application["status"]["resources"].as_array() {
            Some(resources) => (is_local || has_label) && resources.iter().any(is_listed),
            None => has_label && destination["namespace"] == object.namespace(),
        }
}

/// Returns the Application in the tracking annotation. Like Argo CD, ignores one that was copied from another object.
fn tracking_application(object: &Value) -> Option<&str> {
    let id = format!(":{}/{}:{}/{}", group(object), kind(object), object.namespace(), object.name());
    object.annotation(TRACKING_ID)?.strip_suffix(&id)
}

/// Returns false for a copy in another namespace, which has Flux's labels too. An ID starts with `NAMESPACE_`.
fn is_in_inventory(manager: &Value, object: &Value) -> bool {
    let is_in_namespace = |entry: &Value| text(&entry["id"]).split('_').next() == Some(object.namespace());
    manager["status"]["inventory"]["entries"]
        .as_array()
        .is_none_or(|entries| entries.iter().any(is_in_namespace))
}

fn group(object: &Value) -> &str {
    text(&object["apiVersion"]).split_once('/').unwrap_or_default().0
}

fn kind(object: &Value) -> &str {
    text(&object["kind"])
}
