//! The keys that values are sealed with, and the file that they live in.
//!
//! The file has a line for each key, the newest first: its name, and its 32 bytes in hexadecimal. New values are
//! sealed with the first; all of them open. A key's name follows from its bytes, so that a wrong one is noticed
//! before anything is opened with it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};

/// The most keys that a file may hold: a rotation that was broken off leaves one more behind.
const MAX_KEYS: usize = 16;
/// Bytes of a key.
const KEY_LEN: usize = 32;
/// Bytes of a key's name.
pub(super) const NAME_LEN: usize = 4;

/// Why the keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// There is no such file.
    #[error(
        "{} is missing, and values in the database are sealed with the key in it: put the file back from a backup \
         (nothing was changed)",
        path.display()
    )]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// The file is not what was written.
    #[error("{}, line {line}: no key: put the file back from a backup (nothing was changed)", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The line at fault, from 1.
        line: usize,
    },
    /// The keys do not open what is stored.
    #[error(
        "{} does not hold the key that {key} is sealed with: put the right file back from a backup (nothing was \
         changed)",
        path.display()
    )]
    WrongKey {
        /// The file.
        path: PathBuf,
        /// The first value that does not open.
        key: String,
    },
    /// The disk refused.
    #[error("{} cannot be read or written: {reason}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// What the system said.
        reason: String,
    },
    /// The system has no randomness to give.
    #[error("the system gives no random bytes for a new key")]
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

    /// As people and files have it.
    pub(super) fn hex_name(&self) -> String {
        to_hex(&self.name)
    }

    /// Seals in place; the answer is the nonce. `context` must be the same when the value is opened.
    pub(super) fn encrypt(&self, context: &str, value: &mut Vec<u8>) -> Result<[u8; NONCE_LEN], KeyError> {
        let nonce = random()?;
        let aad = Aad::from(context.as_bytes());
        self.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, value)
            .expect("a value is far shorter than what the cipher can take");
        Ok(nonce)
    }

    /// Opens in place; `None` when it was sealed with another key, in another context, or changed since.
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

/// The keys of one database, the newest first. There is always one.
pub struct Keys {
    path: PathBuf,
    keys: Vec<Key>,
}

impl Keys {
    /// The keys in the file at `path`; `None` when there is no such file.
    ///
    /// # Errors
    /// When the file cannot be read or is no file of keys.
    pub fn load(path: &Path) -> Result<Option<Self>, KeyError> {
        match std::fs::read_to_string(path) {
            Ok(text) => Self::parse(path, &text).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error(path, &error)),
        }
    }

    /// The keys that the text of such a file holds.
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

    /// Puts the keys of another server, as [`Self::text`] has them, in place of those in the file at `path`.
    ///
    /// # Errors
    /// When those are no keys, or the file cannot be written; then nothing has changed.
    pub fn replace(path: &Path, text: &str) -> Result<(), KeyError> {
        write(path, Self::parse(path, text)?.keys.iter())
    }

    /// What the file holds.
    pub fn text(&self) -> String {
        serialize(self.keys.iter())
    }

    /// Encrypts something that other servers are told by way of a place that others read, too. They open it with
    /// `context`.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn wrap(&self, context: &str, value: &[u8]) -> Result<Vec<u8>, KeyError> {
        // The oldest key is the one that all have.
        let key = &self.keys[self.keys.len() - 1];
        let mut wrapped = value.to_vec();
        let nonce = key.encrypt(context, &mut wrapped)?;
        Ok([&key.name[..], &nonce, &wrapped].concat())
    }

    /// Opens what another server has wrapped; `None` when it was not, or with a key that is not here.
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

    /// A new key in a new file.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn create(path: &Path) -> Result<Self, KeyError> {
        let mut keys = Self { path: path.to_owned(), keys: Vec::new() };
        keys.add()?;
        Ok(keys)
    }

    /// Puts a new key before the others, on disk first: nothing is sealed with a key that could be lost. Where a
    /// rotation was cut short, its key is new enough.
    ///
    /// # Errors
    /// When the file cannot be written; then nothing has changed.
    pub fn add(&mut self) -> Result<(), KeyError> {
        if self.keys.len() > 1 {
            return Ok(());
        }
        let key = Key::new(random()?);
        write(&self.path, std::iter::once(&key).chain(&self.keys))?;
        self.keys.insert(0, key);
        Ok(())
    }

    /// Forgets all keys but the newest, which everything must be sealed with by now.
    ///
    /// # Errors
    /// When the file cannot be written; then nothing has changed.
    pub fn retain_newest(&mut self) -> Result<(), KeyError> {
        write(&self.path, self.keys.iter().take(1))?;
        self.keys.truncate(1);
        Ok(())
    }

    /// The file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The key at this place; the newest is at 0.
    pub(super) fn at(&self, index: usize) -> &Key {
        &self.keys[index]
    }

    /// Where the key of this name is.
    pub(super) fn index_of(&self, name: &str) -> Option<usize> {
        self.keys.iter().position(|key| key.hex_name() == name)
    }

    pub(super) fn by_name(&self, name: [u8; NAME_LEN]) -> Option<&Key> {
        self.keys.iter().find(|key| key.name == name)
    }
}

fn parse_line(line: &str) -> Option<Key> {
    let (name, bytes) = line.split_once(' ')?;
    let key = Key::new(from_hex(bytes)?);
    (from_hex(name)? == key.name).then_some(key)
}

fn serialize<'k>(keys: impl Iterator<Item = &'k Key>) -> String {
    keys.map(|key| format!("{} {}\n", to_hex(&key.name), to_hex(&key.bytes))).collect()
}

/// Replaces the file as a whole: a crash leaves the old one or the new one.
fn write<'k>(path: &Path, keys: impl Iterator<Item = &'k Key>) -> Result<(), KeyError> {
    // Whoever follows another server's keys may write beside who changes them.
    static LOCK: Mutex<()> = Mutex::new(());
    let _guard = LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    atomic_file::write(path, serialize(keys).as_bytes(), 0o600).map_err(|error| io_error(path, &error))
}

fn io_error(path: &Path, error: &io::Error) -> KeyError {
    KeyError::Io { path: path.to_owned(), reason: error.to_string() }
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    if text.len() != 2 * N || !text.is_ascii() {
        return None;
    }
    for (index, byte) in bytes.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * index..2 * index + 2], 16).ok()?;
    }
    Some(bytes)
}
