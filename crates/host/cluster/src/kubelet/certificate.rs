//! The serving certificate of the kubelet port. It is issued when a client connects and exists only in memory, so a
//! node that is not scraped does no work for it.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use apiserver::KUBELET_CERTIFICATE_LIFETIME;
use apiserver::kubelet::tls_config;
use apiserver::pki::Pki;
use backoff::Backoff;
use jiff::Timestamp;
use node::Node;
use rustls::ServerConfig;

use super::metrics::SERVING_RENEWAL_ERRORS;
use crate::join::certificate::obtain_serving;
use crate::join::membership::read_ca_bundle;

/// The age at which a certificate is replaced.
const RENEWAL_AGE: Duration = Duration::from_secs(KUBELET_CERTIFICATE_LIFETIME.as_secs() / 2);
/// The time that a client waits for a certificate: half of Prometheus' default scrape timeout.
const ISSUE_TIMEOUT: Duration = Duration::from_secs(5);
/// Each failed attempt can leave a CSR behind.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_mins(10));

/// The source of a node's serving certificate.
#[derive(Clone)]
pub enum Issuer {
    /// A server has the CA's key.
    Local(Arc<Pki>),
    /// A worker submits a CSR.
    Api {
        /// The node's kubeconfig, which has the current CAs.
        kubeconfig: PathBuf,
    },
}

impl Issuer {
    /// Returns the trusted CAs in PEM, or none if they cannot be read.
    pub(super) fn ca_bundle(&self) -> String {
        match self {
            Self::Local(pki) => pki.ca_pem(),
            Self::Api { kubeconfig } => read_ca_bundle(kubeconfig).unwrap_or_default(),
        }
    }

    /// Returns a certificate chain and its key.
    async fn issue(&self, node: &Node, address: IpAddr) -> Result<(String, String)> {
        if let Self::Local(pki) = self {
            return Ok(pki.issue_serving(&[node.name().to_owned(), address.to_string()].into())?);
        }
        let issued =
            tokio::time::timeout(ISSUE_TIMEOUT, obtain_serving(node.client(), node.name(), address)).await;
        let issued = issued.ok().context("the server is unreachable")??;
        Ok((issued.certificate, issued.key))
    }
}

/// The certificate in use, and the state of its renewal.
pub(super) struct ServingCertificate {
    current: Option<Issued>,
    backoff: Backoff,
}

struct Issued {
    config: Arc<ServerConfig>,
    /// The address and the CAs. A change to either requires a new certificate.
    inputs: (IpAddr, String),
    issued_at: Timestamp,
    renewal_age: Duration,
}

impl Default for ServingCertificate {
    fn default() -> Self {
        Self { current: None, backoff: BACKOFF }
    }
}

impl ServingCertificate {
    /// Returns the TLS configuration for a new connection.
    pub(super) async fn get(
        &mut self,
        issuer: &Issuer,
        node: &Node,
        address: IpAddr,
    ) -> Result<Arc<ServerConfig>> {
        let ca_bundle = issuer.ca_bundle();
        anyhow::ensure!(!ca_bundle.is_empty(), "cannot read the CA from the node's kubeconfig");
        self.renew_if_needed((address, ca_bundle), Timestamp::now, issuer.issue(node, address)).await
    }

    /// If `issue` fails, uses a self-signed certificate until the next attempt, as the kubelet does by default.
    async fn renew_if_needed(
        &mut self,
        inputs: (IpAddr, String),
        now: impl Fn() -> Timestamp,
        issue: impl Future<Output = Result<(String, String)>>,
    ) -> Result<Arc<ServerConfig>> {
        // The age is negative after a clock step.
        if let Some(current) = self.current.as_ref().filter(|current| current.inputs == inputs)
            && Duration::try_from(now().duration_since(current.issued_at))
                .is_ok_and(|age| age < current.renewal_age)
        {
            return Ok(Arc::clone(&current.config));
        }
        let ((chain, key), renewal_age) = match issue.await {
            Ok(issued) => {
                self.backoff.reset();
                (issued, RENEWAL_AGE)
            }
            Err(error) => {
                tracing::warn!("the kubelet port uses a self-signed certificate for now: {error:#}");
                SERVING_RENEWAL_ERRORS.inc();
                let own = rcgen::generate_simple_self_signed([inputs.0.to_string()])?;
                ((own.cert.pem(), own.signing_key.serialize_pem()), self.backoff.next_delay())
            }
        };
        let config = tls_config(&inputs.1, &chain, &key)?;
        self.current = Some(Issued { config: Arc::clone(&config), inputs, issued_at: now(), renewal_age });
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn certificate_is_requested_again_only_when_it_is_old_or_outdated() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::load_or_create(dir.path(), &[]).unwrap();
        let mut certificate = ServingCertificate::default();
        for (case, second, host, is_granted, expected) in [
            ("first connection", 0, 1, true, true),
            ("fresh", 1799, 1, true, false),
            ("old", 1800, 1, true, true),
            ("clock step", 100, 1, true, true),
            ("new address, denied", 100, 2, false, true),
            ("backoff", 101, 2, true, false),
            ("retry", 110, 2, true, true),
        ] {
            let address = IpAddr::from([192, 0, 2, host]);
            let mut is_requested = false;
            let issue = async {
                is_requested = true;
                anyhow::ensure!(is_granted, "denied");
                Ok(pki.issue_serving(&[address.to_string()].into())?)
            };
            let now = || Timestamp::from_second(second).unwrap();
            certificate.renew_if_needed((address, pki.ca_pem()), now, issue).await.unwrap();
            assert_eq!(is_requested, expected, "{case}");
        }
    }
}
