//! Block-level primitives: chunking ([`chunker`]), hashing ([`hash`]) and compression ([`lz4`]).
//!
//! **This crate holds exactly the code that processes every byte of user data.** It is optimized even in debug builds,
//! so its users (`backup`, `mover`) need not be. It has no dependencies, because `mover` compiles it into its copier
//! with rustc alone.
//!
//! ```
//! let mut packed = Vec::new();
//! let block = b"the same again, ".repeat(100);
//! assert!(blocks::pack::pack(&block, &mut packed));
//! assert_eq!(blocks::pack::unpack(&packed, block.len()), Ok(block));
//! ```

#[cfg(target_arch = "x86_64")]
mod blake2b_avx2;
pub mod chunker;
pub mod hash;
pub mod lz4;

/// Returns whether all bytes are zero.
pub fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
