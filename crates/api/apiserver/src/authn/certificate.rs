//! Client certificates are requested during the TLS handshake and verified afterwards, so a client with an invalid one
//! can still use a token (upstream: `tls.RequestClientCert`, and `request/x509` of `k8s.io/apiserver`).

use std::sync::Arc;
use std::time::Duration;

use apimachinery::status::Status;
use apimachinery::time::format_seconds;
use jiff::{SignedDuration, Timestamp};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::user::UserInfo;

/// The cause in the `Status` for an expired client certificate.
pub const CERTIFICATE_EXPIRED: &str = "CertificateExpired";
/// How long before a certificate expires its user is warned.
const WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(30 * 24);
/// Certificates with a shorter lifetime are meant to expire, and get no warning.
const MIN_LIFETIME_FOR_WARNING: SignedDuration = SignedDuration::from_hours(24);

/// The identity that a client presented in the TLS handshake.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    /// The certificate's user, even if it has expired. Anonymous if the certificate is missing or invalid.
    pub(crate) user: Arc<UserInfo>,
    /// The certificate's expiry time: the distant past if it is invalid, `None` if there is no certificate.
    expires_at: Option<Timestamp>,
    is_long_lived: bool,
}

impl Client {
    /// Identifies the client from its certificate chain (leaf first) at time `now`.
    pub(crate) fn from_chain(
        chain: &[CertificateDer<'_>],
        verifier: &dyn ClientCertVerifier,
        now: Timestamp,
    ) -> Self {
        let Some((leaf, intermediates)) = chain.split_first() else { return UserInfo::anonymous().into() };
        let validity = validity(leaf);
        // Expiry is checked for each request: the clock may step, and the error names the cause.
        let at = validity.map_or(now, |(_, not_after)| now.min(not_after));
        let since_epoch = Duration::from_secs(u64::try_from(at.as_second()).unwrap_or_default());
        let verified =
            verifier.verify_client_cert(leaf, intermediates, UnixTime::since_unix_epoch(since_epoch));
        if let Err(error) = &verified {
            tracing::debug!(%error, "rejected a client certificate");
        }
        let Some((not_before, not_after)) = verified.ok().and(validity) else {
            return Self { expires_at: Some(Timestamp::MIN), ..UserInfo::anonymous().into() };
        };
        let user = UserInfo::from_certificate(leaf).unwrap_or_else(UserInfo::anonymous);
        Self {
            user: Arc::new(user),
            expires_at: Some(not_after),
            is_long_lived: not_after.duration_since(not_before) >= MIN_LIFETIME_FOR_WARNING,
        }
    }

    /// Returns whether the client presented an invalid or expired certificate.
    pub(crate) fn is_rejected(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|not_after| not_after < now)
    }

    /// Returns the expiry time of the client's certificate, if our CA signed it.
    pub(crate) fn certificate_expiry(&self) -> Option<Timestamp> {
        self.expires_at.filter(|_| !self.user.is_anonymous())
    }

    /// Returns the error for a refused certificate. Only the holder of one that our CA signed learns the cause.
    pub(crate) fn rejection_status(&self, now: Timestamp) -> Status {
        let Some(not_after) = self.certificate_expiry() else {
            return Status::unauthorized();
        };
        let (not_after, now) = (format_seconds(not_after), format_seconds(now));
        let message = format!(
            "the client certificate expired at {not_after} (server time: {now}): {}",
            self.renewal_hint()
        );
        let details = serde_json::json!({"causes": [{"reason": CERTIFICATE_EXPIRED}]});
        Status { message, details, ..Status::unauthorized() }
    }

    /// Returns the warning for a certificate that expires soon.
    pub(crate) fn expiry_warning(&self, now: impl FnOnce() -> Timestamp) -> Option<String> {
        let not_after = self.expires_at.filter(|_| self.is_long_lived && self.node().is_none())?;
        let expires_soon = (SignedDuration::ZERO..=WARNING_PERIOD).contains(&not_after.duration_since(now()));
        expires_soon.then(|| {
            format!(
                "the client certificate expires at {}: {}",
                format_seconds(not_after),
                self.renewal_hint()
            )
        })
    }

    fn node(&self) -> Option<&str> {
        self.user.name.strip_prefix(registry::rbac::NODE_PREFIX)
    }

    fn renewal_hint(&self) -> String {
        match self.node() {
            Some(node) => {
                format!(
                    "if the server's clock is right, run `stead delete node {node}` on a server, then join again \
                     with a new token"
                )
            }
            None if self.user.is_master() => "copy the kubeconfig again from the server's data directory \
                                              (by default /var/lib/stead/kubeconfig)"
                .to_owned(),
            None => format!("ask an administrator for a new kubeconfig for user {}", self.user.name),
        }
    }
}

impl From<UserInfo> for Client {
    /// Creates a client that is identified without a certificate.
    fn from(user: UserInfo) -> Self {
        Self { user: Arc::new(user), expires_at: None, is_long_lived: false }
    }
}

/// Returns the start and the end of a certificate's validity.
fn validity(der: &[u8]) -> Option<(Timestamp, Timestamp)> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let period = certificate.validity();
    let [not_before, not_after] =
        [period.not_before, period.not_after].map(|at| Timestamp::from_second(at.timestamp()).ok());
    not_before.zip(not_after)
}

/// Accepts any certificate whose private key the client holds. The chain is verified after the handshake.
#[derive(Debug)]
pub(crate) struct DeferredCertVerifier(pub(crate) Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for DeferredCertVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use jiff::SignedDuration;
    use rustls::pki_types::pem::PemObject;

    use super::*;
    use crate::pki::Pki;

    fn pki(dir: &Path) -> (Pki, CertificateDer<'static>) {
        let pki = Pki::load_or_create(dir, &[]).expect("certificates");
        let admin = fs::read(dir.join("admin.crt")).expect("a file");
        (pki, CertificateDer::from_pem_slice(&admin).expect("PEM"))
    }

    #[test]
    fn expired_and_untrusted_certificates_are_rejected() {
        let (ours, theirs) = (tempfile::tempdir().expect("a folder"), tempfile::tempdir().expect("a folder"));
        let ((pki, admin), (_, untrusted)) = (pki(ours.path()), pki(theirs.path()));
        let now = Timestamp::now();
        let known = Client::from_chain(&[admin], &*pki.certificates().client_verifier, now);
        assert!(known.user.is_master() && !known.is_rejected(now));
        assert!(known.is_rejected(now + SignedDuration::from_hours(100 * 366 * 24)));
        let unknown = Client::from_chain(&[untrusted], &*pki.certificates().client_verifier, now);
        assert!(unknown.user.is_anonymous() && unknown.is_rejected(now));
        assert!(
            !Client::from_chain(&[], &*pki.certificates().client_verifier, now).is_rejected(now),
            "who shows none is anonymous"
        );
    }

    #[test]
    fn expiry_is_announced_for_30_days_and_explained_only_for_our_certificates() {
        let (ours, theirs) = (tempfile::tempdir().expect("a folder"), tempfile::tempdir().expect("a folder"));
        let ((pki, admin), (_, untrusted)) = (pki(ours.path()), pki(theirs.path()));
        let (_, not_after) = validity(&admin).expect("a certificate");
        let day = |days: i64| not_after + SignedDuration::from_hours(24 * days);
        let [admin, untrusted] = [admin, untrusted]
            .map(|cert| Client::from_chain(&[cert], &*pki.certificates().client_verifier, day(2)));
        let is_warned = [-31, -30, 0, 1].map(|days| admin.expiry_warning(|| day(days)).is_some());
        assert_eq!(is_warned, [false, true, true, false]);
        assert!(admin.is_rejected(day(2)) && !admin.is_rejected(day(-1)));
        assert!(admin.rejection_status(day(2)).message.contains("copy the kubeconfig again"));
        assert!(untrusted.is_rejected(day(-1)));
        assert_eq!(untrusted.rejection_status(day(2)).message, "Unauthorized");
    }

    /// A CA certificate and an X.509 v1 certificate signed by it, valid for 100 years.
    const V1_CHAIN: [&str; 2] = [
        include_str!("../../tests/certificates/authority.pem"),
        include_str!("../../tests/certificates/version-1.pem"),
    ];

    #[test]
    fn x509_v1_certificate_from_trusted_ca_is_rejected() {
        let [ca, old] = V1_CHAIN.map(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM"));
        let mut roots = rustls::RootCertStore::empty();
        roots.add(ca).expect("an authority");
        let provider = Arc::new(tls::ring_provider());
        let ours = rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let now = Timestamp::now();
        let client = Client::from_chain(&[old], &*ours.build().expect("a verifier"), now);
        assert!(client.user.is_anonymous() && client.is_rejected(now));
    }
}
