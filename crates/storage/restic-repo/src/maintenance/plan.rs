//! Decides which packs a prune keeps, rewrites and deletes.

use std::collections::{HashMap, HashSet};

use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::pack::{self, Blob};
use crate::inventory::{BlobKey, Damage, key};

/// The unused data that may remain, relative to the used data. This is restic's default too.
const MAX_UNUSED_PERCENT: u64 = 5;

/// The changes to the packs. Packs that are not named stay as they are.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The packs with no needed blob.
    pub(super) delete: HashSet<Id>,
    /// The packs to replace, each with only the blobs to copy.
    pub(super) rewrite: Vec<Pack>,
    /// The packs with the surviving copy of a duplicate blob. They must be verified before another copy is deleted.
    pub(super) verify: HashSet<Id>,
    /// An estimate of the space that is freed.
    pub(super) bytes_freed: u64,
}

pub(super) fn plan(packs: &[&Pack], damage: &Damage, used: &HashSet<BlobKey>) -> Plan {
    let used_blobs = |pack| damage.intact_blobs(pack).filter(|blob| used.contains(&key(blob)));
    // Of several copies, prefer the one in the fullest pack. This also reuses the work of an interrupted prune.
    let mut packs = packs.to_vec();
    packs.sort_by_cached_key(|pack| {
        (unused_permille(pack, &used_blobs(*pack).copied().collect::<Vec<_>>()), pack.id)
    });

    let (mut plan, mut candidates, mut used_bytes) = (Plan::default(), Vec::new(), 0);
    let mut owners: HashMap<(pack::Kind, &Id), &Id> = HashMap::new();
    let mut relies_on: HashSet<(Id, Id)> = HashSet::new();
    for pack in packs {
        let mut needed = Vec::new();
        for blob in used_blobs(pack) {
            match *owners.entry((blob.kind, &blob.id)).or_insert(&pack.id) {
                owner if *owner == pack.id => needed.push(*blob),
                owner => _ = relies_on.insert((pack.id, *owner)),
            }
        }
        if needed.is_empty() {
            plan.delete.insert(pack.id);
            plan.bytes_freed += pack.length();
            continue;
        }
        used_bytes += pack::length(&needed);
        if needed.len() < pack.blobs.len() || damage.0.contains_key(&pack.id) {
            candidates.push((pack, needed));
        }
    }
    let mut allowance = used_bytes * MAX_UNUSED_PERCENT / 100;
    candidates.sort_by_cached_key(|(pack, needed)| unused_permille(pack, needed));
    for (pack, needed) in candidates {
        let unused = pack.length() - pack::length(&needed);
        if unused <= allowance && !damage.0.contains_key(&pack.id) {
            allowance -= unused;
        } else {
            plan.bytes_freed += unused;
            plan.rewrite.push(Pack { id: pack.id, blobs: needed });
        }
    }
    // The emptiest packs come first, because they free the most space on a full disk.
    plan.rewrite.reverse();
    let removed: HashSet<&Id> = plan.rewrite.iter().map(|pack| &pack.id).chain(&plan.delete).collect();
    plan.verify =
        relies_on.into_iter().filter(|(pack, _)| removed.contains(pack)).map(|(_, owner)| owner).collect();
    plan
}

fn unused_permille(pack: &Pack, needed: &[Blob]) -> u64 {
    1000 - pack::length(needed) * 1000 / pack.length()
}

#[cfg(test)]
mod tests {
    use proptest::collection::{hash_set, vec};
    use proptest::prelude::*;

    use super::*;

    /// Two consecutive numbers have the same ID and different types.
    fn blob(number: u8) -> Blob {
        let kind = [pack::Kind::Data, pack::Kind::Tree][usize::from(number % 2)];
        Blob { id: Id([number / 2; 32]), kind, offset: 0, length: 1 << number, uncompressed_length: None }
    }

    fn packs(contents: Vec<HashSet<u8>>) -> Vec<Pack> {
        let pack = |(id, blobs): (u8, HashSet<u8>)| Pack {
            id: Id([id; 32]),
            blobs: blobs.into_iter().map(blob).collect(),
        };
        (0..).zip(contents).map(pack).collect()
    }

    proptest! {
        #[test]
        fn an_intact_copy_of_every_used_blob_survives_with_little_else(
            contents in vec(hash_set(0_u8..20, 1..6), 1..10),
            damaged in vec(hash_set(0_u8..20, 0..6), 0..3),
            used in hash_set(0_u8..20, 0..14),
        ) {
            let (packs, damage) = (packs(contents), Damage::new(packs(damaged).iter()));
            let used: HashSet<_> = used.into_iter().map(|number| key(&blob(number))).collect();
            let before: Vec<&Pack> = packs.iter().collect();
            let plan = plan(&before, &damage, &used);
            let is_removed = |id| plan.delete.contains(&id) || plan.rewrite.iter().any(|pack| pack.id == id);
            let after: Vec<&Pack> = packs.iter().filter(|pack| !is_removed(pack.id)).chain(&plan.rewrite).collect();
            let available = |packs: &[&Pack]| -> HashMap<BlobKey, u64> {
                let blobs = packs.iter().flat_map(|pack| damage.intact_blobs(pack));
                let blobs = blobs.filter(|blob| used.contains(&key(blob)));
                blobs.map(|blob| (key(blob), pack::length(&[*blob]))).collect()
            };
            prop_assert_eq!(available(&after), available(&before));
            prop_assert!(packs.iter().all(|pack| is_removed(pack.id) || !damage.0.contains_key(&pack.id)));
            let size: u64 = after.iter().map(|pack| pack.length()).sum();
            prop_assert!(size * 100 <= available(&after).values().sum::<u64>() * 105);
        }
    }
}
