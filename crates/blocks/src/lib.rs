//! Block-level primitives: chunking ([`chunker`]), hashing ([`hash`]) and compression ([`lz4`]).
//!
//! **This crate holds exactly the code that processes every byte of user data.** It is optimized even in debug builds,
//! so its users (`backup`, `copier`) need not be. The chunker is written here because it must cut exactly where restic
//! does, with each repository's polynomial.
//!
//! ```
//! let block = b"the same again, ".repeat(100);
//! let mut compressed = Vec::new();
//! assert!(blocks::lz4::compress(&block, &mut compressed));
//! assert_eq!(blocks::lz4::decompress(&compressed, block.len()), Ok(block));
//! ```

pub mod chunker;
pub mod hash;
pub mod lz4;

/// Returns whether all bytes are zero.
pub fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
