//! Tests of Table and PartialObjectMetadata responses.

use serde_json::{Value, json};

use crate::harness::{CONFIG_MAPS, Harness, STATEFUL_SETS, TABLE, config_map};
use crate::samples::sample;

#[tokio::test]
async fn table_honors_include_object() {
    let api = Harness::start().await;
    let created = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let row = |query: &'static str| {
        let api = &api;
        async move {
            let table = api.get_as(&format!("{CONFIG_MAPS}{query}"), TABLE).await.expect(200);
            assert_eq!((&table["kind"], &table["apiVersion"]), (&json!("Table"), &json!("meta.k8s.io/v1")));
            table["rows"][0].clone()
        }
    };
    let metadata = row("").await;
    assert_eq!((&metadata["cells"][0], &metadata["cells"][1]), (&json!("a"), &json!(1)));
    assert_eq!(metadata["object"]["kind"], "PartialObjectMetadata");
    assert_eq!(metadata["object"]["metadata"], created["metadata"]);
    assert_eq!(row("?includeObject=Object").await["object"], created);
    assert!(row("?includeObject=None").await["object"].is_null());
}

#[tokio::test]
async fn scale_has_its_own_table_columns() {
    let api = Harness::start().await;
    let created =
        api.post(STATEFUL_SETS, &sample(registry::by_name("sts").expect("a kind"))).await.expect(201);
    let path = format!("{STATEFUL_SETS}/sample/scale");
    let table = api.get_as(&path, TABLE).await.expect(200);
    let columns = table["columnDefinitions"].as_array().expect("columns");
    let names: Vec<&Value> = columns.iter().map(|column| &column["name"]).collect();
    assert_eq!(names, ["Name", "Desired", "Available", "Age"]);
    let row = &table["rows"][0];
    assert_eq!(row["cells"].as_array().expect("cells")[..3], [json!("sample"), json!(2), json!(0)]);
    assert_eq!(row["object"]["metadata"]["uid"], created["metadata"]["uid"]);
    let headers = [("content-type", "application/merge-patch+json"), ("accept", TABLE)];
    let scaled = api.call("PATCH", &path, &headers, r#"{"spec": {"replicas": 5}}"#).await.expect(200);
    assert_eq!(scaled["rows"][0]["cells"][1], 5);
}

#[tokio::test]
async fn partial_object_metadata_is_served() {
    let api = Harness::start().await;
    let created = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let accept = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
    let list = api.get_as(CONFIG_MAPS, accept).await.expect(200);
    assert_eq!(list["kind"], "PartialObjectMetadataList");
    assert_eq!(list["items"][0]["metadata"], created["metadata"]);
    assert!(list["items"][0]["data"].is_null());
    let accept = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";
    let single = api.get_as(&format!("{CONFIG_MAPS}/a"), accept).await.expect(200);
    assert_eq!(
        (&single["kind"], &single["metadata"]),
        (&json!("PartialObjectMetadata"), &created["metadata"])
    );
}
