//! The crypto providers, new keys, and the certificate verifier for outbound TLS connections.
//!
//! [`provider`] is rustls's ring provider plus verification of ECDSA P-521 signatures, which Go accepts and ring lacks.
//! It does not sign with P-521 keys. [`client_builder`] lets a [`TrustPolicy`] decide which certificates are trusted.
//! [`CaBundle`] is the policy for CA files.
//! **Invariant: handshake signatures are verified under every policy**, so the server must hold the certificate's key.

mod bundle;
mod verifier;

use std::sync::LazyLock;

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{Signature, VerifyingKey};
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use ring::digest::{self, SHA256, SHA384, SHA512, SHA512_OUTPUT_LEN};
use rustls::SignatureScheme;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};

pub use bundle::CaBundle;
pub use verifier::{InsecureSkipVerify, TrustPolicy, client_builder, set_policy};

/// Each algorithm with the handshake scheme that uses the same hash. In TLS 1.2 a scheme does not fix the curve.
static P521: [(SignatureScheme, EcdsaP521); 3] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, EcdsaP521 { hash: &SHA256, id: alg_id::ECDSA_SHA256 }),
    (SignatureScheme::ECDSA_NISTP384_SHA384, EcdsaP521 { hash: &SHA384, id: alg_id::ECDSA_SHA384 }),
    (SignatureScheme::ECDSA_NISTP521_SHA512, EcdsaP521 { hash: &SHA512, id: alg_id::ECDSA_SHA512 }),
];

static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let base = ring_provider().signature_verification_algorithms;
    let (mut all, mut mapping) = (base.all.to_vec(), base.mapping.to_vec());
    for (scheme, algorithm) in &P521 {
        let algorithm: &dyn SignatureVerificationAlgorithm = algorithm;
        all.push(algorithm);
        match mapping.iter_mut().find(|(known, _)| known == scheme) {
            // Appended, because TLS 1.3 uses only the first algorithm of a scheme.
            Some((_, algorithms)) => *algorithms = [*algorithms, &[algorithm]].concat().leak(),
            None => mapping.push((*scheme, vec![algorithm].leak())),
        }
    }
    WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() }
});

/// Returns rustls's ring provider, which servers use. It lacks the key exchange P-384, which is several times slower,
/// and for which rustls would send most clients a HelloRetryRequest.
#[expect(
    deprecated,
    reason = "it lacks post-quantum key exchange, but the alternative is a second crypto library"
)]
pub fn ring_provider() -> CryptoProvider {
    CryptoProvider { kx_groups: vec![X25519, SECP256R1], ..rustls::crypto::ring::default_provider() }
}

/// Returns the provider for clients.
pub fn provider() -> CryptoProvider {
    let kx_groups = vec![X25519, SECP256R1, SECP384R1];
    CryptoProvider { signature_verification_algorithms: *ALGORITHMS, kx_groups, ..ring_provider() }
}

/// Generates an ECDSA P-256 key. ACME accounts need that curve, and rcgen's default is slower.
///
/// # Errors
///
/// Fails if the system provides no random numbers.
pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// Encodes DER as PEM (RFC 7468), with a label such as `CERTIFICATE`.
pub fn to_pem(label: &str, der: &[u8]) -> String {
    pem::encode_config(&Pem::new(label, der), EncodeConfig::new().set_line_ending(LineEnding::LF))
}

/// Returns the DER of each certificate in a PEM file, and ignores keys and other text.
///
/// # Errors
///
/// Fails if a block is damaged.
pub fn certificates_in(text: &str) -> Result<Vec<Vec<u8>>, pem::PemError> {
    let blocks = pem::parse_many(text)?.into_iter();
    Ok(blocks.filter(|block| block.tag() == "CERTIFICATE").map(Pem::into_contents).collect())
}

#[derive(Debug)]
struct EcdsaP521 {
    hash: &'static digest::Algorithm,
    id: AlgorithmIdentifier,
}

impl SignatureVerificationAlgorithm for EcdsaP521 {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(public_key).map_err(|_| InvalidSignature)?;
        let signature = Signature::from_der(signature).map_err(|_| InvalidSignature)?;
        // ECDSA reads the hash as a big-endian integer, so shorter hashes are padded on the left.
        let mut hash = [0; SHA512_OUTPUT_LEN];
        hash[SHA512_OUTPUT_LEN - self.hash.output_len()..]
            .copy_from_slice(digest::digest(self.hash, message).as_ref());
        key.verify_prehash(&hash, &signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}
