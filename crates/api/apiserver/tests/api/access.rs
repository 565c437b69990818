//! Tests of authorization and its error messages.

use serde_json::{Value, json};

use crate::harness::{CONFIG_MAPS, Harness, PODS, config_map, pod};

const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
const CLUSTER_ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
const CLUSTER_BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const GROUP: &str = "rbac.authorization.k8s.io";

#[expect(clippy::needless_pass_by_value, reason = "json! literals read best as they are")]
fn role(name: &str, rules: Value) -> Value {
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": "Role", "metadata": {"name": name}, "rules": rules})
}

fn binding(name: &str, role_kind: &str, role: &str, user: &str) -> Value {
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": "RoleBinding", "metadata": {"name": name},
        "roleRef": {"kind": role_kind, "name": role}, "subjects": [{"kind": "User", "name": user}]})
}

fn reads(resource: &str) -> Value {
    json!([{"verbs": ["get", "list"], "apiGroups": [""], "resources": [resource]}])
}

/// Starts an API server that grants `ada` these rules in `default`.
async fn with_role(rules: Value) -> Harness {
    let api = Harness::start().await;
    api.post(ROLES, &role("r", rules)).await.expect(201);
    api.post(BINDINGS, &binding("b", "Role", "r", "ada")).await.expect(201);
    api
}

#[tokio::test]
async fn token_secret_requires_read_permission() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    let makes = json!([{"verbs": ["create"], "apiGroups": [""], "resources": ["secrets"]}]);
    let api = with_role(makes).await;
    api.post("/api/v1/namespaces/default/serviceaccounts", &json!({"metadata": {"name": "boss"}}))
        .await
        .expect(201);
    let groups = ["system:authenticated"];
    let mut secret = json!({"metadata": {"name": "s", "annotations": {"kubernetes.io/service-account.name": "boss"}},
        "type": "kubernetes.io/service-account-token"});
    let refusal = api.send_as("ada", &groups, "POST", SECRETS, &secret).await.expect_error(403);
    assert!(refusal.contains("User \"ada\" cannot get resource \"secrets\""), "{refusal}");
    secret["type"] = "Opaque".into();
    api.send_as("ada", &groups, "POST", SECRETS, &secret).await.expect(201);
}

#[tokio::test]
async fn denial_names_user_resource_and_namespace() {
    let api = Harness::start().await;
    assert_eq!(api.get_as_user(CONFIG_MAPS, "ada", &["system:masters"]).await.0, 200);
    let check = async |method: &str, path: &str, expect: &str| {
        let reply = api.send_as("ada", &["system:authenticated"], method, path, &config_map("a")).await;
        assert_eq!(reply.expect_error(403), expect, "{method} {path}");
    };
    check(
        "GET",
        CONFIG_MAPS,
        "configmaps is forbidden: User \"ada\" cannot list resource \"configmaps\" in API group \"\" in the namespace \
         \"default\"",
    )
    .await;
    check(
        "GET",
        &format!("{CONFIG_MAPS}?watch=true"),
        "configmaps is forbidden: User \"ada\" cannot watch resource \"configmaps\" in API group \"\" in the namespace \
         \"default\"",
    )
    .await;
    check(
        "PUT",
        &format!("{PODS}/p/status"),
        "pods \"p\" is forbidden: User \"ada\" cannot update resource \"pods/status\" in API group \"\" in the \
         namespace \"default\"",
    )
    .await;
    check(
        "GET",
        "/apis/storage.k8s.io/v1/storageclasses/standard",
        "storageclasses.storage.k8s.io \"standard\" is forbidden: User \"ada\" cannot get resource \"storageclasses\" \
         in API group \"storage.k8s.io\" at the cluster scope",
    )
    .await;
    check("GET", "/no/such/path", "forbidden: User \"ada\" cannot get path \"/no/such/path\"").await;
    assert_eq!(api.get_as_user("/apis", "ada", &["system:authenticated"]).await.0, 200);
}

#[tokio::test]
async fn anonymous_users_see_only_health_and_version() {
    let api = Harness::start().await;
    for open in ["/version", "/readyz", "/livez", "/healthz"] {
        let reply =
            api.send_as("system:anonymous", &["system:unauthenticated"], "GET", open, &json!(null)).await;
        assert_eq!(reply.code, 200, "{open}");
    }
    for closed in [CONFIG_MAPS, "/apis", "/no/such/path", "/openid/v1/jwks"] {
        let (code, message) = api.get_as_user(closed, "system:anonymous", &["system:unauthenticated"]).await;
        assert_eq!(code, 403, "{closed}");
        assert!(message.contains("User \"system:anonymous\" cannot"), "{message}");
    }
}

#[tokio::test]
async fn binding_applies_immediately_in_its_namespace() {
    let api = with_role(reads("configmaps")).await;
    assert_eq!(api.get_as_user(CONFIG_MAPS, "ada", &[]).await.0, 200);
    assert_eq!(api.get_as_user("/api/v1/configmaps", "ada", &[]).await.0, 403);
    assert_eq!(api.get_as_user("/api/v1/namespaces/kube-system/configmaps", "ada", &[]).await.0, 403);
    assert_eq!(api.get_as_user(CONFIG_MAPS, "bob", &[]).await.0, 403);
    api.delete(&format!("{BINDINGS}/b")).await.expect(200);
    assert_eq!(api.get_as_user(CONFIG_MAPS, "ada", &[]).await.0, 403);
}

#[tokio::test]
async fn read_only_user_cannot_exec() {
    let parts = ["exec", "attach", "portforward"];
    let resources = parts.map(|part| format!("pods/{part}"));
    let api = with_role(json!([{"verbs": ["get"], "apiGroups": [""], "resources": resources}])).await;
    let edits = binding("edits", "ClusterRole", "system:aggregate-to-edit", "bob");
    api.post(BINDINGS, &edits).await.expect(201);
    api.post(PODS, &pod("p")).await.expect(201);
    for part in parts {
        let path = format!("{PODS}/p/{part}?command=ls&stdout=true&ports=80");
        let refused = format!(
            "pods \"p\" is forbidden: User \"ada\" cannot create resource \"pods/{part}\" in API group \"\" in the \
             namespace \"default\""
        );
        assert_eq!(api.get_as_user(&path, "ada", &[]).await, (403, refused));
        let (code, message) = api.get_as_user(&path, "bob", &[]).await;
        assert_eq!((code, message.as_str()), (400, "pod p does not have a host assigned"), "{part}");
    }
}

#[tokio::test]
async fn a_binding_to_no_role_is_the_reason_of_the_refusal() {
    let api = Harness::start().await;
    api.post(BINDINGS, &binding("b", "Role", "gone", "ada")).await.expect(201);
    let (code, message) = api.get_as_user(CONFIG_MAPS, "ada", &[]).await;
    assert_eq!(code, 403);
    assert!(message.ends_with(": RBAC: role.rbac.authorization.k8s.io \"gone\" not found"), "{message}");
}

#[tokio::test]
async fn privilege_escalation_is_prevented() {
    let rules = json!([
        {"verbs": ["*"], "apiGroups": [GROUP], "resources": ["roles", "rolebindings"]},
        {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]},
    ]);
    let api = with_role(rules).await;
    let send = async |path: &str, body: Value| api.send_as("ada", &["g"], "POST", path, &body).await;
    // `*` includes the verbs escalate and bind, so narrow the role to write verbs.
    let writes = json!([
        {"verbs": ["create", "update", "get"], "apiGroups": [GROUP], "resources": ["roles", "rolebindings"]},
        {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]},
    ]);
    send(ROLES, role("before", reads("secrets"))).await.expect(201);
    api.put(&format!("{ROLES}/r"), &role("r", writes)).await.expect(200);

    let message = send(ROLES, role("more", reads("pods"))).await.expect_error(403);
    assert_eq!(
        message,
        "roles.rbac.authorization.k8s.io \"more\" is forbidden: user \"ada\" (groups=[\"g\"]) is attempting to grant \
         RBAC permissions not currently held:\n{APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"list\"]}"
    );
    let same = json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "resourceNames": ["p"]}]);
    send(ROLES, role("less", same)).await.expect(201);
    let message = send(BINDINGS, binding("secrets", "Role", "before", "ada")).await.expect_error(403);
    assert!(
        message.contains("{APIGroups:[\"\"], Resources:[\"secrets\"], Verbs:[\"get\" \"list\"]}"),
        "{message}"
    );
    let message = send(BINDINGS, binding("none", "Role", "gone", "ada")).await.expect_error(404);
    assert_eq!(message, "roles.rbac.authorization.k8s.io \"gone\" not found");
    send(BINDINGS, binding("less", "Role", "less", "bob")).await.expect(201);
    // A label can aggregate the role's rules into another role. Only garbage collection fields need no escalation
    // check.
    let change = async |field: &str, value: Value| {
        let mut changed = role("before", reads("secrets"));
        changed["metadata"][field] = value;
        api.send_as("ada", &["g"], "PUT", &format!("{ROLES}/before"), &changed).await
    };
    change("finalizers", json!(["a.b/c"])).await.expect(200);
    change("labels", json!({"a": "b"})).await.expect_error(403);
}

#[tokio::test]
async fn changing_aggregation_rule_requires_full_permissions() {
    let rules = json!([
        {"verbs": ["update"], "apiGroups": [GROUP], "resources": ["clusterroles"]},
        {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]},
    ]);
    let api = Harness::start().await;
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    let cluster_role = |name: &str, rules: Value| {
        let mut role = role(name, rules);
        role["kind"] = "ClusterRole".into();
        role
    };
    api.post(roles, &cluster_role("writes", rules)).await.expect(201);
    let mut bound = binding("b", "ClusterRole", "writes", "ada");
    bound["kind"] = "ClusterRoleBinding".into();
    api.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &bound).await.expect(201);
    let mut gathers = cluster_role("gathers", json!([]));
    gathers["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]});
    api.post(roles, &gathers).await.expect(201);
    let plain = cluster_role("gathers", json!([]));
    let response = api.send_as("ada", &[], "PUT", &format!("{roles}/gathers"), &plain).await;
    let message = response.expect_error(403);
    assert!(message.contains("must have cluster-admin privileges to use the aggregationRule"), "{message}");
}

#[tokio::test]
async fn bind_verb_allows_granting_a_role() {
    let rules = json!([
        {"verbs": ["create"], "apiGroups": [GROUP], "resources": ["rolebindings"]},
        {"verbs": ["bind"], "apiGroups": [GROUP], "resources": ["clusterroles"], "resourceNames": ["cluster-admin"]},
    ]);
    let api = with_role(rules).await;
    let bind = async |role: &str| {
        api.send_as("ada", &[], "POST", BINDINGS, &binding(role, "ClusterRole", role, "bob")).await
    };
    bind("cluster-admin").await.expect(201);
    assert!(bind("system:node").await.expect_error(403).contains("attempting to grant"));
    assert_eq!(api.get_as_user(CONFIG_MAPS, "bob", &[]).await.0, 200);
    assert_eq!(api.get_as_user("/api/v1/nodes", "bob", &[]).await.0, 403);
}

#[tokio::test]
async fn apply_that_creates_requires_create_permission() {
    let rules = json!([{"verbs": ["patch"], "apiGroups": [""], "resources": ["configmaps"]}]);
    let api = with_role(rules).await;
    let path = format!("{CONFIG_MAPS}/a?fieldManager=t");
    let headers = [("content-type", "application/apply-patch+yaml")];
    let reply = api.call_as("ada", &[], "PATCH", &path, &headers, config_map("a").to_string()).await;
    let message = reply.expect_error(403);
    assert!(message.contains("User \"ada\" cannot create resource \"configmaps\""), "{message}");
}

#[tokio::test]
async fn default_roles_are_reconciled_and_keep_additions() {
    let api = Harness::start().await;
    let path = format!("{CLUSTER_ROLES}/system:basic-user");
    let before = api.get(&path).await.expect(200);
    assert_eq!(before["metadata"]["labels"]["kubernetes.io/bootstrapping"], "rbac-defaults");
    assert_eq!(
        api.get(&format!("{CLUSTER_BINDINGS}/cluster-admin")).await.expect(200)["roleRef"]["name"],
        "cluster-admin"
    );
    let extra = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]});
    let mut changed = before.clone();
    changed["rules"] = json!([extra]);
    api.put(&path, &changed).await.expect(200);
    api.api.bootstrap().await.expect("started again");
    let after = api.get(&path).await.expect(200);
    let rules = after["rules"].as_array().expect("rules");
    assert!(rules.contains(&extra), "{after}");
    assert_eq!(api.get_as_user(PODS, "ada", &["system:authenticated"]).await.0, 403);
    let reviews = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let requested = json!({"spec": {"nonResourceAttributes": {"verb": "get", "path": "/api"}}});
    let reported =
        api.send_as("ada", &["system:authenticated"], "POST", reviews, &requested).await.expect(201);
    assert_eq!(reported["status"]["allowed"], true, "{reported}");
    let table =
        [("content-type", "application/json"), ("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let refused = api.call("POST", reviews, &table, requested.to_string()).await.expect_error(406);
    assert!(refused.starts_with("only the following media types are accepted"), "{refused}");

    let mut own = after.clone();
    own["metadata"]["annotations"]["rbac.authorization.kubernetes.io/autoupdate"] = "false".into();
    own["rules"] = json!([]);
    api.put(&path, &own).await.expect(200);
    api.api.bootstrap().await.expect("started again");
    assert_eq!(api.get(&path).await.expect(200)["rules"], json!([]));
}

/// An in-process component is subject to RBAC, is named in denials, and uses upstream's field manager name.
#[tokio::test]
async fn internal_components_are_subject_to_rbac() {
    let api = Harness::start().await;
    let controller = "system:serviceaccount:kube-system:statefulset-controller";
    let created = api.send_as_component(controller, "POST", PODS, &pod("web-0")).await.expect(201);
    assert_eq!(created["metadata"]["managedFields"][0]["manager"], "kube-controller-manager");
    let secrets = "/api/v1/namespaces/default/secrets";
    let refused =
        api.send_as_component(controller, "POST", secrets, &config_map("s")).await.expect_error(403);
    assert_eq!(
        refused,
        format!(
            "secrets is forbidden: User \"{controller}\" cannot create resource \"secrets\" in API group \"\" in the \
             namespace \"default\""
        )
    );
    let node = json!({"metadata": {"name": "n1", "labels": {"kubernetes.io/os": "linux"}}});
    let created = api.send_as_component("system:node:n1", "POST", "/api/v1/nodes", &node).await.expect(201);
    assert_eq!(created["metadata"]["managedFields"][0]["manager"], "kubelet");
    let binding = json!({"metadata": {"name": "web-0"}, "target": {"kind": "Node", "name": "n1"}});
    let path = format!("{PODS}/web-0/binding");
    let refused = api.send_as_component("system:node:n1", "POST", &path, &binding).await.expect_error(403);
    assert!(refused.contains("User \"system:node:n1\" cannot create resource \"pods/binding\""), "{refused}");
    api.send_as_component("system:kube-scheduler", "POST", &path, &binding).await.expect(201);
}

#[tokio::test]
async fn impersonation_requires_permission() {
    let api = Harness::start().await;
    let rules = json!([
        {"verbs": ["impersonate"], "apiGroups": [""], "resources": ["users"], "resourceNames": ["bob"]},
        {"verbs": ["impersonate"], "apiGroups": [""], "resources": ["serviceaccounts"]},
    ]);
    let mut all = role("r", rules);
    all["kind"] = "ClusterRole".into();
    api.post(CLUSTER_ROLES, &all).await.expect(201);
    let mut bound = binding("b", "ClusterRole", "r", "ada");
    bound["kind"] = "ClusterRoleBinding".into();
    api.post(CLUSTER_BINDINGS, &bound).await.expect(201);
    let whoami = async |headers: &[(&str, &str)]| {
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        api.call_as("ada", &[], "POST", path, headers, "{}").await
    };
    let bob = whoami(&[("impersonate-user", "bob")]).await.expect(201);
    let expect = json!({"username": "bob", "groups": ["system:authenticated"]});
    assert_eq!(bob["status"]["userInfo"], expect);
    let account = "system:serviceaccount:default:robot";
    let robot = whoami(&[("impersonate-user", account)]).await.expect(201);
    assert_eq!(
        robot["status"]["userInfo"]["groups"],
        json!(["system:serviceaccounts", "system:serviceaccounts:default", "system:authenticated"])
    );
    let refused = whoami(&[("impersonate-user", "eve")]).await.expect_error(403);
    assert_eq!(
        refused,
        "users \"eve\" is forbidden: User \"ada\" cannot impersonate resource \"users\" in API group \"\" at the \
         cluster scope"
    );
    let group = whoami(&[("impersonate-user", "bob"), ("impersonate-group", "system:masters")]).await;
    assert!(group.expect_error(403).contains("cannot impersonate resource \"groups\""));
    let extra =
        whoami(&[("impersonate-user", "bob"), ("impersonate-extra-scopes", "all")]).await.expect_error(403);
    assert!(
        extra.contains("resource \"userextras/scopes\" in API group \"authentication.k8s.io\""),
        "{extra}"
    );
    whoami(&[("impersonate-group", "g")]).await.expect_error(400);
}

#[tokio::test]
async fn access_reviews_follow_rbac() {
    let api = with_role(reads("pods")).await;
    let review = async |spec: Value| {
        let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
        api.post(path, &json!({"spec": spec})).await
    };
    let about = |verb: &str| json!({"verb": verb, "resource": "pods", "namespace": "default"});
    let reported = review(json!({"user": "ada", "resourceAttributes": about("list")})).await.expect(201);
    assert_eq!(
        reported["status"],
        json!({"allowed": true, "reason": "RBAC: allowed by RoleBinding \"b/default\" of Role \"r\" to User \"ada\""})
    );
    let reported = review(json!({"user": "ada", "resourceAttributes": about("delete")})).await.expect(201);
    assert_eq!(reported["status"], json!({"allowed": false}));
    let refused = review(json!({"resourceAttributes": about("get")})).await.expect_error(422);
    assert!(refused.contains("spec.user: Invalid value: \"\": at least one of user or group"), "{refused}");
    let refused = review(json!({"user": "ada"})).await.expect_error(422);
    assert!(refused.contains("exactly one of nonResourceAttributes or resourceAttributes"), "{refused}");
    let local = "/apis/authorization.k8s.io/v1/namespaces/kube-system/localsubjectaccessreviews";
    let refused = api
        .post(local, &json!({"spec": {"user": "ada", "resourceAttributes": about("get")}}))
        .await
        .expect_error(422);
    assert!(
        refused.contains("spec.resourceAttributes.namespace: Invalid value: \"default\": must match"),
        "{refused}"
    );
    let rules = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
    let all = api.send_as("ada", &[], "POST", rules, &json!({"spec": {"namespace": "default"}})).await;
    // A user without groups has no other rules, and may not even create a review.
    assert!(all.expect_error(403).contains("selfsubjectrulesreviews"));
    let groups = &["system:authenticated"];
    let all = api
        .send_as("ada", groups, "POST", rules, &json!({"spec": {"namespace": "default"}}))
        .await
        .expect(201);
    let listed = all["status"]["resourceRules"].as_array().expect("rules");
    let expect = json!({"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods"]});
    assert!(listed.contains(&expect), "{all}");
    assert_eq!(api.get("/apis/authorization.k8s.io/v1/subjectaccessreviews").await.code, 405);
    assert_eq!(api.delete("/apis/authentication.k8s.io/v1/tokenreviews/x").await.code, 405);
}

#[tokio::test]
async fn access_review_honours_field_selector() {
    let api = Harness::start().await;
    let review = async |selector: Value| {
        let resource = json!({"verb": "list", "resource": "pods", "fieldSelector": selector});
        let spec =
            json!({"user": "system:node:n1", "groups": ["system:nodes"], "resourceAttributes": resource});
        api.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", &json!({"spec": spec})).await
    };
    let requirement = json!({"key": "spec.nodeName", "operator": "In", "values": ["n1"]});
    for (selector, allowed) in [
        (json!({"rawSelector": "spec.nodeName=n1"}), true),
        (json!({"rawSelector": "spec.nodeName=n2"}), false),
        (json!({"requirements": [requirement]}), true),
    ] {
        assert_eq!(review(selector.clone()).await.expect(201)["status"]["allowed"], allowed, "{selector}");
    }
    let refused =
        review(json!({"rawSelector": "a=b", "requirements": [requirement]})).await.expect_error(422);
    assert!(refused.contains("may not specified at the same time as requirements"), "{refused}");
}

#[tokio::test]
async fn pods_get_the_volume_by_which_they_reach_the_api() {
    let api = Harness::start().await;
    let created = api.post(PODS, &pod("p")).await.expect(201);
    let volume = &created["spec"]["volumes"][0];
    let name = volume["name"].as_str().expect("a name");
    assert!(name.starts_with("kube-api-access-") && name.len() == 21, "{name}");
    assert_eq!(volume["projected"]["sources"][0]["serviceAccountToken"]["expirationSeconds"], 3607);
    let mount = &created["spec"]["containers"][0]["volumeMounts"][0];
    assert_eq!(
        *mount,
        json!({"mountPath": "/var/run/secrets/kubernetes.io/serviceaccount", "name": name, "readOnly": true})
    );

    let mut without = pod("q");
    without["spec"]["automountServiceAccountToken"] = false.into();
    let created = api.post(PODS, &without).await.expect(201);
    assert!(created["spec"]["volumes"].is_null(), "{created}");

    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    let account = json!({"metadata": {"name": "robot"}, "automountServiceAccountToken": false,
        "imagePullSecrets": [{"name": "registry"}]});
    let mut robot = pod("r");
    robot["spec"]["serviceAccountName"] = "robot".into();
    let refused = api.post(PODS, &robot).await.expect_error(403);
    assert_eq!(
        refused,
        "pods \"r\" is forbidden: error looking up service account default/robot: serviceaccount \"robot\" not found"
    );
    api.post(accounts, &account).await.expect(201);
    let created = api.post(PODS, &robot).await.expect(201);
    assert!(created["spec"]["volumes"].is_null(), "{created}");
    assert_eq!(created["spec"]["imagePullSecrets"], json!([{"name": "registry"}]));
}
