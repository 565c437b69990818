//! A kube-rs operator, running in the test process, that turns a `Quorum` into an etcd cluster of the requested size.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use kube::core::{GroupVersionKind, Object};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::watcher;
use kube::{Client, Resource, ResourceExt};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::harness::{Stead, example};

/// The field manager for server-side apply.
const FIELD_MANAGER: &str = "quorum-operator";

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
struct Spec {
    members: i32,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
struct Status {
    ready: i32,
}

type Quorum = Object<Spec, Status>;

struct Context {
    client: Client,
    quorums: ApiResource,
}

fn quorum_crd() -> Value {
    let integers = |names: &[&str]| -> Value {
        let fields = names.iter().map(|name| ((*name).to_owned(), json!({"type": "integer"})));
        json!({"type": "object", "properties": fields.collect::<serde_json::Map<_, _>>()})
    };
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "quorums.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"kind": "Quorum", "plural": "quorums"},
            "versions": [{
                "name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": {
                    "type": "object", "required": ["spec"],
                    "properties": {"spec": integers(&["members"]), "status": integers(&["ready"])},
                }},
            }],
        },
    })
}

/// Returns the objects of the etcd example.
fn manifest() -> Vec<DynamicObject> {
    let text = std::fs::read_to_string(example("etcd/etcd.yaml")).expect("an example");
    let documents = apimachinery::yaml::parse(&text).expect("YAML");
    documents.into_iter().map(|document| serde_json::from_value(document).expect("an object")).collect()
}

/// Reconciles one `Quorum`. Runs on every change to it or its StatefulSet.
async fn reconcile(quorum: Arc<Quorum>, context: Arc<Context>) -> Result<Action, kube::Error> {
    let namespace = quorum.namespace().unwrap_or_default();
    let owner = quorum.controller_owner_ref(&context.quorums);
    for mut object in manifest() {
        object.metadata.owner_references = owner.clone().map(|owner| vec![owner]);
        let types = object.types.clone().expect("a kind");
        if types.kind == "StatefulSet" {
            object.data["spec"]["replicas"] = json!(quorum.spec.members);
        }
        let resource = ApiResource::from_gvk(&GroupVersionKind::try_from(&types).expect("a kind"));
        let api = Api::<DynamicObject>::namespaced_with(context.client.clone(), &namespace, &resource);
        api.patch(&object.name_any(), &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(&object))
            .await?;
    }
    let sets: Api<StatefulSet> = Api::namespaced(context.client.clone(), &namespace);
    let ready = sets.get("etcd").await?.status.and_then(|status| status.ready_replicas).unwrap_or(0);
    let quorums = Api::<Quorum>::namespaced_with(context.client.clone(), &namespace, &context.quorums);
    let status = json!({"status": {"ready": ready}});
    quorums.patch_status(&quorum.name_any(), &PatchParams::default(), &Patch::Merge(&status)).await?;
    Ok(Action::await_change())
}

/// Runs the operator until the future is dropped.
async fn run_operator(client: Client, quorums: ApiResource) {
    let all = Api::<Quorum>::all_with(client.clone(), &quorums);
    let sets: Api<StatefulSet> = Api::all(client.clone());
    let context = Arc::new(Context { client, quorums: quorums.clone() });
    let error_policy = |_: Arc<Quorum>, error: &kube::Error, _: Arc<Context>| {
        println!("tried again: {error}");
        Action::requeue(Duration::from_millis(100))
    };
    let controller = Controller::new_with(all, watcher::Config::default(), quorums);
    let controller = controller.owns(sets, watcher::Config::default());
    controller.run(reconcile, error_policy, context).for_each(|_| std::future::ready(())).await;
}

/// Starts a validating webhook for `Quorum` objects. Returns its self-signed certificate and its address.
async fn start_webhook() -> (String, SocketAddr) {
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut parameters = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("a name");
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let certificate = parameters.self_signed(&key).expect("a certificate");
    let config = rustls::ServerConfig::builder_with_provider(tls::ring_provider().into())
        .with_safe_default_protocol_versions()
        .expect("ring supports them")
        .with_no_client_auth();
    let private = rustls::pki_types::PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
    let config = config.with_single_cert(vec![certificate.der().clone()], private).expect("they fit");
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Ok(stream) = acceptor.accept(connection).await else { return };
                let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
                let _ = server.serve_connection(TokioIo::new(stream), service_fn(review)).await;
            });
        }
    });
    (certificate.pem(), address)
}

async fn review(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let body = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let review: Value = serde_json::from_slice(&body).expect("a review");
    let members = review["request"]["object"]["spec"]["members"].as_i64().unwrap_or(0);
    let response = json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "response": {
            "uid": review["request"]["uid"], "allowed": members % 2 == 1,
            "status": {"message": format!("{members} members have no majority that one fewer has not")},
        },
    });
    Ok(Response::new(Full::from(response.to_string())))
}

#[test]
#[ignore = "needs root"]
fn kube_rs_operator_manages_etcd() {
    let stead = Stead::start("operator-kube-rs", &["busybox", "mirrored-coreos-etcd"]);
    let _ = tls::ring_provider().install_default();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    stead.apply(&quorum_crd().to_string());
    let kubeconfig = Kubeconfig::read_from(stead.kubeconfig()).expect("a kubeconfig");
    let (certificate, address) = runtime.block_on(start_webhook());
    let client = runtime.block_on(async {
        let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
        Client::try_from(config.expect("a config")).expect("a client")
    });
    let bundle = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, certificate);
    let webhook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "quorums"},
        "webhooks": [{
            "name": "quorums.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": {"url": format!("https://{address}/"), "caBundle": bundle},
            "rules": [{
                "apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["quorums"],
                "operations": ["CREATE", "UPDATE"],
            }],
        }],
    });
    stead.apply(&webhook.to_string());
    let quorums =
        ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk("example.com", "v1", "Quorum"), "quorums");
    runtime.spawn(run_operator(client, quorums));

    let quorum = |members: i32| {
        format!(
            "{{apiVersion: example.com/v1, kind: Quorum, metadata: {{name: etcd}}, spec: {{members: {members}}}}}\n"
        )
    };
    let error = stead.expect_rejected(&quorum(2));
    assert!(error.contains("2 members have no majority that one fewer has not"), "{error}");
    stead.apply(&quorum(3));
    stead.wait("jsonpath={.status.ready}=3", "quorum/etcd");
    let members = stead.run("exec etcd-0 -c etcd -- etcdctl member list");
    assert_eq!(members.matches("started").count(), 3, "{members}");
    stead.run("delete quorum etcd");
    stead.wait("delete", "sts/etcd");
}
