//! Tests of immediate, graceful and finalizer-blocked deletion.

use serde_json::json;

use crate::harness::{CONFIG_MAPS, Harness, PODS, config_map, pod};

async fn bound_pod(api: &Harness) {
    api.post(PODS, &pod("p")).await.expect(201);
    let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n1"}});
    api.post(&format!("{PODS}/p/binding"), &binding).await.expect(201);
}

#[tokio::test]
async fn object_without_finalizers_is_deleted_immediately() {
    let api = Harness::start().await;
    let created = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let response = api.delete(&format!("{CONFIG_MAPS}/a")).await.expect(200);
    assert_eq!((&response["kind"], &response["status"]), (&json!("Status"), &json!("Success")));
    assert_eq!(response["details"]["uid"], created["metadata"]["uid"]);
    assert_eq!(api.delete(&format!("{CONFIG_MAPS}/a")).await.expect_error(404), "configmaps \"a\" not found");
}

#[tokio::test]
async fn delete_returns_object_for_same_kinds_as_upstream() {
    const RETURNS_OBJECT: [&str; 18] = [
        "csidrivers",
        "csinodes",
        "customresourcedefinitions",
        "deviceclasses",
        "namespaces",
        "persistentvolumeclaims",
        "persistentvolumes",
        "pods",
        "podtemplates",
        "resourceclaims",
        "resourceclaimtemplates",
        "resourcequotas",
        "resourceslices",
        "serviceaccounts",
        "services",
        "storageclasses",
        "volumeattachments",
        "volumeattributesclasses",
    ];
    let api = Harness::start().await;
    for kind in registry::KINDS {
        let collection_path = crate::contract::collection(kind);
        let object_path = format!("{collection_path}/{}", crate::samples::name(kind));
        api.post(&collection_path, &crate::samples::sample(kind)).await.expect(201);
        api.patch("merge", &object_path, &json!({"metadata": {"finalizers": null}})).await.expect(200);
        let deleted = api.delete(&format!("{object_path}?propagationPolicy=Background")).await.expect(200);
        let expected_kind = if RETURNS_OBJECT.contains(&kind.plural) { kind.kind } else { "Status" };
        assert_eq!(deleted["kind"], expected_kind, "{}", kind.plural);
    }
}

#[tokio::test]
async fn finalizer_blocks_deletion_until_removed() {
    let api = Harness::start().await;
    let mut object = config_map("a");
    object["metadata"]["finalizers"] = json!(["example.com/wait"]);
    api.post(CONFIG_MAPS, &object).await.expect(201);
    let object_path = format!("{CONFIG_MAPS}/a");
    let marked = api.delete(&object_path).await.expect(200);
    assert!(marked["metadata"]["deletionTimestamp"].is_string());
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 0);
    let repeated = api.delete(&object_path).await.expect(200);
    assert_eq!(repeated, marked, "a second delete changes nothing");
    let more = json!({"metadata": {"finalizers": ["example.com/wait", "example.com/more"]}});
    let error = api.patch("merge", &object_path, &more).await.expect_error(422);
    assert!(error.contains("no new finalizers can be added if the object is being deleted"), "{error}");
    api.patch("merge", &object_path, &json!({"metadata": {"finalizers": []}})).await.expect(200);
    api.get(&object_path).await.expect(404);
}

#[tokio::test]
async fn unscheduled_pod_is_deleted_immediately() {
    let api = Harness::start().await;
    api.post(PODS, &pod("p")).await.expect(201);
    let deleted = api.delete(&format!("{PODS}/p")).await.expect(200);
    assert_eq!(deleted["metadata"]["deletionGracePeriodSeconds"], 0, "nobody takes it for one that stays");
    assert!(deleted["metadata"]["deletionTimestamp"].is_string());
    api.get(&format!("{PODS}/p")).await.expect(404);
}

#[tokio::test]
async fn grace_period_can_only_be_shortened() {
    let api = Harness::start().await;
    bound_pod(&api).await;
    let object_path = format!("{PODS}/p");
    let marked = api.delete(&object_path).await.expect(200);
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 30);
    let longer = api.delete(&format!("{object_path}?gracePeriodSeconds=60")).await.expect(200);
    assert_eq!(longer, marked);
    let shorter = api.delete(&format!("{object_path}?gracePeriodSeconds=5")).await.expect(200);
    assert_eq!(shorter["metadata"]["deletionGracePeriodSeconds"], 5);
    let (before, after) =
        (&marked["metadata"]["deletionTimestamp"], &shorter["metadata"]["deletionTimestamp"]);
    let second =
        |v: &serde_json::Value| v.as_str().and_then(apimachinery::time::parse).expect("a time").as_second();
    assert_eq!(second(before) - second(after), 25);
    api.delete(&format!("{object_path}?gracePeriodSeconds=0")).await.expect(200);
    api.get(&object_path).await.expect(404);
}

#[tokio::test]
async fn a_pod_with_a_finalizer_stays_after_its_grace_period() {
    let api = Harness::start().await;
    bound_pod(&api).await;
    let object_path = format!("{PODS}/p");
    api.patch("merge", &object_path, &json!({"metadata": {"finalizers": ["example.com/wait"]}}))
        .await
        .expect(200);
    let marked = api
        .send("DELETE", &object_path, &json!({"kind": "DeleteOptions", "gracePeriodSeconds": 0}))
        .await
        .expect(200);
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 0);
    api.patch("merge", &object_path, &json!({"metadata": {"finalizers": null}})).await.expect(200);
    api.get(&object_path).await.expect(404);
}

#[tokio::test]
async fn preconditions_protect_another_object_of_that_name() {
    let api = Harness::start().await;
    let created = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let object_path = format!("{CONFIG_MAPS}/a");
    for wrong in [json!({"uid": "other"}), json!({"resourceVersion": "1"})] {
        let error =
            api.send("DELETE", &object_path, &json!({"preconditions": wrong})).await.expect_error(409);
        assert!(error.contains("in the precondition"), "{error}");
    }
    let right = json!({"preconditions": {"uid": created["metadata"]["uid"],
        "resourceVersion": created["metadata"]["resourceVersion"]}});
    api.send("DELETE", &object_path, &right).await.expect(200);
}

#[tokio::test]
async fn propagation_sets_the_garbage_collectors_finalizers() {
    let api = Harness::start().await;
    for (policy, finalizer) in [("Foreground", "foregroundDeletion"), ("Orphan", "orphan")] {
        api.post(CONFIG_MAPS, &config_map(&policy.to_lowercase())).await.expect(201);
        let object_path = format!("{CONFIG_MAPS}/{}", policy.to_lowercase());
        let marked =
            api.send("DELETE", &object_path, &json!({"propagationPolicy": policy})).await.expect(200);
        assert_eq!(marked["metadata"]["finalizers"], json!([finalizer]));
        assert!(marked["metadata"]["deletionTimestamp"].is_string());
        api.send("DELETE", &object_path, &json!({"propagationPolicy": "Background"})).await.expect(200);
        api.get(&object_path).await.expect(404);
    }
    let error = api.delete(&format!("{CONFIG_MAPS}/x?propagationPolicy=Sideways")).await.expect_error(422);
    assert_eq!(
        error,
        "DeleteOptions.meta.k8s.io \"\" is invalid: propagationPolicy: Unsupported value: \"Sideways\": supported values: \
         \"Foreground\", \"Background\", \"Orphan\", \"nil\""
    );
}

#[tokio::test]
async fn orphan_dependents_maps_to_and_excludes_propagation_policy() {
    let api = Harness::start().await;
    let object_path = format!("{CONFIG_MAPS}/a");
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    // The second delete sets no policy, so the first one's stays in effect.
    for body in [json!({"orphanDependents": true}), json!({})] {
        let marked = api.send("DELETE", &object_path, &body).await.expect(200);
        assert_eq!(marked["metadata"]["finalizers"], json!(["orphan"]));
    }
    let both = json!({"orphanDependents": true, "propagationPolicy": "Foreground"});
    assert_eq!(
        api.send("DELETE", &object_path, &both).await.expect_error(422),
        "DeleteOptions.meta.k8s.io \"\" is invalid: propagationPolicy: Invalid value: \"Foreground\": orphanDependents and \
         deletionPropagation cannot be both set"
    );
    api.delete(&format!("{object_path}?orphanDependents=false")).await.expect(200);
    api.get(&object_path).await.expect(404);
    api.send("DELETE", &object_path, &json!(["no", "options"])).await.expect(400);
}

#[tokio::test]
async fn existing_finalizers_decide_default_propagation() {
    let api = Harness::start().await;
    let mut object = config_map("a");
    object["metadata"]["finalizers"] = json!(["foregroundDeletion"]);
    api.post(CONFIG_MAPS, &object).await.expect(201);
    let marked = api.delete(&format!("{CONFIG_MAPS}/a")).await.expect(200);
    assert_eq!(marked["metadata"]["finalizers"], json!(["foregroundDeletion"]));
    assert!(marked["metadata"]["deletionTimestamp"].is_string());
}

#[tokio::test]
async fn finalizing_namespace_deletes_remaining_objects() {
    let api = Harness::start().await;
    api.post("/api/v1/namespaces", &json!({"metadata": {"name": "n"}})).await.expect(201);
    let kinds = ["event", "lease", "poddisruptionbudget", "deployment", "secret"];
    let mut remaining = Vec::new();
    for resource in kinds {
        let kind = registry::by_name(resource).expect("a kind");
        let mut object = crate::samples::sample(kind);
        if resource == "event" {
            object["involvedObject"]["namespace"] = "n".into();
        }
        let path = crate::contract::collection(kind).replace("/default/", "/n/");
        api.post(&path, &object).await.expect(201);
        remaining.push(format!("{path}/sample"));
    }
    let mut body = api.delete("/api/v1/namespaces/n").await.expect(200);
    body["spec"]["finalizers"] = json!([]);
    api.put("/api/v1/namespaces/n/finalize?dryRun=All", &body).await.expect(200);
    for path in &remaining {
        api.get(path).await.expect(200);
    }
    api.put("/api/v1/namespaces/n/finalize", &body).await.expect(200);
    for path in &remaining {
        api.get(path).await.expect(404);
    }
    api.get("/api/v1/namespaces/n").await.expect(404);
}

#[tokio::test]
async fn rejected_finalize_deletes_no_objects() {
    let api = Harness::start().await;
    api.post("/api/v1/namespaces", &json!({"metadata": {"name": "n"}})).await.expect(201);
    api.post("/api/v1/namespaces/n/configmaps", &config_map("a")).await.expect(201);
    let mut body = api.delete("/api/v1/namespaces/n").await.expect(200);
    body["spec"]["finalizers"] = json!([]);
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    api.patch("merge", "/api/v1/namespaces/n", &label).await.expect(200);
    api.put("/api/v1/namespaces/n/finalize", &body).await.expect_error(409);
    body["metadata"]["resourceVersion"] = json!(null);
    body["metadata"]["uid"] = "of-another".into();
    api.put("/api/v1/namespaces/n/finalize", &body).await.expect_error(409);
    api.get("/api/v1/namespaces/n/configmaps/a").await.expect(200);
}

#[tokio::test]
async fn system_namespaces_cannot_be_deleted() {
    let api = Harness::start().await;
    for name in ["default", "kube-system", "kube-public"] {
        let error = api.delete(&format!("/api/v1/namespaces/{name}")).await.expect_error(403);
        assert_eq!(error, format!("namespaces \"{name}\" is forbidden: this namespace may not be deleted"));
    }
    let remaining = api.get("/api/v1/namespaces/default").await.expect(200);
    assert_eq!(remaining["status"]["phase"], "Active");
}

#[tokio::test]
async fn namespace_is_removed_after_spec_finalizers() {
    let api = Harness::start().await;
    api.post("/api/v1/namespaces", &json!({"metadata": {"name": "n"}})).await.expect(201);
    let marked = api.delete("/api/v1/namespaces/n").await.expect(200);
    assert_eq!(marked["status"]["phase"], "Terminating");
    assert_eq!(marked["spec"]["finalizers"], json!(["kubernetes"]));
    assert_eq!(api.delete("/api/v1/namespaces/n").await.expect(200), marked);
    let mut body = marked;
    body["spec"]["finalizers"] = json!([]);
    api.put("/api/v1/namespaces/n/finalize", &body).await.expect(200);
    api.get("/api/v1/namespaces/n").await.expect(404);
}

#[tokio::test]
async fn finalize_can_remove_metadata_finalizers() {
    let api = Harness::start().await;
    let namespace = json!({"metadata": {"name": "n", "finalizers": ["example.com/gone"]}});
    api.post("/api/v1/namespaces", &namespace).await.expect(201);
    let mut body = api.delete("/api/v1/namespaces/n").await.expect(200);
    body["spec"]["finalizers"] = json!([]);
    let terminating = api.put("/api/v1/namespaces/n/finalize", &body).await.expect(200);
    assert_eq!(terminating["metadata"]["finalizers"], json!(["example.com/gone"]));
    body = terminating;
    body["metadata"]["finalizers"] = json!([]);
    api.put("/api/v1/namespaces/n/finalize", &body).await.expect(200);
    api.get("/api/v1/namespaces/n").await.expect(404);
}

#[tokio::test]
async fn delete_collection_honors_selector() {
    let api = Harness::start().await;
    for name in ["a", "b", "c"] {
        let mut object = config_map(name);
        object["metadata"]["labels"] = json!({"go": if name == "b" { "no" } else { "yes" }});
        api.post(CONFIG_MAPS, &object).await.expect(201);
    }
    let deleted = api.delete(&format!("{CONFIG_MAPS}?labelSelector=go%3Dyes")).await.expect(200);
    assert_eq!(deleted["items"].as_array().expect("items").len(), 2);
    let remaining = api.get(CONFIG_MAPS).await.expect(200);
    assert_eq!(remaining["items"][0]["metadata"]["name"], "b");
    assert_eq!(remaining["items"].as_array().expect("items").len(), 1);
}

fn job(name: &str) -> serde_json::Value {
    json!({"metadata": {"name": name}, "spec": {"template": {"spec": {"restartPolicy": "Never",
        "containers": [{"name": "c", "image": "busybox"}]}}}})
}

#[tokio::test]
async fn job_deletion_orphans_pods_by_default() {
    const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
    let api = Harness::start().await;
    for (name, query, expect) in [
        ("silent", "", json!(["orphan"])),
        ("front", "?propagationPolicy=Foreground", json!(["foregroundDeletion"])),
        ("back", "?propagationPolicy=Background", json!(null)),
    ] {
        api.post(JOBS, &job(name)).await.expect(201);
        let reply = api.delete(&format!("{JOBS}/{name}{query}")).await;
        let is_warned =
            reply.warnings.iter().any(|warning| warning.contains("child pods are preserved by default"));
        assert_eq!(is_warned, query.is_empty(), "{:?}", reply.warnings);
        assert_eq!(reply.expect(200)["metadata"]["finalizers"], expect, "{name}");
    }
    api.delete(&format!("{JOBS}/front?propagationPolicy=Background")).await.expect(200);
    api.get(&format!("{JOBS}/front")).await.expect(404);
}

#[tokio::test]
async fn event_deletion_ignores_propagation_policy() {
    const EVENTS: &str = "/api/v1/namespaces/default/events";
    let api = Harness::start().await;
    let event = json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": "default"}});
    api.post(EVENTS, &event).await.expect(201);
    api.delete(&format!("{EVENTS}/e?propagationPolicy=Foreground")).await.expect(200);
    api.get(&format!("{EVENTS}/e")).await.expect(404);
}

#[tokio::test]
async fn delete_collection_honors_preconditions() {
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    for preconditions in [json!({"uid": "another"}), json!({"resourceVersion": "1"})] {
        let options = json!({"preconditions": preconditions});
        api.send("DELETE", CONFIG_MAPS, &options).await.expect_error(409);
    }
    api.get(&format!("{CONFIG_MAPS}/a")).await.expect(200);
    api.delete(CONFIG_MAPS).await.expect(200);
    api.get(&format!("{CONFIG_MAPS}/a")).await.expect_error(404);
}

#[tokio::test]
async fn requested_grace_period_overrides_zero_in_the_spec_of_a_bound_pod() {
    let api = Harness::start().await;
    for (name, node, seconds, status) in [("bound", "n1", 60, 200), ("unbound", "", 0, 404)] {
        let mut pod = pod(name);
        pod["spec"]["terminationGracePeriodSeconds"] = json!(0);
        pod["spec"]["nodeName"] = json!(node);
        api.post(PODS, &pod).await.expect(201);
        let deleted = api.delete(&format!("{PODS}/{name}?gracePeriodSeconds=60")).await.expect(200);
        assert_eq!(deleted["metadata"]["deletionGracePeriodSeconds"], seconds);
        api.get(&format!("{PODS}/{name}")).await.expect(status);
    }
}
