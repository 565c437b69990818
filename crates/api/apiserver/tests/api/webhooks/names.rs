//! The order of mutation, name generation and validation.

use super::*;

/// Starts an API with a mutating webhook that applies `operations`, and a validating webhook.
async fn with_webhooks(operations: Value) -> (Harness, HookServer) {
    let api = Harness::start().await;
    let server = HookServer::start(move |path, review| {
        if path == "/mutate" && review["request"]["operation"] != "DELETE" {
            patch(review, &operations)
        } else {
            allow(review)
        }
    })
    .await;
    for (collection, name) in [(MUTATING, "mutate"), (VALIDATING, "validate")] {
        let client = server.client_config(&format!("/{name}"));
        api.post(collection, &configuration(name, &client, &["*"], &json!({}))).await.expect(201);
    }
    (api, server)
}

#[tokio::test]
async fn name_is_generated_between_mutation_and_validation() {
    let (api, server) =
        with_webhooks(json!([{"op": "add", "path": "/metadata/generateName", "value": "new-"}])).await;
    let created = api.post(CONFIG_MAPS, &json!({"metadata": {"generateName": "old-"}})).await.expect(201);
    assert!(created["metadata"]["name"].as_str().unwrap().starts_with("new-"), "{created}");
    let reviews = server.received();
    let (mutating, validating) = (&reviews[0].1["request"], &reviews[1].1["request"]);
    assert_eq!((&mutating["name"], &validating["name"]), (&Value::Null, &created["metadata"]["name"]));
    for field in ["name", "uid", "creationTimestamp"] {
        assert_eq!(mutating["object"]["metadata"][field], Value::Null);
        assert_eq!(validating["object"]["metadata"][field], created["metadata"][field]);
    }
}

#[tokio::test]
async fn mutating_webhook_names_new_objects_only() {
    let (api, _server) =
        with_webhooks(json!([{"op": "add", "path": "/metadata/name", "value": "chosen"}])).await;
    for metadata in [json!({"generateName": "a-"}), json!({"name": "a"}), json!({})] {
        let object = json!({"metadata": metadata});
        assert_eq!(api.post(CONFIG_MAPS, &object).await.expect(201)["metadata"]["name"], "chosen");
        assert_eq!(
            api.post(CONFIG_MAPS, &object).await.expect_error(409),
            "configmaps \"chosen\" already exists"
        );
        api.delete(&format!("{CONFIG_MAPS}/chosen")).await.expect(200);
    }
    let mut job =
        json!({"metadata": {"generateName": "a-"}, "spec": {"template": {"spec": pod("p")["spec"]}}});
    job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
    let job = api.post("/apis/batch/v1/namespaces/default/jobs", &job).await.expect(201);
    assert_eq!(job["spec"]["template"]["metadata"]["labels"]["job-name"], "chosen");
    let labels = json!({"metadata": {"labels": {"a": "b"}}});
    let updated = api.patch("merge", "/api/v1/namespaces/default", &labels).await.expect(200);
    assert_eq!(updated["metadata"]["name"], "default");
}

#[tokio::test]
async fn qos_class_follows_resources_that_a_webhook_adds() {
    let resources = json!({"requests": {"cpu": "1"}});
    let (api, _server) =
        with_webhooks(json!([{"op": "add", "path": "/spec/containers/0/resources", "value": resources}]))
            .await;
    assert_eq!(api.post(PODS, &pod("p")).await.expect(201)["status"]["qosClass"], "Burstable");
}

#[tokio::test]
async fn error_before_name_generation_shows_the_prefix() {
    let mut pod = pod("p");
    pod["metadata"] = json!({"generateName": "web-"});
    pod["spec"]["serviceAccountName"] = "missing".into();
    let error = Harness::start().await.post(PODS, &pod).await.expect_error(403);
    assert!(error.starts_with("pods \"web-\" is forbidden"), "{error}");
}
