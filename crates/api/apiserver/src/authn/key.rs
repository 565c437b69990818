//! The key that signs service-account tokens: ES256 (RFC 7518 section 3.4), kept in `DIR/pki/sa.key`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
use ring::digest;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, UnparsedPublicKey,
};
use serde_json::{Value, json};

/// An error from generating, loading or using the signing key.
#[derive(Debug, thiserror::Error)]
#[error("cannot use the service account signing key: {0}")]
pub struct KeyError(String);

/// Signs and verifies service account tokens.
pub struct TokenKey {
    pair: EcdsaKeyPair,
    /// The key ID: a hash of the public key, computed as upstream does.
    id: String,
    random: SystemRandom,
}

impl TokenKey {
    /// Generates an ephemeral key, whose tokens are valid only while this process runs.
    ///
    /// # Errors
    ///
    /// Fails if the system random number generator fails.
    pub fn generate() -> Result<Self, KeyError> {
        Self::from_pem(&Self::new_pem()?)
    }

    /// Generates a PEM-encoded PKCS#8 key.
    pub(crate) fn new_pem() -> Result<String, KeyError> {
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .map(|key| key.serialize_pem())
            .map_err(|error| KeyError(error.to_string()))
    }

    /// Parses a PEM-encoded key.
    ///
    /// # Errors
    ///
    /// Fails if `pem` contains no P-256 key.
    pub(crate) fn from_pem(pem: &str) -> Result<Self, KeyError> {
        let key = KeyPair::from_pem(pem).map_err(|error| KeyError(error.to_string()))?;
        let random = SystemRandom::new();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key.serialized_der(), &random)
            .map_err(|error| KeyError(error.to_string()))?;
        let id = BASE64.encode(digest::digest(&digest::SHA256, &key.subject_public_key_info()));
        Ok(Self { pair, id, random })
    }

    /// Returns a signed token containing `claims` (RFC 7515 section 7.1).
    pub(crate) fn sign(&self, claims: &Value) -> Result<String, KeyError> {
        let header = json!({"alg": "ES256", "kid": self.id});
        let signed = format!("{}.{}", encode_segment(&header), encode_segment(claims));
        let signature = self.pair.sign(&self.random, signed.as_bytes());
        let signature =
            signature.map_err(|_| KeyError("the system random number generator failed".to_owned()))?;
        Ok(format!("{signed}.{}", BASE64.encode(signature)))
    }

    /// Returns the claims of `token`, or `None` if this key did not sign it.
    pub(crate) fn verify(&self, token: &str) -> Option<Value> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let header: Value = serde_json::from_slice(&BASE64.decode(header).ok()?).ok()?;
        if header["alg"] != "ES256" {
            return None;
        }
        let public = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, self.pair.public_key());
        public.verify(signed.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
        serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()
    }

    /// The public key as a JSON Web Key Set (RFC 7517).
    pub(crate) fn key_set(&self) -> Value {
        // An uncompressed point: 4, then both coordinates (SEC 1 section 2.3.3).
        let point = self.pair.public_key().as_ref();
        let (x, y) = point[1..].split_at((point.len() - 1) / 2);
        json!({"keys": [{"use": "sig", "kty": "EC", "kid": self.id, "crv": "P-256", "alg": "ES256",
            "x": BASE64.encode(x), "y": BASE64.encode(y)}]})
    }
}

fn encode_segment(value: &Value) -> String {
    BASE64.encode(value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_verifies_only_its_own_tokens() {
        let (key, other) = (TokenKey::generate().unwrap(), TokenKey::generate().unwrap());
        let claims = json!({"sub": "somebody"});
        let token = key.sign(&claims).unwrap();
        assert_eq!(key.verify(&token), Some(claims.clone()));
        assert_eq!(other.verify(&token), None);
        let parts: Vec<&str> = token.split('.').collect();
        let forged = format!("{}.{}.{}", parts[0], encode_segment(&json!({"sub": "admin"})), parts[2]);
        let unsigned = format!("{}.{}.", encode_segment(&json!({"alg": "none"})), parts[1]);
        for bad in [forged.as_str(), unsigned.as_str(), parts[1], "", "a.b.c", "...."] {
            assert_eq!(key.verify(bad), None, "{bad}");
        }
    }

    #[test]
    fn key_round_trips_through_pem() {
        let pem = TokenKey::new_pem().unwrap();
        let (first, reloaded) = (TokenKey::from_pem(&pem).unwrap(), TokenKey::from_pem(&pem).unwrap());
        assert_eq!(first.key_set(), reloaded.key_set());
        assert!(reloaded.verify(&first.sign(&json!({"a": 1})).unwrap()).is_some());
        assert!(TokenKey::from_pem("no key").is_err());
    }
}
