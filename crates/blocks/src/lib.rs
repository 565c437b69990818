//! Blocks of files: where to cut them ([`chunker`]), what they are known by ([`hash`]), and how they get smaller
//! ([`lz4`]).
//!
//! **Its one rule: what works on each byte of somebody's data is here, and nothing else is.** This crate is optimised
//! in debug builds, too, so that those who use it (`backup`, `mover`) need not be. `mover` compiles it into its copier
//! with the compiler alone: it has no dependencies.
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

/// Whether there is nothing but zeros.
pub fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
