//! FNV-1a (draft-eastlake-fnv): the same on every machine and in every release, which a standard library's hasher is
//! not. For names that follow from something, never where somebody could gain by two that are alike.

/// What the hash of nothing is with 64 bits: where [`extend_fnv1a_64`] begins.
pub const FNV1A_64_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;

/// The hash with 32 bits.
pub fn fnv1a_32(bytes: impl IntoIterator<Item = u8>) -> u32 {
    let mix = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    bytes.into_iter().fold(0x811c_9dc5, mix)
}

/// The hash with 64 bits.
pub fn fnv1a_64(bytes: impl IntoIterator<Item = u8>) -> u64 {
    extend_fnv1a_64(FNV1A_64_OFFSET_BASIS, bytes)
}

/// The hash of what `hash` is of, with more bytes behind it.
pub fn extend_fnv1a_64(hash: u64, bytes: impl IntoIterator<Item = u8>) -> u64 {
    let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.into_iter().fold(hash, mix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_reference_vectors() {
        // Appendix C of the draft.
        for (text, hash_32, hash_64) in [
            ("", 0x811c_9dc5, 0xcbf2_9ce4_8422_2325),
            ("a", 0xe40c_292c, 0xaf63_dc4c_8601_ec8c),
            ("foobar", 0xbf9c_f968, 0x8594_4171_f739_67e8),
        ] {
            assert_eq!((fnv1a_32(text.bytes()), fnv1a_64(text.bytes())), (hash_32, hash_64), "{text:?}");
        }
        assert_eq!(extend_fnv1a_64(fnv1a_64(*b"foo"), *b"bar"), fnv1a_64(*b"foobar"));
    }
}
