//! The cluster CA as all servers share it, and the steps that replace it.
//!
//! A new CA is first trusted, then used, and finally the old one is distrusted. Servers that are one step apart accept
//! each other's certificates. The old CA signs the new one, so clients that know only the old one still verify servers.

use std::path::Path;

use jiff::Timestamp;
use rcgen::{Issuer, KeyPair};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::files::{self, CertKeyPair, Role};
use super::{CertificateInfo, PkiError, inspect, issue};

const ROTATION_FILE: &str = "rotation.json";
/// Holds a complete [`Authority`] while its files are being replaced.
const JOURNAL_FILE: &str = "ca-journal.json";
const LEAF_FILES: [&str; 3] = ["server.crt", "admin.crt", "front-proxy-client.crt"];
const DEFAULT_NAME: &str = "stead-ca";
/// The number of earlier CAs and requests that are remembered.
const MAX_HISTORY: usize = 4;

/// The CA that signs certificates, and the state of its rotation.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The CA certificate, in PEM.
    pub certificate: String,
    /// Its private key, in PEM.
    pub key: String,
    /// Earlier and future CAs.
    pub rotation: Rotation,
}

/// The progress and history of rotations. Lists are ordered from newest to oldest.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Rotation {
    /// Increases whenever all machines must replace their certificates.
    pub round: u64,
    /// The IDs of the requests that started rotations.
    pub requests: Vec<String>,
    /// The next CA, which is trusted but signs nothing yet.
    pending: Option<CertKeyPair>,
    /// The former CA's certificate, for as long as it is trusted.
    previous: Option<String>,
    /// The key of each CA, signed by its predecessor.
    cross_signed: Vec<String>,
    /// Former CA certificates, whose hashes may be in join tokens.
    superseded: Vec<String>,
}

/// The step of a CA rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RotationPhase {
    /// One CA is trusted.
    Stable,
    /// The new CA is trusted, and the old one signs.
    Distributing,
    /// The new CA signs, and the old one is still trusted.
    Reissuing,
}

impl Authority {
    /// Returns the step of the CA rotation.
    pub fn phase(&self) -> RotationPhase {
        match (&self.rotation.pending, &self.rotation.previous) {
            (Some(_), _) => RotationPhase::Distributing,
            (None, Some(_)) => RotationPhase::Reissuing,
            (None, None) => RotationPhase::Stable,
        }
    }

    /// Returns a hash by which servers compare their copies. It omits the requests, so that repeating a command does
    /// not delay a rotation.
    pub fn digest(&self) -> String {
        let mut compared = self.clone();
        compared.rotation.requests.clear();
        hex::encode(Sha256::digest(serde_json::json!(compared).to_string()))
    }

    /// Returns the state after the request `id` for new certificates, and with `replaces_ca` for a new CA.
    ///
    /// # Errors
    ///
    /// Fails if the CA cannot be generated.
    pub fn begin_rotation(&self, id: &str, replaces_ca: bool, now: Timestamp) -> Result<Self, PkiError> {
        let mut next = self.clone();
        remember(&mut next.rotation.requests, id.to_owned());
        match self.phase() {
            RotationPhase::Stable if replaces_ca => {
                // Clients find an issuer by its name, so each key has its own.
                let name = format!("{DEFAULT_NAME}-{}", &next.digest()[..8]);
                next.rotation.pending = Some(issue::create_ca(now, &name, None)?);
            }
            RotationPhase::Stable => next.rotation.round += 1,
            // The rotation in progress replaces everything.
            RotationPhase::Distributing | RotationPhase::Reissuing => {}
        }
        Ok(next)
    }

    /// Returns the state in the next phase of a CA rotation.
    ///
    /// # Errors
    ///
    /// Fails if the new CA cannot be signed.
    pub fn advance(&self, now: Timestamp) -> Result<Self, PkiError> {
        let mut next = self.clone();
        next.rotation.round += 1;
        next.rotation.previous = None;
        if let Some(new) = next.rotation.pending.take() {
            let (name, key) = (name_of(Some(&new.certificate_pem)), KeyPair::from_pem(&new.key_pem)?);
            remember(&mut next.rotation.cross_signed, issue::cross_sign(now, &name, &key, &self.issuer()?)?);
            remember(&mut next.rotation.superseded, self.certificate.clone());
            next.rotation.previous = Some(self.certificate.clone());
            (next.certificate, next.key) = (new.certificate_pem, new.key_pem);
        }
        Ok(next)
    }

    /// Replaces the files in `dir`. After a crash, the next start completes the replacement.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be written.
    pub fn save(&self, dir: &Path) -> Result<(), PkiError> {
        write_json(&dir.join(JOURNAL_FILE), self)?;
        replay_journal(dir)
    }

    /// Loads the CA, and renews its certificate with the same key if that is due.
    pub(super) fn ensure(dir: &Path, role: Role, now: Timestamp) -> Result<Self, PkiError> {
        replay_journal(dir)?;
        let mut rotation: Rotation = read_json(&dir.join(ROTATION_FILE))?.unwrap_or_default();
        let old = files::read(&dir.join("ca.crt"))?;
        let is_fresh = |pem: &str| inspect::fresh_period(pem).contains(&now);
        let create = |key| issue::create_ca(now, &name_of(rotation.cross_signed.first()), key);
        let ca = CertKeyPair::ensure(dir, ("ca", role), is_fresh, create)?;
        if let Some(old) = old.filter(|old| *old != ca.certificate_pem) {
            remember(&mut rotation.superseded, old);
            write_json(&dir.join(ROTATION_FILE), &rotation)?;
        }
        Ok(Self { certificate: ca.certificate_pem, key: ca.key_pem, rotation })
    }

    pub(super) fn issuer(&self) -> Result<Issuer<'static, KeyPair>, PkiError> {
        Ok(Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key)?)?)
    }

    /// Returns the trusted CA certificates, beginning with the one that signs.
    pub(super) fn bundle(&self) -> String {
        let pending = self.rotation.pending.as_ref().map(|pair| &pair.certificate_pem);
        [&self.certificate]
            .into_iter()
            .chain(pending)
            .chain(&self.rotation.previous)
            .map(String::as_str)
            .collect()
    }

    /// Returns the certificates that a server sends after its own. OpenSSL takes the first issuer that matches, so the
    /// self-signed ones come last. A joining node needs them, because it knows only a hash.
    pub(crate) fn chain(&self) -> String {
        let Rotation { cross_signed, superseded, .. } = &self.rotation;
        cross_signed.iter().chain([&self.certificate]).chain(superseded).map(String::as_str).collect()
    }
}

fn name_of(certificate: Option<&String>) -> String {
    certificate
        .and_then(|pem| CertificateInfo::parse(pem))
        .map_or_else(|| DEFAULT_NAME.to_owned(), |info| info.subject)
}

fn remember(history: &mut Vec<String>, newest: String) {
    history.insert(0, newest);
    history.truncate(MAX_HISTORY);
}

fn replay_journal(dir: &Path) -> Result<(), PkiError> {
    let Some(new) = read_json::<Authority>(&dir.join(JOURNAL_FILE))? else { return Ok(()) };
    let old: Rotation = read_json(&dir.join(ROTATION_FILE))?.unwrap_or_default();
    if old.round != new.rotation.round {
        LEAF_FILES.iter().try_for_each(|name| files::remove(&dir.join(name)))?;
    }
    files::write(&dir.join("ca.key"), &new.key)?;
    files::write(&dir.join("ca.crt"), &new.certificate)?;
    write_json(&dir.join(ROTATION_FILE), &new.rotation)?;
    files::remove(&dir.join(JOURNAL_FILE))
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, PkiError> {
    let parsed = files::read(path)?.map(|text| serde_json::from_str(&text)).transpose();
    parsed.map_err(|error| PkiError::Damaged { path: path.to_owned(), why: error.to_string() })
}

fn write_json(path: &Path, value: &impl Serialize) -> Result<(), PkiError> {
    files::write(path, &serde_json::json!(value).to_string())
}
