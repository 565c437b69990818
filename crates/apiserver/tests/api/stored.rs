//! Kinds that are stored and served, and that stead does not act on.

use std::collections::BTreeSet;

use apimachinery::schema::{ElementType, Schema};
use registry::{KINDS, Kind, Scope, Subresource};
use serde_json::{Value, json};
use store::Store;

use crate::contract::collection;
use crate::harness::{Harness, Reply};
use crate::protobuf::{self, PROTOBUF};
use crate::samples::{name, sample};

/// The kinds that nothing acts on.
fn stored() -> impl Iterator<Item = &'static Kind> {
    KINDS.iter().copied().filter(|kind| !planner::is_acted_on(&kind.api_version(), kind.kind))
}

fn says_so(reply: Reply, kind: &Kind, code: u16, how: &str) -> Value {
    let said = format!("stead stores this {} and does nothing about it", kind.kind);
    let is_said =
        reply.warnings.iter().any(|warning| warning.starts_with("299 - ") && warning.contains(&said));
    assert!(is_said, "{how} of {}: {:?}", kind.resource(), reply.warnings);
    reply.expect(code)
}

#[tokio::test]
async fn every_write_of_a_kind_that_nothing_acts_on_is_answered_with_a_warning() {
    let api = Harness::start().await;
    for kind in stored() {
        let (all, one) = (collection(kind), format!("{}/{}", collection(kind), name(kind)));
        says_so(api.post(&format!("{all}?dryRun=All"), &sample(kind)).await, kind, 201, "a dry run");
        let made = says_so(api.post(&all, &sample(kind)).await, kind, 201, "a create");
        assert!(api.get(&one).await.warnings.is_empty(), "a get of {}", kind.resource());
        for form in ["merge", "strategic-merge"] {
            let patch = json!({"metadata": {"labels": {"patched": form}}});
            says_so(api.patch(form, &one, &patch).await, kind, 200, form);
        }
        let patch = json!([{"op": "add", "path": "/metadata/labels/patched", "value": "json"}]);
        says_so(api.patch("json", &one, &patch).await, kind, 200, "json");
        let config = json!({"apiVersion": kind.api_version(), "kind": kind.kind,
            "metadata": {"name": name(kind), "labels": {"applied": "yes"}}});
        let headers = [("content-type", "application/apply-patch+yaml")];
        let path = format!("{one}?fieldManager=test");
        let applied = api.call("PATCH", &path, &headers, config.to_string()).await;
        let mut last = says_so(applied, kind, 200, "an apply");
        assert_eq!(last["metadata"]["labels"]["applied"], "yes");
        last["metadata"]["labels"]["put"] = "yes".into();
        let put = says_so(api.put(&one, &last).await, kind, 200, "a put");
        assert_eq!(put["metadata"]["uid"], made["metadata"]["uid"]);
        assert!(api.delete(&one).await.warnings.is_empty(), "a delete of {}", kind.resource());
    }
}

#[tokio::test]
async fn what_stead_acts_on_is_not_warned_of() {
    let api = Harness::start().await;
    let idle: Vec<String> = stored().map(Kind::resource).collect();
    let others = KINDS.iter().filter(|kind| !idle.contains(&kind.resource()));
    for kind in others {
        let reply = api.post(&format!("{}?dryRun=All", collection(kind)), &sample(kind)).await;
        assert!(!reply.warnings.iter().any(|w| w.contains("does nothing about it")), "{:?}", reply.warnings);
    }
    let says_so = |resource: &str| idle.iter().any(|idle| idle == resource);
    assert!(says_so("ingresses.networking.k8s.io") && !says_so("statefulsets.apps"), "{idle:?}");
}

/// Who reads the page knows of which kinds the API warns, and why nothing acts on them.
#[test]
fn the_page_names_the_kinds_that_nothing_acts_on() {
    let page = include_str!("../../../../docs/COMPATIBILITY.md");
    let section = page.split("\n## ").find(|section| section.starts_with("Kinds that are only stored"));
    let items = section.expect("the section").lines().filter_map(|line| line.strip_prefix("- "));
    let kinds = items.map(|item| item.split_once(": ").expect("a reason").0);
    let named: BTreeSet<&str> = kinds.flat_map(|kinds| kinds.split('`').skip(1).step_by(2)).collect();
    assert_eq!(named, stored().map(|kind| kind.kind).collect());
}

#[tokio::test]
async fn an_object_of_any_kind_in_protobuf_is_what_it_is_in_json() {
    let api = Harness::start().await;
    for kind in protobuf::kinds_with_messages() {
        let all = collection(kind);
        let from_json = api.post(&format!("{all}?dryRun=All"), &sample(kind)).await.expect(201);
        let body = protobuf::body(&sample(kind));
        let headers = [("content-type", PROTOBUF)];
        let from_protobuf = api.call("POST", &format!("{all}?dryRun=All"), &headers, body).await.expect(201);
        assert_eq!(comparable(from_protobuf), comparable(from_json), "{}", kind.resource());
    }
}

/// Without what differs from one object to the next, and without what says nothing: protobuf brings structs that are
/// there and say nothing, as Go does.
fn comparable(mut object: Value) -> Value {
    for field in ["uid", "creationTimestamp", "managedFields"] {
        object["metadata"].as_object_mut().expect("metadata").remove(field);
    }
    let conditions = object.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for condition in conditions.into_iter().flatten() {
        condition["lastTransitionTime"].take();
    }
    let uids = ["/spec/selector/matchLabels", "/spec/template/metadata/labels"];
    for pointer in uids {
        if let Some(labels) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
            labels.retain(|label, _| !label.ends_with("controller-uid"));
        }
    }
    without_nothing(object)
}

/// Without zeros and what is empty: of most fields Go says as much by leaving them out.
pub(crate) fn without_nothing(value: Value) -> Value {
    let nothing = [json!(null), json!({}), json!([]), json!(""), json!(0), json!(false)];
    let says_nothing = |value: &Value| nothing.contains(value);
    match value {
        Value::Object(map) => map
            .into_iter()
            .map(|(name, value)| (name, without_nothing(value)))
            .filter(|(_, value)| !says_nothing(value))
            .collect(),
        Value::Array(list) => list.into_iter().map(without_nothing).collect(),
        other => other,
    }
}

#[tokio::test]
async fn a_status_is_written_by_its_own_path_alone() {
    let api = Harness::start().await;
    for kind in stored().filter(|kind| kind.has(Subresource::Status)) {
        let (all, one) = (collection(kind), format!("{}/{}", collection(kind), name(kind)));
        let made = api.post(&all, &sample(kind)).await.expect(201);
        let condition = json!({"status": {"conditions": [{"type": "Tried", "status": "True", "reason": "Tested",
            "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
        let patched = api.patch("merge", &one, &condition).await.expect(200);
        assert_eq!(patched["status"], made["status"], "{}", kind.resource());
        let patched = api.patch("merge", &format!("{one}/status"), &condition).await.expect(200);
        assert_eq!(patched["spec"], made["spec"], "{}", kind.resource());
        let told = !patched["status"]["conditions"].is_null();
        let has_conditions = has_conditions(kind);
        assert_eq!(told, has_conditions, "{}: {}", kind.resource(), patched["status"]);
    }
}

/// Whether the status of such objects has a list of conditions.
fn has_conditions(kind: &Kind) -> bool {
    let schema = Schema::builtin();
    let type_id = schema.gvk(&kind.api_version(), kind.kind).expect("a known kind");
    let status = schema.field(type_id, "status").expect("a status");
    let ElementType::Type(status) = status.shape.item() else { panic!("a status of {}", kind.kind) };
    schema.field(status, "conditions").is_some()
}

/// Some of these objects upstream's server makes itself, and clients refer to them. Of the others there are none.
#[tokio::test]
async fn of_kinds_that_nothing_acts_on_there_is_what_clients_refer_to() {
    let api = Harness::start().await;
    let range = api.get("/apis/networking.k8s.io/v1/servicecidrs/kubernetes").await.expect(200);
    assert_eq!(range["spec"]["cidrs"], json!(["10.43.0.0/16"]));
    assert_eq!(
        (&range["status"]["conditions"][0]["type"], &range["status"]["conditions"][0]["status"]),
        (&json!("Ready"), &json!("True"))
    );
    let flow_control = "/apis/flowcontrol.apiserver.k8s.io/v1";
    let schema = api.get(&format!("{flow_control}/flowschemas/service-accounts")).await.expect(200);
    let level = schema["spec"]["priorityLevelConfiguration"]["name"].as_str().expect("a level");
    api.get(&format!("{flow_control}/prioritylevelconfigurations/{level}")).await.expect(200);
    let revision = api.store.revision();
    api.api.bootstrap().await.expect("started again");
    assert_eq!(api.store.revision(), revision, "nothing is written a second time");

    let made = ["ServiceCIDR", "FlowSchema", "PriorityLevelConfiguration"];
    for kind in stored().filter(|kind| !made.contains(&kind.kind)) {
        let path = match kind.scope {
            Scope::Cluster => collection(kind),
            Scope::Namespaced => collection(kind).replace("/namespaces/default", ""),
        };
        assert_eq!(api.get(&path).await.expect(200)["items"], json!([]), "{}", kind.resource());
    }
}

#[tokio::test]
async fn what_nothing_reads_is_not_read() {
    let api = Harness::start().await;
    let of = |plural: &str| sample(registry::by_word(plural).expect("a kind"));
    let mut class = of("deviceclasses");
    class["spec"]["selectors"][0]["cel"]["expression"] = "any but the loud ones".into();
    api.post("/apis/resource.k8s.io/v1/deviceclasses", &class).await.expect(201);
    let mut ingress = of("ingresses");
    ingress["spec"]["rules"] = json!([{"http": {"paths": [{"pathType": "Perhaps", "path": "/",
        "backend": ingress["spec"]["defaultBackend"]}]}}]);
    api.post("/apis/networking.k8s.io/v1/namespaces/default/ingresses", &ingress).await.refused(422);
}
