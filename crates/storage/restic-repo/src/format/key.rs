//! Repository encryption and password-based key derivation.

use std::fmt;

use aes256ctr_poly1305aes::aead::generic_array::GenericArray;
use aes256ctr_poly1305aes::aead::{Aead, AeadInPlace};
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Nonce};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{FormatError, base64_bytes};

const NONCE_BYTES: usize = 16;
const TAG_BYTES: usize = 16;
/// The number of bytes that encryption adds.
pub(crate) const OVERHEAD: usize = NONCE_BYTES + TAG_BYTES;
/// The memory limit for key derivation. A key file that needs more is treated as corrupt.
const MAX_KDF_MEMORY: u64 = 1 << 30;

/// AES-256 in counter mode with Poly1305-AES.
#[derive(Clone)]
pub(crate) struct Key(Aes256CtrPoly1305Aes);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

impl Key {
    /// Creates a key from the encryption key followed by the two MAC keys.
    fn new(bytes: &[u8; 64]) -> Self {
        Self(Aes256CtrPoly1305Aes::new(GenericArray::from_slice(bytes)))
    }

    #[cfg(test)]
    pub(crate) fn zeroed() -> Self {
        Self::new(&[0; 64])
    }

    pub(crate) fn encrypt(&self, plain: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let mut ciphertext = Vec::with_capacity(plain.len() + OVERHEAD);
        ciphertext.extend(nonce);
        ciphertext.extend(plain);
        let tag = self.0.encrypt_in_place_detached(&nonce.into(), b"", &mut ciphertext[NONCE_BYTES..]);
        // Encryption fails only for input over 64 GiB, which no repository file reaches.
        ciphertext.extend(tag.expect("a blob is within the cipher's length limit"));
        ciphertext
    }

    pub(crate) fn decrypt(&self, ciphertext: &[u8]) -> Result<Vec<u8>, FormatError> {
        let failed = || FormatError("it was changed or damaged, MAC check failed".to_owned());
        if ciphertext.len() < OVERHEAD {
            return Err(failed());
        }
        let (nonce, ciphertext) = ciphertext.split_at(NONCE_BYTES);
        self.0.decrypt(Nonce::from_slice(nonce), ciphertext).map_err(|_| failed())
    }
}

/// The master key as serialized in a key file.
#[derive(Serialize, Deserialize)]
struct MasterKey {
    mac: Mac,
    #[serde(with = "base64_bytes")]
    encrypt: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct Mac {
    #[serde(with = "base64_bytes")]
    k: Vec<u8>,
    #[serde(with = "base64_bytes")]
    r: Vec<u8>,
}

/// The master key, encrypted with a key derived from a password. There is one key file per password.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KeyFile {
    #[serde(default)]
    created: Option<Timestamp>,
    kdf: String,
    #[serde(rename = "N")]
    n: u64,
    r: u32,
    p: u32,
    #[serde(with = "base64_bytes")]
    salt: Vec<u8>,
    #[serde(with = "base64_bytes")]
    data: Vec<u8>,
}

impl KeyFile {
    /// Generates a master key and the key file that protects it with `password`.
    pub(crate) fn create(password: &str) -> Result<(Self, Key), FormatError> {
        let mut bytes = [0_u8; 64];
        rand::fill(&mut bytes);
        let [encrypt, k, r] = [&bytes[..32], &bytes[32..48], &bytes[48..]].map(<[u8]>::to_vec);
        let master = serde_json::to_vec(&MasterKey { mac: Mac { k, r }, encrypt });
        let master = master.map_err(|error| FormatError(error.to_string()))?;
        Ok((Self::protect(&master, password)?, Key::new(&bytes)))
    }

    /// Returns a key file with the same master key for the password `new`, or `None` if `current` is wrong.
    pub(crate) fn with_password(&self, current: &str, new: &str) -> Result<Option<Self>, FormatError> {
        let master = self.derive_key(current)?.decrypt(&self.data).ok();
        master.map(|master| Self::protect(&master, new)).transpose()
    }

    fn protect(master: &[u8], password: &str) -> Result<Self, FormatError> {
        let mut file = Self {
            created: Some(Timestamp::now()),
            kdf: "scrypt".to_owned(),
            // OWASP's recommendation for 32 MiB of memory.
            n: 1 << 15,
            r: 8,
            p: 3,
            salt: rand::random::<[u8; 64]>().to_vec(),
            data: Vec::new(),
        };
        file.data = file.derive_key(password)?.encrypt(master);
        Ok(file)
    }

    /// Decrypts the master key. Returns `None` if the password is wrong.
    pub(crate) fn open(&self, password: &str) -> Result<Option<Key>, FormatError> {
        let Ok(master) = self.derive_key(password)?.decrypt(&self.data) else { return Ok(None) };
        let master: MasterKey =
            serde_json::from_slice(&master).map_err(|error| FormatError(error.to_string()))?;
        let bytes = [master.encrypt, master.mac.k, master.mac.r].concat();
        let bytes: [u8; 64] =
            bytes.try_into().map_err(|_| FormatError("the key in it is too short or too long".to_owned()))?;
        Ok(Some(Key::new(&bytes)))
    }

    /// Derives a key from the password with scrypt.
    fn derive_key(&self, password: &str) -> Result<Key, FormatError> {
        let unsupported = || FormatError("its key derivation parameters are unsupported".to_owned());
        let memory = self.n.checked_mul(128 * u64::from(self.r));
        let is_supported = self.kdf == "scrypt" && self.n.is_power_of_two();
        if !is_supported || memory.is_none_or(|bytes| bytes > MAX_KDF_MEMORY) || self.p > 64 {
            return Err(unsupported());
        }
        let log_n = u8::try_from(self.n.trailing_zeros()).map_err(|_| unsupported())?;
        let params = scrypt::Params::new(log_n, self.r, self.p).map_err(|_| unsupported())?;
        let mut key = [0; 64];
        scrypt::scrypt(password.as_bytes(), &self.salt, &params, &mut key).map_err(|_| unsupported())?;
        Ok(Key::new(&key))
    }
}
