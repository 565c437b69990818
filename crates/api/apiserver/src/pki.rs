//! The instance's CA, serving and admin certificates, stored in `DIR/pki`.

mod authority;
mod files;
mod inspect;
mod issue;
mod sec1;
mod sign;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use apimachinery::inject::Clock;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use rcgen::{Issuer, KeyPair};
use rustls::RootCertStore;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;

pub use self::authority::{Authority, Rotation, RotationPhase};
use self::files::{CertKeyPair, Role};
pub use self::inspect::{CertificateInfo, has_same_key, has_signed};
use crate::authn::{DeferredCertVerifier, KeyError, TokenKey};

/// An error from loading or generating certificates.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A file of `DIR/pki` could not be read or written.
    #[error("cannot use {path}: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The underlying OS error.
        source: io::Error,
    },
    /// A file in `DIR/pki` has invalid content.
    #[error("{path} is damaged ({why}): copy it from a backup, or move it away and start stead again")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The reason why the content is invalid.
        why: String,
    },
    /// The key of an existing CA is missing.
    #[error("{path} is missing, and a new CA would lock out every client: copy it from a backup")]
    MissingKey {
        /// The file.
        path: PathBuf,
    },
    /// Generating a certificate failed.
    #[error("cannot generate a certificate: {0}")]
    Generate(#[from] rcgen::Error),
    /// Generating the service account signing key failed.
    #[error(transparent)]
    Tokens(#[from] KeyError),
    /// The certificates cannot be used for TLS.
    #[error("cannot use the certificates for TLS: {0}")]
    Tls(String),
}

/// The certificates of one instance.
pub struct Pki {
    dir: PathBuf,
    /// The lock also serializes changes to the files.
    names: Mutex<Names>,
    clock: Clock,
    certificates: watch::Sender<Arc<Certificates>>,
    tokens: Arc<TokenKey>,
}

/// The names in the serving certificate.
#[derive(Clone, PartialEq, Eq)]
struct Names {
    server: BTreeSet<String>,
    /// The names of the cluster as a whole, such as those of `--tls-san`.
    cluster: BTreeSet<String>,
}

/// The front-proxy client certificate, its key and its CA, all PEM-encoded.
pub(crate) struct FrontProxy {
    pub(crate) ca_pem: String,
    pub(crate) certificate_pem: String,
    pub(crate) key_pem: String,
}

/// The certificates that are in use.
pub(crate) struct Certificates {
    authority: Authority,
    admin: CertKeyPair,
    /// The TLS configuration of the listener.
    pub(crate) server: Arc<rustls::ServerConfig>,
    /// Verifies client certificates against the cluster CA.
    pub(crate) client_verifier: Arc<dyn ClientCertVerifier>,
    /// The period in which no certificate needs renewal.
    fresh_period: Range<Timestamp>,
}

impl Pki {
    /// Loads the certificates in `dir` and issues any that are missing, close to expiry, not yet valid or (for the
    /// serving certificate) for other names. `names` are the SANs in addition to localhost, the hostname and the names
    /// of the `kubernetes` Service.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read or written, or is invalid.
    pub fn load_or_create(dir: &Path, names: &[String]) -> Result<Self, PkiError> {
        Self::with_clock(dir, names, Clock::new(Timestamp::now))
    }

    /// Like [`Pki::load_or_create`], but with a custom clock.
    ///
    /// # Errors
    ///
    /// See [`Pki::load_or_create`].
    pub fn with_clock(dir: &Path, names: &[String], clock: Clock) -> Result<Self, PkiError> {
        Self::open(dir, names, &[], clock)
    }

    /// Like [`Pki::load_or_create`], with the initial value for [`Pki::set_cluster_names`].
    ///
    /// # Errors
    ///
    /// See [`Pki::load_or_create`].
    pub fn with_cluster_names(dir: &Path, names: &[String], cluster: &[String]) -> Result<Self, PkiError> {
        Self::open(dir, names, cluster, Clock::new(Timestamp::now))
    }

    fn open(dir: &Path, names: &[String], cluster: &[String], clock: Clock) -> Result<Self, PkiError> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(|source| PkiError::File { path: dir.to_owned(), source })?;
        let dir = dir.to_owned();
        let names = Names { server: server_names(names), cluster: cluster.iter().cloned().collect() };
        // First, so that the admin's certificate proves that this key has existed.
        let tokens = Arc::new(files::token_key(&dir)?);
        let certificates =
            watch::Sender::new(Arc::new(Certificates::ensure(&dir, Role::Ca, &names, clock.now())?));
        Ok(Self { dir, names: Mutex::new(names), clock, certificates, tokens })
    }

    /// Renews certificates that are close to expiry or not yet valid, for example after a clock step. Returns whether
    /// any were renewed. New connections use them; existing copies of the admin kubeconfig keep their validity.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read or written, or is invalid. The current certificates stay in use.
    pub fn renew_if_needed(&self) -> Result<bool, PkiError> {
        let now = self.clock.now();
        if self.certificates().fresh_period.contains(&now) {
            return Ok(false);
        }
        self.issue(&self.names()).map(|()| true)
    }

    /// Replaces the additional SANs, and reissues the serving certificate if they changed.
    ///
    /// # Errors
    ///
    /// See [`Pki::load_or_create`].
    pub fn set_server_names(&self, names: &[String]) -> Result<(), PkiError> {
        self.update_names(|all| all.server = server_names(names))
    }

    /// Like [`Pki::set_server_names`], for the separate list of names that all servers share.
    ///
    /// # Errors
    ///
    /// See [`Pki::load_or_create`].
    pub fn set_cluster_names(&self, names: &[String]) -> Result<(), PkiError> {
        self.update_names(|all| all.cluster = names.iter().cloned().collect())
    }

    /// Saves and uses `new`, unless the CA has changed since it was `old`.
    ///
    /// # Errors
    ///
    /// See [`Pki::renew_if_needed`].
    pub fn replace_authority(&self, old: &Authority, new: &Authority) -> Result<(), PkiError> {
        let names = self.names();
        if self.certificates().authority != *old || old == new {
            return Ok(());
        }
        new.save(&self.dir)?;
        self.issue(&names)
    }

    fn update_names(&self, change: impl FnOnce(&mut Names)) -> Result<(), PkiError> {
        let mut current = self.names();
        let mut names = current.clone();
        change(&mut names);
        if names != *current {
            self.issue(&names)?;
            *current = names;
        }
        Ok(())
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        self.names.lock()
    }

    fn issue(&self, names: &Names) -> Result<(), PkiError> {
        let certificates = Certificates::ensure(&self.dir, Role::LoadedCa, names, self.clock.now())?;
        self.certificates.send_replace(Arc::new(certificates));
        Ok(())
    }

    /// Returns the names and addresses in the serving certificate.
    pub(crate) fn serving_names(&self) -> BTreeSet<String> {
        let names = self.names();
        &names.server | &names.cluster
    }

    /// Returns the signing key for service account tokens.
    pub fn tokens(&self) -> Arc<TokenKey> {
        Arc::clone(&self.tokens)
    }

    /// Returns the current certificates.
    pub(crate) fn certificates(&self) -> Arc<Certificates> {
        Arc::clone(&self.certificates.borrow())
    }

    /// Watches the certificates.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Certificates>> {
        self.certificates.subscribe()
    }

    /// Returns the CA with its key.
    pub fn authority(&self) -> Authority {
        self.certificates().authority.clone()
    }

    /// Returns the trusted CA certificates in PEM: one, or two during a rotation.
    pub fn ca_pem(&self) -> String {
        self.certificates().authority.bundle()
    }

    /// Returns the client certificate for proxying to aggregated API servers. It has a separate CA, so that no user
    /// certificate can pass for it.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read or written, or is invalid.
    pub(crate) fn front_proxy(&self) -> Result<FrontProxy, PkiError> {
        let now = self.clock.now();
        let is_fresh = |pem: &str| inspect::fresh_period(pem).contains(&now);
        let create_ca = |key| issue::create_ca(now, "front-proxy-ca", key);
        let ca = CertKeyPair::ensure(&self.dir, ("front-proxy-ca", Role::Ca), is_fresh, create_ca)?;
        let issuer = Issuer::from_ca_cert_pem(&ca.certificate_pem, KeyPair::from_pem(&ca.key_pem)?)?;
        let is_valid = |pem: &str| is_fresh(pem) && inspect::is_signed_by(pem, &ca.certificate_pem);
        let create = |_| issue::create_client(now, &issuer, "front-proxy-client", None);
        let client = CertKeyPair::ensure(&self.dir, ("front-proxy-client", Role::Leaf), is_valid, create)?;
        let CertKeyPair { certificate_pem, key_pem } = client;
        Ok(FrontProxy { ca_pem: ca.certificate_pem, certificate_pem, key_pem })
    }

    /// Returns an admin kubeconfig with embedded certificates. `server` is the URL; `name` is used for the cluster,
    /// user and context.
    pub fn kubeconfig(&self, server: &str, name: &str) -> String {
        let Certificates { authority, admin, .. } = &*self.certificates();
        let key = sec1::from_pkcs8(&admin.key_pem).unwrap_or_else(|| admin.key_pem.clone());
        let [ca, certificate, key] =
            [&authority.bundle(), &admin.certificate_pem, &key].map(|pem| BASE64.encode(pem));
        format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: {name}\n\
             clusters:\n- name: {name}\n  cluster:\n    server: {server}\n    certificate-authority-data: {ca}\n\
             users:\n- name: {name}-admin\n  user:\n    client-certificate-data: {certificate}\n    client-key-data: {key}\n\
             contexts:\n- name: {name}\n  context:\n    cluster: {name}\n    user: {name}-admin\n    namespace: default\n"
        )
    }
}

impl Certificates {
    fn ensure(dir: &Path, role: Role, names: &Names, now: Timestamp) -> Result<Self, PkiError> {
        let is_fresh = |pem: &str| inspect::fresh_period(pem).contains(&now);
        let authority = Authority::ensure(dir, role, now)?;
        let issuer = authority.issuer()?;
        let names = &(&names.server | &names.cluster);
        let is_valid = |pem: &str| is_fresh(pem) && inspect::is_signed_by(pem, &authority.certificate);
        let server = CertKeyPair::ensure(
            dir,
            ("server", Role::Leaf),
            |pem| is_valid(pem) && inspect::subject_alt_names(pem) == *names,
            |_| issue::create_server(now, &issuer, names),
        )?;
        let admin =
            CertKeyPair::ensure(dir, ("admin", Role::Leaf), is_valid, |_| issue::create_admin(now, &issuer))?;
        let periods = [&authority.certificate, &server.certificate_pem, &admin.certificate_pem]
            .map(|pem| inspect::fresh_period(pem));
        let fresh_period = periods.into_iter().reduce(|a, b| a.start.max(b.start)..a.end.min(b.end));
        let (config, client_verifier) = server_config(&authority, &server)?;
        Ok(Self {
            authority,
            admin,
            server: Arc::new(config),
            client_verifier,
            fresh_period: fresh_period.unwrap_or(Timestamp::MIN..Timestamp::MAX),
        })
    }
}

/// The names and addresses of the server, sorted.
fn server_names(extra: &[String]) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = [
        "localhost",
        "127.0.0.1",
        "::1",
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
    ]
    .map(str::to_owned)
    .into();
    if let Ok(hostname) = fs::read_to_string("/proc/sys/kernel/hostname") {
        names.extend(Some(hostname.trim().to_owned()).filter(|h| !h.is_empty()));
    }
    names.extend(extra.iter().cloned());
    names
}

/// Builds the TLS server configuration and the client certificate verifier.
fn server_config(
    authority: &Authority,
    server: &CertKeyPair,
) -> Result<(rustls::ServerConfig, Arc<dyn ClientCertVerifier>), PkiError> {
    let verifier = client_verifier(&authority.bundle())?;
    let chain = format!("{}\n{}", server.certificate_pem, authority.chain());
    let mut config = tls_config(Arc::clone(&verifier), &chain, &server.key_pem)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok((config, verifier))
}

/// Builds a verifier for client certificates from CAs in PEM.
pub(crate) fn client_verifier(ca_bundle: &str) -> Result<Arc<dyn ClientCertVerifier>, PkiError> {
    let mut roots = RootCertStore::empty();
    for ca in CertificateDer::pem_slice_iter(ca_bundle.as_bytes()) {
        roots.add(ca.map_err(tls_error)?).map_err(tls_error)?;
    }
    let provider = Arc::new(tls::ring_provider());
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
        .allow_unauthenticated()
        .build()
        .map_err(tls_error)
}

/// Builds a configuration that requests a client certificate, which the caller must verify after the handshake.
pub(crate) fn tls_config(
    verifier: Arc<dyn ClientCertVerifier>,
    chain: &str,
    key: &str,
) -> Result<rustls::ServerConfig, PkiError> {
    let chain =
        CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<_, _>>().map_err(tls_error)?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(tls_error)?;
    rustls::ServerConfig::builder_with_provider(Arc::new(tls::ring_provider()))
        .with_safe_default_protocol_versions()
        .map_err(tls_error)?
        .with_client_cert_verifier(Arc::new(DeferredCertVerifier(verifier)))
        .with_single_cert(chain, key)
        .map_err(tls_error)
}

fn tls_error(error: impl std::fmt::Display) -> PkiError {
    PkiError::Tls(error.to_string())
}
