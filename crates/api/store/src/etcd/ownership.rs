//! Ownership of a state: one key that records its owner and its revision offset.
//!
//! Opening the state rewrites that key, and every write is conditional on its revision. So there are never two writers:
//! etcd rejects delayed writes from a previous owner, whatever happened to its connection.
//!
//! Servers of two releases may alternate. An incompatible change needs a higher [`FORMAT`], which the older release
//! rejects. Unknown lines are preserved.

use std::fmt::Display;

use crate::Revision;

use super::client::Client;
use super::election::LeaderLease;
use super::messages::{Range, RangeResponse, Txn, TxnResponse};
use super::{EtcdOptions, OpenEtcdError};

/// The format that this code writes.
const FORMAT: u64 = 1;
/// The fields that this code knows, in their order.
const FIELDS: [&str; 5] = ["format", "holder", "place", "offset", "filling"];

/// The layout of keys in etcd under a prefix.
#[derive(Clone, Debug)]
pub(super) struct KeyLayout {
    /// The prefix of all of stead's keys.
    pub(super) root: String,
    /// The prefix of store keys.
    pub(super) objects: String,
    pub(super) owner_key: String,
    /// The prefix of the keys of [`super::election`].
    pub(super) election: String,
    pub(super) leader: String,
    /// The key of the redirect that a migration leaves.
    pub(super) moved: String,
}

impl KeyLayout {
    pub(super) fn with_prefix(prefix: &str) -> Self {
        let prefix = prefix.trim_end_matches('/');
        Self {
            root: format!("{prefix}/"),
            objects: format!("{prefix}/objects"),
            owner_key: format!("{prefix}/claim"),
            election: format!("{prefix}/election/"),
            leader: format!("{prefix}/election/leader"),
            moved: format!("{prefix}/election/moved"),
        }
    }

    /// Returns the key that admits a server to the election.
    pub(super) fn server(&self, name: &str) -> String {
        format!("{}servers/{name}", self.election)
    }

    /// Returns the key with which a server requests an etcd member at its peer URL.
    pub(super) fn join_request(&self, name: &str) -> String {
        format!("{}members/{name}", self.election)
    }
}

/// Returns the first key after all keys with this prefix.
pub(super) fn prefix_end(prefix: &str) -> String {
    let (rest, last) = prefix.split_at(prefix.len() - 1);
    let next = last.bytes().next().map_or('\0', |last| char::from(last + 1));
    format!("{rest}{next}")
}

/// The value of the ownership key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ownership {
    /// The owner's ID, which is stable for the lifetime of an instance.
    pub(super) holder: String,
    /// A human-readable description of where the owner runs.
    pub(super) location: String,
    /// The offset added to etcd's revisions, so that those of a migrated state keep increasing.
    pub(super) offset: Revision,
    /// Whether a migration is still copying the state.
    pub(super) is_filling: bool,
    /// Unknown lines, written by a newer release.
    pub(super) unknown_lines: String,
}

impl Ownership {
    fn encode(&self) -> String {
        let Self { holder, location, offset, is_filling, unknown_lines } = self;
        let values: [&dyn Display; 5] = [&FORMAT, holder, location, offset, is_filling];
        let lines = FIELDS.iter().zip(values).map(|(field, value)| format!("{field} {value}\n"));
        lines.collect::<String>() + unknown_lines
    }

    fn parse(text: &str) -> Result<Self, OpenEtcdError> {
        let field = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            value.map(str::to_owned).ok_or(OpenEtcdError::Damaged)
        };
        let number = |name| field(name)?.parse().map_err(|_| OpenEtcdError::Damaged);
        let format: u64 = number("format")?;
        if format > FORMAT {
            return Err(OpenEtcdError::Newer { found: format, known: FORMAT });
        }
        let is_unknown = |line: &&str| !FIELDS.contains(&line.split(' ').next().unwrap_or_default());
        Ok(Self {
            holder: field("holder")?,
            location: field("place")?,
            offset: number("offset")?,
            is_filling: field("filling")? == "true",
            unknown_lines: text.lines().filter(is_unknown).flat_map(|line| [line, "\n"]).collect(),
        })
    }
}

/// Returns the ownership record, its revision (0 if absent), and etcd's current revision.
pub(super) async fn fetch(
    client: &Client,
    keys: &KeyLayout,
) -> Result<(Option<Ownership>, i64, i64), OpenEtcdError> {
    let range = Range { from: &keys.owner_key, ..Range::default() };
    let range_response =
        client.call(&range.message()).await.map_err(|failure| unreachable(client, &failure))?;
    let range_response = RangeResponse::from(range_response.message);
    let Some(existing) = range_response.items.first() else { return Ok((None, 0, range_response.revision)) };
    let owner = Ownership::parse(&String::from_utf8_lossy(&existing.value))?;
    Ok((Some(owner), existing.revision, range_response.revision))
}

pub(super) fn unreachable(client: &Client, failure: &dyn std::fmt::Display) -> OpenEtcdError {
    OpenEtcdError::Unreachable { endpoints: client.describe_endpoints(), reason: failure.to_string() }
}

/// Rejects a state that has another holder.
pub(super) fn check_holder(owner: &Ownership, options: &EtcdOptions) -> Result<(), OpenEtcdError> {
    if owner.holder == options.holder {
        return Ok(());
    }
    Err(OpenEtcdError::InUse { location: owner.location.clone(), prefix: options.prefix.clone() })
}

/// Writes the ownership key if its revision is still `mod_revision`, which fences off earlier owners. Returns the new
/// fencing token. With several servers, only the leader succeeds.
pub(super) async fn acquire(
    client: &Client,
    keys: &KeyLayout,
    owner: &Ownership,
    (mod_revision, term): (i64, Option<&LeaderLease>),
) -> Result<i64, OpenEtcdError> {
    let text = owner.encode();
    let txn = Txn::default().expect(&keys.owner_key, mod_revision);
    let txn = match term {
        Some(term) => txn.expect_value(&keys.leader, term.key_value()),
        None => txn.expect_none(&keys.server(""), &prefix_end(&keys.server(""))),
    };
    let txn = txn.put(&keys.owner_key, text.as_bytes()).or_read(&keys.owner_key).message();
    let response = client.call(&txn).await.map_err(|failure| unreachable(client, &failure))?;
    let result = TxnResponse::from(response.message);
    if result.succeeded {
        return Ok(result.revision);
    }
    let existing = result.read.into_iter().flat_map(|range_response| range_response.items).next();
    match existing {
        // An earlier attempt succeeded, but its response was lost.
        Some(existing) if response.was_retried && existing.value == text.as_bytes() => Ok(existing.revision),
        Some(existing) if existing.revision == mod_revision => Err(OpenEtcdError::NotLeading),
        Some(existing) => {
            let location = Ownership::parse(&String::from_utf8_lossy(&existing.value))?.location;
            Err(OpenEtcdError::InUse { location, prefix: keys.root.clone() })
        }
        None if mod_revision == 0 => Err(OpenEtcdError::NotLeading),
        None => Err(OpenEtcdError::Damaged),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The record as written by the first release with multiple servers.
    const FIRST_RELEASE: &str = "format 1\nholder one\nplace /var/lib/stead on a\noffset 7\nfilling true\n";

    #[test]
    fn ownership_record_preserves_unknown_fields() {
        let (holder, location) = ("one".to_owned(), "/var/lib/stead on a".to_owned());
        let owner = Ownership { holder, location, offset: 7, is_filling: true, unknown_lines: String::new() };
        assert_eq!(Ownership::parse(FIRST_RELEASE).unwrap(), owner);
        assert_eq!(owner.encode(), FIRST_RELEASE, "the first release reads it");
        let newer = format!("{FIRST_RELEASE}sealed with 2\n");
        assert_eq!(Ownership::parse(&newer).unwrap().encode(), newer);
        assert!(matches!(Ownership::parse("holder one\n"), Err(OpenEtcdError::Damaged)));
        let newer = FIRST_RELEASE.replace("format 1", "format 2");
        assert!(matches!(Ownership::parse(&newer), Err(OpenEtcdError::Newer { found: 2, known: 1 })));
    }

    #[test]
    fn ranges_end_where_the_prefix_does() {
        assert_eq!(prefix_end("/stead/"), "/stead0");
        assert_eq!(prefix_end(&KeyLayout::with_prefix("/stead/").objects), "/stead/objectt");
    }
}
