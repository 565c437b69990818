//! Verifies tokens with `jsonwebtoken`, for which this module provides ring's algorithms.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::signature::{Error, Verifier};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header, Validation};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use super::issuer::Issuer;

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

/// A provider's key for signatures.
#[derive(Clone)]
pub(in crate::authn) struct PublicKey {
    id: Option<String>,
    key: DecodingKey,
}

impl PublicKey {
    /// Returns `None` for keys of other types or uses, which a set may contain (RFC 7517, section 5).
    pub(super) fn from_jwk(jwk: &Value) -> Option<Self> {
        let text = |field: &str| jwk[field].as_str();
        let key = match (text("use").unwrap_or("sig"), text("kty")?) {
            ("sig", "RSA") => DecodingKey::from_rsa_components(text("n")?, text("e")?),
            ("sig", "EC") => DecodingKey::from_ec_components(text("x")?, text("y")?),
            _ => return None,
        };
        Some(Self { id: text("kid").map(str::to_owned), key: key.ok()? })
    }
}

/// An unverified token with an asymmetric algorithm.
pub(super) struct SignedToken<'a> {
    text: &'a str,
    header: Header,
}

impl<'a> SignedToken<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, &'static str> {
        let families = [AlgorithmFamily::Rsa, AlgorithmFamily::Ec];
        jsonwebtoken::decode_header(text)
            .ok()
            .filter(|header| families.iter().any(|family| family.algorithms().contains(&header.alg)))
            .map(|header| Self { text, header })
            .ok_or("the token's algorithm is not RS256, RS384, RS512, PS256, PS384, PS512, ES256 or ES384")
    }

    /// Returns the claims or the reason for rejecting them, or `None` if none of `keys` signed the token.
    pub(super) fn verify(&self, keys: &[PublicKey], issuer: &Issuer) -> Option<Result<Value, String>> {
        // Fails after the first call.
        let _ = RING.install_default();
        let mut validation = Validation::new(self.header.alg);
        validation.set_issuer(&[&issuer.url]);
        validation.set_audience(&issuer.audiences);
        validation.set_required_spec_claims(&["iss", "aud", "exp"]);
        validation.validate_exp = false;
        let mut candidates = keys.iter().filter(|key| self.header.kid.is_none() || key.id == self.header.kid);
        candidates.find_map(|key| match jsonwebtoken::decode(self.text, &key.key, &validation) {
            Ok(token) => Some(Ok(token.claims)),
            Err(error) => Some(Err(match error.kind() {
                ErrorKind::InvalidSignature => return None,
                ErrorKind::InvalidAudience => {
                    format!("the token's audience is not one of {:?}", issuer.audiences)
                }
                ErrorKind::MissingRequiredClaim(claim) => format!("the claim {claim} is missing or invalid"),
                _ => format!("the token is malformed: {error}"),
            })),
        })
    }
}

struct RingVerifier(Algorithm, DecodingKey);

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> Result<(), Error> {
        let result = match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = match self.0 {
                    Algorithm::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &signature::RSA_PSS_2048_8192_SHA256,
                    Algorithm::PS384 => &signature::RSA_PSS_2048_8192_SHA384,
                    Algorithm::PS512 => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return Err(Error::new()),
                };
                // Some providers prefix a zero byte (RFC 7518, section 6.3.1.1), which ring rejects.
                let [n, e] = [n, e].map(|number| number.strip_prefix(&[0]).unwrap_or(number));
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signed)
            }
            DecodingKeyKind::SecretOrDer(point) => {
                let curve = match self.0 {
                    Algorithm::ES256 => &signature::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &signature::ECDSA_P384_SHA384_FIXED,
                    _ => return Err(Error::new()),
                };
                UnparsedPublicKey::new(curve, point).verify(message, signed)
            }
        };
        result.map_err(|_| Error::new())
    }
}
