//! Whose state it is: one key that says who uses it and how revisions are counted.
//!
//! Who opens the state writes that key again, and every write asks for it as it was then. So never do two write to one
//! state, whatever became of the connection of the first: what it sends late is refused by etcd.
//!
//! Servers of two releases take turns. What the older one cannot read needs a higher [`FORMAT`], which it then refuses;
//! lines that it does not know it leaves as they are.

use std::fmt::Display;

use crate::Revision;

use super::client::Client;
use super::election::LeaderLease;
use super::messages::{RANGE, Range, RangeResponse, TXN, Txn, TxnResponse};
use super::{EtcdOptions, OpenEtcdError};

/// The format that this code writes.
const FORMAT: u64 = 1;
/// The fields that this code knows, in their order.
const FIELDS: [&str; 5] = ["format", "holder", "place", "offset", "filling"];

/// Where things are in etcd, below the prefix that is given.
#[derive(Clone, Debug)]
pub(super) struct KeyLayout {
    /// Begins everything of ours.
    pub(super) root: String,
    /// Comes before a store's key.
    pub(super) objects: String,
    pub(super) owner_key: String,
    /// Begins what [`super::election`] needs.
    pub(super) election: String,
    pub(super) leader: String,
    /// Says that the state is elsewhere now, and where.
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

    /// Says that a server may lead.
    pub(super) fn server(&self, name: &str) -> String {
        format!("{}servers/{name}", self.election)
    }

    /// Says where a server will run a member of etcd, once it is added.
    pub(super) fn join_request(&self, name: &str) -> String {
        format!("{}members/{name}", self.election)
    }
}

/// The first key after all that begin so.
pub(super) fn prefix_end(prefix: &str) -> String {
    let (rest, last) = prefix.split_at(prefix.len() - 1);
    let next = last.bytes().next().map_or('\0', |last| char::from(last + 1));
    format!("{rest}{next}")
}

/// What the key holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ownership {
    /// Who writes: an id that a stead keeps as long as it lives.
    pub(super) holder: String,
    /// Where that one runs, for people.
    pub(super) location: String,
    /// What is added to etcd's revisions, so that a state that comes from elsewhere counts on.
    pub(super) offset: Revision,
    /// It is being filled: what there is is not all.
    pub(super) is_filling: bool,
    /// The lines of a newer release.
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

/// What there is, and the revision of the key (0 when there is none), and etcd's newest.
pub(super) async fn fetch(
    client: &Client,
    keys: &KeyLayout,
) -> Result<(Option<Ownership>, i64, i64), OpenEtcdError> {
    let range = Range { from: &keys.owner_key, ..Range::default() };
    let range_response =
        client.call(RANGE, &range.message()).await.map_err(|failure| unreachable(client, &failure))?;
    let range_response = RangeResponse::read(range_response.message);
    let Some(existing) = range_response.items.first() else { return Ok((None, 0, range_response.revision)) };
    let owner = Ownership::parse(&String::from_utf8_lossy(&existing.value))?;
    Ok((Some(owner), existing.revision, range_response.revision))
}

pub(super) fn unreachable(client: &Client, failure: &dyn std::fmt::Display) -> OpenEtcdError {
    OpenEtcdError::Unreachable { endpoints: client.describe_endpoints(), reason: failure.to_string() }
}

/// Refuses a state that is somebody else's.
pub(super) fn check_holder(owner: &Ownership, options: &EtcdOptions) -> Result<(), OpenEtcdError> {
    if owner.holder == options.holder {
        return Ok(());
    }
    Err(OpenEtcdError::InUse { location: owner.location.clone(), prefix: options.prefix.clone() })
}

/// Writes the key where its last write was `mod_revision`; from now on what others wrote before is refused. The answer
/// is what our writes have to ask for. Where several servers share the state, only the one that leads can do that.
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
    let response = client.call(TXN, &txn).await.map_err(|failure| unreachable(client, &failure))?;
    let result = TxnResponse::read(response.message);
    if result.succeeded {
        return Ok(result.revision);
    }
    let existing = result.read.into_iter().flat_map(|range_response| range_response.items).next();
    match existing {
        // An attempt whose answer was lost.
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

    /// As the first release with several servers writes it.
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
