//! Restic's repository format, without any I/O: <https://restic.readthedocs.io/en/stable/100_references.html>.
//!
//! New repositories use version 2. Existing version 1 repositories, which have no compression, can be read and written.

pub(crate) mod blob;
pub(crate) mod config;
pub(crate) mod id;
pub(crate) mod index;
pub(crate) mod key;
pub(crate) mod name;
pub(crate) mod pack;
pub(crate) mod snapshot;
pub(crate) mod tree;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// An error for a corrupt or unsupported repository file.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct FormatError(pub(crate) String);

/// The first byte of a compressed file. Uncompressed files start with JSON.
const COMPRESSED: u8 = 2;

/// Bytes as base64, `null` for none.
pub(crate) mod base64_bytes {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        BASE64.encode(bytes).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?;
        BASE64.decode(text.unwrap_or_default()).map_err(de::Error::custom)
    }
}

/// Go writes `null` for an empty list.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Serializes and optionally compresses a value before encryption.
pub(crate) fn encode_file<T: Serialize>(value: &T, compress: bool) -> Result<Vec<u8>, FormatError> {
    let json = serde_json::to_vec(value).map_err(|error| FormatError(error.to_string()))?;
    if !compress {
        return Ok(json);
    }
    let mut encoded = vec![COMPRESSED];
    let compressed = zstd::encode_all(&*json, zstd::DEFAULT_COMPRESSION_LEVEL);
    encoded.extend(compressed.map_err(|error| FormatError(error.to_string()))?);
    Ok(encoded)
}

/// Decompresses and parses a decrypted file.
pub(crate) fn decode_file<T: de::DeserializeOwned>(bytes: &[u8]) -> Result<T, FormatError> {
    let json = match bytes {
        [COMPRESSED, rest @ ..] => zstd::decode_all(rest)
            .map_err(|error| FormatError(format!("it cannot be decompressed: {error}")))?,
        [b'{' | b'[', ..] => bytes.to_vec(),
        _ => return Err(FormatError("its format requires a newer version".to_owned())),
    };
    serde_json::from_slice(&json).map_err(|error| FormatError(format!("it cannot be parsed: {error}")))
}
