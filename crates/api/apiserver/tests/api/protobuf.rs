//! Tests that every object is the same in protobuf as in JSON.

use apimachinery::protobuf::{decode, encode};
use apimachinery::schema::Schema;
use bytes::{Buf, Bytes, BytesMut};
use http::header::{ACCEPT, CONTENT_TYPE};
use http_body_util::BodyExt;
use registry::{KINDS, Kind};
use serde_json::{Value, json};

use crate::contract::collection;
use crate::harness::{Harness, Reply};
use crate::samples::{name, sample};
use crate::storage_only::without_zero_values;

/// The Kubernetes protobuf media type.
pub(crate) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// Encodes an object as a protobuf request body.
pub(crate) fn body(object: &Value) -> Vec<u8> {
    encode(object.to_string().as_bytes()).expect("a valid object").expect("a kind with messages")
}

/// The kinds whose objects upstream writes in protobuf.
pub(crate) fn protobuf_kinds() -> impl Iterator<Item = &'static Kind> {
    KINDS
        .iter()
        .copied()
        .filter(|kind| Schema::builtin().message_type(&kind.api_version(), kind.kind).is_some())
}

/// Sends a GET with this `Accept` header and returns the content type and body.
async fn get(api: &Harness, path: &str, accept: &str) -> (String, Bytes) {
    let response = api.raw("GET", path, &[(ACCEPT.as_str(), accept)], "").await;
    let media_type = response.headers()[CONTENT_TYPE].to_str().expect("text").to_owned();
    (media_type, response.into_body().collect().await.expect("a whole body").to_bytes())
}

/// Removes `kind` and `apiVersion` from list items and volumeClaimTemplates, because protobuf carries them only at the
/// top level.
fn without_inner_kinds(mut response: Value) -> Value {
    let strip = |objects: Option<&mut Value>| {
        for object in objects.and_then(Value::as_array_mut).into_iter().flatten() {
            object.as_object_mut().map(|object| (object.remove("kind"), object.remove("apiVersion")));
        }
    };
    for item in response.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten() {
        strip(item.pointer_mut("/spec/volumeClaimTemplates"));
    }
    strip(response.pointer_mut("/spec/volumeClaimTemplates"));
    strip(response.get_mut("items"));
    response
}

/// Gets and decodes a protobuf response.
async fn read(api: &Harness, path: &str, accept: &str) -> Value {
    let (media_type, bytes) = get(api, path, accept).await;
    assert_eq!(media_type, PROTOBUF, "{path}");
    decode(&bytes, None).expect("protobuf")
}

#[tokio::test]
async fn protobuf_matches_json_for_every_kind() {
    let api = Harness::start().await;
    for kind in protobuf_kinds() {
        let collection_path = collection(kind);
        api.post(&collection_path, &sample(kind)).await.expect(201);
        let object_path = format!("{collection_path}/{}", name(kind));
        let normal = |mut object: Value, kind_name: &str| {
            let type_id = Schema::builtin().gvk(&kind.api_version(), kind_name).expect("a type");
            apimachinery::schema::normalize::normalize(&mut object, type_id);
            without_zero_values(object)
        };
        let json = without_inner_kinds(api.get(&object_path).await.expect(200));
        let read_one = read(&api, &object_path, PROTOBUF).await;
        assert_eq!(normal(read_one, kind.kind), normal(json, kind.kind), "{object_path}");

        let list = kind.list_kind();
        let json = without_inner_kinds(api.get(&collection_path).await.expect(200));
        assert_eq!(
            normal(read(&api, &collection_path, PROTOBUF).await, &list),
            normal(json, &list),
            "{collection_path}"
        );
    }
}

#[tokio::test]
async fn errors_and_metadata_support_protobuf_but_tables_do_not() {
    let api = Harness::start().await;
    let accept = format!("{PROTOBUF}, */*");
    let error = read(&api, "/api/v1/namespaces/default/pods/nobody", &accept).await;
    assert_eq!((&error["kind"], &error["code"]), (&json!("Status"), &json!(404)));
    assert_eq!(error["details"], json!({"name": "nobody", "kind": "pods"}));
    assert_eq!(read(&api, "/apis", &accept).await["kind"], "APIGroupList");

    let partial = |meta_kind: &str| {
        format!(
            "{PROTOBUF};as={meta_kind};g=meta.k8s.io;v=v1,application/json;as={meta_kind};g=meta.k8s.io;v=v1"
        )
    };
    for (path, meta_kind) in [
        ("/api/v1/namespaces/kube-system", "PartialObjectMetadata"),
        ("/api/v1/namespaces", "PartialObjectMetadataList"),
    ] {
        // There is no schema to decode these with, so compare them with the JSON response encoded as protobuf.
        let (media_type, bytes) = get(&api, path, &partial(meta_kind)).await;
        let json = get(&api, path, &format!("application/json;as={meta_kind};g=meta.k8s.io;v=v1")).await.1;
        assert_eq!(media_type, PROTOBUF);
        assert_eq!(Some(bytes.to_vec()), encode(&json).expect("written"), "{path}");
        assert!(String::from_utf8_lossy(&bytes).contains("kube-system"));
    }

    let table = format!("{PROTOBUF};as=Table;g=meta.k8s.io;v=v1");
    let rejected = api.get_as("/api/v1/namespaces", &table).await;
    assert_eq!(rejected.code, 406, "{}", rejected.body);
    let (media_type, _) =
        get(&api, "/api/v1/namespaces", &format!("{table},application/json;as=Table;g=meta.k8s.io;v=v1"))
            .await;
    assert_eq!(media_type, "application/json");
    // Like upstream, `/version` is only available as JSON.
    assert_eq!(get(&api, "/version", &accept).await.0, "application/json");
}

/// Each event has a four-byte length prefix and contains the object as a complete protobuf body.
#[tokio::test]
async fn protobuf_watch_is_length_delimited() {
    let api = Harness::start().await;
    let pods = "/api/v1/namespaces/default/configmaps";
    let accept = format!("{PROTOBUF};stream=watch");
    let response = api.raw("GET", &format!("{pods}?watch=true"), &[(ACCEPT.as_str(), &accept)], "").await;
    assert_eq!(response.headers()[CONTENT_TYPE], accept);
    let created = api.post(pods, &json!({"metadata": {"name": "a"}, "data": {"k": "v"}})).await.expect(201);
    api.delete(&format!("{pods}/a")).await.expect(200);

    let (mut body, mut buffer) = (response.into_body(), BytesMut::new());
    for event_type in ["ADDED", "DELETED"] {
        let frame = loop {
            if buffer.len() >= 4 {
                let length = usize::try_from(u32::from_be_bytes(buffer[..4].try_into().expect("four")))
                    .expect("small");
                if buffer.len() >= 4 + length {
                    buffer.advance(4);
                    break buffer.split_to(length);
                }
            }
            let more = body.frame().await.expect("more").expect("an unbroken body");
            buffer.extend_from_slice(&more.into_data().expect("data"));
        };
        // Field 1 is the event type, and field 1 of field 2 is the object.
        let type_end = 2 + event_type.len();
        assert_eq!(
            &frame[..type_end],
            [&[0x0a, u8::try_from(event_type.len()).expect("short")], event_type.as_bytes()].concat()
        );
        let body_start = frame.windows(4).position(|window| window == b"k8s\0").expect("a body");
        let object = decode(&frame[body_start..], None).expect("protobuf");
        assert_eq!(object["metadata"]["uid"], created["metadata"]["uid"]);
        assert_eq!(object["data"], json!({"k": "v"}));
    }
}

/// Like upstream, a protobuf-only client gets 406, and one that also accepts JSON gets JSON.
#[tokio::test]
async fn custom_resources_do_not_support_protobuf() {
    let api = Harness::start().await;
    let snapshots = "/apis/snapshot.storage.k8s.io/v1/volumesnapshotclasses";
    let Reply { code, body, .. } = api.get_as(snapshots, PROTOBUF).await;
    assert_eq!(code, 406, "{body}");
    let both = format!("{PROTOBUF},application/json");
    assert_eq!(get(&api, snapshots, &both).await.0, "application/json");
}
