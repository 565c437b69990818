//! The chains of other programs, and the notifications of their changes.

use rustix::io::Errno;

use super::{
    Hook, NF_DROP, NFNL_SUBSYS_NFTABLES, NFPROTO_INET, NFPROTO_IPV4, NFPROTO_IPV6, NFPROTO_UNSPEC,
    NFT_MSG_DELRULE, NFT_MSG_GETCHAIN, NFT_MSG_NEWCHAIN, NFT_MSG_NEWRULE, NFTA_CHAIN_HOOK, NFTA_CHAIN_NAME,
    NFTA_CHAIN_POLICY, NFTA_CHAIN_TABLE, NFTA_HOOK_HOOKNUM, NFTA_TABLE_NAME, Rule, STEAD_TABLE_PREFIX, Table,
    message,
};
use crate::netlink::socket::Notification;
use crate::netlink::{Attributes, NetlinkError, Socket};

/// Another program's base chain on the input or forward hook.
#[derive(Clone, Debug)]
pub(crate) struct ForeignChain {
    pub(crate) table: Table,
    pub(crate) name: String,
    pub(crate) hook: Hook,
    /// Whether the chain's policy is drop, as with Docker and ufw.
    has_drop_policy: bool,
}

impl ForeignChain {
    /// Returns whether the chain denies by default, through its policy or through a catch-all rule like firewalld's.
    pub(crate) fn is_default_deny(&self, socket: &mut Socket) -> Result<bool, NetlinkError> {
        Ok(self.has_drop_policy || self.table.rules(socket, &self.name)?.iter().any(|rule| rule.denies_all))
    }

    /// Returns the rules that a packet meets if no condition matches it, including those of the chains on its way.
    pub(crate) fn default_path(&self, socket: &mut Socket) -> Result<Vec<Rule>, NetlinkError> {
        self.path_through(socket, &self.name)
    }

    /// The kernel allows no loops, and only 16 levels.
    fn path_through(&self, socket: &mut Socket, chain: &str) -> Result<Vec<Rule>, NetlinkError> {
        let mut path = Vec::new();
        for rule in self.table.rules(socket, chain)? {
            // A drop after a return is no default: it applies to what an allow-list lacks, as often in DOCKER-USER.
            if rule.may_return && chain != self.name {
                break;
            }
            let next = rule.next_chain.clone();
            path.push(rule);
            if let Some(next) = next {
                path.extend(self.path_through(socket, &next)?);
            }
        }
        Ok(path)
    }

    /// Returns whether this is a chain of iptables-nft, which refuses to work on a table with unknown expressions.
    pub(crate) fn is_of_iptables(&self) -> bool {
        self.table.family != NFPROTO_INET && self.name == "FORWARD"
    }
}

/// Lists other programs' chains that filter incoming or forwarded IP traffic.
pub(crate) fn foreign_chains(socket: &mut Socket) -> Result<Vec<ForeignChain>, NetlinkError> {
    let request = message(NFT_MSG_GETCHAIN, 0, NFPROTO_UNSPEC);
    let bodies = socket.dump("cannot list nf_tables chains", &request)?;
    let parse = |body: &Vec<u8>| {
        let family = *body.first()?;
        let chain = Attributes(body.get(4..)?);
        let hook_number = chain.nested(NFTA_CHAIN_HOOK).be32(NFTA_HOOK_HOOKNUM)?;
        let hook = [Hook::Input, Hook::Forward].into_iter().find(|hook| *hook as u32 == hook_number)?;
        let table = Table { family, name: chain.string(NFTA_CHAIN_TABLE)? };
        let handles_ip = matches!(family, NFPROTO_IPV4 | NFPROTO_IPV6 | NFPROTO_INET);
        (handles_ip && !table.name.starts_with(STEAD_TABLE_PREFIX)).then_some(ForeignChain {
            table,
            name: chain.string(NFTA_CHAIN_NAME)?,
            hook,
            has_drop_policy: chain.be32(NFTA_CHAIN_POLICY) == Some(NF_DROP),
        })
    };
    Ok(bodies.iter().filter_map(parse).collect())
}

/// Filters nf_tables change notifications for those that affect the given tables.
pub(crate) struct NotificationFilter {
    tables: [String; 2],
    own_ports: [u32; 2],
}

impl NotificationFilter {
    /// Creates a filter for `tables` that ignores changes from the sockets with `own_ports`.
    pub(crate) fn new(tables: [String; 2], own_ports: [u32; 2]) -> NotificationFilter {
        NotificationFilter { tables, own_ports }
    }

    /// Reads the next datagram and returns whether it reports a relevant external change: to one of the tables, or to
    /// another program's chains and rules, which may drop forwarded traffic.
    pub(crate) fn read(&self, socket: &mut Socket) -> Result<bool, Errno> {
        let mut is_relevant = false;
        socket.read_notifications(|notification| {
            is_relevant |= !self.own_ports.contains(&notification.port) && self.is_relevant(&notification);
        })?;
        Ok(is_relevant)
    }

    fn is_relevant(&self, notification: &Notification<'_>) -> bool {
        if notification.kind >> 8 != NFNL_SUBSYS_NFTABLES {
            return false;
        }
        // Every message about something inside a table begins with the table's name.
        let table = notification.body.get(4..).and_then(|body| Attributes(body).string(NFTA_TABLE_NAME));
        let is_chain_change =
            matches!(notification.kind & 0xff, NFT_MSG_NEWCHAIN | NFT_MSG_DELRULE | NFT_MSG_NEWRULE);
        table.is_some_and(|table| {
            self.tables.contains(&table) || (is_chain_change && !table.starts_with(STEAD_TABLE_PREFIX))
        })
    }
}
