//! The IDs of repository files and blobs: the SHA-256 of their content.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Id(pub(crate) [u8; 32]);

impl Id {
    /// Computes the ID of `bytes`.
    pub(crate) fn digest(bytes: &[u8]) -> Self {
        Self::digest_all(&[bytes])
    }

    /// Computes the ID of concatenated parts. ring has SIMD code for CPUs without SHA instructions, unlike `sha2`.
    pub(crate) fn digest_all(parts: &[impl AsRef<[u8]>]) -> Self {
        let mut context = Context::new(&SHA256);
        let mut id = [0; 32];
        parts.iter().for_each(|part| context.update(part.as_ref()));
        id.copy_from_slice(context.finish().as_ref());
        Self(id)
    }

    /// Returns the first bytes of a path's hash as a number.
    pub(crate) fn of_path(path: &std::path::Path) -> u64 {
        Self::digest(path.as_os_str().as_encoded_bytes()).0[..6]
            .iter()
            .fold(0, |number, byte| (number << 8) | u64::from(*byte))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Id {
    type Err = hex::FromHexError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut id = [0; 32];
        hex::decode_to_slice(text, &mut id)?;
        Ok(Self(id))
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Cow::<'de, str>::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}
