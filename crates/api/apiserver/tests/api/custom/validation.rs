//! Finalizer names, printer columns, ratcheting and nulls of custom resources.

use super::*;

const BACKUP: &str = "/apis/db.example.com/v1/namespaces/default/backups/a";

async fn with_backup() -> Harness {
    let api = api_with_crd().await;
    api.post(BACKUPS, &backup("a", &json!({"database": "shop", "hosts": [{"name": "x"}, {"name": "y"}]})))
        .await
        .expect(201);
    api
}

/// Sets a field of the storage version in the CRD.
async fn redefine(api: &Harness, path: &str, value: Value) {
    let patch = json!([{"op": "add", "path": format!("/spec/versions/1/{path}"), "value": value}]);
    api.patch("json", &format!("{DEFINITIONS}/backups.db.example.com"), &patch).await.expect(200);
}

#[tokio::test]
async fn finalizers_without_a_path_are_accepted_with_a_warning() {
    let api = with_backup().await;
    let patch = |name: &str| json!({"metadata": {"finalizers": [name]}});
    let reply = api.patch("merge", BACKUP, &patch("finalizer.db.example")).await;
    assert!(
        reply.warnings[0].contains("prefer a domain-qualified finalizer name including a path"),
        "{reply:?}"
    );
    reply.expect(200);
    api.patch("merge", BACKUP, &patch("not a name")).await.expect_error(422);
    api.patch("merge", &format!("{DEFINITIONS}/backups.db.example.com"), &patch("keep")).await.expect(200);
    api.patch("merge", "/api/v1/namespaces/default", &patch("keep")).await.expect_error(422);
}

#[tokio::test]
async fn printer_columns_only_have_to_start_with_a_dot() {
    let api = with_backup().await;
    let columns = [".spec.hosts[].name", ".spec.hosts[x"]
        .map(|path| json!({"name": "Host", "type": "string", "jsonPath": path}));
    redefine(&api, "additionalPrinterColumns", json!(columns)).await;
    assert_eq!(api.get_as(BACKUPS, TABLE).await.expect(200)["rows"][0]["cells"], json!(["a", "x", null]));
}

#[tokio::test]
async fn only_unchanged_values_may_violate_a_tightened_schema() {
    let api = with_backup().await;
    for (part, path) in [("spec", BACKUP.to_owned()), ("status", format!("{BACKUP}/status"))] {
        let field = format!("schema/openAPIV3Schema/properties/{part}/properties/colors");
        redefine(&api, &field, json!({"type": "array", "items": {"type": "string"}})).await;
        api.patch("merge", &path, &json!({part: {"colors": ["red"]}})).await.expect(200);
        redefine(&api, &format!("{field}/items/enum"), json!(["blue"])).await;
        api.patch("merge", &path, &json!({part: {"replicas": 2}})).await.expect(200);
        let error =
            api.patch("merge", &path, &json!({part: {"colors": ["red", "blue"]}})).await.expect_error(422);
        assert!(error.contains(&format!("{part}.colors[0]: Unsupported value")), "{error}");
    }
}

#[tokio::test]
async fn server_side_apply_rejects_nulls_that_other_writes_drop() {
    let api = with_backup().await;
    let apply = async |name: &str, field: &str| {
        let headers = [("content-type", "application/apply-patch+yaml")];
        let body = backup(name, &json!({"database": "shop", field: null})).to_string();
        api.call("PATCH", &format!("{BACKUPS}/{name}?fieldManager=one"), &headers, body).await
    };
    for (name, field) in [("a", "extra"), ("b", "extra"), ("b", "hosts"), ("b", "replicas")] {
        let error = apply(name, field).await.expect_error(422);
        assert!(error.contains(&format!("spec.{field}: Invalid value: \"null\"")), "{error}");
    }
    assert_eq!(apply("b", "keep").await.expect(201)["spec"]["keep"], 3);

    let mut created =
        api.post(BACKUPS, &backup("c", &json!({"database": "shop", "extra": null}))).await.expect(201);
    assert_eq!(created["spec"].get("extra"), None);
    created["status"] = json!({"phase": "Done", "replicas": null});
    let updated = api.put(&format!("{BACKUPS}/c/status"), &created).await.expect(200);
    assert_eq!(updated["status"], json!({"phase": "Done"}));
}
