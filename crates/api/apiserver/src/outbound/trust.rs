//! Server certificate verification for outbound calls.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

use jiff::Timestamp;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{CertificateError, ClientConfig, Error};
use tls::{CaBundle, TrustPolicy};

/// The system trust store, loaded on first use by a configuration without a `caBundle`.
static SYSTEM_ROOTS: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(|| {
    let from_env = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let mut files = from_env.into_iter().chain(SYSTEM_BUNDLE_PATHS.map(PathBuf::from));
    let pem = files.find_map(|file| std::fs::read(file).ok()).unwrap_or_default();
    CertificateDer::pem_slice_iter(&pem).filter_map(Result::ok).collect()
});
/// The CA bundle paths of Linux distributions, in Go's search order (`crypto/x509/root_linux.go`).
const SYSTEM_BUNDLE_PATHS: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The server certificates to trust.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust<'a> {
    /// Trust the certificates in this PEM bundle and those that they signed. If it is empty, use the system trust
    /// store.
    Bundle(&'a [u8]),
    /// Accept any certificate.
    InsecureSkipVerify,
}

/// A client certificate and its key, for mutual TLS.
pub(crate) struct Identity {
    pub(crate) certificate_pem: String,
    pub(crate) key_pem: String,
}

/// Builds a TLS client configuration.
///
/// # Errors
///
/// Fails if the bundle contains no certificate or the client identity is invalid.
pub(crate) fn client(trust: Trust<'_>, identity: Option<&Identity>) -> Result<Arc<ClientConfig>, String> {
    let provider = Arc::new(tls::provider());
    let mut trusted = Vec::new();
    match trust {
        Trust::InsecureSkipVerify => {}
        Trust::Bundle([]) => trusted.clone_from(&SYSTEM_ROOTS),
        Trust::Bundle(pem) => {
            trusted.extend(CertificateDer::pem_slice_iter(pem).filter_map(Result::ok));
            if trusted.is_empty() {
                return Err(
                    "unable to load root certificates: the caBundle holds no certificate in PEM".to_owned()
                );
            }
        }
    }
    let policy: Arc<dyn TrustPolicy> = match trust {
        Trust::InsecureSkipVerify => Arc::new(tls::InsecureSkipVerify),
        Trust::Bundle(_) => Arc::new(CaBundle::new(trusted)),
    };
    let config = tls::client_builder(provider, policy).map_err(|error| error.to_string())?;
    let Some(identity) = identity else { return Ok(Arc::new(config.with_no_client_auth())) };
    let chain = CertificateDer::pem_slice_iter(identity.certificate_pem.as_bytes()).filter_map(Result::ok);
    let key =
        PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes()).map_err(|error| error.to_string())?;
    config.with_client_auth_cert(chain.collect(), key).map(Arc::new).map_err(|error| error.to_string())
}

/// Formats a TLS handshake error as Go would.
pub(super) fn go_error_message(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let Some(Error::InvalidCertificate(reason)) = inner else { return error.to_string() };
    let reason = match reason {
        // `BadSignature` means that a different CA with the same name signed the certificate.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "certificate signed by unknown authority".to_owned()
        }
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => {
            format!("certificate has expired or is not yet valid: current time {:.0}", Timestamp::now())
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<&str> = presented.iter().map(|name| unquote_name(name)).collect();
            match names.is_empty() {
                true => {
                    "certificate is not valid for any names, but wanted to match ".to_owned()
                        + &expected.to_str()
                }
                false => format!("certificate is valid for {}, not {}", names.join(", "), expected.to_str()),
            }
        }
        other => format!("{other:?}"),
    };
    format!("tls: failed to verify certificate: x509: {reason}")
}

/// Extracts `db.svc` from `DnsName("db.svc")`.
fn unquote_name(name: &str) -> &str {
    name.split('"').nth(1).unwrap_or(name)
}
