//! Digests, and readers that compute them on the way.

use std::fmt;
use std::io::{self, Read};

use apimachinery::size::format_bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// A sha256 digest in its written form, `sha256:` and 64 lower-case hex digits: safe as a file's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Digest(String);

/// The text is not a digest that stead can verify.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0:?} is not a sha256 digest")]
pub(crate) struct DigestError(String);

impl Digest {
    /// Computes the digest of some bytes.
    pub(crate) fn compute(bytes: &[u8]) -> Self {
        Self::from_hash(Sha256::new_with_prefix(bytes))
    }

    fn from_hash(hash: Sha256) -> Self {
        Self(format!("sha256:{}", hex::encode(hash.finalize())))
    }

    /// The hex digits alone.
    pub(crate) fn hex(&self) -> &str {
        &self.0["sha256:".len()..]
    }

    /// Returns the digest with its algorithm prefix.
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Digest {
    type Error = DigestError;

    fn try_from(text: String) -> Result<Self, DigestError> {
        if apimachinery::image_reference::is_digest(&text) { Ok(Self(text)) } else { Err(DigestError(text)) }
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        digest.0
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A reader that hashes and counts bytes, and fails when they exceed a limit.
pub(crate) struct HashingReader<R> {
    inner: R,
    hash: Sha256,
    read: u64,
    limit: u64,
}

impl<R: Read> HashingReader<R> {
    /// Reads from `inner`, at most `limit` bytes.
    pub(crate) fn new(inner: R, limit: u64) -> Self {
        Self { inner, hash: Sha256::new(), read: 0, limit }
    }

    /// Reads to the end, and returns the digest and the total size.
    pub(crate) fn finish(mut self) -> io::Result<(Digest, u64)> {
        io::copy(&mut self, &mut io::sink())?;
        Ok((Digest::from_hash(self.hash), self.read))
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buf)?;
        self.hash.update(&buf[..n]);
        self.read += n as u64;
        if self.read > self.limit {
            return Err(io::Error::other(format!("more than {}", format_bytes(self.limit))));
        }
        Ok(n)
    }
}

/// A writer that hashes and counts bytes, and discards them.
#[derive(Default)]
pub(crate) struct HashingWriter {
    hash: Sha256,
    written: u64,
}

impl HashingWriter {
    /// Returns the digest and the total size.
    pub(crate) fn finish(self) -> (Digest, u64) {
        (Digest::from_hash(self.hash), self.written)
    }
}

impl io::Write for HashingWriter {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.hash.update(buf);
        self.written += buf.len() as u64;
        Ok(buf.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_digests_are_rejected() {
        let good = format!("sha256:{}", "0a".repeat(32));
        assert_eq!(Digest::try_from(good.clone()).unwrap().hex(), &good[7..]);
        let upper = good.replace('a', "A");
        for bad in ["", "sha256:", "sha256:../../etc/passwd", "sha512:00", &good[..70], &upper] {
            assert!(Digest::try_from(bad.to_owned()).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn more_than_the_limit_is_not_read() {
        let bytes = [7; 100];
        let (digest, size) = HashingReader::new(&bytes[..], 100).finish().unwrap();
        assert_eq!((digest, size), (Digest::compute(&bytes), 100));
        let error = HashingReader::new(io::repeat(7), 100).finish().unwrap_err();
        assert_eq!(error.to_string(), "more than 100 bytes");
    }
}
