//! `create secret tls` (`k8s.io/kubectl/pkg/cmd/create/create_secret_tls.go`).

use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;

use super::{Options, generate};
use crate::error::Error;
use crate::session::Session;

/// Flags of `create secret tls`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TlsSecret {
    name: String,
    /// PEM file with the certificate, followed by any intermediate certificates
    #[arg(long, value_name = "FILE")]
    cert: PathBuf,
    /// PEM file with the certificate's private key
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    #[command(flatten)]
    options: Options,
}

impl TlsSecret {
    pub(super) async fn create(&self, session: &Session) -> Result<(), Error> {
        let (certificate, key) = (generate::read(&self.cert)?, generate::read(&self.key)?);
        self.check_pair(session, &certificate, &key)?;
        let mut secret = generate::empty_object("Secret", &self.name);
        secret["type"] = "kubernetes.io/tls".into();
        secret["data"] =
            json!({"tls.crt": BASE64_STANDARD.encode(certificate), "tls.key": BASE64_STANDARD.encode(key)});
        self.options.create(session, secret).await
    }

    fn check_pair(&self, session: &Session, certificate: &[u8], key: &[u8]) -> Result<(), Error> {
        let (cert_path, key_path) = (self.cert.display(), self.key.display());
        let invalid =
            || Error::plain(format!("--cert {cert_path} has no valid certificate: pass one in PEM format"));
        let der = CertificateDer::from_pem_slice(certificate).map_err(|_| invalid())?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).map_err(|_| invalid())?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| {
            Error::plain(format!(
                "--key {key_path} has no private key: pass an unencrypted one in PEM format"
            ))
        })?;
        match any_supported_type(&key).ok().and_then(|key| Some(key.public_key()?.to_vec())) {
            Some(public) if public == certificate.public_key().raw => Ok(()),
            Some(_) => Err(Error::plain(format!(
                "--key {key_path} does not match the first certificate in {cert_path}: pass that certificate's key"
            ))),
            // ring lacks some key types that kubectl accepts, such as P-521.
            None => session.eprintln(format!(
                "Warning: cannot check that {key_path} matches the certificate: the key is damaged or of an unusual type"
            )),
        }
    }
}
