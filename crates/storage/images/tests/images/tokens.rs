//! A token server for a registry (distribution's `spec/auth/token.md`).

use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rcgen::KeyPair;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::registry::install;

/// Issues tokens for any requested scope to the user "stead" with the password "sesame".
pub(crate) struct TokenServer {
    /// The URL of the token endpoint.
    pub(crate) realm: String,
    /// The token signing certificate, in PEM.
    pub(crate) certificate: tempfile::NamedTempFile,
    /// The first lines of all requests.
    pub(crate) requests: Arc<Mutex<Vec<String>>>,
}

impl TokenServer {
    pub(crate) async fn start() -> Self {
        install();
        let key = tls::generate_key().unwrap();
        let self_signed = rcgen::CertificateParams::default().self_signed(&key).unwrap();
        let mut certificate = tempfile::NamedTempFile::new().unwrap();
        certificate.write_all(self_signed.pem().as_bytes()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let realm = format!("http://{}/token", listener.local_addr().unwrap());
        let request_log: Arc<Mutex<Vec<String>>> = Arc::default();
        let (requests, der) = (Arc::clone(&request_log), STANDARD.encode(self_signed.der()));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                respond(stream, &key, &der, &requests).await;
            }
        });
        Self { realm, certificate, requests: request_log }
    }
}

async fn respond(mut stream: TcpStream, key: &KeyPair, certificate: &str, request_log: &Mutex<Vec<String>>) {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        if stream.read(&mut byte).await.unwrap_or(0) == 0 {
            return;
        }
        request.push(byte[0]);
    }
    let request = String::from_utf8(request).unwrap();
    let line = request.lines().next().unwrap().to_owned();
    let expected_header = format!("authorization: Basic {}", STANDARD.encode("stead:sesame"));
    let (status, body) = if request.lines().any(|line| line.eq_ignore_ascii_case(&expected_header)) {
        ("200 OK", json!({"token": token(&line, key, certificate)}).to_string())
    } else {
        ("401 Unauthorized", "{}".to_owned())
    };
    request_log.lock().unwrap().push(line);
    let response =
        format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await.unwrap();
}

/// A token for the scope that the request names: `scope=repository:NAME:ACTIONS`.
fn token(request: &str, key: &KeyPair, certificate: &str) -> String {
    let query = request.replace("%3A", ":").replace("%2C", ",").replace("%2F", "/");
    let (_, scope) = query.split_once("scope=repository:").unwrap();
    let scope = scope.split(['&', ' ']).next().unwrap();
    let (name, actions) = scope.split_once(':').unwrap();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let actions: Vec<&str> = actions.split(',').collect();
    let part = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let head = part(json!({"typ": "JWT", "alg": "ES256", "x5c": [certificate]}));
    let claims = part(json!({
        "iss": "test", "aud": "registry", "sub": "stead", "jti": "1",
        "nbf": (now - Duration::from_secs(60)).as_secs(), "iat": now.as_secs(), "exp": now.as_secs() + 300,
        "access": [{"type": "repository", "name": name, "actions": actions}],
    }));
    let random = SystemRandom::new();
    let signing =
        EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &key.serialize_der(), &random).unwrap();
    let signature = signing.sign(&random, format!("{head}.{claims}").as_bytes()).unwrap();
    format!("{head}.{claims}.{}", URL_SAFE_NO_PAD.encode(signature))
}
