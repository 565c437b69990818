//! Names of pods that look as if the API had chosen them, and follow from the pods' owner and a number.
//!
//! Whoever makes a pod and does not hear what became of that makes it again under the same name, and is refused.

use apimachinery::hash::fnv1a_64;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::objects::{name, uid};

/// Letters and digits that spell no word (`k8s.io/apimachinery/pkg/util/rand`).
const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
/// How many of them follow the prefix.
const SUFFIX_LEN: u32 = 5;
/// How many endings there are.
const SUFFIX_COUNT: u64 = 27_u64.pow(SUFFIX_LEN);
/// Numbers that follow each other get endings that do not look alike. It has no divisor in common with
/// [`SUFFIX_COUNT`], so that each number has an ending of its own.
const STRIDE: u64 = 8_867_203;
/// The longest prefix (`maxGeneratedNameLength`).
const MAX_PREFIX_LEN: usize = 63 - SUFFIX_LEN as usize;

/// Names of pods that stand for the same thing: a job, one of its indexes, a set on one node.
pub(crate) struct NameSequence {
    /// As pods say it in `generateName`.
    pub(crate) prefix: String,
    offset: u64,
}

impl NameSequence {
    /// Names that begin as their owner's does, and go on with `separator`. Those for another `salt` follow each other
    /// in another order.
    pub(crate) fn for_owner(owner: &ObjectMeta, separator: &str, salt: &str) -> Self {
        let owner_name = name(owner);
        // Names are ASCII.
        let max_len = MAX_PREFIX_LEN.saturating_sub(separator.len()).min(owner_name.len());
        let base = owner_name.get(..max_len).unwrap_or(owner_name);
        // With 64 bits, since uids can differ in few places.
        let offset = fnv1a_64(uid(owner).bytes().chain(salt.bytes())) % SUFFIX_COUNT;
        Self { prefix: format!("{base}{separator}"), offset }
    }

    /// The name of the pod with this number.
    pub(crate) fn name(&self, number: u64) -> String {
        let mut rest = (self.offset + number % SUFFIX_COUNT * STRIDE) % SUFFIX_COUNT;
        let mut suffix = [0_u8; SUFFIX_LEN as usize];
        for letter in &mut suffix {
            *letter = ALPHABET[usize::try_from(rest % 27).unwrap_or(0)];
            rest /= 27;
        }
        format!("{}{}", self.prefix, String::from_utf8_lossy(&suffix))
    }

    /// The number of a pod of this name; of others some number that is far too high.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        let suffix = name.strip_prefix(&self.prefix).filter(|suffix| suffix.len() == SUFFIX_LEN as usize)?;
        let mut sum = 0;
        for letter in suffix.bytes().rev() {
            let value = ALPHABET.iter().position(|candidate| *candidate == letter)?;
            sum = sum * 27 + u64::try_from(value).ok()?;
        }
        Some((sum + SUFFIX_COUNT - self.offset) % SUFFIX_COUNT * stride_inverse() % SUFFIX_COUNT)
    }
}

/// What undoes a multiplication by [`STRIDE`].
const fn stride_inverse() -> u64 {
    // Each round doubles how many of the digits (in base 27) are right.
    let mut estimate = 1;
    let mut round = 0;
    while round < 8 {
        estimate =
            estimate * ((2 + SUFFIX_COUNT - STRIDE * estimate % SUFFIX_COUNT) % SUFFIX_COUNT) % SUFFIX_COUNT;
        round += 1;
    }
    estimate
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn number_round_trips_through_name(offset in 0..SUFFIX_COUNT, number in 0..SUFFIX_COUNT) {
            let names = NameSequence { prefix: "import-".to_owned(), offset };
            let name = names.name(number);
            prop_assert_eq!(names.number(&name), Some(number), "{}", name);
            prop_assert_eq!(names.number("export-bcdfg"), None);
        }
    }
}
