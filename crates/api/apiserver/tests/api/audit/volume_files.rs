//! The permissions and the audit events of `volumefiles`.

use super::*;

const FILES: &str = "/apis/stead.dev/v1/namespaces/default/volumefiles/data";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";

async fn grant(api: &Harness, name: &str, group: &str, resource: &str, names: &[&str]) {
    let rule =
        json!({"apiGroups": [group], "resources": [resource], "verbs": ["create"], "resourceNames": names});
    api.post(&format!("{RBAC}/roles"), &json!({"metadata": {"name": name}, "rules": [rule]}))
        .await
        .expect(201);
    let binding = json!({"metadata": {"name": name}, "subjects": [{"kind": "User", "name": "ann"}],
        "roleRef": {"kind": "Role", "name": name}});
    api.post(&format!("{RBAC}/rolebindings"), &binding).await.expect(201);
}

#[tokio::test]
async fn files_need_exec_in_the_whole_namespace_and_copies_the_right_to_restore() {
    let api = Harness::start().await;
    let post = async |path: &str| api.call_as("ann", &[], "POST", path, &[], "").await;
    let live = format!("{FILES}?operation=download&path=a");
    let copy = format!("{live}&copy=volumesnapshot/s");
    let undo = format!("{FILES}?operation=undo&change=1");
    // An authorized request fails only because it offers no upgrade.
    let is_allowed = async |path: &str| post(path).await.expect_error(400).contains("require an upgrade");
    grant(&api, "named", "", "pods/exec", &["data"]).await;
    grant(&api, "files", "stead.dev", "volumefiles", &[]).await;
    assert!(post(&live).await.expect_error(403).contains("cannot create resource \"pods/exec\""));
    grant(&api, "exec", "", "pods/exec", &[]).await;
    assert!(is_allowed(&live).await);
    post(&live.replace("/default/", "/other/")).await.expect_error(403);
    for (name, group, resource) in [("restore", "stead.dev", "restores"), ("pods", "", "pods")] {
        for path in [&copy, &undo] {
            assert!(post(path).await.expect_error(403).contains(&format!("resource \"{resource}\"")));
        }
        grant(&api, name, group, resource, &[]).await;
    }
    assert!(is_allowed(&copy).await && is_allowed(&undo).await);
    assert!(post(&format!("{live}/../..")).await.expect_error(400).starts_with("path: Invalid value"));
    let dry_upload = format!("{FILES}?operation=upload&dryRun=All");
    assert!(post(&dry_upload).await.expect_error(400).starts_with("dryRun: Invalid value"));
}

#[tokio::test]
async fn default_policy_records_reads_of_files() {
    let server = Server::start().await;
    let mut audit = Audit::start(&server.harness);
    let path = format!("{FILES}?operation=download&path=a");
    send(&server.client(|_| {}).await, "POST", &path, &Value::Null).await;
    let event = audit.last().await;
    let object = &event["objectRef"];
    assert_eq!([&object["resource"], &object["name"], &event["requestURI"]], ["volumefiles", "data", &path]);
    server.harness.get(&path).await.expect_error(405);
}
