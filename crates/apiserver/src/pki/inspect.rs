//! Reads the validity, names and keys of certificates.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;

use jiff::{SignedDuration, Timestamp};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate};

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

/// Returns whether two PEM certificates have the same public key, as a CA has before and after its renewal.
pub fn has_same_key(one: &str, other: &str) -> bool {
    let key = |pem: &str| {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
        let (_, certificate) = X509Certificate::from_der(&der).ok()?;
        Some(certificate.public_key().raw.to_vec())
    };
    key(one).is_some_and(|one| Some(one) == key(other))
}
