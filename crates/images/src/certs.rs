//! Loads per-registry certificates from `certs.d/HOST[:PORT]/`, as Docker and containerd do: CAs from `*.crt`, and a
//! client certificate from `*.cert` and `*.key`.

use std::fs;
use std::path::{Path, PathBuf};

use reqwest::{Certificate, Identity};

/// A registry's certificates, in addition to the host's trust store.
#[derive(Default)]
pub(crate) struct Certificates {
    /// The additional trusted CAs.
    pub(crate) ca_certificates: Vec<Certificate>,
    /// The client certificate and key.
    pub(crate) identity: Option<Identity>,
}

/// Returns whether the registry has a certificate directory.
pub(crate) fn is_configured(certs: Option<&Path>, authority: &str) -> bool {
    certs.is_some_and(|certs| certs.join(authority).is_dir())
}

/// Loads a registry's certificates.
pub(crate) fn load(certs: Option<&Path>, authority: &str) -> Result<Certificates, String> {
    let mut all = Certificates::default();
    let Some(dir) = certs.map(|certs| certs.join(authority)).filter(|dir| dir.is_dir()) else {
        return Ok(all);
    };
    let cause =
        |path: &Path, cause: &dyn std::fmt::Display| format!("certificates in {}: {cause}", path.display());
    let entries = fs::read_dir(&dir).map_err(|e| cause(&dir, &e))?;
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.sort();
    for file in files {
        let read = |file: &Path| fs::read(file).map_err(|e| cause(file, &e));
        match file.extension().and_then(|extension| extension.to_str()) {
            Some("crt") => {
                let found = Certificate::from_pem_bundle(&read(&file)?).map_err(|e| cause(&file, &e))?;
                if found.is_empty() {
                    return Err(cause(&file, &"there is none in PEM"));
                }
                all.ca_certificates.extend(found);
            }
            Some("cert") => {
                let pair = [read(&file)?, read(&file.with_extension("key"))?].join(&b'\n');
                let identity = Identity::from_pem(&pair);
                all.identity =
                    Some(identity.map_err(|_| cause(&file, &"it and its .key are no pair in PEM"))?);
            }
            _ => {}
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn a_registry_has_the_certificates_of_its_own_folder() {
        let certs = tempfile::tempdir().unwrap();
        let dir = certs.path().join("registry.test:5000");
        fs::create_dir(&dir).unwrap();
        let key = KeyPair::generate().unwrap();
        let pem = CertificateParams::default().self_signed(&key).unwrap().pem();
        fs::write(dir.join("ca.crt"), format!("# two\n{pem}\n{pem}")).unwrap();
        let read = || load(Some(certs.path()), "registry.test:5000");
        let found = read().unwrap();
        assert_eq!((found.ca_certificates.len(), found.identity.is_some()), (2, false));
        assert!(load(Some(certs.path()), "registry.test").unwrap().ca_certificates.is_empty());
        assert!(load(None, "registry.test:5000").unwrap().ca_certificates.is_empty());

        fs::write(dir.join("client.cert"), &pem).unwrap();
        let cause = read().err().unwrap();
        assert!(cause.contains("client.key: No such file"), "{cause}");
        fs::write(dir.join("client.key"), key.serialize_pem()).unwrap();
        assert!(read().unwrap().identity.is_some());

        fs::write(dir.join("other.crt"), "nothing").unwrap();
        let cause = read().err().unwrap();
        assert!(cause.ends_with("other.crt: there is none in PEM"), "{cause}");
    }
}
