//! Sends one message to a receiver. Errors are shown to users who cannot read its Secret, so they quote neither the URL
//! nor a response.

mod addresses;
mod email;
mod https;
mod request;
mod response;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::time::Duration;

use apimachinery::annotations::SUSPENDED_BY_RESTORE;
use http::Method;
use k8s_openapi::ByteString;
use plan_core::objects::{namespace, uid};
use plan_core::recovery::{CONFIRM_REPLACEMENT, Purpose};
use planner::alert::{Alert, AlertReceiver, CA_KEY, ReceiverFormat, URL_KEY};
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use serde_json::Value;
use storage_plan::backup::SYSTEM_NAMESPACE;
use url::Url;

use crate::context::Context;
use crate::message::Message;
use crate::tracker::{MAX_RECEIVERS, is_within_limit};
pub(crate) use email::Refusals;

/// The timeout of one attempt.
const TIMEOUT: Duration = Duration::from_secs(15);
const INVALID_CA: &str = "the CA certificate is not valid PEM";

/// An attempt that delivered nothing.
#[derive(Debug, PartialEq)]
pub(crate) struct Failure {
    pub(crate) message: String,
    /// The pause that the receiver has requested, or zero.
    pub(crate) retry_after: Duration,
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, retry_after: Duration::ZERO }
    }
}

/// A receiver with the contents of its Secret.
struct Destination<'a> {
    cx: &'a Context,
    receiver: &'a AlertReceiver,
    url: Url,
    /// Additional CA certificates, as PEM.
    ca: Vec<u8>,
}

/// Sends `alerts`: any number to Alertmanager or a heartbeat URL, and exactly one to other receivers. Returns the
/// recipients that an email did not reach. To retry only those, pass them as `earlier`.
pub(crate) async fn send(
    cx: &Context,
    receiver: &AlertReceiver,
    alerts: &[Alert],
    earlier: Option<&Refusals>,
) -> Result<Refusals, Failure> {
    if !is_within_limit(&cx.informers.world(), receiver) {
        return Err(format!("the namespace has more than {MAX_RECEIVERS} receivers: remove one").into());
    }
    let is_rehearsal = Purpose::of(&cx.informers.world()) == Purpose::Rehearsal;
    if is_rehearsal || plan_core::objects::annotation(&receiver.metadata, SUSPENDED_BY_RESTORE).is_some() {
        return Err(format!(
            "it is suspended since a recovery: if the original is gone, run `{CONFIRM_REPLACEMENT}`"
        )
        .into());
    }
    if receiver.spec.format == ReceiverFormat::Heartbeat && cx.tracker.lock().is_stale(cx.now()) {
        return Err("alerts are not being evaluated: check the leader's log".to_owned().into());
    }
    let attempt = async {
        let destination = Destination::read(cx, receiver).await?;
        let messages: Vec<Message> = alerts.iter().map(|alert| destination.message(alert.clone())).collect();
        match (receiver.spec.format, messages.first()) {
            (ReceiverFormat::Email, Some(message)) => Ok(email::send(&destination, message, earlier).await?),
            _ => https::send(&destination, &messages).await.map(|()| Refusals::default()),
        }
    };
    let result = tokio::time::timeout(TIMEOUT, attempt).await;
    result.unwrap_or_else(|_| Err(format!("timed out after {} s", TIMEOUT.as_secs()).into()))
}

impl<'a> Destination<'a> {
    /// Reads the Secret from the API, because a new one may not be cached yet.
    async fn read(cx: &'a Context, receiver: &'a AlertReceiver) -> Result<Self, String> {
        let name = &receiver.spec.secret_name;
        let path = format!("/api/v1/namespaces/{}/secrets/{name}", namespace(&receiver.metadata));
        let secret =
            informers::send_json(&cx.client, Method::GET, &path, &Value::Null).await.map_err(|error| {
                match error {
                    kube::Error::Api(status) if status.code == 404 => format!("secret/{name} does not exist"),
                    error => format!("cannot read secret/{name}: {error}"),
                }
            })?;
        let value = |key: &str| Some(ByteString::deserialize(secret["data"].get(key)?).ok()?.0);
        let url = value(URL_KEY).ok_or_else(|| format!("secret/{name} has no key {URL_KEY}"))?;
        let url = Url::parse(&String::from_utf8_lossy(&url))
            .map_err(|error| format!("the URL is not valid: {error}"))?;
        let format = receiver.spec.format;
        let scheme = if format == ReceiverFormat::Email { "smtp" } else { "http" };
        if !matches!(url.scheme().strip_prefix(scheme), Some("" | "s")) || !url.has_host() {
            return Err(format!(
                "the format {} needs a URL that starts with {scheme}:// or {scheme}s://",
                format.as_str()
            ));
        }
        Ok(Self { cx, receiver, url, ca: value(CA_KEY).unwrap_or_default() })
    }

    /// Returns whether the receiver belongs to an administrator of the cluster.
    fn is_cluster_wide(&self) -> bool {
        namespace(&self.receiver.metadata) == SYSTEM_NAMESPACE
    }

    fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default().trim_matches(['[', ']'])
    }

    fn message(&self, mut alert: Alert) -> Message {
        let config = &self.cx.config;
        // A namespace's users have a kubeconfig instead of the data directory.
        if self.is_cluster_wide() {
            let spec = &mut alert.spec;
            let description = (config.add_flags)(&spec.description);
            let mut lines = spec.description.lines().zip(description.lines());
            let command = lines.find_map(|(old, new)| new.strip_prefix(old.strip_suffix(&spec.command)?));
            if let Some(command) = command.filter(|_| !spec.command.is_empty()) {
                spec.command = command.to_owned();
            }
            spec.description = description;
        }
        let system = self.cx.informers.world().namespaces.get("", SYSTEM_NAMESPACE).cloned();
        let cluster = system.map(|system| format!("{:.8}", uid(&system.metadata))).unwrap_or_default();
        Message { alert, cluster, host: config.host.clone() }
    }
}

/// Returns the host's CA certificates and those in `pem`.
fn ca_bundle(pem: &[u8]) -> Result<tls::CaBundle, String> {
    let mut bundle = outbound::system_ca_bundle();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        bundle.add(certificate.map_err(|_| INVALID_CA)?).map_err(|_| INVALID_CA)?;
    }
    Ok(bundle)
}

/// Describes a failed connection.
fn connection_error(error: &(dyn Error + 'static)) -> String {
    let cause = match outbound::tls_error(error) {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => format!(
            "the certificate is not trusted: specify it or its CA with --ca-file, or as {CA_KEY} in the Secret"
        ),
        // rustls would quote the host.
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })) => {
            "the certificate is not valid for the URL's host: use one of its subject alternative names"
                .to_owned()
        }
        _ => outbound::root_cause(error),
    };
    format!("the connection failed: {}", cause.split('"').next().unwrap_or_default().trim_end())
}
