//! Reads the validity, names and keys of certificates.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;

use jiff::{SignedDuration, Timestamp};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate, X509Name};

/// A certificate is renewed when less than this much validity remains.
const RENEWAL_MARGIN: SignedDuration = SignedDuration::from_hours(365 * 24);
/// The renewal margin for a CA, large enough that the copy in a kubeconfig outlives its client certificate.
const CA_RENEWAL_MARGIN: SignedDuration = SignedDuration::from_hours(super::issue::LEAF_DAYS * 24);

/// Returns the period from a certificate's start of validity to its renewal time. Empty if it cannot be parsed.
pub(super) fn fresh_period(pem: &str) -> Range<Timestamp> {
    let read = || {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
        let (_, certificate) = X509Certificate::from_der(&der).ok()?;
        let validity = certificate.validity();
        let end = Timestamp::from_second(validity.not_after.timestamp()).ok()?;
        let margin = if certificate.is_ca() { CA_RENEWAL_MARGIN } else { RENEWAL_MARGIN };
        Some(Timestamp::from_second(validity.not_before.timestamp()).ok()?..end - margin)
    };
    read().unwrap_or(Timestamp::MAX..Timestamp::MIN)
}

/// Returns the DNS and IP SANs of a certificate.
pub(super) fn subject_alt_names(pem: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let Ok(der) = CertificateDer::from_pem_slice(pem.as_bytes()) else { return names };
    let Ok((_, certificate)) = X509Certificate::from_der(&der) else { return names };
    for extension in certificate.extensions() {
        let ParsedExtension::SubjectAlternativeName(sans) = extension.parsed_extension() else {
            continue;
        };
        for name in &sans.general_names {
            match name {
                GeneralName::DNSName(name) => {
                    names.insert((*name).to_owned());
                }
                GeneralName::IPAddress(bytes) => {
                    let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                    let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                    names.extend(address.map(|a| a.to_string()));
                }
                _ => {}
            }
        }
    }
    names
}

/// Returns whether a certificate carries the CA's key identifier. A recreated CA needs new certificates.
pub(super) fn is_signed_by(pem: &str, ca_pem: &str) -> bool {
    let (Ok(der), Ok(ca_der)) =
        (CertificateDer::from_pem_slice(pem.as_bytes()), CertificateDer::from_pem_slice(ca_pem.as_bytes()))
    else {
        return false;
    };
    let (Ok((_, certificate)), Ok((_, ca))) =
        (X509Certificate::from_der(&der), X509Certificate::from_der(&ca_der))
    else {
        return false;
    };
    let ca_key_id = ca.extensions().iter().find_map(|e| match e.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
        _ => None,
    });
    let issuer_key_id = certificate.extensions().iter().find_map(|e| match e.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref().map(|id| id.0),
        _ => None,
    });
    ca_key_id.is_some() && ca_key_id == issuer_key_id
}

/// Returns whether two PEM bundles have a public key in common, as a CA has before and after its renewal.
pub fn has_same_key(one: &str, other: &str) -> bool {
    let keys = |pem: &str| -> BTreeSet<Vec<u8>> {
        let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok);
        certificates
            .filter_map(|der| Some(X509Certificate::from_der(&der).ok()?.1.public_key().raw.to_vec()))
            .collect()
    };
    !keys(one).is_disjoint(&keys(other))
}

/// Returns whether the CA's key verifies the signature of a certificate. Both are PEM.
pub fn has_signed(ca_pem: &str, pem: &str) -> bool {
    let verify = || {
        let [ca, der] = [ca_pem, pem].map(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).ok());
        let (ca, der) = ca.zip(der)?;
        let (_, ca) = X509Certificate::from_der(&ca).ok()?;
        let (_, certificate) = X509Certificate::from_der(&der).ok()?;
        certificate.verify_signature(Some(ca.public_key())).ok()
    };
    verify().is_some()
}

/// The description of a certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CertificateInfo {
    /// The subject's common name.
    pub subject: String,
    /// The issuer's common name.
    pub issuer: String,
    /// The end of the validity period.
    pub expires: Timestamp,
    /// The fingerprint, in hexadecimal.
    pub sha256: String,
    /// The DNS names and IP addresses.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub names: BTreeSet<String>,
}

impl CertificateInfo {
    /// Describes the first certificate in `pem`.
    pub fn parse(pem: &str) -> Option<Self> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
        let (_, certificate) = X509Certificate::from_der(&der).ok()?;
        let common_name = |name: &X509Name<'_>| {
            name.iter_common_name().last().and_then(|name| name.as_str().ok()).unwrap_or_default().to_owned()
        };
        Some(Self {
            subject: common_name(certificate.subject()),
            issuer: common_name(certificate.issuer()),
            expires: Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()?,
            sha256: hex::encode(Sha256::digest(&der)),
            names: subject_alt_names(pem),
        })
    }
}
