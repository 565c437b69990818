//! An issuer's settings, and the requests for its keys (OpenID Connect Discovery 1.0).

use std::sync::Arc;
use std::time::Duration;

use reqwest::{Client, Proxy, Url};
use serde::Deserialize;
use serde_json::Value;

use super::signature::PublicKey;
use super::{require, require_unique};
use crate::authn::ISSUER;
use crate::outbound::{self, Trust};

/// The timeout for the discovery document and the keys together. API requests wait for them.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The field `issuer`.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase", expecting = "a map")]
pub(in crate::authn) struct Issuer {
    pub(in crate::authn) url: String,
    #[serde(rename = "discoveryURL")]
    pub(in crate::authn) discovery_url: String,
    certificate_authority: String,
    pub(super) audiences: Vec<String>,
    audience_match_policy: String,
    egress_selector_type: String,
}

impl Issuer {
    pub(super) fn validate(&self) -> Result<(), String> {
        validate_url("url", &self.url)?;
        require(self.url != ISSUER, "url", "this is the issuer of service account tokens: remove the entry")?;
        if !self.discovery_url.is_empty() {
            validate_url("discoveryURL", &self.discovery_url)?;
            require(
                self.discovery_url.trim_end_matches('/') != self.url.trim_end_matches('/'),
                "discoveryURL",
                "it equals url: remove it, or write the full URL of the discovery document",
            )?;
        }
        require(
            self.certificate_authority.is_empty() || self.tls().is_ok(),
            "certificateAuthority",
            "it contains no certificate: paste the PEM text, not a path or base64",
        )?;
        let has_audiences = !self.audiences.is_empty() && !self.audiences.iter().any(String::is_empty);
        require(has_audiences, "audiences", "list at least one client ID, and no empty one")?;
        require_unique("audiences", self.audiences.iter())?;
        let policy = &self.audience_match_policy;
        require(
            policy == "MatchAny" || policy.is_empty() && self.audiences.len() == 1,
            "audienceMatchPolicy",
            &format!("{policy:?} is not valid for these audiences: write MatchAny"),
        )?;
        require(
            self.egress_selector_type.is_empty(),
            "egressSelectorType",
            "stead has no egress selectors: remove it",
        )
    }

    fn tls(&self) -> Result<rustls::ClientConfig, String> {
        outbound::client(Trust::Bundle(self.certificate_authority.as_bytes()), None).map(Arc::unwrap_or_clone)
    }

    /// Returns the provider's current signing keys.
    pub(in crate::authn) async fn fetch_keys(&self) -> Result<Vec<PublicKey>, String> {
        tokio::time::timeout(FETCH_TIMEOUT, self.discover_keys())
            .await
            .unwrap_or_else(|_| Err(format!("timed out after {FETCH_TIMEOUT:?}")))
            .map_err(|error| format!("cannot fetch the keys of issuer {}: {error}", self.url))
    }

    async fn discover_keys(&self) -> Result<Vec<PublicKey>, String> {
        let select_proxy = |url: &Url| Some(::outbound::for_url(url.as_str()).ok()??.url_with_credentials());
        // A client for each fetch, so that no connection stays open.
        let client = Client::builder()
            .tls_backend_preconfigured(self.tls()?)
            .https_only(true)
            .proxy(Proxy::custom(select_proxy))
            .user_agent(concat!("stead/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| ::outbound::root_cause(&error))?;
        let url = match self.discovery_url.as_str() {
            "" => format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/')),
            url => url.to_owned(),
        };
        let document = get(&client, &url).await?;
        if document["issuer"] != self.url {
            return Err(format!(
                "{url} names the issuer {}: issuer.url must match it exactly",
                document["issuer"]
            ));
        }
        let keys_url = document["jwks_uri"].as_str().ok_or_else(|| format!("{url} has no jwks_uri"))?;
        let set = get(&client, keys_url).await?;
        let keys = set["keys"].as_array().ok_or_else(|| format!("{keys_url} is not a JSON Web Key Set"))?;
        Ok(keys.iter().filter_map(PublicKey::from_jwk).collect())
    }
}

fn validate_url(field: &str, text: &str) -> Result<(), String> {
    let is_valid = Url::parse(text).is_ok_and(|url| {
        url.scheme() == "https"
            && url.username().is_empty()
            && url.password().or(url.query()).or(url.fragment()).is_none()
    });
    let shown = text.rsplit_once('@').map_or_else(|| text.to_owned(), |(_, rest)| format!("…@{rest}"));
    require(
        is_valid,
        field,
        &format!("{shown:?} is invalid: write an https URL without credentials, query or fragment"),
    )
}

async fn get(client: &Client, url: &str) -> Result<Value, String> {
    let proxy = ::outbound::for_url(url).map_err(|error| error.to_string())?;
    let route = proxy.map(|proxy| format!(" (through {proxy})")).unwrap_or_default();
    let describe = |error: reqwest::Error| format!("GET {url}{route}: {}", ::outbound::root_cause(&error));
    let mut response = client.get(url).send().await.map_err(describe)?;
    if !response.status().is_success() {
        return Err(format!("{url} responded with {}", response.status()));
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(describe)? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_RESPONSE_BYTES {
            return Err(format!("the response of {url} exceeds {}Mi", MAX_RESPONSE_BYTES >> 20));
        }
    }
    serde_json::from_slice(&body).map_err(|error| format!("the response of {url} is not JSON: {error}"))
}
