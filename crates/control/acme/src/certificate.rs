//! Reads the certificates of TLS Secrets.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use plan_core::objects::annotation;
use registry::ingress::{ISSUED_ANNOTATION, covers};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use sha2::{Digest, Sha256};
use x509_parser::extensions::GeneralName;

/// A certificate chain with its key.
#[derive(Clone)]
pub(crate) struct Certificate {
    pub(crate) leaf: CertificateDer<'static>,
    /// The chain and the key are encoded again, so that Traefik reads exactly what was checked.
    pub(crate) chain_pem: String,
    pub(crate) key_pem: String,
    /// The names by which Traefik selects the certificate, which include the common name.
    pub(crate) names: BTreeSet<String>,
    not_before: Timestamp,
    pub(crate) expires: Timestamp,
}

impl Certificate {
    pub(crate) fn read(secret: &Secret) -> Option<Self> {
        Self::parse(value(secret, "tls.crt"), value(secret, "tls.key"))
    }

    /// Returns `None` unless the arguments are a certificate chain and its key.
    pub(crate) fn parse(chain: &[u8], key: &[u8]) -> Option<Self> {
        let chain = CertificateDer::pem_slice_iter(chain).collect::<Result<Vec<_>, _>>().ok()?;
        let key = PrivateKeyDer::from_pem_slice(key).ok()?;
        // Traefik tries each encoding of a key, whatever its label.
        let key_pem = tls::to_pem("PRIVATE KEY", key.secret_der());
        // Traefik also supports keys that ring cannot load.
        if let Err(rustls::Error::InconsistentKeys(_)) =
            CertifiedKey::from_der(chain.clone(), key, &tls::provider())
        {
            return None;
        }
        let leaf = chain.first()?;
        let (_, parsed) = x509_parser::parse_x509_certificate(leaf).ok()?;
        let common_names = parsed.subject().iter_common_name().map(|name| name.as_str().ok());
        let mut names = common_names.collect::<Option<Vec<_>>>()?;
        if let Some(extension) = parsed.subject_alternative_name().ok()? {
            for name in &extension.value.general_names {
                if let GeneralName::DNSName(name) = name {
                    names.push(name);
                }
            }
        }
        // Traefik keeps the names as a comma-separated list.
        let names = names.iter().flat_map(|name| name.split(','));
        Some(Self {
            leaf: leaf.clone(),
            chain_pem: chain.iter().map(|der| tls::to_pem("CERTIFICATE", der)).collect(),
            key_pem,
            names: names.map(|name| name.trim_end_matches('.').to_lowercase()).collect(),
            not_before: Timestamp::from_second(parsed.validity().not_before.timestamp()).ok()?,
            expires: Timestamp::from_second(parsed.validity().not_after.timestamp())
                .unwrap_or(Timestamp::MAX),
        })
    }

    pub(crate) fn id(&self) -> String {
        checksum(&self.leaf)
    }

    pub(crate) fn is_valid_for(&self, host: &str) -> bool {
        self.names.iter().any(|name| covers(name, host))
    }

    pub(crate) fn lifetime(&self) -> SignedDuration {
        self.expires.duration_since(self.not_before)
    }
}

/// Returns a value of a Secret, which is empty if the key is missing.
pub(crate) fn value<'s>(secret: &'s Secret, key: &str) -> &'s [u8] {
    secret.data.as_ref().and_then(|data| data.get(key)).map_or(&[], |value| value.0.as_slice())
}

/// Returns the directory and names of the order, if the Secret still has the certificate that stead stored.
pub(crate) fn issued_for(secret: &Secret) -> Option<&str> {
    let (stored, order) = annotation(&secret.metadata, ISSUED_ANNOTATION)?.split_once(' ')?;
    let is_adopted = annotation(&secret.metadata, "cert-manager.io/certificate-name").is_some();
    (stored == checksum(value(secret, "tls.crt")) && !is_adopted).then_some(order)
}

pub(crate) fn checksum(bytes: &[u8]) -> String {
    hex::encode(&Sha256::digest(bytes)[..16])
}
