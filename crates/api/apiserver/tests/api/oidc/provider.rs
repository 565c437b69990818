//! An OIDC provider on loopback, whose documents a test can change.

use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64};
use jiff::Timestamp;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

use crate::hook_server::HookServer;

pub(super) const DISCOVERY: &str = "/.well-known/openid-configuration";

/// A signing key with its ID.
pub(super) struct Key(&'static str, EcdsaKeyPair);

impl Key {
    pub(super) fn new(id: &'static str) -> Self {
        let random = SystemRandom::new();
        let der = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
        Self(id, EcdsaKeyPair::from_pkcs8(&ES256, der.as_ref(), &random).unwrap())
    }

    pub(super) fn public(&self) -> &[u8] {
        self.1.public_key().as_ref()
    }

    pub(super) fn jwk(&self) -> Value {
        let (x, y) = self.public()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.0, "x": BASE64.encode(x), "y": BASE64.encode(y)})
    }

    pub(super) fn sign(&self, claims: &Value) -> String {
        self.sign_with_header(&json!({"alg": "ES256", "kid": self.0}), claims)
    }

    pub(super) fn sign_with_header(&self, header: &Value, claims: &Value) -> String {
        encode(header, claims, |message| self.1.sign(&SystemRandom::new(), message).unwrap())
    }
}

pub(super) fn encode<S: AsRef<[u8]>>(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> S) -> String {
    let message = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{message}.{}", BASE64.encode(sign(message.as_bytes())))
}

/// Applies a JSON merge patch.
pub(super) fn patched(mut base: Value, patch: Value) -> Value {
    let (Value::Object(fields), Value::Object(changes)) = (&mut base, &patch) else { return patch };
    for (name, change) in changes {
        let old = fields.remove(name).unwrap_or_default();
        fields.extend((!change.is_null()).then(|| (name.clone(), patched(old, change.clone()))));
    }
    base
}

pub(super) struct Provider {
    pub(super) url: String,
    pub(super) key: Key,
    server: HookServer,
    documents: Arc<Mutex<Value>>,
}

impl Provider {
    pub(super) async fn start() -> Self {
        let documents = Arc::new(Mutex::new(Value::Null));
        let served = Arc::clone(&documents);
        let server = HookServer::start(move |path, _| served.lock().unwrap()[path].clone()).await;
        let this =
            Self { url: format!("https://127.0.0.1:{}", server.port), key: Key::new("1"), server, documents };
        this.serve(DISCOVERY, this.discovery());
        this.publish(&this.key);
        this
    }

    pub(super) fn discovery(&self) -> Value {
        json!({"issuer": self.url, "jwks_uri": format!("{}/keys", self.url)})
    }

    /// Sets the response for a path. Null yields a 500.
    pub(super) fn serve(&self, path: &str, document: Value) {
        self.documents.lock().unwrap()[path] = document;
    }

    pub(super) fn publish(&self, key: &Key) {
        self.serve("/keys", json!({"keys": [{"kty": "unknown"}, key.jwk()]}));
    }

    /// Returns the number of requests for the keys since the last call.
    pub(super) fn fetch_count(&self) -> usize {
        self.server.received().iter().filter(|(path, _)| path == "/keys").count()
    }

    /// Returns an entry of `jwt` for this provider.
    pub(super) fn entry(&self, patch: Value) -> Value {
        let ca = String::from_utf8(BASE64_STANDARD.decode(&self.server.ca_bundle).unwrap()).unwrap();
        let entry = json!({"issuer": {"url": self.url, "audiences": ["stead"], "certificateAuthority": ca},
            "claimMappings": {"username": {"claim": "email", "prefix": "sso:"}, "groups": {"claim": "groups", "prefix": "sso:"}}});
        patched(entry, patch)
    }

    pub(super) fn claims(&self, patch: Value) -> Value {
        let now = Timestamp::now().as_second();
        patched(
            json!({"iss": self.url, "aud": "stead", "email": "ann", "nbf": now, "exp": now + 3600}),
            patch,
        )
    }

    pub(super) fn token(&self, patch: Value) -> String {
        self.key.sign(&self.claims(patch))
    }
}
