//! Tests that apply to every built-in kind.

use apimachinery::schema::Schema;
use registry::{KINDS, Kind, Scope, Subresource};
use serde_json::{Value, json};

use crate::harness::{Harness, TABLE};
use crate::samples::{name, sample};

pub(crate) fn collection(kind: &Kind) -> String {
    let root =
        if kind.group.is_empty() { "/api/v1".to_owned() } else { format!("/apis/{}", kind.api_version()) };
    match kind.scope {
        Scope::Cluster => format!("{root}/{}", kind.plural),
        Scope::Namespaced => format!("{root}/namespaces/default/{}", kind.plural),
    }
}

fn version(object: &Value) -> u64 {
    let text = object["metadata"]["resourceVersion"].as_str().expect("a version");
    text.parse().expect("a number")
}

#[tokio::test]
async fn every_kind_is_created_read_changed_watched_and_deleted() {
    for kind in KINDS {
        println!("{}", kind.resource());
        let api = Harness::start().await;
        check_lifecycle(&api, kind).await;
    }
}

/// The expected kinds come from upstream's schema: every listable kind in a stable version.
#[test]
fn every_kind_of_the_release_is_served() {
    const UNSERVED: [&str; 0] = [];
    let schema = Schema::builtin();
    let can_be_listed = |known: &apimachinery::schema::Kind| {
        let version = known.api_version.rsplit('/').next().unwrap_or_default();
        version.trim_start_matches('v').bytes().all(|byte| byte.is_ascii_digit())
            && schema.gvk(known.api_version, &format!("{}List", known.kind)).is_some()
            && schema.field(known.type_id, "metadata").is_some()
    };
    let is_served = |known: &apimachinery::schema::Kind| {
        registry::served().any(|kind| kind.api_version() == known.api_version && kind.kind == known.kind)
    };
    let missing = schema.kinds().filter(|known| can_be_listed(known) && !is_served(known));
    let mut missing: Vec<&str> = missing.map(|known| known.kind).collect();
    missing.sort_unstable();
    assert_eq!(missing, UNSERVED);
}

async fn check_lifecycle(api: &Harness, kind: &'static Kind) {
    let collection_path = collection(kind);
    let name = name(kind);
    let object_path = format!("{collection_path}/{name}");
    api.get(&object_path).await.expect(404);
    let selected = format!("{collection_path}?labelSelector=made%3Dhere");
    let before = api.get(&selected).await.expect(200);
    assert_eq!(before["items"], json!([]));
    assert_eq!(before["kind"], format!("{}List", kind.kind));

    let mut watch = api.watch(&format!("{selected}&watch=true&resourceVersion={}", version(&before))).await;
    let created = api.post(&collection_path, &sample(kind)).await.expect(201);
    assert_eq!((&created["kind"], &created["apiVersion"]), (&json!(kind.kind), &json!(kind.api_version())));
    for field in ["uid", "creationTimestamp", "resourceVersion"] {
        assert!(created["metadata"][field].is_string(), "{field}");
    }
    assert_eq!(api.get(&object_path).await.expect(200), created);
    assert_eq!(api.get(&selected).await.expect(200)["items"], json!([created]));
    api.post(&collection_path, &sample(kind)).await.expect(409);

    let patches = [
        ("json", json!([{"op": "add", "path": "/metadata/annotations", "value": {"json": "1"}}])),
        ("merge", json!({"metadata": {"annotations": {"merge": "1"}}})),
        ("strategic-merge", json!({"metadata": {"annotations": {"strategic": "1"}}})),
    ];
    let mut last = created.clone();
    for (patch_type, patch) in patches {
        let patched = api.patch(patch_type, &object_path, &patch).await.expect(200);
        assert!(version(&patched) > version(&last), "{patch_type}");
        last = patched;
    }
    for patch_type in ["json", "merge", "strategic"] {
        assert_eq!(last["metadata"]["annotations"][patch_type], "1", "{patch_type}");
    }

    let mut changed = last.clone();
    changed["metadata"]["labels"]["changed"] = "yes".into();
    let put = api.put(&object_path, &changed).await.expect(200);
    assert_eq!(put["metadata"]["labels"]["changed"], "yes");
    assert_eq!(put["metadata"]["uid"], created["metadata"]["uid"]);
    api.put(&object_path, &changed).await.expect(409);
    let same = api.put(&object_path, &put).await.expect(200);
    assert_eq!(version(&same), version(&put), "an update that changes nothing is no write");

    let table = api.get_as(&object_path, TABLE).await.expect(200);
    let columns = table["columnDefinitions"].as_array().expect("columns");
    let cells = table["rows"][0]["cells"].as_array().expect("cells");
    assert_eq!(cells.len(), columns.len());
    if let Some(index) = columns.iter().position(|c| c["format"] == "name") {
        assert_eq!(cells[index], name);
    }

    let mut events = vec!["ADDED", "MODIFIED", "MODIFIED", "MODIFIED", "MODIFIED"];
    if kind.has_subresource(Subresource::Status) {
        let patch = json!({"status": {"conditions": [{"type": "Tried", "status": "True", "reason": "Tested",
            "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
        let patched = api.patch("merge", &format!("{object_path}/status"), &patch).await.expect(200);
        assert!(version(&patched) >= version(&put));
        assert_eq!(patched["metadata"]["generation"], put["metadata"]["generation"]);
        if version(&patched) > version(&put) {
            events.push("MODIFIED");
        }
    }
    clear_finalizers(api, &object_path, &mut events).await;
    api.delete(&format!("{object_path}?propagationPolicy=Background")).await.expect(200);
    finalize(api, kind, &object_path, &mut events).await;
    api.get(&object_path).await.expect(404);
    events.push("DELETED");
    for expected in events {
        assert_eq!(watch.next_short().await, format!("{expected} {name}"));
    }
}

/// Removes the object's in-use protection finalizers.
async fn clear_finalizers(api: &Harness, object_path: &str, events: &mut Vec<&str>) {
    let object = api.get(object_path).await.expect(200);
    if object["metadata"]["finalizers"].is_array() {
        api.patch("merge", object_path, &json!({"metadata": {"finalizers": null}})).await.expect(200);
        events.push("MODIFIED");
    }
}

/// Finalizes a terminating object in place of its controller.
async fn finalize(api: &Harness, kind: &Kind, object_path: &str, events: &mut Vec<&str>) {
    if kind.semantics.defines_kinds {
        events.push("MODIFIED");
        api.patch("merge", object_path, &json!({"metadata": {"finalizers": null}})).await.expect(200);
    }
    if !kind.has_subresource(Subresource::Finalize) {
        return;
    }
    let mut terminating = api.get(object_path).await.expect(200);
    assert_eq!(terminating["status"]["phase"], "Terminating");
    events.push("MODIFIED");
    terminating["spec"]["finalizers"] = json!([]);
    api.put(&format!("{object_path}/finalize"), &terminating).await.expect(200);
}

#[tokio::test]
async fn every_kind_is_in_discovery_and_openapi() {
    let api = Harness::start().await;
    let index = api.get("/openapi/v3").await.expect(200);
    for kind in registry::served()
        .filter(|kind| !matches!(registry::metrics_source(kind), Some(registry::MetricsSource::Usage(_))))
    {
        let path =
            if kind.group.is_empty() { "api/v1".to_owned() } else { format!("apis/{}", kind.api_version()) };
        let resources = api.get(&format!("/{path}")).await.expect(200);
        let listed = resources["resources"].as_array().expect("resources");
        assert!(listed.iter().any(|r| r["name"] == kind.plural && r["kind"] == kind.kind), "{}", kind.plural);
        let url = index["paths"][&path]["serverRelativeURL"].as_str().expect("a place");
        let document = api.get(url).await.expect(200);
        let schemas = document["components"]["schemas"].as_object().expect("schemas");
        let gvk = json!([{"group": kind.group, "version": kind.version, "kind": kind.kind}]);
        assert!(schemas.values().any(|s| s["x-kubernetes-group-version-kind"] == gvk), "{}", kind.kind);
        assert_subresources_in_openapi(kind, listed, &document);
    }
}

/// Asserts that OpenAPI describes every non-streaming subresource listed in discovery.
fn assert_subresources_in_openapi(kind: &Kind, listed: &[Value], document: &Value) {
    let object_path = match kind.scope {
        Scope::Cluster => format!("{}/{{name}}", collection(kind)),
        Scope::Namespaced => format!("{}/{{name}}", collection(kind).replace("/default/", "/{namespace}/")),
    };
    for resource in listed {
        let name = resource["name"].as_str().expect("a name");
        let Some((_, subresource)) = name.split_once('/').filter(|(plural, _)| *plural == kind.plural) else {
            continue;
        };
        let described = &document["paths"][format!("{object_path}/{subresource}")];
        if matches!(subresource, "log" | "exec" | "attach" | "portforward" | "proxy") {
            assert!(described.is_null(), "{name} is a stream");
            continue;
        }
        for verb in resource["verbs"].as_array().expect("verbs") {
            let method = match verb.as_str() {
                Some("create") => "post",
                Some("update") => "put",
                other => other.expect("a verb"),
            };
            let schema =
                &described[method]["responses"]["200"]["content"]["application/json"]["schema"]["$ref"];
            let schema =
                schema.as_str().and_then(|reference| reference.strip_prefix("#/components/schemas/"));
            let schema =
                schema.unwrap_or_else(|| panic!("{name} {method} answers with nothing that is known"));
            assert!(
                schema.ends_with(resource["kind"].as_str().expect("a kind")),
                "{name} {method}: {schema}"
            );
            assert!(document["components"]["schemas"][schema].is_object(), "{name} {method}: {schema}");
        }
    }
}
