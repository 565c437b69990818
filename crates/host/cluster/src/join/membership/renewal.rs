//! Replaces a node's certificate before it expires and during a rotation, and reports it on the Node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use apiserver::pki::{CertificateInfo, Pki, has_same_key, has_signed};
use http::Method;
use informers::Informers;
use jiff::{SignedDuration, Timestamp};
use node_plan::service_proxy::SETTINGS_NAMESPACE;
use plan_core::Object;
use plan_core::nodes::CLOCK_SKEW;
use plan_core::objects::annotation;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::json;
use stead_console::format_error;
use tokio::sync::Notify;

use super::{Membership, client_certificate, read, read_ca_bundle};
use crate::certificates::{COMPLETED_ROTATION, NODE_CERTIFICATE, REQUESTED_ROTATION, confirmation};
use crate::join::certificate::{self, Certificate};
use crate::kubelet::metrics::CLIENT_RENEWAL_ERRORS;

/// A certificate is renewed when less than this remains: four months of its one-year lifetime.
const RENEWAL_PERIOD: SignedDuration = SignedDuration::from_hours(120 * 24);
/// The interval between checks for a due renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum time between two renewals that no rotation has requested.
const RETRY_INTERVAL: Duration = Duration::from_secs(40);

impl Membership {
    /// Provides the node's informers, from which [`Membership::renew`] learns of rotations.
    pub fn set_informers(&self, informers: &Arc<Informers>) {
        let _ = self.informers.set(Arc::clone(informers));
    }

    /// Describes the node's current certificate.
    pub fn certificate(&self) -> Result<CertificateInfo> {
        CertificateInfo::parse(&client_certificate(&read(&self.path)?).certificate)
            .with_context(|| format!("{} has no valid client certificate", self.path.display()))
    }

    /// Returns the CA certificates that the node trusts, in PEM.
    pub fn ca_bundle(&self) -> Result<String> {
        read_ca_bundle(&self.path)
    }

    /// Renews the certificate whenever that is due or requested. Never returns.
    pub async fn renew(&self) {
        let namespace_changed = Arc::new(Notify::new());
        let mut skew = self.skew.subscribe();
        if let Some(informers) = self.informers.get() {
            let notifier = Arc::clone(&namespace_changed);
            informers.on_change(move |_, change| {
                if let Some(Object::Namespace(_)) = change.new {
                    notifier.notify_one();
                }
            });
        }
        let mut handled = self.node_annotation(COMPLETED_ROTATION);
        let mut not_before = Instant::now();
        loop {
            if let Err(error) = self.renew_if_needed(&mut handled, &mut not_before).await {
                CLIENT_RENEWAL_ERRORS.inc();
                tracing::warn!(
                    "cannot renew the certificate of node {}: {}",
                    self.node,
                    format_error(&error)
                );
            }
            if let Err(error) = self.report(handled.as_deref()).await {
                tracing::debug!("cannot annotate node {}: {error:#}", self.node);
            }
            tokio::select! {
                () = namespace_changed.notified() => {}
                _ = skew.changed() => {}
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// `handled` is the last rotation request after which the certificate was replaced.
    async fn renew_if_needed(&self, handled: &mut Option<String>, not_before: &mut Instant) -> Result<()> {
        let current = self.certificate()?;
        let request = self.rotation_request();
        let is_requested =
            request.is_some() && request != handled.as_deref().map(|handled| confirmation(handled, &current));
        let is_due = current.expires.duration_since(Timestamp::now()) < RENEWAL_PERIOD;
        if is_requested || is_due && Instant::now() >= *not_before {
            *not_before = Instant::now() + RETRY_INTERVAL;
            self.renew_now().await?;
            *handled = request;
        }
        Ok(())
    }

    async fn report(&self, handled: Option<&str>) -> Result<()> {
        let current = self.certificate()?;
        let mut annotations = BTreeMap::from([
            (NODE_CERTIFICATE, Some(json!(current).to_string())),
            (COMPLETED_ROTATION, handled.map(|handled| confirmation(handled, &current))),
            (CLOCK_SKEW, self.skew.borrow().map(|skew| skew.to_string())),
        ]);
        annotations.retain(|key, value| self.node_annotation(key) != *value);
        if !annotations.is_empty() {
            let patch = json!({"metadata": {"annotations": annotations}});
            informers::send_json(
                &self.client,
                Method::PATCH,
                &format!("/api/v1/nodes/{}", self.node),
                &patch,
            )
            .await?;
        }
        Ok(())
    }

    fn rotation_request(&self) -> Option<String> {
        let world = self.informers.get()?.world();
        annotation(&world.namespaces.get("", SETTINGS_NAMESPACE)?.metadata, REQUESTED_ROTATION)
            .map(str::to_owned)
    }

    fn node_annotation(&self, key: &str) -> Option<String> {
        let world = self.informers.get()?.world();
        annotation(&world.nodes.get("", &self.node)?.metadata, key).map(str::to_owned)
    }

    /// Obtains a new certificate and the current CA certificates, and switches to them.
    pub async fn renew_now(&self) -> Result<()> {
        let issued = certificate::obtain(&self.client, &self.node).await?;
        let published = match self.get("/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt").await {
            // It may have been deleted, and is published again within seconds.
            Err(kube::Error::Api(status)) if status.code == 404 => json!({}),
            published => published?,
        };
        let published = published["data"]["ca.crt"].as_str().unwrap_or_default();
        self.save(&issued, &trusted_bundle(self.ca_bundle()?, published, &issued.certificate))
    }

    /// Replaces the certificate of a server's node if it has expired, after a long downtime or a clock step.
    pub fn reissue_if_expired(&self, pki: &Pki) -> Result<()> {
        if self.certificate()?.expires > Timestamp::now() {
            return Ok(());
        }
        let (certificate, key) = pki.reissue_node(&client_certificate(&read(&self.path)?).certificate)?;
        self.save(&Certificate { certificate, key }, &pki.ca_pem())
    }
}

/// Returns the CAs to trust from now on. Permission to edit a ConfigMap must not be enough to add one, so a published
/// CA counts only if its key is `known` or has signed the `issued` certificate.
fn trusted_bundle(known: String, published: &str, issued: &str) -> String {
    let published = CertificateDer::pem_slice_iter(published.as_bytes())
        .map_while(Result::ok)
        .map(|der| tls::to_pem("CERTIFICATE", &der));
    let trusted: Vec<String> =
        published.filter(|ca| has_same_key(ca, &known) || has_signed(ca, issued)).collect();
    if trusted.iter().any(|ca| has_signed(ca, issued)) { trusted.concat() } else { known }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_ca_is_trusted_only_if_it_is_known_or_the_issuer() {
        let [(old, _), (new, issued), (forged, _)] = [(); 3].map(|()| {
            let dir = tempfile::tempdir().unwrap();
            let ca = Pki::load_or_create(dir.path(), &[]).unwrap().ca_pem();
            (ca, std::fs::read_to_string(dir.path().join("admin.crt")).unwrap())
        });
        let trusted = |published: &str| trusted_bundle(old.clone(), published, &issued);
        assert_eq!(trusted(&format!("{new}{forged}{old}")), format!("{new}{old}"));
        assert_eq!(trusted(&new), new);
        assert_eq!([trusted(&forged), trusted("")], [&*old; 2]);
    }
}
