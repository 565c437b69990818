//! Requests, caches and refreshes the service account tokens of pods (upstream: `pkg/kubelet/token/token_manager.go`).

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use http::Method;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;

use crate::clock::now;
use crate::error::VolumeNotReady;

/// The age at which a token is refreshed regardless of its lifetime.
const MAX_AGE: SignedDuration = SignedDuration::from_hours(24);
/// The percentage of its lifetime that remains when a token is refreshed.
const REFRESH_REMAINING_PERCENT: i64 = 20;
/// The delay before retrying a failed refresh. The old token stays in use meanwhile.
const RETRY_INTERVAL: SignedDuration = SignedDuration::from_secs(10);

/// A token's audience (empty for the API server) and lifetime in seconds.
pub(crate) type TokenSpec = (String, i64);

/// The tokens of one pod, by audience and lifetime.
pub(crate) type PodTokens = BTreeMap<TokenSpec, String>;

#[derive(Clone)]
struct CachedToken {
    token: String,
    expires: Timestamp,
    refresh_at: Timestamp,
}

/// The cached tokens of all pods on this node, by pod UID.
#[derive(Default)]
pub(crate) struct Tokens(Mutex<HashMap<String, BTreeMap<TokenSpec, CachedToken>>>);

impl Tokens {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, BTreeMap<TokenSpec, CachedToken>>> {
        self.0.lock()
    }

    /// Returns all tokens that the pod's volumes need, requesting those that are missing or due for refresh.
    pub(crate) async fn for_pod(&self, client: &Client, pod: &Pod) -> Result<PodTokens, VolumeNotReady> {
        let mut tokens = PodTokens::new();
        for (volume, spec) in requested_tokens(pod) {
            let (token, _) =
                self.get(client, pod, &spec).await.map_err(|reason| VolumeNotReady { volume, reason })?;
            tokens.insert(spec, token);
        }
        Ok(tokens)
    }

    /// Returns one token and its expiry, requesting it if it is missing or due for refresh.
    pub(crate) async fn get(
        &self,
        client: &Client,
        pod: &Pod,
        spec: &TokenSpec,
    ) -> Result<(String, Timestamp), String> {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let existing = self.lock().get(&uid).and_then(|cached| cached.get(spec)).cloned();
        let cached = match existing {
            Some(cached) if now() < cached.refresh_at => cached,
            existing => match request(client, pod, spec).await {
                Ok(cached) => {
                    self.lock().entry(uid).or_default().insert(spec.clone(), cached.clone());
                    cached
                }
                Err(error) => {
                    self.postpone(&uid, spec);
                    existing.filter(|old| now() < old.expires).ok_or_else(|| fetch_error(&error))?
                }
            },
        };
        Ok((cached.token, cached.expires))
    }

    fn postpone(&self, uid: &str, spec: &TokenSpec) {
        if let Some(cached) = self.lock().get_mut(uid).and_then(|tokens| tokens.get_mut(spec)) {
            cached.refresh_at = now() + RETRY_INTERVAL;
        }
    }

    /// Makes all tokens of the pod due for renewal.
    pub(crate) fn renew_now(&self, uid: &str) {
        for cached in self.lock().get_mut(uid).into_iter().flat_map(BTreeMap::values_mut) {
            cached.refresh_at = now();
        }
    }

    /// Returns the time until the pod's next token refresh; zero if it is due.
    pub(crate) fn due_in(&self, uid: &str) -> Option<Duration> {
        let cache = self.lock();
        let first = cache.get(uid)?.values().map(|cached| cached.refresh_at).min()?;
        Some(Duration::try_from(first.duration_since(now())).unwrap_or_default())
    }

    /// Drops the tokens of a removed pod.
    pub(crate) fn remove_pod(&self, uid: &str) {
        self.lock().remove(uid);
    }
}

fn fetch_error(error: &kube::Error) -> String {
    let reason = match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    };
    format!("failed to fetch token: {reason}")
}

/// Returns the tokens that the pod's volumes request, each with the volume's name.
fn requested_tokens(pod: &Pod) -> impl Iterator<Item = (String, TokenSpec)> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.flat_map(|volume| {
        let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        let tokens = sources.filter_map(|source| source.service_account_token.as_ref());
        tokens.map(move |token| {
            (volume.name.clone(), token_spec(token.audience.as_deref(), token.expiration_seconds))
        })
    })
}

/// Returns a projection's audience and lifetime, with defaults applied.
pub(crate) fn token_spec(audience: Option<&str>, seconds: Option<i64>) -> TokenSpec {
    (audience.unwrap_or_default().to_owned(), seconds.unwrap_or(3600))
}

async fn request(
    client: &Client,
    pod: &Pod,
    (audience, seconds): &TokenSpec,
) -> Result<CachedToken, kube::Error> {
    let meta = &pod.metadata;
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    let account =
        pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref()).unwrap_or("default");
    let audiences: Vec<&str> = Some(audience.as_str()).filter(|a| !a.is_empty()).into_iter().collect();
    let body = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {
        "audiences": audiences, "expirationSeconds": seconds,
        "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": meta.name, "uid": meta.uid},
    }});
    let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
    let response = informers::send_json(client, Method::POST, &path, &body).await?;
    let status_field = |field: &str| response["status"][field].as_str().unwrap_or_default().to_owned();
    let issued_at = now();
    let fallback = issued_at + SignedDuration::from_secs(*seconds);
    let expires = status_field("expirationTimestamp").parse().unwrap_or(fallback);
    let refresh_at = refresh_at(issued_at, expires);
    Ok(CachedToken { token: status_field("token"), expires, refresh_at })
}

/// Returns the refresh time of a token issued at `issued_at` that is valid until `expires`.
fn refresh_at(issued_at: Timestamp, expires: Timestamp) -> Timestamp {
    let lifetime = expires.duration_since(issued_at).as_secs();
    let margin = SignedDuration::from_secs(lifetime.saturating_mul(REFRESH_REMAINING_PERCENT) / 100);
    (expires - margin).min(issued_at + MAX_AGE).max(issued_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_replaced_at_four_fifths_of_their_life_and_after_a_day_at_the_latest() {
        let issued_at: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let check = |seconds: i64, expect: i64| {
            let at = refresh_at(issued_at, issued_at + SignedDuration::from_secs(seconds));
            assert_eq!(at.duration_since(issued_at).as_secs(), expect, "{seconds}");
        };
        check(3600, 2880);
        check(600, 480);
        check(7 * 24 * 3600, 24 * 3600);
        check(-5, 0);
    }
}
