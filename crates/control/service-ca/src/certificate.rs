//! Reads and generates certificates.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use apiserver::pki::CertificateInfo;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use serde_json::{Value, json};

const fn years(count: i64) -> SignedDuration {
    SignedDuration::from_hours(count * 365 * 24)
}

const CA_LIFETIME: SignedDuration = years(10);
/// The remaining validity at which a CA is renewed. No certificate outlives the CA in its Secret.
const CA_RENEWAL_MARGIN: SignedDuration = years(3);
const LIFETIME: SignedDuration = years(2);
/// The remaining validity at which a certificate is renewed. Many servers read theirs only when they start.
const RENEWAL_MARGIN: SignedDuration = years(1);
/// The maximum length of a common name (RFC 5280, appendix A).
const MAX_COMMON_NAME: usize = 64;

/// A certificate with its private key.
pub(crate) struct Certificate<'s> {
    pub(crate) pem: &'s str,
    pub(crate) names: BTreeSet<String>,
    pub(crate) is_ca: bool,
    pub(crate) renew_at: Timestamp,
    key: KeyPair,
}

/// Returns a value of a Secret as text.
pub(crate) fn text<'s>(secret: &'s Secret, key: &str) -> Option<&'s str> {
    std::str::from_utf8(&secret.data.as_ref()?.get(key)?.0).ok()
}

impl<'s> Certificate<'s> {
    /// Returns `None` unless the Secret has a certificate and the matching key.
    pub(crate) fn read(secret: &'s Secret) -> Option<Self> {
        let (pem, key) = (text(secret, "tls.crt")?, KeyPair::from_pem(text(secret, "tls.key")?).ok()?);
        let (_, block) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
        let (parsed, info) = (block.parse_x509().ok()?, CertificateInfo::parse(pem)?);
        let is_ca = parsed.is_ca();
        let renew_at =
            info.expires.checked_sub(if is_ca { CA_RENEWAL_MARGIN } else { RENEWAL_MARGIN }).ok()?;
        let is_pair = *parsed.public_key().subject_public_key.data == *key.public_key_raw();
        is_pair.then_some(Self { pem, names: info.names, is_ca, renew_at, key })
    }

    /// Signs a certificate for a new key, and returns the data of its Secret.
    pub(crate) fn issue(
        &self,
        secret: &plan_core::Key,
        names: BTreeSet<String>,
        now: Timestamp,
    ) -> Result<Value, rcgen::Error> {
        let mut params = params(&secret.namespace, &secret.name, Vec::from_iter(names), now + LIFETIME)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // The members of a database are also each other's clients.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let key = tls::generate_key()?;
        let certificate = params.signed_by(&key, &Issuer::from_ca_cert_pem(self.pem, &self.key)?)?;
        Ok(secret_data(&certificate.pem(), &key, self.pem))
    }
}

/// Returns the data of a CA's Secret. The previous key and subject are kept, so that clients' copies stay valid.
pub(crate) fn create_ca(previous: Option<Certificate<'_>>, now: Timestamp) -> Result<Value, rcgen::Error> {
    let key = previous.map_or_else(tls::generate_key, |previous| Ok(previous.key))?;
    // The subject depends only on the key: it is unique in a bundle, and survives a move to another namespace.
    let id = key.public_key_raw().last_chunk().copied().map_or(0, u64::from_be_bytes);
    let mut params = params("stead", &format!("stead service CA {id:016x}"), Vec::new(), now + CA_LIFETIME)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.serial_number = Some(now.as_second().unsigned_abs().into());
    let pem = params.self_signed(&key)?.pem();
    Ok(secret_data(&pem, &key, &pem))
}

fn params(
    organization: &str,
    common_name: &str,
    names: Vec<String>,
    expires: Timestamp,
) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    // MongoDB recognizes the members of a replica set by their organization.
    params.distinguished_name.push(DnType::OrganizationName, organization);
    params
        .distinguished_name
        .push(DnType::CommonName, common_name.get(..MAX_COMMON_NAME).unwrap_or(common_name));
    // Start in 1970, because a clock may be wrong now or be reset later. MongoDB rejects the epoch itself.
    params.not_before = (SystemTime::UNIX_EPOCH + Duration::from_secs(1)).into();
    params.not_after = SystemTime::from(expires).into();
    Ok(params)
}

fn secret_data(certificate: &str, key: &KeyPair, ca: &str) -> Value {
    let bytes = |pem: &str| ByteString(pem.into());
    json!({"tls.crt": bytes(certificate), "tls.key": bytes(&key.serialize_pem()), "ca.crt": bytes(ca)})
}
