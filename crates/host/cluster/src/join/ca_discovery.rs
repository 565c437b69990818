//! Verifies that the server's CA certificate matches the hash in the join token. Nothing but the TLS handshake is sent
//! before that.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, Error, RootCertStore};
use sha2::{Digest, Sha256};
use tls::TrustPolicy;
use tokio_rustls::TlsConnector;

use super::join_config::{Address, JoinConfig};

/// The timeout for connecting and for the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the server's CA certificate if it matches the pinned hash.
///
/// # Errors
///
/// Fails if the server is unreachable, has a different CA, or the clocks are years apart.
pub(super) async fn fetch_ca(invitation: &JoinConfig) -> Result<CertificateDer<'static>> {
    let ca = fetch_chain(invitation).await?.into_iter().find(|ca| hash(ca) == invitation.ca_hash);
    ca.context("the server presented no certificate")
}

/// Returns whether the server is the one that issued the token, and has none of the `trusted` CAs. A rotation keeps
/// earlier CAs in the chain, so this means another cluster, or one that has lost its CA's key.
pub(super) async fn has_none_of(invitation: &JoinConfig, trusted: &[CertificateDer<'_>]) -> bool {
    !trusted.iter().any(|ca| hash(ca) == invitation.ca_hash)
        && fetch_chain(invitation).await.is_ok_and(|chain| !trusted.iter().any(|ca| chain.contains(ca)))
}

/// Returns the certificates that the server presents, if the pinned CA has signed the first.
async fn fetch_chain(invitation: &JoinConfig) -> Result<Vec<CertificateDer<'static>>> {
    let server = &invitation.server;
    let connect_error = |cause: &dyn std::fmt::Display| {
        anyhow!(
            "cannot connect to {server} ({cause}): check the address, that stead runs there with --listen \
             {}, and that no firewall blocks the port",
            server.0.authority().map_or("ADDR:PORT", |authority| authority.as_str())
        )
    };
    let route = outbound::Route::within_cluster(&server.0.to_string());
    let address = format!("{}:{}", server.0.host().unwrap_or_default(), server.host().1);
    let connecting = tokio::time::timeout(CONNECT_TIMEOUT, route.connect(&address, |_| Ok(()))).await;
    let stream =
        connecting.map_err(|_| connect_error(&"timed out"))?.map_err(|error| connect_error(&error))?;
    let provider = Arc::new(tls::ring_provider());
    let pinned = Arc::new(PinnedCa { hash: invitation.ca_hash.clone(), provider: Arc::clone(&provider) });
    let config = tls::client_builder(provider, pinned)?.with_no_client_auth();
    let name = ServerName::try_from(server.host().0.to_owned())
        .with_context(|| format!("{server} is not a valid server address"))?;
    let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream);
    let result =
        tokio::time::timeout(CONNECT_TIMEOUT, handshake).await.map_err(|_| connect_error(&"timed out"))?;
    let stream = result.map_err(|error| {
        let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
        cause
            .and_then(|cause| describe_tls_error(server, cause))
            .map_or_else(|| connect_error(&error), |cause| anyhow!(cause))
    })?;
    Ok(stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec())
}

/// Explains why the server's certificate was rejected.
fn describe_tls_error(server: &Address, error: &Error) -> Option<String> {
    let Error::InvalidCertificate(cause) = error else { return None };
    Some(match cause {
        CertificateError::UnknownIssuer => format!(
            "{server} is not the server that the token is from: copy the whole line printed by `stead node \
             token` again"
        ),
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => format!(
            "the certificate of {server} is expired or not yet valid by this host's clock: set the clock, \
             and join again"
        ),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => format!(
            "the server's certificate is not valid for {}: use the address that `stead node token` prints",
            server.host().0
        ),
        other => format!("{server} has a certificate that cannot be used: {other:?}"),
    })
}

/// Accepts any certificate signed by the CA with the pinned hash.
#[derive(Debug)]
struct PinnedCa {
    hash: String,
    provider: Arc<CryptoProvider>,
}

impl TrustPolicy for PinnedCa {
    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let is_pinned = |certificate: &&CertificateDer<'_>| hash(certificate) == self.hash;
        let ca = intermediates.iter().find(is_pinned).ok_or(CertificateError::UnknownIssuer)?;
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone().into_owned())?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&self.provider));
        let verifier = verifier.build().map_err(|error| Error::General(error.to_string()))?;
        verifier.verify_server_cert(end_entity, intermediates, server_name, &[], now)?;
        Ok(())
    }
}

fn hash(certificate: &[u8]) -> String {
    hex::encode(Sha256::digest(certificate))
}

#[cfg(test)]
pub(super) fn hash_of_pem(pem: &str) -> String {
    use rustls::pki_types::pem::PemObject;
    hash(&CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate"))
}
