//! Certificate generation.

use std::collections::BTreeSet;
use std::net::IpAddr;

use jiff::{SignedDuration, Timestamp, tz::TimeZone};
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa};
use rcgen::{Issuer, KeyPair, KeyUsagePurpose, SanType};

use super::PkiError;
use super::files::CertKeyPair;
use crate::user::SYSTEM_MASTERS;

/// The validity of a CA certificate, in days.
const CA_DAYS: i64 = 3650;
/// The validity of leaf certificates, in days.
pub(super) const LEAF_DAYS: i64 = 1095;
/// 2026-12-01, which predates this program. An earlier time means an unset clock (no RTC battery), and certificates
/// issued then must stay valid once the clock is set.
pub(super) const MIN_ISSUE_TIME: i64 = 1_796_083_200;

/// Creates a CA certificate. Reusing the previous key keeps existing certificates and copies of the CA valid.
pub(super) fn create_ca(now: Timestamp, name: &str, key: Option<KeyPair>) -> Result<CertKeyPair, PkiError> {
    let key = key.map_or_else(tls::generate_key, Ok)?;
    let certificate = ca_params(now, name)?.self_signed(&key)?;
    Ok(CertKeyPair { certificate_pem: certificate.pem(), key_pem: key.serialize_pem() })
}

/// Returns a certificate in which `issuer` vouches for another CA.
pub(super) fn cross_sign(
    now: Timestamp,
    name: &str,
    key: &KeyPair,
    issuer: &Issuer<'_, KeyPair>,
) -> Result<String, PkiError> {
    let mut params = ca_params(now, name)?;
    params.use_authority_key_identifier_extension = true;
    Ok(params.signed_by(key, issuer)?.pem())
}

fn ca_params(now: Timestamp, name: &str) -> Result<CertificateParams, PkiError> {
    let mut params = params(now, CA_DAYS, name, None)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages =
        vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    Ok(params)
}

/// Issues the serving certificate.
pub(super) fn create_server(
    now: Timestamp,
    issuer: &Issuer<'_, KeyPair>,
    names: &BTreeSet<String>,
) -> Result<CertKeyPair, PkiError> {
    let mut params = params(now, LEAF_DAYS, "stead", None)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.subject_alt_names = names
        .iter()
        .map(|name| {
            Ok(match name.parse::<IpAddr>() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(name.as_str().try_into()?),
            })
        })
        .collect::<Result<_, rcgen::Error>>()?;
    sign(params, issuer)
}

/// Issues the admin's client certificate.
pub(super) fn create_admin(now: Timestamp, issuer: &Issuer<'_, KeyPair>) -> Result<CertKeyPair, PkiError> {
    create_client(now, issuer, "stead-admin", Some(SYSTEM_MASTERS))
}

/// Issues a client certificate.
pub(super) fn create_client(
    now: Timestamp,
    issuer: &Issuer<'_, KeyPair>,
    name: &str,
    group: Option<&str>,
) -> Result<CertKeyPair, PkiError> {
    let mut params = params(now, LEAF_DAYS, name, group)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    sign(params, issuer)
}

pub(super) fn sign(
    mut params: CertificateParams,
    issuer: &Issuer<'_, KeyPair>,
) -> Result<CertKeyPair, PkiError> {
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    let key = tls::generate_key()?;
    let certificate = params.signed_by(&key, issuer)?;
    Ok(CertKeyPair { certificate_pem: certificate.pem(), key_pem: key.serialize_pem() })
}

pub(super) fn params(
    now: Timestamp,
    days: i64,
    common_name: &str,
    organization: Option<&str>,
) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    if let Some(organization) = organization {
        params.distinguished_name.push(DnType::OrganizationName, organization);
    }
    let now = now.max(Timestamp::from_second(MIN_ISSUE_TIME).unwrap_or(now));
    let end = now.checked_add(SignedDuration::from_hours(24 * days)).unwrap_or(now);
    let date = end.to_zoned(TimeZone::UTC).date();
    // Start at the epoch, because the clock may be wrong now or be reset later.
    params.not_before = rcgen::date_time_ymd(1970, 1, 1);
    // The month and day are always positive.
    params.not_after =
        rcgen::date_time_ymd(date.year().into(), date.month().unsigned_abs(), date.day().unsigned_abs());
    Ok(params)
}
