//! Collects the inputs of `NodeStageVolume` and `NodePublishVolume` from the API, and makes the calls.

use std::sync::Arc;
use std::time::Duration;

use csi::proto::{Capability, Map, NodePublishVolumeRequest, NodeStageVolumeRequest};
use csi::{LockedVolume, Record};
use http::Method;
use informers::send_json;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, SecretReference};
use k8s_openapi::api::storage::v1::{CSIDriverSpec, TokenRequest};
use plan_core::{EventType, Key};
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::drivers::Driver;
use super::state::driver_error;
use super::{Source, api_message, attachment};
use crate::host::Host;
use crate::tokens::token_spec;

/// The interval of `requiresRepublish` (the kubelet's `syncFrequency`).
const REPUBLISH_INTERVAL: Duration = Duration::from_mins(1);
const TOKENS_KEY: &str = "csi.storage.k8s.io/serviceAccount.tokens";

/// Returns the spec of the volume's CSIDriver, which is optional.
pub(super) fn driver_spec(host: &Host, source: &Source) -> CSIDriverSpec {
    let world = host.informers.world();
    world.csi_drivers.get("", &source.volume.driver).map(|driver| driver.spec.clone()).unwrap_or_default()
}

/// Stages and publishes a volume. Fails without waiting if its driver or attachment is missing.
pub(super) async fn publish(host: &Host, source: &Source) -> Result<Record, String> {
    let describe = driver_error(&source.volume.driver);
    let (driver, spec) = (host.csi.drivers.get(&source.volume.driver)?, driver_spec(host, source));
    source.check_lifecycle_mode(&spec)?;
    let mut volume = host.csi.publisher.lock(&source.volume, &driver.client).await.map_err(describe)?;
    if !source.is_inline() && spec.attach_required != Some(false) {
        attachment::mark_in_use(host, &mut volume).await?;
    }
    let request = publish_request(host, source, &volume).await?;
    if !request.staging_target_path.is_empty() {
        let stage = NodeStageVolumeRequest {
            volume_id: request.volume_id.clone(),
            publish_context: request.publish_context.clone(),
            staging_target_path: request.staging_target_path.clone(),
            volume_capability: request.volume_capability.clone(),
            secrets: secret(host, source, source.csi.node_stage_secret_ref.as_ref()).await?,
            volume_context: source.csi.volume_attributes.clone().unwrap_or_default(),
        };
        volume.stage(stage).await.map_err(describe)?;
    }
    volume.publish(request).await.map_err(describe)?;
    Ok(volume.record().clone())
}

async fn publish_request(
    host: &Host,
    source: &Source,
    volume: &LockedVolume<'_>,
) -> Result<NodePublishVolumeRequest, String> {
    let (spec, record) = (driver_spec(host, source), volume.record());
    let capabilities = record.client.capabilities().await.map_err(driver_error(&source.volume.driver))?;
    let is_staged = !source.is_inline() && capabilities.contains(&Capability::StageUnstageVolume);
    let mut request = NodePublishVolumeRequest {
        volume_id: source.volume.handle.clone(),
        publish_context: attachment::publish_context(host, record).await?,
        staging_target_path: if is_staged { source.volume.staging_path() } else { String::new() },
        target_path: source.volume.target_path(),
        volume_capability: Some(source.capability(&capabilities)),
        readonly: source.read_only,
        secrets: secret(host, source, source.csi.node_publish_secret_ref.as_ref()).await?,
        volume_context: source.volume_context(&spec),
    };
    if let (Some(pod), Some(requests @ [_, ..])) = (&source.pod, spec.token_requests.as_deref()) {
        let in_secrets = spec.service_account_token_in_secrets == Some(true);
        let map = if in_secrets { &mut request.secrets } else { &mut request.volume_context };
        map.insert(TOKENS_KEY.to_owned(), tokens(host, pod, requests).await?);
    }
    Ok(request)
}

/// Reads a Secret from the API. A worker's cache has only those that pods refer to directly.
pub(super) async fn secret(
    host: &Host,
    source: &Source,
    reference: Option<&SecretReference>,
) -> Result<Map, String> {
    let Some(SecretReference { name: Some(name), namespace: Some(namespace) }) = reference else {
        return Ok(Map::new());
    };
    let describe = |error: String| {
        secret_error(&source.volume.driver, source.claim.as_ref(), &Key::new(namespace, name), &error)
    };
    // The name of an inline volume's Secret must not alter the request's path.
    if apimachinery::names::dns1123_subdomain(name).is_err() {
        return Err(describe("the name is invalid".to_owned()));
    }
    let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
    let secret = send_json(&host.client, Method::GET, &path, &Value::Null)
        .await
        .map_err(api_message)
        .map_err(describe)?;
    let entries = secret["data"].as_object().into_iter().flatten().map(|(key, value)| {
        let ByteString(bytes) = serde_json::from_value(value.clone()).unwrap_or_default();
        let text = String::from_utf8(bytes)
            .map_err(|_| describe(format!("key {key} is not UTF-8, which CSI requires")))?;
        Ok((key.clone(), text))
    });
    entries.collect()
}

/// Returns the pod's tokens as a JSON object, by audience.
async fn tokens(host: &Host, pod: &Pod, requests: &[TokenRequest]) -> Result<String, String> {
    let mut tokens = json!({});
    for request in requests {
        let spec = token_spec(Some(&request.audience), request.expiration_seconds);
        let (token, expires) = host.csi.tokens.get(&host.client, pod, &spec).await?;
        tokens[&request.audience] =
            json!({"token": token, "expirationTimestamp": apimachinery::time::format_seconds(expires)});
    }
    Ok(tokens.to_string())
}

/// Implements `requiresRepublish`: periodically, and whenever the driver's registration is newer than `published_by`.
pub(super) async fn republish(
    host: &Host,
    source: &Source,
    mut published_by: Option<Arc<Driver>>,
    cancel: &CancellationToken,
) {
    let (mut changed, mut due) = (host.csi.changed.subscribe(), Instant::now() + REPUBLISH_INTERVAL);
    loop {
        let is_required = driver_spec(host, source).requires_republish == Some(true);
        let driver = host.csi.drivers.get(&source.volume.driver).ok().filter(|_| is_required);
        if let Some(driver) = &driver
            && (due <= Instant::now() || published_by.as_ref().is_none_or(|old| !Arc::ptr_eq(old, driver)))
        {
            if let (Err(error), Some(pod)) = (republish_once(host, source, driver).await, &source.pod) {
                let message =
                    format!("MountVolume.SetUp failed for volume {:?}: {error}", source.volume.name);
                host.event(pod, EventType::Warning, "FailedMount", &message);
            }
            (published_by, due) = (Some(Arc::clone(driver)), Instant::now() + REPUBLISH_INTERVAL);
        }
        // A call is never cancelled, because it could then take effect after NodeUnpublishVolume.
        tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            _ = changed.changed() => {}
            () = tokio::time::sleep_until(due), if driver.is_some() => {}
        }
    }
}

async fn republish_once(host: &Host, source: &Source, driver: &Driver) -> Result<(), String> {
    let describe = driver_error(&source.volume.driver);
    let mut volume = host.csi.publisher.lock(&source.volume, &driver.client).await.map_err(describe)?;
    if !volume.record().may_be_published {
        return Ok(());
    }
    let request = publish_request(host, source, &volume).await?;
    volume.publish(request).await.map_err(describe)
}

/// Describes an unreadable Secret to the users of a PVC. The details of another namespace's go only to the log.
fn secret_error(driver: &str, claim: Option<&Key>, secret: &Key, error: &str) -> String {
    let details =
        format!("cannot read secret {}/{} for CSI driver {driver}: {error}", secret.namespace, secret.name);
    if claim.is_none_or(|claim| claim.namespace == secret.namespace) {
        return details;
    }
    tracing::warn!("{details}");
    format!(
        "cannot read a Secret of another namespace for CSI driver {driver}: see the PersistentVolume and the node's log"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_named_only_in_its_own_namespace() {
        for namespace in ["shop", "private"] {
            let (claim, secret) = (Key::new(namespace, "data"), Key::new("private", "login"));
            let text = secret_error("x", Some(&claim), &secret, "secrets \"login\" not found");
            assert_eq!(
                [text.contains("private"), text.contains("login")],
                [namespace == "private"; 2],
                "{text}"
            );
        }
    }
}
