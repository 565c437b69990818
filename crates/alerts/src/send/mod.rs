//! Sends one message to a receiver. Errors are shown to users who cannot read its Secret, so they quote neither the URL
//! nor a response.

mod addresses;
mod email;
mod https;

use std::time::Duration;

use http::Method;
use k8s_openapi::ByteString;
use planner::alert::{Alert, AlertReceiver, CA_KEY, ReceiverFormat, URL_KEY};
use planner::backup::SYSTEM_NAMESPACE;
use planner::objects::{namespace, uid};
use serde::Deserialize;
use serde_json::Value;
use url::Url;

use crate::context::{Context, lock};
use crate::message::Message;
use crate::tracker::{MAX_RECEIVERS, is_within_limit};

/// The timeout of one attempt.
const TIMEOUT: Duration = Duration::from_secs(15);
const INVALID_CA: &str = "the CA certificate is not valid PEM";

/// A receiver with the contents of its Secret.
struct Destination<'a> {
    cx: &'a Context,
    receiver: &'a AlertReceiver,
    url: Url,
    /// Additional CA certificates, as PEM.
    ca: Vec<u8>,
}

/// Sends `alerts`: any number to Alertmanager or a heartbeat URL, and exactly one to other receivers.
pub(crate) async fn send(cx: &Context, receiver: &AlertReceiver, alerts: &[Alert]) -> Result<(), String> {
    if !is_within_limit(&cx.informers.world(), receiver) {
        return Err(format!("the namespace has more than {MAX_RECEIVERS} receivers: remove one"));
    }
    if receiver.spec.format == ReceiverFormat::Heartbeat && lock(&cx.tracker).is_stale(cx.now()) {
        return Err("alerts are not being evaluated: check the leader's log".to_owned());
    }
    let attempt = async {
        let destination = Destination::read(cx, receiver).await?;
        let messages: Vec<Message> = alerts.iter().map(|alert| destination.message(alert.clone())).collect();
        match (receiver.spec.format, messages.first()) {
            (ReceiverFormat::Email, Some(message)) => email::send(&destination, message).await,
            _ => https::send(&destination, &messages).await,
        }
    };
    let result = tokio::time::timeout(TIMEOUT, attempt).await;
    result.unwrap_or_else(|_| Err(format!("timed out after {} s", TIMEOUT.as_secs())))
}

impl<'a> Destination<'a> {
    /// Reads the Secret from the API, because a new one may not be cached yet.
    async fn read(cx: &'a Context, receiver: &'a AlertReceiver) -> Result<Self, String> {
        let name = &receiver.spec.secret_name;
        let path = format!("/api/v1/namespaces/{}/secrets/{name}", namespace(&receiver.metadata));
        let secret = client::send_json(&cx.client, Method::GET, &path, &Value::Null).await.map_err(
            |error| match error {
                kube::Error::Api(status) if status.code == 404 => format!("secret/{name} does not exist"),
                error => format!("cannot read secret/{name}: {error}"),
            },
        )?;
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

/// Describes a failed connection.
fn connection_error(error: &dyn std::error::Error) -> String {
    let cause = proxy::root_cause(error);
    // rustls quotes the names of a certificate that does not match.
    let cause = cause.split('"').next().unwrap_or_default().trim_end();
    format!("the connection failed: {cause}")
}
