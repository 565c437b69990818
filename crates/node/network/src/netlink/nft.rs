//! nf_tables: tables, chains, rules and elements as messages (include/uapi/linux/netfilter/nf_tables.h).

mod foreign;
mod rule;

use apimachinery::cidr::Family;
use rustix::io::Errno;

pub(crate) use self::foreign::{ForeignChain, NotificationFilter, foreign_chains};
use self::rule::comment_data;
pub(crate) use self::rule::{Rule, truncate_comment};
use super::message::{NLM_F_APPEND, NLM_F_CREATE};
use super::{Attributes, Message, NetlinkError, Socket};

const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NFNL_MSG_BATCH_BEGIN: u16 = 0x10;
const NFNL_MSG_BATCH_END: u16 = 0x11;
const NFPROTO_UNSPEC: u8 = 0;
pub(crate) const NFPROTO_INET: u8 = 1;
pub(crate) const NFPROTO_IPV4: u8 = 2;
pub(crate) const NFPROTO_IPV6: u8 = 10;

const NFT_MSG_NEWTABLE: u16 = 0;
const NFT_MSG_GETTABLE: u16 = 1;
const NFT_MSG_DELTABLE: u16 = 2;
const NFT_MSG_NEWCHAIN: u16 = 3;
const NFT_MSG_GETCHAIN: u16 = 4;
const NFT_MSG_DELCHAIN: u16 = 5;
const NFT_MSG_NEWRULE: u16 = 6;
const NFT_MSG_GETRULE: u16 = 7;
const NFT_MSG_DELRULE: u16 = 8;
const NFT_MSG_NEWSET: u16 = 9;
const NFT_MSG_GETSET: u16 = 10;
const NFT_MSG_DELSET: u16 = 11;
const NFT_MSG_NEWSETELEM: u16 = 12;
const NFT_MSG_GETSETELEM: u16 = 13;
const NFT_MSG_DELSETELEM: u16 = 14;

const NFTA_LIST_ELEM: u16 = 1;
const NFTA_TABLE_NAME: u16 = 1;
const NFTA_TABLE_FLAGS: u16 = 2;
const NFTA_CHAIN_TABLE: u16 = 1;
const NFTA_CHAIN_NAME: u16 = 3;
const NFTA_CHAIN_HOOK: u16 = 4;
const NFTA_CHAIN_POLICY: u16 = 5;
const NFTA_CHAIN_TYPE: u16 = 7;
const NFTA_HOOK_HOOKNUM: u16 = 1;
const NFTA_HOOK_PRIORITY: u16 = 2;
const NFTA_RULE_TABLE: u16 = 1;
const NFTA_RULE_CHAIN: u16 = 2;
const NFTA_RULE_HANDLE: u16 = 3;
const NFTA_RULE_EXPRESSIONS: u16 = 4;
const NFTA_RULE_POSITION: u16 = 6;
const NFTA_RULE_USERDATA: u16 = 7;
const NFTA_SET_TABLE: u16 = 1;
const NFTA_SET_NAME: u16 = 2;
const NFTA_SET_FLAGS: u16 = 3;
const NFTA_SET_KEY_TYPE: u16 = 4;
const NFTA_SET_KEY_LEN: u16 = 5;
const NFTA_SET_DATA_TYPE: u16 = 6;
const NFTA_SET_DATA_LEN: u16 = 7;
const NFTA_SET_DESC: u16 = 9;
const NFTA_SET_ID: u16 = 10;
const NFTA_SET_USERDATA: u16 = 13;
const NFTA_SET_DESC_SIZE: u16 = 1;
const NFTA_SET_ELEM_KEY: u16 = 1;
const NFTA_SET_ELEM_DATA: u16 = 2;
const NFTA_SET_ELEM_FLAGS: u16 = 3;
const NFTA_SET_ELEM_LIST_TABLE: u16 = 1;
const NFTA_SET_ELEM_LIST_SET: u16 = 2;
const NFTA_SET_ELEM_LIST_ELEMENTS: u16 = 3;
pub(super) const NFTA_DATA_VALUE: u16 = 1;
pub(super) const NFTA_DATA_VERDICT: u16 = 2;
pub(super) const NFTA_VERDICT_CODE: u16 = 1;
pub(super) const NFTA_VERDICT_CHAIN: u16 = 2;

const NFT_TABLE_F_OWNER: u32 = 2;
const NFT_SET_INTERVAL: u32 = 0x4;
const NFT_SET_MAP: u32 = 0x8;
const NFT_SET_TIMEOUT: u32 = 0x10;
const NFT_SET_EVAL: u32 = 0x20;
const NFT_SET_ELEM_INTERVAL_END: u32 = 0x1;
const NFT_DATA_VERDICT: u32 = 0xffff_ff00;
const NF_DROP: u32 = 0;
/// The tag of a comment within a rule's user data, as the `nft` tool reads it.
const UDATA_RULE_COMMENT: u8 = 0;
/// Elements per message: an attribute is shorter than 64 KiB.
const ELEMENTS_PER_MESSAGE: usize = 400;
/// The name prefix of every stead instance's tables. Instances do not modify each other's tables.
const STEAD_TABLE_PREFIX: &str = "stead-";

use super::nft_expr::NFT_JUMP;
pub(crate) use super::nft_expr::{Expressions, Verdict};

/// The netfilter hook of a base chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(crate) enum Hook {
    Prerouting = 0,
    Input = 1,
    Forward = 2,
    Output = 3,
    Postrouting = 4,
}

/// A base chain's name, type, hook and priority.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BaseChain<'a> {
    pub(crate) name: &'a str,
    /// `filter` or `nat`.
    pub(crate) kind: &'a str,
    pub(crate) hook: Hook,
    pub(crate) priority: i32,
}

/// A set, or a map when it has data.
#[derive(Clone, Debug)]
pub(crate) struct SetSpec<'a> {
    pub(crate) name: &'a str,
    /// The type as the `nft` tool shows it, and the length in bytes.
    pub(crate) key: (u32, u32),
    pub(crate) data: Option<DataSpec>,
    /// The maximum number of expiring elements that rules may add from the packet path; `None` for a static set.
    pub(crate) dynamic_size: Option<u32>,
    /// Whether the elements are interval boundaries.
    pub(crate) is_interval: bool,
    /// Metadata for the `nft` tool; see [`super::type_of`].
    pub(crate) user_data: Option<Vec<u8>>,
}

/// The value type of a map.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DataSpec {
    Verdict,
    /// The type as the `nft` tool shows it, and the length in bytes.
    Value(u32, u32),
}

/// An element of a set or map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Element {
    pub(crate) key: Vec<u8>,
    pub(crate) data: Option<ElementData>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ElementData {
    Value(Vec<u8>),
    /// Continues in this chain without returning.
    Goto(String),
    /// Evaluates this chain, then returns.
    Jump(String),
    /// Drops the packet.
    Drop,
    /// Marks the exclusive end of an interval.
    IntervalEnd,
}

/// A table of one address family. Its methods build messages for [`commit`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) family: u8,
    pub(crate) name: String,
}

/// Returns netfilter's number for a family.
pub(super) fn nfproto(family: Family) -> u8 {
    match family {
        Family::V4 => NFPROTO_IPV4,
        Family::V6 => NFPROTO_IPV6,
    }
}

impl Table {
    pub(crate) fn new(family: Family, name: String) -> Table {
        Table { family: nfproto(family), name }
    }

    /// Returns the family of the addresses in its rules. stead matches on no addresses in `inet` tables.
    pub(crate) fn ip_family(&self) -> Family {
        if self.family == NFPROTO_IPV6 { Family::V6 } else { Family::V4 }
    }

    /// Returns whether packets of this family pass through the table.
    pub(crate) fn handles(&self, family: Family) -> bool {
        [NFPROTO_INET, nfproto(family)].contains(&self.family)
    }

    /// Returns whether the table exists. Unlike adding it, this works on a kernel without its family.
    pub(crate) fn exists(&self, socket: &mut Socket) -> Result<bool, NetlinkError> {
        match self.has_owner(socket) {
            Err(error) if error.errno == Errno::NOENT => Ok(false),
            result => result.map(|_| true),
        }
    }

    fn message(&self, kind: u16, flags: u16) -> Message {
        message(kind, flags, self.family)
    }

    pub(crate) fn add(&self) -> Message {
        self.message(NFT_MSG_NEWTABLE, NLM_F_CREATE).string(NFTA_TABLE_NAME, &self.name)
    }

    pub(crate) fn delete(&self) -> Message {
        self.message(NFT_MSG_DELTABLE, 0).string(NFTA_TABLE_NAME, &self.name)
    }

    pub(crate) fn add_base_chain(&self, chain: BaseChain<'_>) -> Message {
        self.add_chain(chain.name)
            .nest(NFTA_CHAIN_HOOK, |hook| {
                hook.be32(NFTA_HOOK_HOOKNUM, chain.hook as u32)
                    .attr(NFTA_HOOK_PRIORITY, &chain.priority.to_be_bytes())
            })
            .string(NFTA_CHAIN_TYPE, chain.kind)
    }

    pub(crate) fn add_chain(&self, name: &str) -> Message {
        self.message(NFT_MSG_NEWCHAIN, NLM_F_CREATE)
            .string(NFTA_CHAIN_TABLE, &self.name)
            .string(NFTA_CHAIN_NAME, name)
    }

    /// Removes all rules of the chain.
    pub(crate) fn flush_chain(&self, chain: &str) -> Message {
        self.message(NFT_MSG_DELRULE, 0).string(NFTA_RULE_TABLE, &self.name).string(NFTA_RULE_CHAIN, chain)
    }

    /// Deletes a chain, which must no longer be referenced.
    pub(crate) fn delete_chain(&self, name: &str) -> Message {
        self.message(NFT_MSG_DELCHAIN, 0).string(NFTA_CHAIN_TABLE, &self.name).string(NFTA_CHAIN_NAME, name)
    }

    /// Deletes a set, which must no longer be referenced.
    pub(crate) fn delete_set(&self, name: &str) -> Message {
        self.message(NFT_MSG_DELSET, 0).string(NFTA_SET_TABLE, &self.name).string(NFTA_SET_NAME, name)
    }

    /// Returns whether the table has an owner, which is the only process that can change it.
    pub(crate) fn has_owner(&self, socket: &mut Socket) -> Result<bool, NetlinkError> {
        let request = self.message(NFT_MSG_GETTABLE, 0).string(NFTA_TABLE_NAME, &self.name);
        let body = socket.get(request).map_err(|errno| NetlinkError::new("cannot read a table", errno))?;
        let flags = body.get(4..).and_then(|body| Attributes(body).be32(NFTA_TABLE_FLAGS));
        Ok(flags.is_some_and(|flags| flags & NFT_TABLE_F_OWNER != 0))
    }

    /// The names of the table's chains.
    pub(crate) fn chains(&self, socket: &mut Socket) -> Result<Vec<String>, NetlinkError> {
        let request = self.message(NFT_MSG_GETCHAIN, 0);
        let bodies = socket.dump("cannot list nf_tables chains", &request)?;
        Ok(self.names(&bodies, NFTA_CHAIN_TABLE, NFTA_CHAIN_NAME))
    }

    /// The names of the table's sets and maps.
    pub(crate) fn sets(&self, socket: &mut Socket) -> Result<Vec<String>, NetlinkError> {
        // List the sets of all tables, because this table may not exist yet.
        let request = self.message(NFT_MSG_GETSET, 0);
        let bodies = socket.dump("cannot list nf_tables sets", &request)?;
        Ok(self.names(&bodies, NFTA_SET_TABLE, NFTA_SET_NAME))
    }

    fn names(&self, bodies: &[Vec<u8>], table: u16, name: u16) -> Vec<String> {
        let all = bodies.iter().filter_map(|body| body.get(4..).map(Attributes));
        let in_table = all.filter(|item| item.string(table).as_deref() == Some(&self.name));
        in_table.filter_map(|item| item.string(name)).collect()
    }

    pub(crate) fn delete_rule(&self, chain: &str, handle: u64) -> Message {
        self.flush_chain(chain).be64(NFTA_RULE_HANDLE, handle)
    }

    /// Adds a rule after the chain's others.
    pub(crate) fn append_rule(
        &self,
        chain: &str,
        comment: &str,
        fill: impl FnOnce(Expressions) -> Expressions,
    ) -> Message {
        self.rule(NLM_F_CREATE | NLM_F_APPEND, chain, comment, fill)
    }

    /// Adds a rule before the chain's others.
    pub(crate) fn insert_rule(
        &self,
        chain: &str,
        comment: &str,
        fill: impl FnOnce(Expressions) -> Expressions,
    ) -> Message {
        self.rule(NLM_F_CREATE, chain, comment, fill)
    }

    /// Adds a rule directly before another one.
    pub(crate) fn insert_rule_before(
        &self,
        next: &Rule,
        comment: &str,
        fill: impl FnOnce(Expressions) -> Expressions,
    ) -> Message {
        self.insert_rule(&next.chain, comment, fill).attr(NFTA_RULE_POSITION, &next.handle.to_be_bytes())
    }

    fn rule(
        &self,
        flags: u16,
        chain: &str,
        comment: &str,
        fill: impl FnOnce(Expressions) -> Expressions,
    ) -> Message {
        self.message(NFT_MSG_NEWRULE, flags)
            .string(NFTA_RULE_TABLE, &self.name)
            .string(NFTA_RULE_CHAIN, chain)
            .nest(NFTA_RULE_EXPRESSIONS, |list| fill(Expressions { list, family: self.ip_family() }).list)
            .attr(NFTA_RULE_USERDATA, &comment_data(comment))
    }

    /// Creates a set. `id` must be unique among the sets created in one transaction.
    pub(crate) fn add_set(&self, set: &SetSpec<'_>, id: u32) -> Message {
        let kind = if set.data.is_some() { NFT_SET_MAP } else { 0 };
        let ranges = if set.is_interval { NFT_SET_INTERVAL } else { 0 };
        let dynamic_flags = if set.dynamic_size.is_some() { NFT_SET_TIMEOUT | NFT_SET_EVAL } else { 0 };
        let message = self
            .message(NFT_MSG_NEWSET, NLM_F_CREATE)
            .string(NFTA_SET_TABLE, &self.name)
            .string(NFTA_SET_NAME, set.name)
            .be32(NFTA_SET_FLAGS, kind | ranges | dynamic_flags)
            .be32(NFTA_SET_KEY_TYPE, set.key.0)
            .be32(NFTA_SET_KEY_LEN, set.key.1)
            .be32(NFTA_SET_ID, id);
        let message = match set.dynamic_size {
            Some(size) => message.nest(NFTA_SET_DESC, |desc| desc.be32(NFTA_SET_DESC_SIZE, size)),
            None => message,
        };
        let message = match &set.user_data {
            Some(user_data) => message.attr(NFTA_SET_USERDATA, user_data),
            None => message,
        };
        match set.data {
            None => message,
            Some(DataSpec::Verdict) => message.be32(NFTA_SET_DATA_TYPE, NFT_DATA_VERDICT),
            Some(DataSpec::Value(kind, len)) => {
                message.be32(NFTA_SET_DATA_TYPE, kind).be32(NFTA_SET_DATA_LEN, len)
            }
        }
    }

    /// Removes all elements of the set.
    pub(crate) fn flush_set(&self, set: &str) -> Message {
        self.element_list(NFT_MSG_DELSETELEM, 0, set)
    }

    pub(crate) fn add_elements(&self, set: &str, elements: &[Element]) -> Vec<Message> {
        self.elements(NFT_MSG_NEWSETELEM, NLM_F_CREATE, set, elements)
    }

    pub(crate) fn delete_elements(&self, set: &str, elements: &[Element]) -> Vec<Message> {
        self.elements(NFT_MSG_DELSETELEM, 0, set, elements)
    }

    fn elements(&self, kind: u16, flags: u16, set: &str, elements: &[Element]) -> Vec<Message> {
        elements
            .chunks(ELEMENTS_PER_MESSAGE)
            .map(|chunk| {
                self.element_list(kind, flags, set).nest(NFTA_SET_ELEM_LIST_ELEMENTS, |list| {
                    chunk
                        .iter()
                        .fold(list, |list, element| list.nest(NFTA_LIST_ELEM, |item| element.encode(item)))
                })
            })
            .collect()
    }

    fn element_list(&self, kind: u16, flags: u16, set: &str) -> Message {
        self.message(kind, flags)
            .string(NFTA_SET_ELEM_LIST_TABLE, &self.name)
            .string(NFTA_SET_ELEM_LIST_SET, set)
    }

    /// The elements of a set or map.
    pub(crate) fn list_elements(&self, socket: &mut Socket, set: &str) -> Result<Vec<Element>, NetlinkError> {
        let request = self.element_list(NFT_MSG_GETSETELEM, 0, set);
        let bodies = socket.dump("cannot list elements of an nf_tables set", &request)?;
        let lists = bodies.iter().filter_map(|body| body.get(4..));
        Ok(lists
            .flat_map(|body| Attributes(body).nested(NFTA_SET_ELEM_LIST_ELEMENTS))
            .filter_map(|(_, element)| Element::parse(Attributes(element)))
            .collect())
    }

    /// The rules of a chain.
    pub(crate) fn rules(&self, socket: &mut Socket, chain: &str) -> Result<Vec<Rule>, NetlinkError> {
        let mut rules = self.list_rules(socket, |request| request.string(NFTA_RULE_CHAIN, chain))?;
        rules.retain(|rule| rule.chain == chain);
        Ok(rules)
    }

    /// The rules of all chains.
    pub(crate) fn all_rules(&self, socket: &mut Socket) -> Result<Vec<Rule>, NetlinkError> {
        self.list_rules(socket, |request| request)
    }

    fn list_rules(
        &self,
        socket: &mut Socket,
        add_filter: impl FnOnce(Message) -> Message,
    ) -> Result<Vec<Rule>, NetlinkError> {
        let request = add_filter(self.message(NFT_MSG_GETRULE, 0).string(NFTA_RULE_TABLE, &self.name));
        let bodies = socket.dump("cannot list nf_tables rules", &request)?;
        let all = bodies.iter().filter_map(|body| body.get(4..).map(Attributes));
        let in_table = all.filter(|rule| rule.string(NFTA_RULE_TABLE).as_deref() == Some(&self.name));
        Ok(in_table.filter_map(Rule::parse).collect())
    }
}

impl Element {
    fn encode(&self, message: Message) -> Message {
        let message = message.nest(NFTA_SET_ELEM_KEY, |key| key.attr(NFTA_DATA_VALUE, &self.key));
        match &self.data {
            None => message,
            Some(ElementData::Value(value)) => {
                message.nest(NFTA_SET_ELEM_DATA, |data| data.attr(NFTA_DATA_VALUE, value))
            }
            Some(ElementData::Goto(chain)) => {
                message.nest(NFTA_SET_ELEM_DATA, |data| Verdict::Goto(chain).encode(data))
            }
            Some(ElementData::Jump(chain)) => {
                message.nest(NFTA_SET_ELEM_DATA, |data| Verdict::Jump(chain).encode(data))
            }
            Some(ElementData::Drop) => message.nest(NFTA_SET_ELEM_DATA, |data| Verdict::Drop.encode(data)),
            Some(ElementData::IntervalEnd) => message.be32(NFTA_SET_ELEM_FLAGS, NFT_SET_ELEM_INTERVAL_END),
        }
    }

    fn parse(attributes: Attributes<'_>) -> Option<Element> {
        let key = attributes.nested(NFTA_SET_ELEM_KEY).find(NFTA_DATA_VALUE)?.to_vec();
        let data = attributes.nested(NFTA_SET_ELEM_DATA);
        let verdict_attrs = data.nested(NFTA_DATA_VERDICT);
        let drops = || (verdict_attrs.be32(NFTA_VERDICT_CODE) == Some(NF_DROP)).then_some(ElementData::Drop);
        let is_jump = verdict_attrs.be32(NFTA_VERDICT_CODE) == Some(NFT_JUMP);
        let variant = if is_jump { ElementData::Jump } else { ElementData::Goto };
        let verdict = verdict_attrs.string(NFTA_VERDICT_CHAIN).map(variant).or_else(drops);
        let value = || data.find(NFTA_DATA_VALUE).map(|value| ElementData::Value(value.to_vec()));
        Some(Element { key, data: verdict.or_else(value) })
    }
}

/// Sets a base chain's policy to drop.
#[cfg(test)]
pub(crate) fn set_policy_drop(chain: Message) -> Message {
    chain.be32(NFTA_CHAIN_POLICY, NF_DROP)
}

/// Makes the sending socket the table's owner, so that no other socket can change it.
#[cfg(test)]
pub(crate) fn set_owner(table: Message) -> Message {
    table.be32(NFTA_TABLE_FLAGS, NFT_TABLE_F_OWNER)
}

/// Applies the messages in one atomic transaction.
pub(crate) fn commit(socket: &mut Socket, messages: Vec<Message>) -> Result<(), Errno> {
    if messages.is_empty() {
        return Ok(());
    }
    let batch_marker = |kind| Message::new(kind, 0, &header(NFPROTO_UNSPEC, NFNL_SUBSYS_NFTABLES));
    socket.transaction(batch_marker(NFNL_MSG_BATCH_BEGIN), messages, batch_marker(NFNL_MSG_BATCH_END))
}

fn message(kind: u16, flags: u16, family: u8) -> Message {
    Message::new(NFNL_SUBSYS_NFTABLES << 8 | kind, flags, &header(family, 0))
}

/// `struct nfgenmsg`.
fn header(family: u8, resource: u16) -> [u8; 4] {
    let [high, low] = resource.to_be_bytes();
    [family, 0, high, low]
}
