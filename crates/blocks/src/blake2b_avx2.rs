//! Hashes four equal-length inputs in parallel AVX2 lanes, three times as fast as sequentially.
//!
//! Safety: AVX2 code is called only after detecting CPU support for it.

#![allow(unsafe_code)]

use std::arch::x86_64::{
    __m256i, _mm256_add_epi64, _mm256_extract_epi64, _mm256_or_si256, _mm256_set_epi64x, _mm256_set1_epi64x,
    _mm256_shuffle_epi8, _mm256_shuffle_epi32, _mm256_srli_epi64, _mm256_xor_si256,
};

use crate::hash::{BLOCK, Hash, IV, PARAMETERS, SIGMA};

/// The byte shuffle masks that rotate each lane by 24 and by 16 bits.
struct RotationMasks(__m256i, __m256i);

#[target_feature(enable = "avx2")]
#[inline]
fn mix_words(
    v: &mut [__m256i; 16],
    [a, b, c, d]: [usize; 4],
    x: __m256i,
    y: __m256i,
    rotations: &RotationMasks,
) {
    v[a] = _mm256_add_epi64(_mm256_add_epi64(v[a], v[b]), x);
    v[d] = _mm256_shuffle_epi32::<0b1011_0001>(_mm256_xor_si256(v[d], v[a]));
    v[c] = _mm256_add_epi64(v[c], v[d]);
    v[b] = _mm256_shuffle_epi8(_mm256_xor_si256(v[b], v[c]), rotations.0);
    v[a] = _mm256_add_epi64(_mm256_add_epi64(v[a], v[b]), y);
    v[d] = _mm256_shuffle_epi8(_mm256_xor_si256(v[d], v[a]), rotations.1);
    v[c] = _mm256_add_epi64(v[c], v[d]);
    let mixed = _mm256_xor_si256(v[b], v[c]);
    v[b] = _mm256_or_si256(_mm256_srli_epi64::<63>(mixed), _mm256_add_epi64(mixed, mixed));
}

#[target_feature(enable = "avx2")]
fn splat(word: u64) -> __m256i {
    _mm256_set1_epi64x(word.cast_signed())
}

/// Hashes four inputs of equal length, which must be a multiple of the block size. Returns `None` if the CPU lacks
/// AVX2.
pub(crate) fn hashes(inputs: [&[u8]; 4]) -> Option<[Hash; 4]> {
    std::arch::is_x86_feature_detected!("avx2").then(|| unsafe { hash_avx2(inputs) })
}

#[target_feature(enable = "avx2")]
fn hash_avx2(inputs: [&[u8]; 4]) -> [Hash; 4] {
    let mask = |high: i64, low: i64| _mm256_set_epi64x(high, low, high, low);
    let rotations = RotationMasks(
        mask(0x0a09_080f_0e0d_0c0b, 0x0201_0007_0605_0403),
        mask(0x0908_0f0e_0d0c_0b0a, 0x0100_0706_0504_0302),
    );
    let mut state = IV.map(|word| splat(word));
    state[0] = splat(IV[0] ^ PARAMETERS);
    let length = inputs[0].len();
    for offset in (0..length).step_by(BLOCK) {
        let mut m = [splat(0); 16];
        for (number, word) in m.iter_mut().enumerate() {
            let from = offset + number * 8;
            let [a, b, c, d] =
                inputs.map(|input| i64::from_le_bytes(input[from..from + 8].try_into().unwrap_or_default()));
            *word = _mm256_set_epi64x(d, c, b, a);
        }
        let mut v = [splat(0); 16];
        v[..8].copy_from_slice(&state);
        for (to, word) in v[8..].iter_mut().zip(IV) {
            *to = splat(word);
        }
        v[12] = splat(IV[4] ^ (offset + BLOCK) as u64);
        if offset + BLOCK == length {
            v[14] = splat(!IV[6]);
        }
        for s in &SIGMA {
            mix_words(&mut v, [0, 4, 8, 12], m[s[0]], m[s[1]], &rotations);
            mix_words(&mut v, [1, 5, 9, 13], m[s[2]], m[s[3]], &rotations);
            mix_words(&mut v, [2, 6, 10, 14], m[s[4]], m[s[5]], &rotations);
            mix_words(&mut v, [3, 7, 11, 15], m[s[6]], m[s[7]], &rotations);
            mix_words(&mut v, [0, 5, 10, 15], m[s[8]], m[s[9]], &rotations);
            mix_words(&mut v, [1, 6, 11, 12], m[s[10]], m[s[11]], &rotations);
            mix_words(&mut v, [2, 7, 8, 13], m[s[12]], m[s[13]], &rotations);
            mix_words(&mut v, [3, 4, 9, 14], m[s[14]], m[s[15]], &rotations);
        }
        for (number, word) in state.iter_mut().enumerate() {
            *word = _mm256_xor_si256(_mm256_xor_si256(*word, v[number]), v[number + 8]);
        }
    }
    let lane = |a: i64, b: i64| {
        let mut hash = Hash::default();
        hash[..8].copy_from_slice(&a.to_le_bytes());
        hash[8..].copy_from_slice(&b.to_le_bytes());
        hash
    };
    [
        lane(_mm256_extract_epi64::<0>(state[0]), _mm256_extract_epi64::<0>(state[1])),
        lane(_mm256_extract_epi64::<1>(state[0]), _mm256_extract_epi64::<1>(state[1])),
        lane(_mm256_extract_epi64::<2>(state[0]), _mm256_extract_epi64::<2>(state[1])),
        lane(_mm256_extract_epi64::<3>(state[0]), _mm256_extract_epi64::<3>(state[1])),
    ]
}
