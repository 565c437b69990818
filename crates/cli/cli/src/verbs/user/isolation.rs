//! Keeps a user's pods from the nodes: without Pod Security, permission to run a pod is root access to them.

use apimachinery::meta::ObjectExt;
use registry::admission::meets_baseline;
use registry::rbac::{Attributes, Rule};
use serde_json::Value;
use stead_api::change::{ChangePlan, Hazard};

use super::SYSTEM_NAMESPACE;

/// The label with the level that a namespace enforces.
pub(super) const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
/// The resources that run pods, as a group and a plural.
pub(super) const WORKLOADS: [(&str, &str); 8] = [
    ("", "pods"),
    ("", "replicationcontrollers"),
    ("apps", "daemonsets"),
    ("apps", "deployments"),
    ("apps", "replicasets"),
    ("apps", "statefulsets"),
    ("batch", "cronjobs"),
    ("batch", "jobs"),
];
const MAX_NAMED: usize = 10;

/// A role that is about to be granted.
pub(super) struct Role {
    pub(super) name: String,
    /// `None` if the caller may not read them.
    pub(super) rules: Option<Vec<Rule>>,
}

impl Role {
    /// Returns whether the role can start a pod, or a process in one.
    pub(super) fn runs_pods(&self) -> bool {
        let others =
            [("", "pods", "exec"), ("", "pods", "ephemeralcontainers"), ("stead.dev", "restores", "")];
        let mut resources = WORKLOADS.into_iter().map(|(group, plural)| (group, plural, "")).chain(others);
        match self.name.as_str() {
            "edit" | "admin" => true,
            "view" => false,
            _ => {
                self.rules.is_none()
                    || resources.any(|resource| self.writes(resource, &["create", "update", "patch"]))
            }
        }
    }

    fn writes(&self, (group, resource, subresource): (&str, &str, &str), verbs: &[&str]) -> bool {
        self.rules.iter().flatten().any(|rule| {
            let name = rule.resource_names.first().map_or("", String::as_str);
            let request = Attributes { group, resource, subresource, name, ..Attributes::default() };
            verbs.iter().any(|&verb| rule.allows(&Attributes { verb, ..request }))
        })
    }
}

/// The namespace in which a role that runs pods is granted.
#[derive(Default)]
pub(super) struct Scope {
    /// The Namespace.
    pub(super) namespace: Value,
    /// Whether its label or the cluster's default enforces at least `baseline`.
    pub(super) is_enforced: bool,
    /// Whether the caller may change its labels.
    pub(super) may_label: bool,
    /// The objects of [`WORKLOADS`].
    pub(super) workloads: Vec<Value>,
    /// Its ServiceAccounts that can change its labels, or create pods in `kube-system`.
    pub(super) powerful_accounts: Vec<String>,
}

/// Plans the grant of a role that runs pods in all namespaces.
pub(super) fn plan_for_cluster(role: &Role) -> ChangePlan {
    let mut plan = ChangePlan::default();
    if role.name != "cluster-admin" {
        let cause = format!("with -A, the role {} runs pods in {SYSTEM_NAMESPACE}", role.name);
        plan.hazards.push(hazard(&cause, "add the user to each namespace with -n"));
    }
    plan
}

/// Plans the grant of a role that runs pods in one namespace. The only effect is the label [`ENFORCE`].
pub(super) fn plan(role: &Role, scope: &Scope) -> ChangePlan {
    let namespace = scope.namespace.name();
    let mut plan = ChangePlan::default();
    if let Some((cause, fix)) = obstacle(role, scope) {
        plan.hazards.push(hazard(&cause, &fix));
    } else if !scope.is_enforced {
        let change = "enforces Pod Security baseline, so that its pods cannot access the nodes";
        plan.add_effect(format!("namespace/{namespace}"), change);
    }
    plan
}

/// Returns the reason why Pod Security would not confine the user, and the fix.
fn obstacle(role: &Role, scope: &Scope) -> Option<(String, String)> {
    let namespace = scope.namespace.name();
    let elsewhere = "move them to another namespace".to_owned();
    let violating = violating(scope);
    if namespace == SYSTEM_NAMESPACE {
        Some((format!("{namespace} has the cluster's credentials"), "select another namespace".to_owned()))
    } else if role.writes(("", "namespaces", ""), &["update", "patch"]) {
        Some((format!("the role {} can turn off Pod Security", role.name), "use --role admin".to_owned()))
    } else if !violating.is_empty() {
        Some((format!("Pod Security baseline would stop {}", list(&violating)), elsewhere))
    } else if !scope.powerful_accounts.is_empty() {
        let accounts = list(&scope.powerful_accounts);
        Some((format!("the user could bypass Pod Security as the ServiceAccounts {accounts}"), elsewhere))
    } else if !scope.is_enforced && !scope.may_label {
        let fix = format!(
            "have an administrator run `stead label namespace {namespace} --overwrite {ENFORCE}=baseline`"
        );
        Some((format!("namespace {namespace} does not enforce Pod Security"), fix))
    } else {
        None
    }
}

fn hazard(cause: &str, fix: &str) -> Hazard {
    Hazard::new(
        "HostAccess",
        format!("this user would have root access to the nodes, because {cause}: {fix}, or"),
    )
    .with_choice(&["--allow-host-access"], "gives the user control of the cluster")
}

/// Returns the pods that `baseline` forbids, and the workloads that would create such pods.
fn violating(scope: &Scope) -> Vec<String> {
    let violates = |object: &&Value| {
        let pod = match object["kind"].as_str() {
            Some("Pod") => Some(*object),
            // The owner has the current template.
            _ if !object.controller_uid().is_empty() => None,
            Some("CronJob") => object.pointer("/spec/jobTemplate/spec/template"),
            _ => object.pointer("/spec/template"),
        };
        let status = &object["status"];
        let has_finished = matches!(status["phase"].as_str(), Some("Succeeded" | "Failed"))
            || status["completionTime"].is_string();
        !has_finished && pod.is_some_and(|pod| !meets_baseline(pod, &scope.namespace))
    };
    let reference = |object: &Value| {
        format!("{}/{}", object["kind"].as_str().unwrap_or_default().to_lowercase(), object.name())
    };
    scope.workloads.iter().filter(violates).map(reference).collect()
}

fn list(names: &[String]) -> String {
    let named = names[..names.len().min(MAX_NAMED)].join(", ");
    match names.len().saturating_sub(MAX_NAMED) {
        0 => named,
        others => format!("{named} and {others} more"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn role(verb: &str, resource: &str) -> Role {
        let role = json!({"rules": [{"apiGroups": ["*"], "verbs": [verb], "resources": [resource]}]});
        Role { name: "custom".to_owned(), rules: Some(Rule::parse_all(&role)) }
    }

    fn shop() -> Scope {
        Scope { namespace: json!({"metadata": {"name": "shop"}}), may_label: true, ..Scope::default() }
    }

    fn refusal(role: &Role, scope: &Scope) -> String {
        let plan = plan(role, scope);
        assert!(plan.effects.is_empty());
        plan.hazards[0].message.clone()
    }

    #[test]
    fn roles_that_start_processes_are_recognized() {
        let runs = |verb, resource| role(verb, resource).runs_pods();
        assert!(runs("patch", "deployments") && runs("create", "pods/exec") && runs("*", "*"));
        assert!(!runs("get", "*") && !runs("create", "configmaps"));
        assert!(Role { name: "hidden".to_owned(), rules: None }.runs_pods());
    }

    #[test]
    fn baseline_is_enforced_unless_it_would_not_confine_the_user() {
        let editor = role("create", "pods");
        assert_eq!(plan(&editor, &shop()).effects.len(), 1);
        let enforced = Scope { is_enforced: true, may_label: false, ..shop() };
        assert_eq!(plan(&editor, &enforced), ChangePlan::default());
        assert!(refusal(&editor, &Scope { may_label: false, ..shop() }).contains("have an administrator"));
        assert!(refusal(&role("*", "*"), &enforced).contains("can turn off Pod Security"));
        let operator = Scope { powerful_accounts: vec!["operator".to_owned()], ..shop() };
        assert!(refusal(&editor, &operator).contains("ServiceAccounts operator"));
    }

    #[test]
    fn refusal_names_running_and_future_pods() {
        let template = json!({"spec": {"hostNetwork": true}});
        let pod = |name: &str, phase: &str| json!({"kind": "Pod", "metadata": {"name": name}, "spec": template["spec"], "status": {"phase": phase}});
        let cron = json!({"kind": "CronJob", "metadata": {"name": "dump"},
            "spec": {"jobTemplate": {"spec": {"template": template}}}});
        let workloads = vec![pod("agent", "Running"), pod("done", "Succeeded"), cron];
        // A pod from before the label is open to `exec`.
        let message = refusal(&role("create", "pods"), &Scope { workloads, is_enforced: true, ..shop() });
        assert!(message.contains("would stop pod/agent, cronjob/dump: "), "{message}");
    }
}
