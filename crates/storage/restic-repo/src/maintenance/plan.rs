//! Decides which packs a prune keeps, rewrites and deletes.

use std::collections::HashSet;

use super::usage::Usage;
use crate::blob_table::{Numbers, PackRef};
use crate::format::id::Id;
use crate::format::pack;
use crate::index::{BlobCopy, Index};
use crate::scratch::ScratchError;

/// The unused data that may remain, relative to the used data. This is restic's default too.
pub(super) const MAX_UNUSED_PERCENT: u64 = 5;

/// The changes to the packs. Packs that are not named stay as they are.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The packs with no needed blob.
    pub(super) delete: HashSet<Id>,
    /// The packs to replace, each with the size of its replacement.
    pub(super) rewrite: Vec<(PackRef, u64)>,
    /// The copies of blobs that must survive.
    pub(super) needed: Numbers,
    /// The packs with the surviving copy of a duplicate blob. They must be verified before another copy is deleted.
    pub(super) verify: HashSet<Id>,
    /// An estimate of the space that is freed.
    pub(super) bytes_freed: u64,
}

pub(super) fn plan(index: &Index, usage: &Usage, max_unused_percent: u64) -> Result<Plan, ScratchError> {
    let Index { table, damage, .. } = index;
    let mut packs = Vec::new();
    for pack in &index.packs {
        packs.push((unused_permille(pack, pack::length(&usage.blobs.select(table, pack)?)), pack));
    }
    // Of several copies, prefer the one in the fullest pack. This also reuses the work of an interrupted prune.
    packs.sort_unstable_by_key(|(unused, pack)| (*unused, pack.id));

    let mut plan = Plan { needed: Numbers::new(table), ..Plan::default() };
    let mut candidates = Vec::new();
    let mut used_bytes = 0;
    let mut relies_on: HashSet<(Id, Id)> = HashSet::new();
    for (_, pack) in packs {
        let mut needed = Vec::new();
        let blobs = pack.numbers.clone().zip(table.load(pack)?.blobs);
        for (number, blob) in blobs.filter(|(number, _)| usage.blobs.contains(*number)) {
            let is_owner = |copy: &BlobCopy| copy.pack != pack.id && plan.needed.contains(copy.number);
            if usage.duplicates.contains(number)
                && let Some(owner) = index.intact_copies(blob.kind, &blob.id)?.into_iter().find(is_owner)
            {
                relies_on.insert((pack.id, owner.pack));
            } else {
                plan.needed.insert(number);
                needed.push(blob);
            }
        }
        if needed.is_empty() {
            plan.delete.insert(pack.id);
            plan.bytes_freed += pack.length;
            continue;
        }
        used_bytes += pack::length(&needed);
        if needed.len() < pack.numbers.len() || damage.0.contains_key(&pack.id) {
            candidates.push((pack, pack::length(&needed)));
        }
    }
    let mut allowance = used_bytes * max_unused_percent / 100;
    candidates.sort_by_key(|(pack, needed)| unused_permille(pack, *needed));
    for (pack, needed) in candidates {
        let unused = pack.length - needed;
        if unused <= allowance && !damage.0.contains_key(&pack.id) {
            allowance -= unused;
        } else {
            plan.bytes_freed += unused;
            plan.rewrite.push((pack.clone(), needed));
        }
    }
    // The emptiest packs come first, because they free the most space on a full disk.
    plan.rewrite.reverse();
    let removed: HashSet<&Id> = plan.rewrite.iter().map(|(pack, _)| &pack.id).chain(&plan.delete).collect();
    plan.verify =
        relies_on.into_iter().filter(|(pack, _)| removed.contains(pack)).map(|(_, owner)| owner).collect();
    Ok(plan)
}

fn unused_permille(pack: &PackRef, needed: u64) -> u64 {
    1000 - needed * 1000 / pack.length
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::collection::{hash_set, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::blob_table::BlobTable;
    use crate::format::index::Pack;
    use crate::format::pack::Blob;
    use crate::inventory::{BlobKey, Damage, key};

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
            percent in prop_oneof![Just(0), Just(MAX_UNUSED_PERCENT)],
        ) {
            let damage = Damage::new(packs(damaged).iter());
            let packs = packs(contents);
            let used: HashSet<_> = used.into_iter().map(|number| key(&blob(number))).collect();
            let before: Vec<&Pack> = packs.iter().collect();
            let table = BlobTable::new(&std::env::temp_dir());
            let index = Index::new(&table, packs.iter().map(|pack| table.add(pack).unwrap()), damage);
            let mut usage = Usage::new(&index);
            let damage = &index.damage;
            used.iter().for_each(|(kind, id)| _ = usage.add(&index, *kind, id).unwrap());
            let plan = plan(&index, &usage, percent).unwrap();
            let copy = |pack: &PackRef| Pack { id: pack.id, blobs: plan.needed.select(&table, pack).unwrap() };
            let copies: Vec<Pack> = plan.rewrite.iter().map(|(pack, _)| copy(pack)).collect();
            let is_removed = |id| plan.delete.contains(&id) || copies.iter().any(|pack| pack.id == id);
            let after: Vec<&Pack> = packs.iter().filter(|pack| !is_removed(pack.id)).chain(&copies).collect();
            let available = |packs: &[&Pack]| -> HashMap<BlobKey, u64> {
                let blobs = packs.iter().flat_map(|pack| pack.blobs.iter().filter(|b| !damage.contains(&pack.id, b)));
                let blobs = blobs.filter(|blob| used.contains(&key(blob)));
                blobs.map(|blob| (key(blob), pack::length(&[*blob]))).collect()
            };
            prop_assert_eq!(available(&after), available(&before));
            prop_assert!(packs.iter().all(|pack| is_removed(pack.id) || !damage.0.contains_key(&pack.id)));
            let size: u64 = after.iter().map(|pack| pack.length()).sum();
            prop_assert!(size * 100 <= available(&after).values().sum::<u64>() * (100 + percent));
        }
    }
}
