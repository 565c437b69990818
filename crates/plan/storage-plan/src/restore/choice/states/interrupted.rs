//! Recognizes the volumes of a restore that lost their node between two exchanges, and so are from different times.

use std::collections::BTreeMap;

use crate::copies::list::ListedCopy;
use crate::copies::{CopyName, Origin, Role};
use crate::restore::choice::Subject;

/// Returns the obstacle of a state with these copies, if a restore has exchanged only some of them.
pub(super) fn obstacle(subject: &Subject, copies: &BTreeMap<String, ListedCopy>) -> Option<String> {
    let left =
        copies.iter().filter(|(_, item)| item.copy.has_origin(Origin::Superseded) || item.copy.is_replaced());
    // The staged data keeps the restore's name until its exchange, which moves the old data to the trash.
    let staged_tags = |claim: &str, item: &ListedCopy| -> Vec<&str> {
        let beside = subject.claims[claim].own_copies().filter(|other| other.location == item.location);
        let staged = beside.filter(|other| other.copy.is_replaced() && other.copy.role == Role::Superseded);
        staged.filter_map(|other| Some(CopyName::parse(&other.copy.name)?.tag)).collect()
    };
    left.clone().find_map(|(waiting, item)| {
        let tags = staged_tags(waiting, item);
        let (exchanged, _) = left.clone().find(|(claim, other)| {
            let is_forked = other.copy.is_replaced() || !other.copy.version.lineage.is_empty();
            let own = staged_tags(claim, other);
            other.location == item.location && is_forked && tags.iter().any(|tag| !own.contains(tag))
        })?;
        Some(format!(
            "a restore was interrupted after pvc/{exchanged} and before pvc/{waiting}, so it mixes two times"
        ))
    })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::super::volumes::{before_promotion, list, named_volume};
    use super::*;
    use crate::copies::{StoredCopy, Version};
    use crate::restore::choice::Claim;

    /// Returns two promoted volumes whose former node has exchanged this many of them.
    fn subject(exchanged: usize) -> Subject {
        let claims = ["data", "wal"].into_iter().enumerate().map(|(index, volume)| {
            let is_exchanged = index < exchanged;
            let old = Version::default();
            let restored = Version { lineage: old.fork(Timestamp::UNIX_EPOCH), ..old.clone() };
            let copy = |name: String, role, version| {
                let (volume, claim) = (volume.to_owned(), volume.to_owned());
                let namespace = "ns".to_owned();
                let copy = StoredCopy { role, name, volume, namespace, claim, version, deleted_claim: None };
                ListedCopy::new("node/a".to_owned(), copy)
            };
            let mut claim = Claim { volume: Some(volume.to_owned()), ..Claim::default() };
            let (role, version) =
                if is_exchanged { (Role::Trash, restored) } else { (Role::Superseded, old.clone()) };
            claim.list.items = vec![
                copy(CopyName::superseded(volume, 0), Role::Superseded, version),
                copy(CopyName::replaced(volume, "1a2b"), role, old),
            ];
            (volume.to_owned(), claim)
        });
        Subject { claims: claims.collect(), ..Subject::default() }
    }

    #[test]
    fn volumes_of_a_half_finished_exchange_are_not_offered() {
        for exchanged in 0..=2 {
            let subject = subject(exchanged);
            let is_mixed = exchanged == 1;
            let replaced = named_volume(&subject, &CopyName::replaced("data", "1a2b"));
            let states = Vec::from_iter(list(&subject).into_iter().chain(replaced));
            assert_eq!(Vec::from_iter(states.iter().map(|state| state.obstacle.is_some())), [is_mixed; 2]);
            assert_eq!(before_promotion(&subject).is_none(), is_mixed);
        }
    }
}
