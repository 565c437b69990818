//! How objects go: at once, gracefully, held by finalizers.

use serde_json::json;

use crate::harness::{CONFIG_MAPS, Harness, PODS, config_map, pod};

async fn bound_pod(api: &Harness) {
    api.post(PODS, &pod("p")).await.expect(201);
    let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n1"}});
    api.post(&format!("{PODS}/p/binding"), &binding).await.expect(201);
}

#[tokio::test]
async fn an_object_without_finalizers_goes_at_once() {
    let api = Harness::start().await;
    let made = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let done = api.delete(&format!("{CONFIG_MAPS}/a")).await.expect(200);
    assert_eq!((&done["kind"], &done["status"]), (&json!("Status"), &json!("Success")));
    assert_eq!(done["details"]["uid"], made["metadata"]["uid"]);
    assert_eq!(api.delete(&format!("{CONFIG_MAPS}/a")).await.refused(404), "configmaps \"a\" not found");
}

#[tokio::test]
async fn a_delete_shows_the_object_of_the_kinds_of_which_upstream_does() {
    const SHOWN: [&str; 18] = [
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
        let all = crate::contract::collection(kind);
        let one = format!("{all}/{}", crate::samples::name(kind));
        api.post(&all, &crate::samples::sample(kind)).await.expect(201);
        api.patch("merge", &one, &json!({"metadata": {"finalizers": null}})).await.expect(200);
        let gone = api.delete(&format!("{one}?propagationPolicy=Background")).await.expect(200);
        let shown = if SHOWN.contains(&kind.plural) { kind.kind } else { "Status" };
        assert_eq!(gone["kind"], shown, "{}", kind.plural);
    }
}

#[tokio::test]
async fn a_finalizer_holds_an_object_until_it_is_taken_off() {
    let api = Harness::start().await;
    let mut object = config_map("a");
    object["metadata"]["finalizers"] = json!(["example.com/wait"]);
    api.post(CONFIG_MAPS, &object).await.expect(201);
    let one = format!("{CONFIG_MAPS}/a");
    let marked = api.delete(&one).await.expect(200);
    assert!(marked["metadata"]["deletionTimestamp"].is_string());
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 0);
    let again = api.delete(&one).await.expect(200);
    assert_eq!(again, marked, "a second delete changes nothing");
    let more = json!({"metadata": {"finalizers": ["example.com/wait", "example.com/more"]}});
    let refusal = api.patch("merge", &one, &more).await.refused(422);
    assert!(refusal.contains("no new finalizers can be added if the object is being deleted"), "{refusal}");
    api.patch("merge", &one, &json!({"metadata": {"finalizers": []}})).await.expect(200);
    api.get(&one).await.expect(404);
}

#[tokio::test]
async fn a_pod_without_a_node_goes_at_once() {
    let api = Harness::start().await;
    api.post(PODS, &pod("p")).await.expect(201);
    let gone = api.delete(&format!("{PODS}/p")).await.expect(200);
    assert_eq!(gone["metadata"]["deletionGracePeriodSeconds"], 0, "nobody takes it for one that stays");
    assert!(gone["metadata"]["deletionTimestamp"].is_string());
    api.get(&format!("{PODS}/p")).await.expect(404);
}

#[tokio::test]
async fn a_bound_pod_has_its_grace_period_which_can_be_shortened_only() {
    let api = Harness::start().await;
    bound_pod(&api).await;
    let one = format!("{PODS}/p");
    let marked = api.delete(&one).await.expect(200);
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 30);
    let longer = api.delete(&format!("{one}?gracePeriodSeconds=60")).await.expect(200);
    assert_eq!(longer, marked);
    let shorter = api.delete(&format!("{one}?gracePeriodSeconds=5")).await.expect(200);
    assert_eq!(shorter["metadata"]["deletionGracePeriodSeconds"], 5);
    let (before, after) =
        (&marked["metadata"]["deletionTimestamp"], &shorter["metadata"]["deletionTimestamp"]);
    let second =
        |v: &serde_json::Value| v.as_str().and_then(apimachinery::time::parse).expect("a time").as_second();
    assert_eq!(second(before) - second(after), 25);
    api.delete(&format!("{one}?gracePeriodSeconds=0")).await.expect(200);
    api.get(&one).await.expect(404);
}

#[tokio::test]
async fn a_pod_with_a_finalizer_stays_after_its_grace_period() {
    let api = Harness::start().await;
    bound_pod(&api).await;
    let one = format!("{PODS}/p");
    api.patch("merge", &one, &json!({"metadata": {"finalizers": ["example.com/wait"]}})).await.expect(200);
    let marked = api
        .send("DELETE", &one, &json!({"kind": "DeleteOptions", "gracePeriodSeconds": 0}))
        .await
        .expect(200);
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 0);
    api.patch("merge", &one, &json!({"metadata": {"finalizers": null}})).await.expect(200);
    api.get(&one).await.expect(404);
}

#[tokio::test]
async fn preconditions_protect_another_object_of_that_name() {
    let api = Harness::start().await;
    let made = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let one = format!("{CONFIG_MAPS}/a");
    for wrong in [json!({"uid": "other"}), json!({"resourceVersion": "1"})] {
        let refusal = api.send("DELETE", &one, &json!({"preconditions": wrong})).await.refused(409);
        assert!(refusal.contains("in the precondition"), "{refusal}");
    }
    let right = json!({"preconditions": {"uid": made["metadata"]["uid"],
        "resourceVersion": made["metadata"]["resourceVersion"]}});
    api.send("DELETE", &one, &right).await.expect(200);
}

#[tokio::test]
async fn propagation_sets_the_garbage_collectors_finalizers() {
    let api = Harness::start().await;
    for (policy, finalizer) in [("Foreground", "foregroundDeletion"), ("Orphan", "orphan")] {
        api.post(CONFIG_MAPS, &config_map(&policy.to_lowercase())).await.expect(201);
        let one = format!("{CONFIG_MAPS}/{}", policy.to_lowercase());
        let marked = api.send("DELETE", &one, &json!({"propagationPolicy": policy})).await.expect(200);
        assert_eq!(marked["metadata"]["finalizers"], json!([finalizer]));
        assert!(marked["metadata"]["deletionTimestamp"].is_string());
        api.send("DELETE", &one, &json!({"propagationPolicy": "Background"})).await.expect(200);
        api.get(&one).await.expect(404);
    }
    let refusal = api.delete(&format!("{CONFIG_MAPS}/x?propagationPolicy=Sideways")).await.refused(422);
    assert_eq!(
        refusal,
        "DeleteOptions.meta.k8s.io \"\" is invalid: propagationPolicy: Unsupported value: \"Sideways\": supported values: \
         \"Foreground\", \"Background\", \"Orphan\", \"nil\""
    );
}

#[tokio::test]
async fn the_older_orphan_dependents_means_orphan_or_background_and_stands_alone() {
    let api = Harness::start().await;
    let one = format!("{CONFIG_MAPS}/a");
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    // The second delete says nothing: what the first one asked for holds.
    for sent in [json!({"orphanDependents": true}), json!({})] {
        let marked = api.send("DELETE", &one, &sent).await.expect(200);
        assert_eq!(marked["metadata"]["finalizers"], json!(["orphan"]));
    }
    let both = json!({"orphanDependents": true, "propagationPolicy": "Foreground"});
    assert_eq!(
        api.send("DELETE", &one, &both).await.refused(422),
        "DeleteOptions.meta.k8s.io \"\" is invalid: propagationPolicy: Invalid value: \"Foreground\": orphanDependents and \
         deletionPropagation cannot be both set"
    );
    api.delete(&format!("{one}?orphanDependents=false")).await.expect(200);
    api.get(&one).await.expect(404);
    api.send("DELETE", &one, &json!(["no", "options"])).await.expect(400);
}

#[tokio::test]
async fn without_a_word_the_finalizers_say_what_becomes_of_the_dependents() {
    let api = Harness::start().await;
    let mut object = config_map("a");
    object["metadata"]["finalizers"] = json!(["foregroundDeletion"]);
    api.post(CONFIG_MAPS, &object).await.expect(201);
    let marked = api.delete(&format!("{CONFIG_MAPS}/a")).await.expect(200);
    assert_eq!(marked["metadata"]["finalizers"], json!(["foregroundDeletion"]));
    assert!(marked["metadata"]["deletionTimestamp"].is_string());
}

#[tokio::test]
async fn a_namespace_that_goes_takes_along_what_nobody_emptied_it_of() {
    let api = Harness::start().await;
    api.post("/api/v1/namespaces", &json!({"metadata": {"name": "n"}})).await.expect(201);
    let kinds = ["event", "lease", "poddisruptionbudget", "deployment", "secret"];
    let mut left = Vec::new();
    for word in kinds {
        let kind = registry::by_word(word).expect("a kind");
        let mut object = crate::samples::sample(kind);
        if word == "event" {
            object["involvedObject"]["namespace"] = "n".into();
        }
        let path = crate::contract::collection(kind).replace("/default/", "/n/");
        api.post(&path, &object).await.expect(201);
        left.push(format!("{path}/sample"));
    }
    let mut sent = api.delete("/api/v1/namespaces/n").await.expect(200);
    sent["spec"]["finalizers"] = json!([]);
    api.put("/api/v1/namespaces/n/finalize?dryRun=All", &sent).await.expect(200);
    for path in &left {
        api.get(path).await.expect(200);
    }
    api.put("/api/v1/namespaces/n/finalize", &sent).await.expect(200);
    for path in &left {
        api.get(path).await.expect(404);
    }
    api.get("/api/v1/namespaces/n").await.expect(404);
}

#[tokio::test]
async fn who_is_refused_to_let_a_namespace_go_has_not_emptied_it() {
    let api = Harness::start().await;
    api.post("/api/v1/namespaces", &json!({"metadata": {"name": "n"}})).await.expect(201);
    api.post("/api/v1/namespaces/n/configmaps", &config_map("a")).await.expect(201);
    let mut sent = api.delete("/api/v1/namespaces/n").await.expect(200);
    sent["spec"]["finalizers"] = json!([]);
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    api.patch("merge", "/api/v1/namespaces/n", &label).await.expect(200);
    api.put("/api/v1/namespaces/n/finalize", &sent).await.refused(409);
    sent["metadata"]["resourceVersion"] = json!(null);
    sent["metadata"]["uid"] = "of-another".into();
    api.put("/api/v1/namespaces/n/finalize", &sent).await.refused(409);
    api.get("/api/v1/namespaces/n/configmaps/a").await.expect(200);
}

#[tokio::test]
async fn the_namespaces_that_all_rely_on_stay() {
    let api = Harness::start().await;
    for name in ["default", "kube-system", "kube-public"] {
        let refusal = api.delete(&format!("/api/v1/namespaces/{name}")).await.refused(403);
        assert_eq!(refusal, format!("namespaces \"{name}\" is forbidden: this namespace may not be deleted"));
    }
    let left = api.get("/api/v1/namespaces/default").await.expect(200);
    assert_eq!(left["status"]["phase"], "Active");
}

#[tokio::test]
async fn a_namespace_goes_when_its_own_finalizers_are_gone() {
    let api = Harness::start().await;
    api.post("/api/v1/namespaces", &json!({"metadata": {"name": "n"}})).await.expect(201);
    let marked = api.delete("/api/v1/namespaces/n").await.expect(200);
    assert_eq!(marked["status"]["phase"], "Terminating");
    assert_eq!(marked["spec"]["finalizers"], json!(["kubernetes"]));
    assert_eq!(api.delete("/api/v1/namespaces/n").await.expect(200), marked);
    let mut sent = marked;
    sent["spec"]["finalizers"] = json!([]);
    api.put("/api/v1/namespaces/n/finalize", &sent).await.expect(200);
    api.get("/api/v1/namespaces/n").await.expect(404);
}

#[tokio::test]
async fn who_frees_a_namespace_takes_off_all_its_finalizers_at_once() {
    let api = Harness::start().await;
    let namespace = json!({"metadata": {"name": "n", "finalizers": ["example.com/gone"]}});
    api.post("/api/v1/namespaces", &namespace).await.expect(201);
    let mut sent = api.delete("/api/v1/namespaces/n").await.expect(200);
    sent["spec"]["finalizers"] = json!([]);
    let held = api.put("/api/v1/namespaces/n/finalize", &sent).await.expect(200);
    assert_eq!(held["metadata"]["finalizers"], json!(["example.com/gone"]));
    sent = held;
    sent["metadata"]["finalizers"] = json!([]);
    api.put("/api/v1/namespaces/n/finalize", &sent).await.expect(200);
    api.get("/api/v1/namespaces/n").await.expect(404);
}

#[tokio::test]
async fn a_collection_is_deleted_as_its_selector_says() {
    let api = Harness::start().await;
    for name in ["a", "b", "c"] {
        let mut object = config_map(name);
        object["metadata"]["labels"] = json!({"go": if name == "b" { "no" } else { "yes" }});
        api.post(CONFIG_MAPS, &object).await.expect(201);
    }
    let gone = api.delete(&format!("{CONFIG_MAPS}?labelSelector=go%3Dyes")).await.expect(200);
    assert_eq!(gone["items"].as_array().expect("items").len(), 2);
    let left = api.get(CONFIG_MAPS).await.expect(200);
    assert_eq!(left["items"][0]["metadata"]["name"], "b");
    assert_eq!(left["items"].as_array().expect("items").len(), 1);
}

fn job(name: &str) -> serde_json::Value {
    json!({"metadata": {"name": name}, "spec": {"template": {"spec": {"restartPolicy": "Never",
        "containers": [{"name": "c", "image": "busybox"}]}}}})
}

#[tokio::test]
async fn what_a_job_owns_stays_when_nobody_says_otherwise() {
    const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
    let api = Harness::start().await;
    for (name, query, expect) in [
        ("silent", "", json!(["orphan"])),
        ("front", "?propagationPolicy=Foreground", json!(["foregroundDeletion"])),
        ("back", "?propagationPolicy=Background", json!(null)),
    ] {
        api.post(JOBS, &job(name)).await.expect(201);
        let reply = api.delete(&format!("{JOBS}/{name}{query}")).await;
        let is_told = reply.warnings.iter().any(|told| told.contains("child pods are preserved by default"));
        assert_eq!(is_told, query.is_empty(), "{:?}", reply.warnings);
        assert_eq!(reply.expect(200)["metadata"]["finalizers"], expect, "{name}");
    }
    api.delete(&format!("{JOBS}/front?propagationPolicy=Background")).await.expect(200);
    api.get(&format!("{JOBS}/front")).await.expect(404);
}

#[tokio::test]
async fn an_event_owns_nothing_and_waits_for_nobody() {
    const EVENTS: &str = "/api/v1/namespaces/default/events";
    let api = Harness::start().await;
    let event = json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": "default"}});
    api.post(EVENTS, &event).await.expect(201);
    api.delete(&format!("{EVENTS}/e?propagationPolicy=Foreground")).await.expect(200);
    api.get(&format!("{EVENTS}/e")).await.expect(404);
}

#[tokio::test]
async fn a_collection_is_deleted_under_the_client_s_own_conditions() {
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    for preconditions in [json!({"uid": "another"}), json!({"resourceVersion": "1"})] {
        let options = json!({"preconditions": preconditions});
        api.send("DELETE", CONFIG_MAPS, &options).await.refused(409);
    }
    api.get(&format!("{CONFIG_MAPS}/a")).await.expect(200);
    api.delete(CONFIG_MAPS).await.expect(200);
    api.get(&format!("{CONFIG_MAPS}/a")).await.refused(404);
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
