//! Generates UIDs and name suffixes.

use apimachinery::inject::Random;

/// The characters of generated names, without vowels or look-alikes (upstream: `k8s.io/apimachinery/pkg/util/rand`).
const NAME_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

/// The length of a generated name's random suffix.
const NAME_SUFFIX_LEN: usize = 5;

/// Generates a random UUID.
pub(crate) fn new_id(random: &Random) -> String {
    uuid::Builder::from_random_bytes(random.bytes()).into_uuid().to_string()
}

/// Generates the suffix for a `generateName` prefix.
pub(crate) fn random_suffix(random: &Random) -> String {
    let letter = |_| {
        let index = usize::try_from(random.below(NAME_ALPHABET.len() as u64)).unwrap_or(0);
        char::from(NAME_ALPHABET[index])
    };
    (0..NAME_SUFFIX_LEN).map(letter).collect()
}
