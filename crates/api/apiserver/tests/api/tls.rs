//! The API over real TLS on loopback.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;

use apiserver::pki::Pki;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::{Api, ListParams, PostParams, WatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ProtocolVersion, RootCertStore, SupportedProtocolVersion};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_tungstenite::tungstenite::{self, client::IntoClientRequest};

use crate::harness::{Harness, PODS, config_map};

/// A server on a free port.
pub(crate) struct Server {
    pub(crate) harness: Harness,
    pub(crate) kubeconfig: String,
    stop: oneshot::Sender<()>,
    done: JoinHandle<()>,
    dir: tempfile::TempDir,
    address: SocketAddr,
}

impl Server {
    pub(crate) async fn start() -> Self {
        let harness = Harness::start().await;
        let listener = apiserver::bind(([127, 0, 0, 1], 0).into()).await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let url = format!("https://{address}");
        let dir = tempfile::tempdir().expect("a folder");
        let pki = Pki::load_or_create(dir.path(), &[]).expect("certificates");
        let kubeconfig = pki.kubeconfig(&url, "test");
        let (stop, stopped) = oneshot::channel::<()>();
        let api = harness.api.clone();
        let done = tokio::spawn(async move {
            api.serve(listener, &pki, async {
                let _ = stopped.await;
            })
            .await;
        });
        Self { harness, kubeconfig, stop, done, dir, address }
    }

    /// A client with the kubeconfig after `change`.
    pub(crate) fn client(&self, change: impl FnOnce(&mut Kubeconfig)) -> impl Future<Output = Client> {
        let mut kubeconfig = Kubeconfig::from_yaml(&self.kubeconfig).expect("a kubeconfig");
        change(&mut kubeconfig);
        async {
            let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
            Client::try_from(config.expect("a config")).expect("a client")
        }
    }

    /// Returns a client with a node certificate.
    pub(crate) async fn as_node(&self, name: &str) -> Client {
        let (certificate, key) = self.certificate(&format!("system:node:{name}"), "system:nodes");
        self.with_certificate(&certificate, &key).await
    }

    pub(crate) async fn with_certificate(&self, certificate: &str, key: &str) -> Client {
        let data = |pem: &str| base64::Engine::encode(&base64::prelude::BASE64_STANDARD, pem);
        self.client(|kubeconfig| {
            let info = kubeconfig.auth_infos[0].auth_info.as_mut().expect("a user");
            info.client_certificate_data = Some(data(certificate));
            info.client_key_data = Some(data(key).into());
        })
        .await
    }

    /// A token of the account `robot`.
    async fn token(&self) -> String {
        const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
        // The service account may already exist.
        self.harness.post(ACCOUNTS, &json!({"metadata": {"name": "robot"}})).await;
        let created = self.harness.post(&format!("{ACCOUNTS}/robot/token"), &json!({})).await.expect(201);
        created["status"]["token"].as_str().expect("a token").to_owned()
    }

    async fn grant_admin_to_service_account(&self) {
        let binding = json!({"metadata": {"name": "b"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "name": "robot"}]});
        let path = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
        self.harness.post(path, &binding).await.expect(201);
    }

    /// Opens a TLS connection as a `system:masters` user, with the given ALPN protocol and TLS versions.
    pub(crate) async fn connect(
        &self,
        protocol: &str,
        versions: &[&'static SupportedProtocolVersion],
    ) -> TlsStream<TcpStream> {
        self.connect_as(Some(self.certificate("ada", "system:masters")), protocol, versions).await
    }

    /// Opens a TLS connection with an optional client certificate and key.
    async fn connect_as(
        &self,
        certificate: Option<(String, String)>,
        protocol: &str,
        versions: &[&'static SupportedProtocolVersion],
    ) -> TlsStream<TcpStream> {
        let ca = std::fs::read(self.dir.path().join("ca.crt")).expect("a file of the CA's");
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(&ca).expect("PEM")).expect("a CA");
        let config = ClientConfig::builder_with_provider(Arc::new(tls::provider()))
            .with_protocol_versions(versions)
            .expect("versions")
            .with_root_certificates(roots);
        let mut config = match certificate {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => {
                let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).expect("PEM")];
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("PEM");
                config.with_client_auth_cert(chain, key).expect("a certificate")
            }
        };
        config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
        let stream = TcpStream::connect(self.address).await.expect("connected");
        let name = ServerName::try_from("localhost").expect("a name");
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.expect("a handshake")
    }

    /// Issues a client certificate from the server's CA and returns it with its key.
    pub(crate) fn certificate(&self, name: &str, group: &str) -> (String, String) {
        let read =
            |file: &str| std::fs::read_to_string(self.dir.path().join(file)).expect("a file of the CA's");
        let ca_key = KeyPair::from_pem(&read("ca.key")).expect("a key");
        let issuer = Issuer::from_ca_cert_pem(&read("ca.crt"), ca_key).expect("a CA");
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, group);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &issuer).expect("signed");
        (certificate.pem(), key.serialize_pem())
    }

    pub(crate) async fn stop(self) {
        self.stop.send(()).expect("the server runs");
        self.done.await.expect("the server ends");
    }
}

pub(crate) fn drop_certificate(kubeconfig: &mut Kubeconfig) {
    let info = kubeconfig.auth_infos[0].auth_info.as_mut().expect("a user");
    info.client_certificate_data = None;
    info.client_key_data = None;
}

#[tokio::test]
async fn admin_kubeconfig_authenticates() {
    let server = Server::start().await;
    let client = server.client(|_| {}).await;
    let namespaces: Api<Namespace> = Api::all(client.clone());
    assert_eq!(namespaces.list(&ListParams::default()).await.expect("listed").items.len(), 4);
    let maps: Api<ConfigMap> = Api::default_namespaced(client);
    let object: ConfigMap = serde_json::from_value(config_map("a")).expect("typed");
    maps.create(&PostParams::default(), &object).await.expect("created");
    server.stop().await;
}

#[tokio::test]
async fn anonymous_user_reaches_only_health_and_version() {
    let server = Server::start().await;
    let client = server.client(drop_certificate).await;
    let request = |path: &str| http::Request::get(path).body(Vec::new()).expect("a request");
    for open in ["/healthz", "/livez", "/readyz"] {
        assert_eq!(client.request_text(request(open)).await.expect("open to all"), "ok");
    }
    let version: serde_json::Value = client.request(request("/version")).await.expect("open to all");
    assert_eq!(version["minor"], "36");
    for closed in ["/api", "/openapi/v3", "/api/v1/namespaces/default/secrets"] {
        let error = client.request_text(request(closed)).await.expect_err("closed");
        let kube::Error::Api(status) = error else { panic!("{error}") };
        assert_eq!(status.code, 403);
        assert!(status.message.contains("User \"system:anonymous\" cannot"), "{}", status.message);
    }
    server.stop().await;
}

#[tokio::test]
async fn certificate_from_other_ca_is_rejected() {
    let server = Server::start().await;
    let other = Server::start().await;
    let untrusted = Kubeconfig::from_yaml(&other.kubeconfig).expect("a kubeconfig").auth_infos;
    let list = async |token: Option<String>| {
        let mut untrusted = untrusted.clone();
        untrusted[0].auth_info.as_mut().expect("a user").token = token.map(Into::into);
        let client = server.client(|kubeconfig| kubeconfig.auth_infos = untrusted).await;
        let error = Api::<Namespace>::all(client).list(&ListParams::default()).await.expect_err("refused");
        let kube::Error::Api(status) = error else { panic!("{error}") };
        status
    };
    assert_eq!(list(None).await.code, 401);
    // A client that also sends a token is authenticated as its service account.
    let rejection = list(Some(server.token().await)).await;
    assert!(rejection.message.contains("system:serviceaccount:default:robot"), "{}", rejection.message);
    server.stop().await;
    other.stop().await;
}

/// Browsers cannot set WebSocket headers, and need the response to name one of their subprotocols.
#[tokio::test]
async fn websocket_subprotocol_token_authenticates() {
    const PROTOCOL: &str = "base64.binary.k8s.io";
    let server = Server::start().await;
    let token = base64::Engine::encode(&base64::prelude::BASE64_URL_SAFE_NO_PAD, server.token().await);
    let token = format!("base64url.bearer.authorization.k8s.io.{token}");
    let open = async |path: &str, protocols: String| {
        let stream = server.connect_as(None, "http/1.1", &[&rustls::version::TLS13]).await;
        let mut request = format!("wss://localhost{path}").into_client_request().expect("a request");
        let protocols = protocols.parse().expect("a header");
        request.headers_mut().insert("sec-websocket-protocol", protocols);
        tokio_tungstenite::client_async(request, stream).await
    };
    let watch = "/api/v1/namespaces/default/configmaps?watch=true";
    let rejection = |response: Result<_, tungstenite::Error>| match response {
        Err(tungstenite::Error::Http(response)) => response.status().as_u16(),
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("let in"),
    };
    assert_eq!(rejection(open(watch, PROTOCOL.to_owned()).await.map(drop)), 403, "nobody");
    assert_eq!(rejection(open(watch, token.clone()).await.map(drop)), 401, "nothing to speak");
    assert_eq!(rejection(open(watch, format!("{token}, {PROTOCOL}")).await.map(drop)), 403, "no rights");
    server.grant_admin_to_service_account().await;
    let (mut events, response) = open(watch, format!("{token}, {PROTOCOL}")).await.expect("a WebSocket");
    assert_eq!(response.headers()["sec-websocket-protocol"], PROTOCOL);
    server.harness.post("/api/v1/namespaces/default/configmaps", &config_map("a")).await.expect(201);
    let event = events.next().await.expect("an event").expect("a message").into_text().expect("text");
    assert!(event.starts_with(r#"{"type":"ADDED""#), "{event}");
    events.close(None).await.expect("said goodbye");
    let expiring = format!("{watch}&timeoutSeconds=1");
    let (mut events, _) = open(&expiring, format!("{token}, {PROTOCOL}")).await.expect("a WebSocket");
    let close = loop {
        if let tungstenite::Message::Close(frame) = events.next().await.expect("a frame").expect("a message")
        {
            break frame;
        }
    };
    assert_eq!(close.map(|frame| u16::from(frame.code)), Some(1000));
    drop(events);

    server.harness.post(PODS, &json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}})).await.expect(201);
    let log = format!("{PODS}/p/log");
    let (mut chunks, response) = open(&log, format!("{token}, {PROTOCOL}")).await.expect("a WebSocket");
    assert_eq!(response.headers()["sec-websocket-protocol"], PROTOCOL);
    let mut received = Vec::new();
    while let Some(Ok(tungstenite::Message::Text(chunk))) = chunks.next().await {
        received.extend(base64::Engine::decode(&base64::prelude::BASE64_STANDARD, &*chunk).expect("base64"));
    }
    assert_eq!(String::from_utf8(received).expect("text"), "p/c tail=None\n");
    drop(chunks);
    server.stop().await;
}

#[tokio::test]
async fn shutdown_ends_watches() {
    let server = Server::start().await;
    let maps: Api<ConfigMap> = Api::default_namespaced(server.client(|_| {}).await);
    let mut watch = maps.watch(&WatchParams::default(), "0").await.expect("watching").boxed();
    server.stop().await;
    assert!(watch.next().await.is_none());
}

#[tokio::test]
async fn stopping_server_answers_the_first_request_of_an_accepted_connection() {
    let server = Server::start().await;
    let maps: Api<ConfigMap> = Api::default_namespaced(server.client(|_| {}).await);
    let mut watch = maps.watch(&WatchParams::default(), "0").await.expect("watching").boxed();
    let mut stream = server.connect("http/1.1", &[&rustls::version::TLS13]).await;
    server.stop.send(()).expect("the server runs");
    assert!(watch.next().await.is_none(), "the shutdown has begun");
    stream.write_all(b"GET /api/v1/nodes HTTP/1.1\r\nhost: stead\r\n\r\n").await.expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");
    assert!(response.starts_with("HTTP/1.1 200 OK") && response.contains("connection: close"), "{response}");
    server.done.await.expect("the server ends");
}

#[tokio::test]
async fn tls_1_2_and_1_3_are_supported() {
    let server = Server::start().await;
    for (version, name) in [
        (&rustls::version::TLS12, ProtocolVersion::TLSv1_2),
        (&rustls::version::TLS13, ProtocolVersion::TLSv1_3),
    ] {
        let mut stream = server.connect("http/1.1", &[version]).await;
        assert_eq!(stream.get_ref().1.protocol_version(), Some(name));
        assert_eq!(
            stream.get_ref().1.handshake_kind(),
            Some(rustls::HandshakeKind::Full),
            "no HelloRetryRequest"
        );
        // Listing nodes needs admin permissions, which shows that the client certificate works in both versions.
        let request = b"GET /api/v1/nodes HTTP/1.1\r\nhost: stead\r\nconnection: close\r\n\r\n";
        stream.write_all(request).await.expect("sent");
        let mut received = String::new();
        stream.read_to_string(&mut received).await.expect("an answer, and an orderly end");
        assert!(
            received.starts_with("HTTP/1.1 200 OK") && received.contains("NodeList"),
            "{name:?}: {received}"
        );
    }
    server.stop().await;
}

/// Builds a minimal `ClientHello` whose highest TLS version is `version`.
fn client_hello(version: [u8; 2]) -> Vec<u8> {
    // ECDHE_ECDSA with AES_128_GCM and AES_128_CBC; no compression.
    let cipher_suites = [0, 4, 0xc0, 0x2b, 0xc0, 0x09, 1, 0];
    let extensions = [
        [0, 10, 0, 4, 0, 2, 0, 23], // The group secp256r1,
        [0, 13, 0, 4, 0, 2, 4, 3],  // and signatures by it, with SHA-256.
    ]
    .concat();
    let length = |bytes: &[u8]| u16::try_from(bytes.len()).expect("a short text").to_be_bytes();
    let body = [&version[..], &[7; 32], &[0], &cipher_suites, &length(&extensions), &extensions].concat();
    let message = [&[1, 0], &length(&body)[..], &body].concat();
    [&[22, 3, 1], &length(&message)[..], &message].concat()
}

#[tokio::test]
async fn obsolete_tls_versions_get_protocol_version_alert() {
    const ALERT: u8 = 21;
    const HANDSHAKE: u8 = 22;
    const FATAL: u8 = 2;
    const PROTOCOL_VERSION: u8 = 70;
    let server = Server::start().await;
    let first_record = async |version| {
        let mut stream = TcpStream::connect(server.address).await.expect("connected");
        stream.write_all(&client_hello(version)).await.expect("sent");
        let mut record = [0; 7];
        stream.read_exact(&mut record).await.expect("an answer");
        record
    };
    for (name, version) in [("SSL 3.0", [3, 0]), ("TLS 1.0", [3, 1]), ("TLS 1.1", [3, 2])] {
        let [kind, _, _, _, _, level, reason] = first_record(version).await;
        assert_eq!([kind, level, reason], [ALERT, FATAL, PROTOCOL_VERSION], "{name}");
    }
    // The same message with TLS 1.2 continues the handshake.
    assert_eq!(first_record([3, 3]).await[0], HANDSHAKE);
    server.stop().await;
}
