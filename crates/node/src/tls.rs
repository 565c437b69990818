//! TLS connections to pods, without certificate verification. A probe checks availability and not identity, and the API
//! proxy connects to an IP that no certificate names (`pkg/probe/http` and `CreateProxyTransport` set
//! `InsecureSkipVerify`).

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

static CONFIG: LazyLock<Result<Arc<ClientConfig>, String>> = LazyLock::new(|| {
    let provider = Arc::new(tls::provider());
    let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(SkipServerVerification(provider)))
        .with_no_client_auth();
    Ok(Arc::new(config))
});

/// Starts TLS on a connection.
///
/// # Errors
///
/// Fails if the handshake fails.
pub async fn connect(stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    let peer = stream.peer_addr()?.ip();
    connect_over(stream, peer).await
}

/// Like [`connect`], over any stream to `peer`.
///
/// # Errors
/// When the handshake fails.
pub async fn connect_over<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    peer: IpAddr,
) -> io::Result<TlsStream<S>> {
    let config = CONFIG.as_ref().map_err(|error| io::Error::other(error.as_str()))?;
    let name = ServerName::from(peer);
    TlsConnector::from(Arc::clone(config)).connect(name, stream).await
}

/// Accepts any certificate, but still verifies the handshake signatures.
#[derive(Debug)]
struct SkipServerVerification(Arc<CryptoProvider>);

impl ServerCertVerifier for SkipServerVerification {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
