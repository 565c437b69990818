//! Unkeyed BLAKE2b (RFC 7693): as strong as SHA-2, and fast on CPUs without SHA instructions.

#[cfg(target_arch = "x86_64")]
use crate::blake2b_avx2::hashes as at_once;

/// There is no SIMD implementation for other architectures.
#[cfg(not(target_arch = "x86_64"))]
fn at_once(_: [&[u8]; 4]) -> Option<[Hash; 4]> {
    None
}

pub(crate) const IV: [u64; 8] = [
    0x6a09_e667_f3bc_c908,
    0xbb67_ae85_84ca_a73b,
    0x3c6e_f372_fe94_f82b,
    0xa54f_f53a_5f1d_36f1,
    0x510e_527f_ade6_82d1,
    0x9b05_688c_2b3e_6c1f,
    0x1f83_d9ab_fb41_bd6b,
    0x5be0_cd19_137e_2179,
];

/// The message word schedule of each round.
pub(crate) const SIGMA: [[usize; 16]; 12] = [
    [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15],
    [14, 10, 4, 8, 9, 15, 13, 6, 1, 12, 0, 2, 11, 7, 5, 3],
    [11, 8, 12, 0, 5, 2, 15, 13, 10, 14, 3, 6, 7, 1, 9, 4],
    [7, 9, 3, 1, 13, 12, 11, 14, 2, 6, 5, 10, 4, 0, 15, 8],
    [9, 0, 5, 7, 2, 4, 10, 15, 14, 1, 11, 12, 6, 8, 3, 13],
    [2, 12, 6, 10, 0, 11, 8, 3, 4, 13, 7, 5, 15, 14, 1, 9],
    [12, 5, 1, 15, 14, 13, 4, 10, 0, 7, 6, 3, 9, 2, 8, 11],
    [13, 11, 7, 14, 12, 1, 3, 9, 5, 0, 15, 4, 8, 6, 2, 10],
    [6, 15, 14, 9, 11, 3, 0, 8, 12, 2, 13, 7, 1, 4, 10, 5],
    [10, 2, 8, 4, 7, 6, 1, 5, 15, 11, 9, 14, 3, 12, 13, 0],
    [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15],
    [14, 10, 4, 8, 9, 15, 13, 6, 1, 12, 0, 2, 11, 7, 5, 3],
];

/// The block size of the compression function, in bytes.
pub(crate) const BLOCK: usize = 128;
/// The parameter word mixed into the initial state: the digest length and no key.
pub(crate) const PARAMETERS: u64 = 0x0101_0000 ^ size_of::<Hash>() as u64;

/// A 128-bit digest that identifies a block of data.
pub type Hash = [u8; 16];

/// The hash of `data`.
pub fn hash(data: &[u8]) -> Hash {
    let mut state = IV;
    state[0] ^= PARAMETERS;
    let (mut rest, mut count) = (data, 0u128);
    while rest.len() > BLOCK {
        let (block, next) = rest.split_at(BLOCK);
        count += BLOCK as u128;
        compress(&mut state, block, count, false);
        rest = next;
    }
    let mut last = [0; BLOCK];
    last[..rest.len()].copy_from_slice(rest);
    compress(&mut state, &last, count + rest.len() as u128, true);
    let mut hash = Hash::default();
    for (to, word) in hash.chunks_exact_mut(8).zip(state) {
        to.copy_from_slice(&word.to_le_bytes());
    }
    hash
}

/// Hashes a file block. If it splits evenly into four parts, returns the hash of their hashes.
pub fn block_hash(data: &[u8]) -> Hash {
    if data.is_empty() || !data.len().is_multiple_of(4 * BLOCK) {
        return hash(data);
    }
    let quarter = data.len() / 4;
    let quarters = [0, 1, 2, 3].map(|number| &data[number * quarter..(number + 1) * quarter]);
    hash(at_once(quarters).unwrap_or_else(|| quarters.map(hash)).as_flattened())
}

#[inline(always)]
fn mix_words(v: &mut [u64; 16], [a, b, c, d]: [usize; 4], x: u64, y: u64) {
    v[a] = v[a].wrapping_add(v[b]).wrapping_add(x);
    v[d] = (v[d] ^ v[a]).rotate_right(32);
    v[c] = v[c].wrapping_add(v[d]);
    v[b] = (v[b] ^ v[c]).rotate_right(24);
    v[a] = v[a].wrapping_add(v[b]).wrapping_add(y);
    v[d] = (v[d] ^ v[a]).rotate_right(16);
    v[c] = v[c].wrapping_add(v[d]);
    v[b] = (v[b] ^ v[c]).rotate_right(63);
}

fn compress(state: &mut [u64; 8], block: &[u8], count: u128, is_last: bool) {
    let mut m = [0u64; 16];
    for (word, bytes) in m.iter_mut().zip(block.chunks_exact(8)) {
        *word = u64::from_le_bytes(bytes.try_into().unwrap_or_default());
    }
    let mut v = [0u64; 16];
    v[..8].copy_from_slice(state);
    v[8..].copy_from_slice(&IV);
    v[12] ^= count as u64;
    v[13] ^= (count >> 64) as u64;
    if is_last {
        v[14] = !v[14];
    }
    for s in &SIGMA {
        mix_words(&mut v, [0, 4, 8, 12], m[s[0]], m[s[1]]);
        mix_words(&mut v, [1, 5, 9, 13], m[s[2]], m[s[3]]);
        mix_words(&mut v, [2, 6, 10, 14], m[s[4]], m[s[5]]);
        mix_words(&mut v, [3, 7, 11, 15], m[s[6]], m[s[7]]);
        mix_words(&mut v, [0, 5, 10, 15], m[s[8]], m[s[9]]);
        mix_words(&mut v, [1, 6, 11, 12], m[s[10]], m[s[11]]);
        mix_words(&mut v, [2, 7, 8, 13], m[s[12]], m[s[13]]);
        mix_words(&mut v, [3, 4, 9, 14], m[s[14]], m[s[15]]);
    }
    for (n, word) in state.iter_mut().enumerate() {
        *word ^= v[n] ^ v[n + 8];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from `b2sum --length=128`.
    #[test]
    fn hashes_match_b2sum() {
        let hex = |data: &[u8]| hash(data).iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(hex(b""), "cae66941d9efbd404e4d88758ea67670");
        assert_eq!(hex(b"abc"), "cf4ab791c62b8d2b2109c90275287816");
        assert_eq!(hex(&[b'x'; 128]), "874acca82a22239ec64a3e70c3ae494e");
        assert_eq!(hex(&[b'x'; 1000]), "c9b2bd4ff487864c29fb41fab3e8187e");
    }

    #[test]
    fn simd_hashes_match_scalar_hashes() {
        let data: Vec<u8> = (0..65536u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        for length in [512, 4096, 65536] {
            let quarter = length / 4;
            let quarters = [0, 1, 2, 3].map(|number| &data[number * quarter..(number + 1) * quarter]);
            if let Some(simd_hashes) = at_once(quarters) {
                assert_eq!(simd_hashes, quarters.map(hash), "{length}");
            }
            assert_eq!(block_hash(&data[..length]), hash(quarters.map(hash).as_flattened()), "{length}");
        }
        assert_eq!(block_hash(&data[..1000]), hash(&data[..1000]));
    }
}
