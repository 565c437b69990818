//! Authentication by client certificate, then bearer token, otherwise anonymous (upstream:
//! `pkg/kubeapiserver/authenticator`). Impersonation is applied afterwards.

mod bearer;
mod certificate;
mod config;
mod impersonation;
mod key;
mod oidc;

use std::borrow::Cow;
use std::sync::Arc;

use apimachinery::inject::Clock;
use apimachinery::status::Status;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::header::{AUTHORIZATION, HeaderValue, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, StatusCode};
use serde_json::json;

use crate::authz::Authorizer;
use crate::endpoints::respond::{self, ApiResponse};
use crate::joining::members::{self, Members};
use crate::objects::index_cache::Cache;
use crate::objects::reader::Reader;
use crate::objects::storage::Storage;
use crate::settings::Published;
use crate::streaming::protocols;
use crate::user::UserInfo;

pub use certificate::CERTIFICATE_EXPIRED;
pub(crate) use certificate::{Client, DeferredCertVerifier};
pub use config::AuthenticationConfig;
pub use key::{KeyError, TokenKey};

/// The token issuer, which is also the audience of tokens for this API (kubeadm's default).
pub(crate) const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// The prefix of a WebSocket subprotocol that carries a bearer token.
const TOKEN_PROTOCOL_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";

/// Identifies the user of a request.
pub(crate) struct Authenticator {
    reader: Arc<Reader>,
    storage: Arc<Storage>,
    authorizer: Arc<Authorizer>,
    token_key: Arc<TokenKey>,
    clock: Clock,
    members: Cache<Members>,
    config: Published<AuthenticationConfig>,
    providers: oidc::Providers,
}

impl Authenticator {
    pub(crate) fn new(
        reader: Arc<Reader>,
        storage: Arc<Storage>,
        authorizer: Arc<Authorizer>,
        token_key: Arc<TokenKey>,
        clock: Clock,
    ) -> Self {
        Self {
            reader,
            storage,
            authorizer,
            token_key,
            clock,
            members: Cache::default(),
            config: Published::default(),
            providers: oidc::Providers::default(),
        }
    }

    async fn allows_anonymous(&self, path: &str) -> Result<bool, Status> {
        Ok(match self.config.current(self.reader.store()).await? {
            None => true,
            Some(Ok(config)) => config.allows_anonymous(path),
            // Load balancers must keep forwarding, so that an administrator can repair the configuration.
            Some(Err(_)) => ["/healthz", "/livez", "/readyz"].contains(&path),
        })
    }

    /// Returns the user identified by the client certificate and the request headers.
    ///
    /// # Errors
    ///
    /// 401 for invalid credentials.
    pub(crate) async fn authenticate(
        &self,
        client: &Client,
        request: &http::request::Parts,
    ) -> Result<Arc<UserInfo>, Status> {
        let headers = &request.headers;
        let is_rejected = client.is_rejected(self.clock.now());
        let user = if !is_rejected && !client.user.is_anonymous() {
            members::check(&self.members, self.reader.store(), &client.user).await?;
            Arc::clone(&client.user)
        } else if let Some(token) = token(headers)? {
            let verified = self.verify(&token, &[ISSUER]).await?.map_err(|reason| {
                tracing::debug!("rejected a bearer token: {reason}");
                Status::unauthorized()
            })?;
            Arc::new(verified.user)
        } else if is_rejected {
            return Err(client.rejection_status(self.clock.now()));
        } else if !self.allows_anonymous(request.uri.path()).await? {
            return Err(Status::unauthorized());
        } else {
            Arc::clone(&client.user)
        };
        Ok(user)
    }

    /// Returns the user that the headers impersonate, if any.
    ///
    /// # Errors
    ///
    /// 403 if `user` may not impersonate it.
    pub(crate) async fn impersonated(
        &self,
        user: &UserInfo,
        headers: &HeaderMap,
    ) -> Result<Option<UserInfo>, Status> {
        match impersonation::parse_headers(headers)? {
            None => Ok(None),
            Some(impersonated) => self.impersonate(user, impersonated).await.map(Some),
        }
    }
}

/// Extracts the token from `Authorization: Bearer …`, ignoring other schemes, or from the WebSocket subprotocols, which
/// are a browser's only option (upstream: `request/websocket/protocol.go`).
pub(crate) fn token(headers: &HeaderMap) -> Result<Option<Cow<'_, str>>, Status> {
    let bearer = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.trim().split_once(' '));
    if let Some((scheme, token)) = bearer
        && scheme.eq_ignore_ascii_case("bearer")
        && !token.trim().is_empty()
    {
        return Ok(Some(token.trim().into()));
    }
    let (tokens, others): (Vec<&str>, Vec<&str>) =
        protocols(headers).partition(|protocol| protocol.starts_with(TOKEN_PROTOCOL_PREFIX));
    let [token] = tokens.as_slice() else {
        return if tokens.is_empty() { Ok(None) } else { Err(Status::unauthorized()) };
    };
    let token = BASE64_URL_SAFE_NO_PAD.decode(&token[TOKEN_PROTOCOL_PREFIX.len()..]).ok();
    let token = token.and_then(|bytes| String::from_utf8(bytes).ok());
    // The response echoes one subprotocol, so there must be one besides the token.
    token.filter(|_| !others.is_empty()).map(|token| Some(token.into())).ok_or_else(Status::unauthorized)
}

/// Removes the token from the WebSocket subprotocols so that backends never see it.
pub(crate) fn strip_token_protocol(headers: &mut HeaderMap) {
    if !protocols(headers).any(|protocol| protocol.starts_with(TOKEN_PROTOCOL_PREFIX)) {
        return;
    }
    let others: Vec<&str> =
        protocols(headers).filter(|protocol| !protocol.starts_with(TOKEN_PROTOCOL_PREFIX)).collect();
    if let Ok(others) = HeaderValue::try_from(others.join(", ")) {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, others);
    }
}

/// Returns the OpenID provider metadata, which points token verifiers to the keys.
pub(crate) fn openid_configuration() -> ApiResponse {
    respond::json_value(
        StatusCode::OK,
        &json!({
            "issuer": ISSUER,
            "jwks_uri": format!("{ISSUER}/openid/v1/jwks"),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
        }),
    )
}

/// Returns the JWKS response with the public keys.
pub(crate) fn key_set(key: &TokenKey) -> ApiResponse {
    let bytes = key.key_set().to_string();
    respond::typed(StatusCode::OK, "application/jwk-set+json", bytes)
}
