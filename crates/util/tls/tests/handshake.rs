//! Handshakes with a P-521 server. OpenSSL issued the certificates in `data/` from a P-521 CA, with SHA-256, SHA-384
//! and SHA-512, for 127.0.0.1 and the private key whose 66 bytes are all 1.

use std::sync::Arc;
use std::time::Duration;

use p521::ecdsa::signature::Signer as _;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::time_provider::TimeProvider;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Connection, Error, RootCertStore, ServerConfig,
    ServerConnection, SignatureAlgorithm, SignatureScheme, SupportedProtocolVersion,
};

#[derive(Clone, Debug)]
struct Key([u8; 66]);

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::Signature =
            p521::ecdsa::SigningKey::from_slice(&self.0).unwrap().sign(message);
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

/// A time at which the certificates are valid.
#[derive(Debug)]
struct FixedTime;

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000)))
    }
}

fn handshake(version: &'static SupportedProtocolVersion, certificate: &[u8], key: Key) -> Result<(), Error> {
    let (provider, mut roots) = (Arc::new(tls::provider()), RootCertStore::empty());
    roots.add(CertificateDer::from_pem_slice(include_bytes!("data/ca.pem")).unwrap())?;
    let client = ClientConfig::builder_with_details(Arc::clone(&provider), Arc::new(FixedTime))
        .with_protocol_versions(&[version])?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let identity =
        SingleCertAndKey::from(CertifiedKey::new(vec![certificate.to_vec().into()], Arc::new(key)));
    let server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(identity));
    let mut sender =
        Connection::from(ClientConnection::new(Arc::new(client), "127.0.0.1".try_into().unwrap())?);
    let mut receiver = Connection::from(ServerConnection::new(Arc::new(server))?);
    while sender.wants_write() {
        let mut flight = Vec::new();
        sender.write_tls(&mut flight).unwrap();
        assert_eq!(receiver.read_tls(&mut flight.as_slice()).unwrap(), flight.len());
        receiver.process_new_packets()?;
        std::mem::swap(&mut sender, &mut receiver);
    }
    assert!(!sender.is_handshaking() && !receiver.is_handshaking());
    Ok(())
}

#[test]
fn p521_signatures_of_certificates_and_handshakes_are_verified() {
    let certificates: Vec<_> =
        CertificateDer::pem_slice_iter(include_bytes!("data/servers.pem")).flatten().collect();
    assert_eq!(certificates.len(), 3);
    let (mut forged, mut other_key) = (certificates[0].to_vec(), [1; 66]);
    *forged.last_mut().unwrap() ^= 1;
    other_key[65] = 2;
    for version in rustls::ALL_VERSIONS {
        for certificate in &certificates {
            assert_eq!(handshake(version, certificate, Key([1; 66])), Ok(()));
        }
        let rejected = Err(CertificateError::BadSignature.into());
        assert_eq!(handshake(version, &forged, Key([1; 66])), rejected);
        assert_eq!(handshake(version, &certificates[0], Key(other_key)), rejected);
    }
}
