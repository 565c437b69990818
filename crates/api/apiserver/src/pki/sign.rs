//! Signs certificates for externally generated keys.

use std::collections::BTreeSet;
use std::time::Duration;

use rcgen::{DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::{Pki, PkiError, issue};
use crate::joining::ParsedCsr;
use crate::user::UserInfo;

/// The bounds on a signed certificate's lifetime (upstream: `--cluster-signing-duration`, and `signer.duration`).
const MAX_LIFETIME: Duration = Duration::from_hours(365 * 24);
const MIN_LIFETIME: Duration = Duration::from_mins(10);
/// The allowance for clock skew (upstream: `PermissiveSigningPolicy`).
const BACKDATE: Duration = Duration::from_mins(5);
/// Below this lifetime, backdating does not move the expiry.
const SHORT_LIVED: Duration = Duration::from_hours(8);
/// The OID of the subject attribute that holds the user's UID.
const UID_OID: [u64; 8] = [1, 3, 6, 1, 4, 1, 57683, 2];

impl Pki {
    /// Signs a CSR with the cluster CA, adding `uid` to the subject. Returns the certificate in PEM.
    ///
    /// # Errors
    ///
    /// Fails if the CA cannot be read or signing fails.
    pub(crate) fn sign(&self, csr: ParsedCsr, uid: Option<&str>) -> Result<String, PkiError> {
        let now = self.clock.now();
        let issuer = self.issuer()?;
        let lifetime = csr
            .expiration_seconds
            .map_or(MAX_LIFETIME, Duration::from_secs)
            .clamp(MIN_LIFETIME, MAX_LIFETIME);
        let mut request = csr.params;
        let params = &mut request.params;
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        // A server that boots with an unset clock must still accept its nodes.
        let is_membership = uid.is_some() && csr.expiration_seconds.is_none();
        let earliest = if is_membership { issue::MIN_ISSUE_TIME } else { 0 };
        let issued = epoch + Duration::from_secs(now.as_second().max(earliest).unsigned_abs());
        params.not_before = if is_membership { epoch } else { issued - BACKDATE };
        params.not_after = issued + if lifetime < SHORT_LIVED { lifetime } else { lifetime - BACKDATE };
        // Never issue a CA certificate, even if the CSR requests one.
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        if let Some(uid) = uid {
            params.distinguished_name.push(DnType::CustomDnType(UID_OID.to_vec()), uid);
        }
        Ok(request.signed_by(&issuer)?.pem())
    }

    /// Returns a new certificate and key (PEM) for the node that `expired` names. A server uses it for its own node,
    /// which can no longer request one. The uid is kept, so a removed node stays locked out.
    ///
    /// # Errors
    /// When that certificate or the CA cannot be read.
    pub fn reissue_node(&self, expired: &str) -> Result<(String, String), PkiError> {
        let der = CertificateDer::from_pem_slice(expired.as_bytes()).ok();
        let user = der.and_then(|der| UserInfo::from_certificate(&der));
        let user = user.ok_or(rcgen::Error::CouldNotParseCertificate)?;
        let mut params = issue::params(self.clock.now(), 365, &user.name, Some("system:nodes"))?;
        params.distinguished_name.push(DnType::CustomDnType(UID_OID.to_vec()), user.uid);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let pair = issue::sign(params, &self.issuer()?)?;
        Ok((pair.certificate_pem, pair.key_pem))
    }

    /// Returns a new certificate chain and key (PEM) for another port of this server. They are not stored.
    ///
    /// # Errors
    ///
    /// Fails if the CA cannot be read or a name is invalid.
    pub fn issue_serving(&self, names: &BTreeSet<String>) -> Result<(String, String), PkiError> {
        let authority = self.authority();
        let pair = issue::create_server(self.clock.now(), &authority.issuer()?, names)?;
        Ok((format!("{}\n{}", pair.certificate_pem, authority.chain()), pair.key_pem))
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>, PkiError> {
        self.certificates().authority.issuer()
    }
}
