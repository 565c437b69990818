//! The audit log.

mod admission;
mod volume_files;

use apiserver::audit::{AuditLog, Destination, Rotation};
use bytes::Bytes;
use futures::FutureExt;
use http::Request;
use http_body_util::StreamBody;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, AttachParams};
use serde_json::{Value, json};
use tower::Service;

use crate::harness::{CONFIG_MAPS, Harness, config_map};
use crate::streams::bound_pod;
use crate::tls::{Server, drop_certificate};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const EVERYTHING: &str = "omitStages: [RequestReceived], rules: [{level: RequestResponse}]";
const PASSWORD: &str = "hunter2hunter";
const ENCODED_PASSWORD: &str = "aHVudGVyMmh1bnRlcg==";

struct Audit {
    log: AuditLog,
    file: tempfile::NamedTempFile,
    read: usize,
}

impl Audit {
    fn start(api: &Harness) -> Self {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = AuditLog::start(Destination::File(file.path().into(), Rotation::default())).unwrap();
        api.api.set_audit_log(log.clone());
        Self { log, file, read: 0 }
    }

    async fn with_policy(api: &Harness, fields: &str) -> Self {
        let policy = format!("{{apiVersion: audit.k8s.io/v1, kind: Policy, {fields}}}");
        let settings =
            json!({"metadata": {"name": "stead-settings"}, "stringData": {"audit-policy-file": policy}});
        api.post("/api/v1/namespaces/kube-system/secrets", &settings).await.expect(201);
        Self::start(api)
    }

    /// Returns the events since the last call, none of which may have the password.
    async fn events(&mut self) -> Vec<Value> {
        self.log.flush().await;
        let text = std::fs::read_to_string(&self.file).unwrap();
        assert!(!text.contains(PASSWORD) && !text.contains(ENCODED_PASSWORD), "{text}");
        let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n')).skip(self.read);
        let events: Vec<Value> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
        self.read += events.len();
        events
    }

    async fn last(&mut self) -> Value {
        self.events().await.pop().expect("an event")
    }

    /// Returns the new events as `STAGE VERB RESOURCE CODE`.
    async fn summary(&mut self) -> Vec<String> {
        let summarize = |event: &Value| {
            let fields = [
                &event["stage"],
                &event["verb"],
                &event["objectRef"]["resource"],
                &event["responseStatus"]["code"],
            ];
            fields.map(Value::to_string).join(" ").replace('"', "")
        };
        self.events().await.iter().map(summarize).collect()
    }
}

/// Sends a request over TLS, and returns its `Audit-Id`.
async fn send(client: &kube::Client, method: &str, path: &str, body: &Value) -> String {
    let request = Request::builder().method(method).uri(path).body(body.to_string().into_bytes().into());
    client.send(request.unwrap()).await.unwrap().headers()["audit-id"].to_str().unwrap().to_owned()
}

async fn token_client(server: &Server, token: &str) -> kube::Client {
    let client = server.client(|config| {
        drop_certificate(config);
        config.auth_infos[0].auth_info.as_mut().unwrap().token = Some(token.into());
    });
    client.await
}

async fn create_token(api: &Harness, spec: &Value) -> String {
    api.post(ACCOUNTS, &json!({"metadata": {"name": "default"}})).await;
    let created = api.post(&format!("{ACCOUNTS}/default/token"), &json!({"spec": spec})).await.expect(201);
    created["status"]["token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn default_policy_records_writes_exec_and_secret_reads_of_people() {
    let server = Server::start().await;
    let mut audit = Audit::start(&server.harness);
    let admin = server.client(|_| {}).await;
    let person = token_client(&server, &create_token(&server.harness, &json!({})).await).await;
    bound_pod(&server.harness, "p").await;
    let bound = json!({"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "p"}});
    let pod = token_client(&server, &create_token(&server.harness, &bound).await).await;
    for (client, path) in [(&admin, CONFIG_MAPS), (&pod, SECRETS), (&server.as_node("n1").await, SECRETS)] {
        send(client, "GET", path, &Value::Null).await;
    }
    assert_eq!(audit.summary().await, [""; 0]);

    let id = send(&admin, "POST", CONFIG_MAPS, &config_map("a")).await;
    let event = audit.last().await;
    assert_eq!(event["user"]["username"], "stead-admin");
    assert_eq!(event["stageTimestamp"].as_str().unwrap().len(), "2026-01-31T10:00:00.000000Z".len());
    let expected = json!({"kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Metadata", "auditID": id,
        "stage": "ResponseComplete", "requestURI": CONFIG_MAPS, "verb": "create", "user": event["user"],
        "sourceIPs": ["127.0.0.1"], "responseStatus": {"metadata": {}, "code": 201},
        "objectRef": {"resource": "configmaps", "namespace": "default", "name": "a", "apiVersion": "v1"},
        "requestReceivedTimestamp": event["requestReceivedTimestamp"], "stageTimestamp": event["stageTimestamp"],
        "annotations": {"authorization.k8s.io/decision": "allow", "authorization.k8s.io/reason": ""}});
    assert_eq!(event, expected);

    send(&person, "GET", SECRETS, &Value::Null).await;
    send(&pod, "POST", SECRETS, &Value::Null).await;
    let pods = Api::<Pod>::default_namespaced(admin);
    let params = AttachParams::default().stdin(true);
    let session = pods.exec("p", ["cat"], &params).await.unwrap();
    let expected = [
        "ResponseComplete list secrets 403",
        "ResponseComplete create secrets 403",
        "ResponseStarted get pods 101",
    ];
    assert_eq!(audit.summary().await, expected);
    server.stop().await;
    let _ = session.join().await;
    assert_eq!(audit.summary().await, ["ResponseComplete get pods 101"]);
}

#[tokio::test]
async fn clients_without_credentials_cannot_flood_the_default_log() {
    let server = Server::start().await;
    let mut audit = Audit::start(&server.harness);
    let stranger = token_client(&server, PASSWORD).await;
    for _ in 0..10 {
        send(&stranger, "GET", &format!("{SECRETS}?{}", "a".repeat(30_000)), &Value::Null).await;
    }
    assert_eq!(audit.summary().await, ["ResponseStarted list secrets 401"; 8]);
    send(&server.client(|_| {}).await, "GET", SECRETS, &Value::Null).await;
    assert_eq!(audit.summary().await, ["ResponseComplete list secrets 200"]);
    let metrics = server.harness.get("/metrics").await.expect(200);
    assert!(
        metrics.as_str().unwrap().contains("apiserver_audit_error_total{plugin=\"log\"} 2\n"),
        "{metrics}"
    );
}

#[tokio::test]
async fn policy_selects_levels_stages_and_managed_fields() {
    let api = Harness::start().await;
    let policy = "omitManagedFields: true, rules: [{level: Request, verbs: [patch], omitStages: [RequestReceived]}, \
        {level: RequestResponse, verbs: [get], omitManagedFields: false}, {level: RequestResponse}]";
    let mut audit = Audit::with_policy(&api, policy).await;
    let path = format!("{CONFIG_MAPS}/a");
    let mut created = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    assert_eq!(audit.last().await["requestObject"]["data"], created["data"]);
    api.get(&path).await;
    assert_eq!(audit.last().await["responseObject"], created);
    api.get(CONFIG_MAPS).await;
    created["metadata"].as_object_mut().unwrap().remove("managedFields").unwrap();
    assert_eq!(audit.last().await["responseObject"]["items"][0]["metadata"], created["metadata"]);

    let patch = json!({"data": {"b": "c"}});
    api.patch("merge", &path, &patch).await.expect(200);
    let [event] = &audit.events().await[..] else { panic!("expected one stage") };
    assert_eq!((&event["requestObject"], &event["responseObject"]), (&patch, &Value::Null));
    api.patch("merge", &path, &json!({"data": {"b": "c".repeat(1 << 20)}})).await;
    let event = audit.last().await;
    assert!(event["requestObject"].is_null() && event["annotations"]["audit.k8s.io/truncated"] == "true");

    let watch = api.watch("/api/v1/watch/pods").await;
    assert_eq!(audit.summary().await, ["RequestReceived watch pods null", "ResponseStarted watch pods 200"]);
    drop(watch);
    assert_eq!(audit.last().await["requestURI"], "/api/v1/watch/pods");
    api.get("/version").await.expect(200);
    let event = audit.last().await;
    assert!(event["objectRef"].is_null() && event["responseObject"].is_null(), "{event}");
}

#[tokio::test]
async fn impersonation_denials_and_cancelled_requests_are_recorded() {
    let api = Harness::start().await;
    let mut audit = Audit::with_policy(&api, EVERYTHING).await;
    let headers = [("impersonate-user", "ann"), ("audit-id", "mine"), ("x-forwarded-for", "192.0.2.1, x")];
    let message = api.call("GET", SECRETS, &headers, "").await.expect_error(403);
    let event = audit.last().await;
    assert_eq!([&event["user"]["username"], &event["impersonatedUser"]["username"]], ["test", "ann"]);
    assert_eq!(
        [&event["auditID"], &event["annotations"]["authorization.k8s.io/decision"]],
        ["mine", "forbid"]
    );
    assert_eq!(event["sourceIPs"], json!(["192.0.2.1", "127.0.0.1"]));
    assert_eq!(event["responseStatus"]["message"], message);
    api.call_as("bob", &[], "GET", SECRETS, &headers, "").await.expect(403);
    let event = audit.last().await;
    assert!(event["user"]["username"] == "bob" && event["impersonatedUser"].is_null(), "{event}");

    let body = StreamBody::new(futures::stream::pending::<std::io::Result<http_body::Frame<Bytes>>>());
    let mut service = api.api.service(apiserver::UserInfo::internal("test"));
    let call = service.call(Request::post(CONFIG_MAPS).body(body).unwrap());
    assert!(tokio::task::unconstrained(call).now_or_never().is_none());
    assert_eq!(audit.summary().await, ["ResponseComplete create configmaps 504"]);
}

#[tokio::test]
async fn secrets_and_tokens_are_never_recorded() {
    let api = Harness::start().await;
    let mut audit = Audit::with_policy(&api, EVERYTHING).await;
    let path = format!("{SECRETS}/s");
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "stringData": {"a": PASSWORD},
        "metadata": {"name": "s", "annotations": {"copy": PASSWORD}}});
    api.post(SECRETS, &secret).await.expect(201);
    let event = audit.last().await;
    assert_eq!([&event["level"], &event["objectRef"]["name"]], ["Metadata", "s"]);
    api.put(&path, &secret).await.expect(200);
    api.patch("json", &path, &json!([{"op": "add", "path": "/data/b", "value": ENCODED_PASSWORD}]))
        .await
        .expect(200);
    let swapped = json!({"stringData": {format!("{PASSWORD}!"): "a"}});
    assert!(api.patch("merge", &path, &swapped).await.expect_error(422).contains(PASSWORD));
    for collection in [SECRETS, CONFIG_MAPS] {
        let apply = [("content-type", "application/apply-patch+yaml")];
        api.call("PATCH", &format!("{collection}/s?fieldManager=a"), &apply, secret.to_string()).await;
    }
    for path in [&path, "/api/v1/secrets", "/api/v1//%73ecrets/"] {
        api.get_as(path, crate::harness::TABLE).await.expect(200);
    }
    api.post(CONFIG_MAPS, &secret).await.expect(400);
    api.post(CONFIG_MAPS, &json!({"metadata": {"name": "m"}, "data": {"a": secret.to_string()}}))
        .await
        .expect(201);
    api.get(CONFIG_MAPS).await.expect(200);
    api.delete(SECRETS).await.expect(200);
    let token = create_token(&api, &json!({})).await;
    api.post("/apis/authentication.k8s.io/v1/tokenreviews", &json!({"spec": {"token": token}}))
        .await
        .expect(201);
    let events = audit.events().await;
    assert_eq!(events.len(), 15);
    assert!(!json!(events).to_string().contains(&token));
}
