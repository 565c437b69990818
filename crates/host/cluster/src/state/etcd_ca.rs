//! The CA of the managed multi-server etcd, in `DIR/pki/etcd`. It is separate from the cluster CA, which would let
//! every node read the state.

use std::fs::DirBuilder;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use datadir::files::exists;
use datadir::{Instance, files};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType,
};
use serde::{Deserialize, Serialize};
use store::TlsFiles;

/// The certificates effectively never expire: only servers use them, so expiry has no benefit.
const EXPIRY_YEAR: i32 = 2200;

/// The CA certificate and key that all servers share, in PEM.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct EtcdCa {
    certificate: String,
    key: String,
}

/// A member's certificate and key, and the CA's certificate, in PEM.
#[derive(Serialize, Deserialize)]
pub(super) struct MemberCertificate {
    ca: String,
    certificate: String,
    key: String,
}

impl MemberCertificate {
    /// Writes the files that etcd reads.
    pub(super) fn save(&self, instance: &Instance) -> Result<MemberTlsFiles> {
        create_pki_dir(instance)?;
        let files = MemberTlsFiles::for_instance(instance);
        write(&files.ca, &self.ca)?;
        write(&files.key, &self.key)?;
        write(&files.certificate, &self.certificate)?;
        Ok(files)
    }
}

/// The files that a member and its clients need.
#[derive(Clone, Debug)]
pub(super) struct MemberTlsFiles {
    pub(super) ca: PathBuf,
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

impl MemberTlsFiles {
    pub(super) fn for_instance(instance: &Instance) -> Self {
        let file = |name: &str| pki_dir(instance).join(name);
        Self { ca: file("ca.crt"), certificate: file("member.crt"), key: file("member.key") }
    }

    pub(super) fn for_clients(self) -> TlsFiles {
        let Self { ca, certificate, key } = self;
        TlsFiles { ca: Some(ca), certificate: Some(certificate), key: Some(key) }
    }
}

fn pki_dir(instance: &Instance) -> PathBuf {
    instance.dir.join("pki/etcd")
}

fn create_pki_dir(instance: &Instance) -> Result<PathBuf> {
    let dir = pki_dir(instance);
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
    created.with_context(|| format!("cannot create {}", dir.display()))?;
    Ok(dir)
}

impl EtcdCa {
    /// Reads this server's copy of the CA.
    pub(super) fn load(instance: &Instance) -> Result<Self> {
        let read = |name: &str| {
            let path = pki_dir(instance).join(name);
            std::fs::read_to_string(&path).map_err(|error| {
                anyhow!("cannot read {} ({error}): copy it from another server or a backup", path.display())
            })
        };
        Ok(Self { certificate: read("ca.crt")?, key: read("ca.key")? })
    }

    /// Reads the CA, or creates it if it has never been used. A key alone is left by an interrupted creation.
    pub(super) fn ensure(instance: &Instance) -> Result<Self> {
        let files = MemberTlsFiles::for_instance(instance);
        if exists(&files.ca)? || exists(&files.certificate)? {
            return Self::load(instance);
        }
        let key = tls::generate_key()?;
        let mut params = params("stead's etcd")?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let created = Self { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
        created.save(instance)?;
        Ok(created)
    }

    /// Saves the CA in the data directory.
    pub(super) fn save(&self, instance: &Instance) -> Result<()> {
        let dir = create_pki_dir(instance)?;
        write(&dir.join("ca.key"), &self.key)?;
        write(&dir.join("ca.crt"), &self.certificate)
    }

    /// Issues a certificate for this host's etcd member and clients. It lists all local addresses, because etcd checks
    /// a connection's source address against it.
    pub(super) fn issue(&self, instance: &Instance, address: IpAddr) -> Result<MemberTlsFiles> {
        let addresses = network::own_addresses().context("cannot list the machine's addresses")?;
        self.sign(addresses.into_iter().chain([address]))
            .with_context(|| format!("{} does not contain a valid CA", pki_dir(instance).display()))?
            .save(instance)
    }

    /// Issues a certificate for the member with these addresses.
    pub(super) fn sign(&self, addresses: impl Iterator<Item = IpAddr>) -> Result<MemberCertificate> {
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key)?)?;
        let mut params = params("member")?;
        params.subject_alt_names = addresses.map(SanType::IpAddress).collect();
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = tls::generate_key()?;
        let certificate = params.signed_by(&key, &issuer)?.pem();
        Ok(MemberCertificate { ca: self.certificate.clone(), certificate, key: key.serialize_pem() })
    }
}

/// Removes this server's etcd CA and certificates.
pub(super) fn remove(instance: &Instance) -> Result<()> {
    volumes::tear_down(&pki_dir(instance))?;
    Ok(())
}

fn params(name: &str) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // Tolerate a wrong clock.
    params.not_before = rcgen::date_time_ymd(1970, 1, 1);
    params.not_after = rcgen::date_time_ymd(EXPIRY_YEAR, 1, 1);
    Ok(params)
}

fn write(path: &Path, text: &str) -> Result<()> {
    files::replace(path, text, 0o600)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_half_of_a_used_ca_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::open(dir.path()).unwrap();
        let original = EtcdCa::ensure(&instance).unwrap();
        original.issue(&instance, [127, 0, 0, 1].into()).unwrap();
        for name in ["ca.crt", "ca.key"] {
            std::fs::remove_file(pki_dir(&instance).join(name)).unwrap();
            let error = EtcdCa::ensure(&instance).err().unwrap().to_string();
            assert!(error.contains(name) && error.contains("another server"), "{error}");
            original.save(&instance).unwrap();
        }
        assert_eq!(EtcdCa::ensure(&instance).unwrap().key, original.key);
    }

    #[test]
    fn unreadable_ca_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::open(dir.path()).unwrap();
        let original = EtcdCa::ensure(&instance).unwrap();
        let certificate = pki_dir(&instance).join("ca.crt");
        std::fs::remove_file(&certificate).unwrap();
        std::os::unix::fs::symlink(&certificate, &certificate).unwrap();
        assert!(EtcdCa::ensure(&instance).is_err());
        assert_eq!(std::fs::read_to_string(pki_dir(&instance).join("ca.key")).unwrap(), original.key);
    }
}
