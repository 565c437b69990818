//! Compares the authorizer with a naive reference implementation, and the default roles with upstream's.

use proptest::prelude::*;
use registry::rbac::{Attributes, Policy, Rule, Subject, defaults, reconcile::reconcile, uncovered};
use serde_json::{Value, json};

fn one_of(choices: &'static [&'static str]) -> impl Strategy<Value = String> {
    prop::sample::select(choices).prop_map(str::to_owned)
}

fn list_of(choices: &'static [&'static str]) -> impl Strategy<Value = Vec<String>> {
    prop::collection::vec(one_of(choices), 0..3)
}

const VERBS: &[&str] = &["get", "list", "*"];
const GROUPS: &[&str] = &["", "apps", "*"];
const RESOURCES: &[&str] = &["pods", "pods/log", "sets", "sets/scale", "*/scale", "*"];
const NAMES: &[&str] = &["a", "b"];
const URLS: &[&str] = &["/api", "/api/*", "/ver", "*"];

fn rule() -> impl Strategy<Value = Value> {
    (list_of(VERBS), list_of(GROUPS), list_of(RESOURCES), list_of(NAMES), list_of(URLS)).prop_map(
        |(verbs, groups, resources, names, urls)| {
            json!({"verbs": verbs, "apiGroups": groups, "resources": resources, "resourceNames": names,
                "nonResourceURLs": urls})
        },
    )
}

/// An RBAC object: kind, namespace, name and content.
type Object = (&'static str, String, String, Value);

fn role() -> impl Strategy<Value = Object> {
    (any::<bool>(), one_of(&["n1", "n2"]), one_of(&["r1", "r2"]), prop::collection::vec(rule(), 0..3))
        .prop_map(|(cluster, namespace, name, rules)| {
            let (kind, namespace) =
                if cluster { ("clusterroles", String::new()) } else { ("roles", namespace) };
            (kind, namespace, name, json!({"rules": rules}))
        })
}

fn binding() -> impl Strategy<Value = Object> {
    let subject = (
        one_of(&["User", "Group", "ServiceAccount"]),
        one_of(&["u1", "g1", "s1"]),
        one_of(&["", "n1", "n2"]),
    );
    let subjects = prop::collection::vec(subject, 0..3);
    (
        any::<bool>(),
        any::<bool>(),
        one_of(&["n1", "n2"]),
        one_of(&["b1", "b2"]),
        one_of(&["r1", "r2", "r3"]),
        subjects,
    )
        .prop_map(|(cluster, uses_cluster_role, namespace, name, role, subjects)| {
            let (kind, namespace) =
                if cluster { ("clusterrolebindings", String::new()) } else { ("rolebindings", namespace) };
            let role_kind = if cluster || uses_cluster_role { "ClusterRole" } else { "Role" };
            let subjects: Vec<Value> = subjects
                .into_iter()
                .map(|(kind, name, namespace)| match kind.as_str() {
                    "ServiceAccount" => json!({"kind": kind, "name": name, "namespace": namespace}),
                    _ => json!({"kind": kind, "name": name}),
                })
                .collect();
            let content = json!({"roleRef": {"kind": role_kind, "name": role}, "subjects": subjects});
            (kind, namespace, name, content)
        })
}

fn strings(value: &Value) -> Vec<&str> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

fn matches_entry(list: &Value, value: &str) -> bool {
    strings(list).iter().any(|entry| *entry == "*" || *entry == value)
}

/// Returns whether a rule allows the request, following the documentation literally.
fn naive_rule(rule: &Value, request: &Attributes<'_>) -> bool {
    if !matches_entry(&rule["verbs"], request.verb) {
        return false;
    }
    if let Some(path) = request.path {
        return strings(&rule["nonResourceURLs"]).iter().any(|url| match url.strip_suffix('*') {
            Some(start) => path.starts_with(start),
            None => *url == path,
        });
    }
    let full = match request.subresource {
        "" => request.resource.to_owned(),
        part => format!("{}/{part}", request.resource),
    };
    let wildcard = format!("*/{}", request.subresource);
    let resource = strings(&rule["resources"])
        .iter()
        .any(|r| *r == "*" || *r == full || (!request.subresource.is_empty() && *r == wildcard));
    let names = strings(&rule["resourceNames"]);
    matches_entry(&rule["apiGroups"], request.group)
        && resource
        && (names.is_empty() || names.contains(&request.name))
}

fn naive_authorize(objects: &[Object], user: &str, groups: &[String], request: &Attributes<'_>) -> bool {
    let find = |kind: &str, namespace: &str, name: &str| {
        objects.iter().rfind(|(k, ns, n, _)| *k == kind && ns == namespace && n == name)
    };
    objects.iter().any(|(kind, namespace, name, content)| {
        let latest = find(kind, namespace, name).is_some_and(|(.., last)| std::ptr::eq(last, content));
        let applies = match *kind {
            "clusterrolebindings" => true,
            "rolebindings" => namespace == request.namespace,
            _ => false,
        };
        if !latest || !applies {
            return false;
        }
        let matches_subject = content["subjects"].as_array().expect("subjects").iter().any(|subject| {
            let subject_name = subject["name"].as_str().expect("a name");
            match subject["kind"].as_str() {
                Some("User") => subject_name == user,
                Some("Group") => groups.iter().any(|group| group == subject_name),
                _ => {
                    let subject_namespace = subject["namespace"].as_str().unwrap_or_default();
                    let object_namespace =
                        if subject_namespace.is_empty() { namespace.as_str() } else { subject_namespace };
                    user == format!("system:serviceaccount:{object_namespace}:{subject_name}")
                }
            }
        });
        let role = content["roleRef"]["name"].as_str().expect("a role");
        let role = match content["roleRef"]["kind"].as_str() {
            Some("ClusterRole") => find("clusterroles", "", role),
            _ => find("roles", namespace, role),
        };
        let allows =
            |rules: &Value| rules.as_array().expect("rules").iter().any(|rule| naive_rule(rule, request));
        matches_subject && role.is_some_and(|(.., role)| allows(&role["rules"]))
    })
}

fn policy(objects: &[Object]) -> Policy {
    let mut policy = Policy::default();
    for (kind, namespace, name, content) in objects {
        policy.apply(kind, namespace, name, Some(content));
    }
    policy
}

proptest! {
    #[test]
    fn the_authorizer_agrees_with_a_naive_reading_of_the_rules(
        objects in prop::collection::vec(prop_oneof![role(), binding()], 0..12),
        user in one_of(&["u1", "system:serviceaccount:n1:s1", "nobody"]), in_group in any::<bool>(),
        verb in one_of(&["get", "list", "delete"]), group in one_of(&["", "apps"]),
        resource in one_of(&["pods", "sets"]), subresource in one_of(&["", "log", "scale"]),
        namespace in one_of(&["", "n1", "n2"]), name in one_of(&["", "a", "b"]),
        path in prop::option::of(one_of(&["/api", "/api/v1", "/version"])), deleted in any::<prop::sample::Index>(),
    ) {
        let groups: Vec<String> = in_group.then(|| "g1".to_owned()).into_iter().collect();
        let request = Attributes {
            verb: &verb, group: &group, resource: &resource, subresource: &subresource, namespace: &namespace,
            name: &name, path: path.as_deref(), fields: &[],
        };
        let requester = Subject { name: &user, groups: &groups };
        let mut authorizer = policy(&objects);
        prop_assert_eq!(authorizer.decide(requester, &request).allowed, naive_authorize(&objects, &user, &groups, &request));
        // `rules_for` agrees with the decision, and deleting an object removes its rules.
        let granted = authorizer.rules_for(requester, &namespace);
        prop_assert_eq!(granted.rules.iter().any(|rule| rule.allows(&request)), authorizer.decide(requester, &request).allowed);
        if !objects.is_empty() {
            let (kind, object_namespace, object_name, _) = deleted.get(&objects).clone();
            let remaining: Vec<Object> =
                objects.iter().filter(|(k, ns, n, _)| (*k, ns, n) != (kind, &object_namespace, &object_name)).cloned().collect();
            authorizer.apply(kind, &object_namespace, &object_name, None);
            prop_assert_eq!(authorizer.decide(requester, &request).allowed, naive_authorize(&remaining, &user, &groups, &request));
        }
    }

    #[test]
    fn covering_rules_allow_all_that_covered_rules_allow(
        granted in prop::collection::vec(rule(), 0..3), requested in prop::collection::vec(rule(), 0..3),
        verb in one_of(&["get", "list"]), group in one_of(&["", "apps"]), resource in one_of(&["pods", "sets"]),
        subresource in one_of(&["", "log", "scale"]), name in one_of(&["", "a", "b"]),
    ) {
        let read = |rules: &[Value]| rules.iter().map(Rule::from_value).collect::<Vec<_>>();
        let (granted, requested) = (read(&granted), read(&requested));
        let request = Attributes {
            verb: &verb, group: &group, resource: &resource, subresource: &subresource, name: &name,
            ..Attributes::default()
        };
        let allows = |rules: &[Rule]| rules.iter().any(|rule| rule.allows(&request));
        if uncovered(&granted, &requested).is_empty() {
            prop_assert!(allows(&granted) || !allows(&requested));
        }
        let mut both = granted.clone();
        both.extend(uncovered(&granted, &requested));
        prop_assert!(uncovered(&both, &requested).is_empty());
    }
}

#[test]
fn default_roles_match_upstream_permissions() {
    let mut authorizer = Policy::default();
    for object in defaults::objects() {
        let plural = format!("{}s", object["kind"].as_str().expect("a kind").to_lowercase());
        let object_namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
        authorizer.apply(
            &plural,
            object_namespace,
            object["metadata"]["name"].as_str().expect("a name"),
            Some(&object),
        );
    }
    let is_allowed = |user: &str, groups: &[&str], verb: &str, group: &str, resource: &str| {
        let groups: Vec<String> = groups.iter().map(|g| (*g).to_owned()).collect();
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let request =
            Attributes { verb, group, resource, subresource, namespace: "n", ..Attributes::default() };
        authorizer.decide(Subject { name: user, groups: &groups }, &request).allowed
    };
    assert!(is_allowed("system:kube-scheduler", &[], "create", "", "pods/binding"));
    assert!(!is_allowed("system:kube-scheduler", &[], "create", "", "pods"));
    assert!(is_allowed("system:kube-controller-manager", &[], "watch", "any.group", "things"));
    assert!(!is_allowed("system:kube-controller-manager", &[], "delete", "", "pods"));
    // Nodes are authorized by the Node authorizer, not by RBAC.
    assert!(!is_allowed("system:node:n1", &["system:nodes"], "patch", "", "pods/status"));
    assert!(!is_allowed("system:node:n1", &["system:nodes"], "update", "", "secrets"));
    let controller = "system:serviceaccount:kube-system:statefulset-controller";
    assert!(is_allowed(controller, &[], "create", "", "pods"));
    assert!(!is_allowed(controller, &[], "create", "", "secrets"));
    assert!(is_allowed(
        "ada",
        &["system:authenticated"],
        "create",
        "authorization.k8s.io",
        "selfsubjectaccessreviews"
    ));
    assert!(!is_allowed("ada", &["system:authenticated"], "get", "", "pods"));
    assert!(is_allowed("ada", &["system:masters"], "anything", "", "anywhere"));
}

#[test]
fn reconcile_adds_missing_rules_and_keeps_extra_ones() {
    let expected =
        defaults::objects().into_iter().find(|o| o["metadata"]["name"] == "system:kube-dns").expect("a role");
    assert_eq!(reconcile(&expected, &expected), None);
    let mut old = expected.clone();
    let own = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]});
    old["rules"] =
        json!([own, {"verbs": ["watch"], "apiGroups": [""], "resources": ["services", "endpoints"]}]);
    old["metadata"]["labels"] = json!({"mine": "yes"});
    let new = reconcile(&expected, &old).expect("a change");
    assert!(uncovered(&Rule::parse_all(&new), &Rule::parse_all(&expected)).is_empty());
    assert_eq!(new["rules"][0], own);
    assert_eq!(new["metadata"]["labels"]["mine"], "yes");
    assert_eq!(new["metadata"]["labels"]["kubernetes.io/bootstrapping"], "rbac-defaults");
    assert_eq!(reconcile(&expected, &new), None);
}

#[test]
fn upstream_controller_roles_exist_and_stead_roles_use_own_prefix() {
    let objects = defaults::objects();
    let names = |kind: &str| -> Vec<&str> {
        let of_kind = objects.iter().filter(|object| object["kind"] == kind);
        of_kind.filter_map(|object| object["metadata"]["name"].as_str()).collect()
    };
    for controller in
        ["statefulset-controller", "cronjob-controller", "certificate-controller", "service-controller"]
    {
        let role = format!("system:controller:{controller}");
        assert!(names("ClusterRole").contains(&role.as_str()), "{role}");
        assert!(names("ClusterRoleBinding").contains(&role.as_str()), "{role}");
    }
    let upstream: Vec<&str> =
        names("ClusterRole").into_iter().filter(|name| name.contains(":controller:")).collect();
    assert_eq!(upstream.len(), 38, "{upstream:?}");
    let own: Vec<&str> = names("ClusterRole").into_iter().filter(|name| name.starts_with("stead:")).collect();
    assert_eq!(own.len(), 40, "{own:?}");
    let reader = objects.iter().find(|object| {
        object["kind"] == "RoleBinding"
            && object["roleRef"]["name"] == "extension-apiserver-authentication-reader"
    });
    let reader = reader.expect("bound");
    assert_eq!(reader["metadata"]["name"], "system::extension-apiserver-authentication-reader");
    assert_eq!(reader["metadata"]["namespace"], "kube-system");
    assert_eq!(reader["subjects"].as_array().map(Vec::len), Some(2));
    assert_eq!(names("Role").len(), 7);
    // The binding has no subjects, because the Node authorizer handles nodes.
    let nodes =
        objects.iter().find(|o| o["kind"] == "ClusterRoleBinding" && o["metadata"]["name"] == "system:node");
    assert!(nodes.expect("as upstream").get("subjects").is_none());
}

#[test]
fn admin_of_a_namespace_can_grant_the_role_for_ci() {
    let objects = defaults::objects();
    let is_in_edit = |role: &&Value| {
        let labels = &role["metadata"]["labels"];
        ["edit", "view"]
            .iter()
            .any(|to| labels[format!("rbac.authorization.k8s.io/aggregate-to-{to}")] == "true")
    };
    let edit: Vec<Rule> = objects.iter().filter(is_in_edit).flat_map(Rule::parse_all).collect();
    let deploy = objects.iter().find(|role| role["metadata"]["name"] == "stead:deploy").expect("a role");
    assert_eq!(uncovered(&edit, &Rule::parse_all(deploy)), []);
}
