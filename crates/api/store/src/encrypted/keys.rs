//! The encryption keys and their file.
//!
//! The file has one line per key, newest first: its name and its 32 bytes in hexadecimal. The first key encrypts new
//! values, and all keys can decrypt. A key's name is derived from its bytes, so a wrong key is detected before it is
//! used.

mod retired;

use std::io;
use std::path::{Path, PathBuf};

use hex::FromHex;
use parking_lot::Mutex;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};

/// The maximum number of keys in the file. An interrupted rotation leaves an extra one.
const MAX_KEYS: usize = 16;
/// The length of a key in bytes.
const KEY_LEN: usize = 32;
/// The length of a key's name in bytes.
pub(super) const NAME_LEN: usize = 4;

/// The error from loading or changing the keys.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The key file does not exist.
    #[error(
        "{} is missing, and values in the database are encrypted with the key in it: restore the file from \
         a backup (nothing was changed)",
        path.display()
    )]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// The key file is corrupt.
    #[error("{}, line {line}: invalid key: restore the file from a backup (nothing was changed)", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The number of the invalid line, starting at 1.
        line: usize,
    },
    /// The keys cannot decrypt the stored data.
    #[error(
        "{} does not hold the key that {key} is encrypted with: restore the right file from a backup \
         (nothing was changed)",
        path.display()
    )]
    WrongKey {
        /// The file.
        path: PathBuf,
        /// The storage key of the first value that cannot be decrypted.
        key: String,
    },
    /// An I/O error occurred.
    #[error("{} cannot be read or written: {reason}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's error message.
        reason: String,
    },
    /// The system's random number generator failed.
    #[error("cannot generate random bytes for a new key")]
    NoRandomness,
}

/// One key.
pub(super) struct Key {
    bytes: [u8; KEY_LEN],
    name: [u8; NAME_LEN],
    cipher: LessSafeKey,
}

impl Key {
    fn new(bytes: [u8; KEY_LEN]) -> Self {
        let mut name = [0; NAME_LEN];
        name.copy_from_slice(&digest(&SHA256, &bytes).as_ref()[..NAME_LEN]);
        let cipher =
            UnboundKey::new(&AES_256_GCM, &bytes).expect("the key has the length that the cipher wants");
        Self { bytes, name, cipher: LessSafeKey::new(cipher) }
    }

    pub(super) fn name(&self) -> [u8; NAME_LEN] {
        self.name
    }

    /// Returns the key's name in hexadecimal.
    pub(super) fn hex_name(&self) -> String {
        hex::encode(self.name)
    }

    /// Encrypts in place and returns the nonce. Decryption requires the same `context`.
    pub(super) fn encrypt(&self, context: &str, value: &mut Vec<u8>) -> Result<[u8; NONCE_LEN], KeyError> {
        let nonce = random()?;
        let aad = Aad::from(context.as_bytes());
        self.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, value)
            .expect("a value is far shorter than what the cipher can take");
        Ok(nonce)
    }

    /// Decrypts in place. Returns `None` if the key or context differs, or the data was modified.
    pub(super) fn decrypt<'v>(
        &self,
        context: &str,
        nonce: [u8; NONCE_LEN],
        ciphertext: &'v mut [u8],
    ) -> Option<&'v mut [u8]> {
        let aad = Aad::from(context.as_bytes());
        self.cipher.open_in_place(Nonce::assume_unique_for_key(nonce), aad, ciphertext).ok()
    }
}

fn random<const N: usize>() -> Result<[u8; N], KeyError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| KeyError::NoRandomness)?;
    Ok(bytes)
}

/// The keys of one database, newest first. Never empty.
pub struct Keys {
    path: PathBuf,
    keys: Vec<Key>,
}

impl Keys {
    /// Loads the key file at `path`. Returns `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or malformed.
    pub fn load(path: &Path) -> Result<Option<Self>, KeyError> {
        match std::fs::read_to_string(path) {
            Ok(text) => Self::parse(path, &text).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error(path, &error)),
        }
    }

    /// Parses the contents of a key file.
    fn parse(path: &Path, text: &str) -> Result<Self, KeyError> {
        let malformed = |line| KeyError::Malformed { path: path.to_owned(), line };
        let mut keys = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let key = parse_line(line).ok_or_else(|| malformed(index + 1))?;
            keys.push(key);
        }
        if keys.is_empty() || keys.len() > MAX_KEYS {
            return Err(malformed(keys.len().max(1)));
        }
        Ok(Self { path: path.to_owned(), keys })
    }

    /// Replaces the file at `path` with another server's keys, in the format of [`Self::text`].
    ///
    /// # Errors
    ///
    /// Fails without changes if `text` is malformed or the file cannot be written.
    pub fn replace(path: &Path, text: &str) -> Result<(), KeyError> {
        write(path, Self::parse(path, text)?.keys.iter())
    }

    /// Returns the contents of the key file.
    pub fn text(&self) -> String {
        serialize(self.keys.iter())
    }

    /// Encrypts a message for other servers that is stored where third parties can read it. Decryption requires the
    /// same `context`.
    ///
    /// # Errors
    ///
    /// Fails if the random number generator fails.
    pub fn wrap(&self, context: &str, value: &[u8]) -> Result<Vec<u8>, KeyError> {
        // Use the oldest key, which all servers have.
        let key = &self.keys[self.keys.len() - 1];
        let mut wrapped = value.to_vec();
        let nonce = key.encrypt(context, &mut wrapped)?;
        Ok([&key.name[..], &nonce, &wrapped].concat())
    }

    /// Decrypts a message from another server. Returns `None` if it is malformed or its key is unknown.
    pub fn decrypt_wrapped(&self, context: &str, wrapped: &[u8]) -> Option<Vec<u8>> {
        let (name, rest) = wrapped.split_first_chunk::<NAME_LEN>()?;
        let (nonce, rest) = rest.split_first_chunk::<NONCE_LEN>()?;
        let mut rest = rest.to_vec();
        Some(self.by_name(*name)?.decrypt(context, *nonce, &mut rest)?.to_vec())
    }

    /// The names of all keys, the newest first.
    pub fn names(&self) -> Vec<String> {
        self.keys.iter().map(Key::hex_name).collect()
    }

    /// Creates a key file with one new key.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn create(path: &Path) -> Result<Self, KeyError> {
        let mut keys = Self { path: path.to_owned(), keys: Vec::new() };
        keys.add()?;
        Ok(keys)
    }

    /// Prepends a new key, persisting it first so that nothing is encrypted with a key that could be lost. After an
    /// interrupted rotation, that rotation's key is reused.
    ///
    /// # Errors
    ///
    /// Fails without changes if the file cannot be written.
    pub fn add(&mut self) -> Result<(), KeyError> {
        if self.keys.len() > 1 {
            return Ok(());
        }
        let key = Key::new(random()?);
        write(&self.path, std::iter::once(&key).chain(&self.keys))?;
        self.keys.insert(0, key);
        Ok(())
    }

    /// Removes all keys but the newest, which must encrypt all values by now.
    ///
    /// # Errors
    ///
    /// Fails without changes if the file cannot be written.
    pub fn retain_newest(&mut self) -> Result<(), KeyError> {
        write(&self.path, self.keys.iter().take(1))?;
        self.keys.truncate(1);
        Ok(())
    }

    /// Returns the path of the key file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the key at this index. The newest is at 0.
    pub(super) fn at(&self, index: usize) -> &Key {
        &self.keys[index]
    }

    /// Returns the index of the key with this name.
    pub(super) fn index_of(&self, name: &str) -> Option<usize> {
        self.keys.iter().position(|key| key.hex_name() == name)
    }

    pub(super) fn by_name(&self, name: [u8; NAME_LEN]) -> Option<&Key> {
        self.keys.iter().find(|key| key.name == name)
    }
}

fn parse_line(line: &str) -> Option<Key> {
    let (name, bytes) = line.split_once(' ')?;
    let key = Key::new(FromHex::from_hex(bytes).ok()?);
    name.eq_ignore_ascii_case(&key.hex_name()).then_some(key)
}

fn serialize<'k>(keys: impl Iterator<Item = &'k Key>) -> String {
    keys.map(|key| format!("{} {}\n", hex::encode(key.name), hex::encode(key.bytes))).collect()
}

/// Replaces the file atomically.
fn write<'k>(path: &Path, keys: impl Iterator<Item = &'k Key>) -> Result<(), KeyError> {
    // The task that syncs keys from the leader may write concurrently with a rotation.
    static LOCK: Mutex<()> = Mutex::new(());
    let _guard = LOCK.lock();
    let text = serialize(keys);
    retired::archive(&Keys::parse(path, &text)?)?;
    atomic_file::write(path, text.as_bytes(), 0o600).map_err(|error| io_error(path, &error))
}

fn io_error(path: &Path, error: &io::Error) -> KeyError {
    KeyError::Io { path: path.to_owned(), reason: error.to_string() }
}
