//! The trust policy for CA files.

use std::sync::Arc;

use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, ConfigBuilder, Error, RootCertStore};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::{ALGORITHMS, TrustPolicy, client_builder, provider};

/// Like Go and OpenSSL, trusts a certificate that is itself in the bundle as well as one signed by a CA in it. rustls
/// alone rejects a server certificate that is marked as a CA, which is the default of `openssl req -x509`.
#[derive(Debug)]
pub struct CaBundle {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    accepts_common_names: bool,
}

impl CaBundle {
    /// Creates a bundle. Invalid certificates are ignored.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self { certificates, roots, accepts_common_names: false }
    }

    /// Adds a certificate.
    ///
    /// # Errors
    ///
    /// Fails if it is invalid.
    pub fn add(&mut self, certificate: CertificateDer<'static>) -> Result<(), Error> {
        self.roots.add(certificate.clone())?;
        self.certificates.push(certificate);
        Ok(())
    }

    /// Like curl and unlike Go, matches the common name of a certificate without alternative names. That applies only
    /// to the bundle's own certificates, because a CA's name constraints do not cover common names.
    #[must_use]
    pub fn with_common_names(self) -> Self {
        Self { accepts_common_names: true, ..self }
    }

    /// Starts a client configuration that trusts this bundle.
    ///
    /// # Errors
    ///
    /// See [`client_builder`].
    pub fn into_client_builder(self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
        client_builder(Arc::new(provider()), Arc::new(self))
    }
}

impl TrustPolicy for CaBundle {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        if self.certificates.contains(certificate) {
            let fields = fields(certificate)?;
            check_validity_period(&fields, now)?;
            if self.accepts_common_names && has_only_common_name(&fields, name) {
                return Ok(());
            }
        } else if let Err(error) = verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            ALGORITHMS.all,
        ) {
            // rustls would report the CA flag, although the fix is to trust the certificate.
            let is_root =
                fields(certificate).is_ok_and(|fields| fields.is_ca() && fields.subject() == fields.issuer());
            return Err(if is_root { CertificateError::UnknownIssuer.into() } else { error });
        }
        verify_server_name(&parsed, name)
    }
}

fn fields(certificate: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    X509Certificate::from_der(certificate)
        .map(|(_, fields)| fields)
        .map_err(|_| CertificateError::BadEncoding)
}

fn check_validity_period(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    match (certificate.validity().not_before.timestamp(), certificate.validity().not_after.timestamp()) {
        (begin, _) if now < begin => Err(CertificateError::NotValidYet),
        (_, end) if now > end => Err(CertificateError::Expired),
        _ => Ok(()),
    }
}

fn has_only_common_name(certificate: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    let common_name = certificate.subject().iter_common_name().last().and_then(|value| value.as_str().ok());
    matches!(certificate.subject_alternative_name(), Ok(None))
        && common_name.is_some_and(|common_name| common_name.eq_ignore_ascii_case(&name.to_str()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    const NOW: u64 = 2_000_000_000;

    fn params(common_name: &str, alternative_name: Option<&str>) -> CertificateParams {
        let mut params = CertificateParams::new(Vec::from_iter(alternative_name.map(str::to_owned))).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params
    }

    fn self_signed(mut params: CertificateParams) -> (CertificateDer<'static>, Issuer<'static, KeyPair>) {
        let key = KeyPair::generate().unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (params.self_signed(&key).unwrap().into(), Issuer::new(params, key))
    }

    fn verify(
        bundle: &CaBundle,
        certificate: &CertificateDer<'_>,
        name: &str,
        now: u64,
    ) -> Result<(), Error> {
        bundle.verify(
            certificate,
            &[],
            &name.try_into().unwrap(),
            UnixTime::since_unix_epoch(Duration::from_secs(now)),
        )
    }

    #[test]
    fn self_signed_certificate_is_trusted_only_for_its_names_and_period() {
        let [own, other] = [(); 2].map(|()| self_signed(params("b.test", Some("a.test"))).0);
        let bundle = CaBundle::new(vec![own.clone()]).with_common_names();
        assert_eq!(verify(&bundle, &own, "a.test", NOW), Ok(()));
        assert!(verify(&bundle, &own, "b.test", NOW).is_err());
        assert_eq!(verify(&bundle, &own, "a.test", 0), Err(CertificateError::NotValidYet.into()));
        assert_eq!(verify(&bundle, &own, "a.test", NOW * 100), Err(CertificateError::Expired.into()));
        assert_eq!(verify(&bundle, &other, "a.test", NOW), Err(CertificateError::UnknownIssuer.into()));
    }

    #[test]
    fn common_name_counts_only_on_request_and_for_the_bundles_own_certificates() {
        let (own, issuer) = self_signed(params("a.test", None));
        let bundle = CaBundle::new(vec![own.clone()]);
        assert!(verify(&bundle, &own, "a.test", NOW).is_err());
        let bundle = bundle.with_common_names();
        assert_eq!(verify(&bundle, &own, "A.test", NOW), Ok(()));
        assert!(verify(&bundle, &own, "b.test", NOW).is_err());
        for name in [None, Some("b.test")] {
            let issued = params("b.test", name).signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();
            assert_eq!(verify(&bundle, issued.der(), "b.test", NOW).is_ok(), name.is_some());
        }
    }
}
