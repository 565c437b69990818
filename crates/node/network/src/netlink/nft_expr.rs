//! The nf_tables expressions that make up a rule. They run in order and use 16 four-byte registers.

use std::net::{IpAddr, Ipv4Addr};

use apimachinery::cidr::{Family, IpNet, octets};

use super::Message;
use super::nft::{NFTA_DATA_VALUE, NFTA_DATA_VERDICT, NFTA_VERDICT_CHAIN, NFTA_VERDICT_CODE, nfproto};

const NFTA_LIST_ELEM: u16 = 1;
pub(super) const NFTA_EXPR_NAME: u16 = 1;
pub(super) const NFTA_EXPR_DATA: u16 = 2;

const NFT_REG_VERDICT: u32 = 0;
const NFT_REG32_00: u32 = 8;
const NFT_META_IIFNAME: u32 = 6;
const NFT_META_OIFNAME: u32 = 7;
const NFT_META_NFPROTO: u32 = 15;
const NFT_META_L4PROTO: u32 = 16;
const NFT_META_IIFKIND: u32 = 26;
const NFT_CT_STATE: u32 = 0;
const NFT_CT_STATUS: u32 = 2;
const NFT_CT_PROTO_SRC: u32 = 11;
const NFT_CT_PROTO_DST: u32 = 12;
const NFT_CT_SRC_IP: u32 = 19;
const NFT_CT_DST_IP: u32 = 20;
const NFT_CT_SRC_IP6: u32 = 21;
const NFT_CT_DST_IP6: u32 = 22;
const IP_CT_DIR_ORIGINAL: u8 = 0;
const IP_CT_DIR_REPLY: u8 = 1;
const NFT_CMP_EQ: u32 = 0;
const NFT_CMP_NEQ: u32 = 1;
const NFT_CMP_LTE: u32 = 3;
const NFT_CMP_GTE: u32 = 5;
const NFT_PAYLOAD_NETWORK_HEADER: u32 = 1;
const NFT_PAYLOAD_TRANSPORT_HEADER: u32 = 2;
const NFT_NG_RANDOM: u32 = 1;
const NFT_DYNSET_OP_UPDATE: u32 = 1;
const NFT_FIB_RESULT_OIF: u32 = 1;
const NFT_FIB_RESULT_ADDRTYPE: u32 = 3;
const NFTA_FIB_F_DADDR: u32 = 2;
const RTN_UNICAST: u32 = 1;
const RTN_LOCAL: u32 = 2;
const NFT_NAT_DNAT: u32 = 1;
const NFT_REJECT_ICMP_UNREACH: u32 = 0;
const NFT_REJECT_TCP_RST: u32 = 1;
const ICMP_DEST_UNREACH: u8 = 3;
const ICMP_PORT_UNREACH: u8 = 3;
const ICMP_PKT_FILTERED: u8 = 13;
const ICMPV6_ADM_PROHIBITED: u8 = 1;
const ICMPV6_PORT_UNREACH: u8 = 4;
pub(crate) const NDISC_NEIGHBOUR_SOLICITATION: u8 = 135;
const NDISC_NEIGHBOUR_ADVERTISEMENT: u8 = 136;
const IPPROTO_ICMP: u8 = 1;
const IPPROTO_TCP: u8 = 6;
pub(crate) const IPPROTO_ICMPV6: u8 = 58;
const NF_DROP: u32 = 0;
const NF_ACCEPT: u32 = 1;
/// `NFT_JUMP` is -3 and `NFT_GOTO` is -4.
pub(super) const NFT_JUMP: u32 = 0xffff_fffd;
const NFT_GOTO: u32 = 0xffff_fffc;
const IFNAMSIZ: usize = 16;

/// `NF_CT_STATE_BIT` of `IP_CT_ESTABLISHED` and of `IP_CT_RELATED`.
pub(crate) const CT_STATE_ESTABLISHED_OR_RELATED: u32 = 2 | 4;
/// `NF_CT_STATE_BIT(IP_CT_NEW)`.
pub(crate) const CT_STATE_NEW: u32 = 8;
/// `IPS_DST_NAT`.
pub(crate) const CT_STATUS_DNAT: u32 = 1 << 5;

/// An address in the IP header.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AddressField {
    Source,
    Destination,
}

impl AddressField {
    fn offset(self, family: Family) -> u32 {
        match (family, self) {
            (Family::V4, Self::Source) => 12,
            (Family::V4, Self::Destination) => 16,
            (Family::V6, Self::Source) => 8,
            (Family::V6, Self::Destination) => 24,
        }
    }
}

/// Returns the number of registers that an address occupies.
pub(crate) fn address_registers(family: Family) -> u32 {
    u32::from(family.bits()) / 32
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(crate) enum CmpOp {
    Equal = NFT_CMP_EQ,
    NotEqual = NFT_CMP_NEQ,
}

/// The verdict of a rule or map element.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Verdict<'a> {
    Accept,
    Drop,
    Goto(&'a str),
    Jump(&'a str),
}

impl Verdict<'_> {
    pub(super) fn encode(self, data: Message) -> Message {
        data.nest(NFTA_DATA_VERDICT, |verdict| match self {
            Verdict::Accept => verdict.be32(NFTA_VERDICT_CODE, NF_ACCEPT),
            Verdict::Drop => verdict.be32(NFTA_VERDICT_CODE, NF_DROP),
            Verdict::Goto(chain) => {
                verdict.be32(NFTA_VERDICT_CODE, NFT_GOTO).string(NFTA_VERDICT_CHAIN, chain)
            }
            Verdict::Jump(chain) => {
                verdict.be32(NFTA_VERDICT_CODE, NFT_JUMP).string(NFTA_VERDICT_CHAIN, chain)
            }
        })
    }
}

/// The expressions of a rule, in the order in which the kernel runs them. Registers are counted from 0.
pub(crate) struct Expressions {
    pub(super) list: Message,
    /// The family of the rule's table.
    pub(crate) family: Family,
}

impl Expressions {
    fn expr(self, name: &str, fill: impl FnOnce(Message) -> Message) -> Expressions {
        let list = self
            .list
            .nest(NFTA_LIST_ELEM, |expr| expr.string(NFTA_EXPR_NAME, name).nest(NFTA_EXPR_DATA, fill));
        Expressions { list, family: self.family }
    }

    fn by_family<T>(&self, ipv4: T, ipv6: T) -> T {
        if self.family == Family::V4 { ipv4 } else { ipv6 }
    }

    fn meta(self, key: u32, register: u32) -> Expressions {
        self.expr("meta", |data| data.be32(1, NFT_REG32_00 + register).be32(2, key))
    }

    fn cmp(self, register: u32, op: CmpOp, value: &[u8]) -> Expressions {
        self.compare(register, op as u32, value)
    }

    fn compare(self, register: u32, op: u32, value: &[u8]) -> Expressions {
        self.expr("cmp", |data| {
            data.be32(1, NFT_REG32_00 + register)
                .be32(2, op)
                .nest(3, |operand| operand.attr(NFTA_DATA_VALUE, value))
        })
    }

    fn and(self, register: u32, mask: &[u8]) -> Expressions {
        self.expr("bitwise", |data| {
            data.be32(1, NFT_REG32_00 + register)
                .be32(2, NFT_REG32_00 + register)
                .be32(3, mask.len() as u32)
                .nest(4, |operand| operand.attr(NFTA_DATA_VALUE, mask))
                .nest(5, |operand| operand.attr(NFTA_DATA_VALUE, &vec![0; mask.len()]))
        })
    }

    fn payload(self, base: u32, offset: u32, len: u32, register: u32) -> Expressions {
        self.expr("payload", |data| {
            data.be32(1, NFT_REG32_00 + register).be32(2, base).be32(3, offset).be32(4, len)
        })
    }

    /// Matches on the input interface name.
    pub(crate) fn input_interface(self, op: CmpOp, name: &str) -> Expressions {
        self.meta(NFT_META_IIFNAME, 0).cmp(0, op, &interface_name(name))
    }

    /// Matches on a prefix of the input interface name.
    pub(crate) fn input_interfaces(self, op: CmpOp, prefix: &str) -> Expressions {
        self.meta(NFT_META_IIFNAME, 0).cmp(0, op, prefix.as_bytes())
    }

    /// Matches on the output interface name.
    pub(crate) fn output_interface(self, op: CmpOp, name: &str) -> Expressions {
        self.meta(NFT_META_OIFNAME, 0).cmp(0, op, &interface_name(name))
    }

    /// Matches on a prefix of the output interface name.
    pub(crate) fn output_interfaces(self, op: CmpOp, prefix: &str) -> Expressions {
        self.meta(NFT_META_OIFNAME, 0).cmp(0, op, prefix.as_bytes())
    }

    /// Matches packets from an interface of this kind, such as `bridge`.
    pub(crate) fn input_kind(self, kind: &str) -> Expressions {
        self.meta(NFT_META_IIFKIND, 0).cmp(0, CmpOp::Equal, &interface_name(kind))
    }

    /// Matches if the address is (or is not) in the range.
    pub(crate) fn address_in(self, field: AddressField, op: CmpOp, range: IpNet) -> Expressions {
        debug_assert_eq!(Family::of(range.addr()), self.family);
        self.load_address(field, 0).and(0, &octets(range.netmask())).cmp(0, op, &octets(range.network()))
    }

    /// Matches the packets of one family, in a table for both.
    pub(crate) fn of_family(self, family: Family) -> Expressions {
        let matched = self.meta(NFT_META_NFPROTO, 0).cmp(0, CmpOp::Equal, &[super::nft::nfproto(family)]);
        Expressions { family, ..matched }
    }

    /// Like [`Expressions::ct_state`] with any of the bits, as iptables writes `-m conntrack --ctstate`.
    pub(crate) fn iptables_ct_state(self, bits: u16) -> Expressions {
        // `struct xt_conntrack_mtinfo3`, padded to eight bytes.
        const MATCH_FLAGS: usize = 146;
        const STATE_MASK: usize = 150;
        const XT_CONNTRACK_STATE: u16 = 1;
        let mut options = [0; 168];
        options[MATCH_FLAGS..][..2].copy_from_slice(&XT_CONNTRACK_STATE.to_ne_bytes());
        options[STATE_MASK..][..2].copy_from_slice(&bits.to_ne_bytes());
        self.expr("match", |data| data.string(1, "conntrack").be32(2, 3).attr(3, &options))
    }

    /// Matches if the connection has any (or none) of these state bits.
    pub(crate) fn ct_state(self, op: CmpOp, bits: u32) -> Expressions {
        self.ct(NFT_CT_STATE, op, bits)
    }

    /// Matches if the connection has any (or none) of these status bits.
    pub(crate) fn ct_status(self, op: CmpOp, bits: u32) -> Expressions {
        self.ct(NFT_CT_STATUS, op, bits)
    }

    /// `CmpOp::Equal`: any of the bits; `CmpOp::NotEqual`: none of them.
    fn ct(self, key: u32, op: CmpOp, bits: u32) -> Expressions {
        let against_zero = if op == CmpOp::Equal { CmpOp::NotEqual } else { CmpOp::Equal };
        self.expr("ct", |data| data.be32(1, NFT_REG32_00).be32(2, key)).and(0, &bits.to_ne_bytes()).cmp(
            0,
            against_zero,
            &[0; 4],
        )
    }

    fn load_ct(self, key: u32, direction: u8, register: u32) -> Expressions {
        self.expr("ct", |data| data.be32(1, NFT_REG32_00 + register).be32(2, key).u8(3, direction))
    }

    /// Loads the connection's original destination address into a register.
    pub(crate) fn load_original_destination(self, register: u32) -> Expressions {
        let key = self.by_family(NFT_CT_DST_IP, NFT_CT_DST_IP6);
        self.load_ct(key, IP_CT_DIR_ORIGINAL, register)
    }

    /// Loads the connection's original destination port into a register.
    pub(crate) fn load_original_port(self, register: u32) -> Expressions {
        self.load_ct(NFT_CT_PROTO_DST, IP_CT_DIR_ORIGINAL, register)
    }

    /// Loads the connection's original source address into a register.
    pub(crate) fn load_client(self, register: u32) -> Expressions {
        let key = self.by_family(NFT_CT_SRC_IP, NFT_CT_SRC_IP6);
        self.load_ct(key, IP_CT_DIR_ORIGINAL, register)
    }

    /// Loads the source address and port of the connection's replies into consecutive registers.
    pub(crate) fn load_endpoint(self, register: u32) -> Expressions {
        let port = register + address_registers(self.family);
        let key = self.by_family(NFT_CT_SRC_IP, NFT_CT_SRC_IP6);
        self.load_ct(key, IP_CT_DIR_REPLY, register).load_ct(NFT_CT_PROTO_SRC, IP_CT_DIR_REPLY, port)
    }

    /// Matches packets of this transport protocol.
    pub(crate) fn protocol(self, number: u8) -> Expressions {
        self.load_protocol(0).cmp(0, CmpOp::Equal, &[number])
    }

    /// Matches the family's ICMP.
    pub(crate) fn icmp(self) -> Expressions {
        let number = self.by_family(IPPROTO_ICMP, IPPROTO_ICMPV6);
        self.protocol(number)
    }

    /// Matches IPv6's equivalent of ARP. Only a packet that no router has forwarded has the maximum hop limit
    /// (RFC 4861, section 7.1).
    pub(crate) fn neighbour_discovery(self) -> Expressions {
        const HOP_LIMIT_OFFSET: u32 = 7;
        self.payload(NFT_PAYLOAD_NETWORK_HEADER, HOP_LIMIT_OFFSET, 1, 0)
            .cmp(0, CmpOp::Equal, &[u8::MAX])
            .icmp()
            .payload(NFT_PAYLOAD_TRANSPORT_HEADER, 0, 1, 0)
            .between(&[NDISC_NEIGHBOUR_SOLICITATION], &[NDISC_NEIGHBOUR_ADVERTISEMENT])
    }

    /// Matches TCP segments without the flag SYN. The protocol must have been matched.
    pub(crate) fn without_syn(self) -> Expressions {
        const FLAGS_OFFSET: u32 = 13;
        const SYN: u8 = 2;
        self.payload(NFT_PAYLOAD_TRANSPORT_HEADER, FLAGS_OFFSET, 1, 0).and(0, &[SYN]).cmp(
            0,
            CmpOp::Equal,
            &[0],
        )
    }

    /// Loads the source and the destination address into the first registers.
    pub(crate) fn load_address_pair(self) -> Expressions {
        let next = address_registers(self.family);
        self.load_address(AddressField::Source, 0).load_address(AddressField::Destination, next)
    }

    /// Puts an address into the registers starting at `register`.
    pub(crate) fn load_address(self, field: AddressField, register: u32) -> Expressions {
        let family = self.family;
        self.payload(
            NFT_PAYLOAD_NETWORK_HEADER,
            field.offset(family),
            4 * address_registers(family),
            register,
        )
    }

    /// Puts the transport protocol into a register.
    pub(crate) fn load_protocol(self, register: u32) -> Expressions {
        self.meta(NFT_META_L4PROTO, register)
    }

    /// Matches packets with this destination port.
    pub(crate) fn destination_port(self, port: u16) -> Expressions {
        self.load_destination_port(0).cmp(0, CmpOp::Equal, &port.to_be_bytes())
    }

    /// Matches packets with a destination port from `first` to `last`.
    pub(crate) fn destination_ports(self, first: u16, last: u16) -> Expressions {
        if first == last {
            return self.destination_port(first);
        }
        self.load_destination_port(0).between(&first.to_be_bytes(), &last.to_be_bytes())
    }

    /// Matches if register 0 is between two big-endian values, inclusive.
    pub(crate) fn between(self, first: &[u8], last: &[u8]) -> Expressions {
        self.compare(0, NFT_CMP_GTE, first).compare(0, NFT_CMP_LTE, last)
    }

    /// Puts the destination port into a register.
    pub(crate) fn load_destination_port(self, register: u32) -> Expressions {
        self.payload(NFT_PAYLOAD_TRANSPORT_HEADER, 2, 2, register)
    }

    /// Matches ICMP port unreachable messages whose embedded packet was sent to this address and port.
    pub(crate) fn port_unreachable_for(self, address: Ipv4Addr, port: u16) -> Expressions {
        const ICMP_HEADER: u32 = 8;
        const IPV4_HEADER: u32 = 20;
        self.icmp()
            .payload(NFT_PAYLOAD_TRANSPORT_HEADER, 0, 2, 0)
            .cmp(0, CmpOp::Equal, &[ICMP_DEST_UNREACH, ICMP_PORT_UNREACH])
            .payload(
                NFT_PAYLOAD_TRANSPORT_HEADER,
                ICMP_HEADER + AddressField::Destination.offset(Family::V4),
                4,
                0,
            )
            .cmp(0, CmpOp::Equal, &address.octets())
            .payload(NFT_PAYLOAD_TRANSPORT_HEADER, ICMP_HEADER + IPV4_HEADER + 2, 2, 0)
            .cmp(0, CmpOp::Equal, &port.to_be_bytes())
    }

    /// Puts a random number below `modulus` into a register.
    pub(crate) fn load_random(self, modulus: u32, register: u32) -> Expressions {
        self.expr("numgen", |data| {
            data.be32(1, NFT_REG32_00 + register).be32(2, modulus).be32(3, NFT_NG_RANDOM)
        })
    }

    /// Matches if the key that starts at register 0 is in the set.
    pub(crate) fn in_set(self, set: &str) -> Expressions {
        self.expr("lookup", |data| data.string(1, set).be32(2, NFT_REG32_00))
    }

    /// Looks up the key that starts at register 0, and loads its value into the registers starting at `register`.
    pub(crate) fn map_to_register(self, map: &str, register: u32) -> Expressions {
        self.expr("lookup", |data| data.string(1, map).be32(2, NFT_REG32_00).be32(3, NFT_REG32_00 + register))
    }

    /// Looks up the key that starts at register 0 in a verdict map, and applies the verdict.
    pub(crate) fn map_to_verdict(self, map: &str) -> Expressions {
        self.expr("lookup", |data| data.string(1, map).be32(2, NFT_REG32_00).be32(3, NFT_REG_VERDICT))
    }

    /// Matches packets addressed to this host.
    pub(crate) fn destined_for_this_host(self) -> Expressions {
        self.fib(NFT_FIB_RESULT_ADDRTYPE, RTN_LOCAL)
    }

    /// Matches IPv4 packets for which the host has no route.
    pub(crate) fn unroutable(self) -> Expressions {
        self.fib(NFT_FIB_RESULT_ADDRTYPE, RTN_UNICAST).fib(NFT_FIB_RESULT_OIF, 0)
    }

    fn fib(self, result: u32, value: u32) -> Expressions {
        self.expr("fib", |data| data.be32(1, NFT_REG32_00).be32(2, result).be32(3, NFTA_FIB_F_DADDR)).cmp(
            0,
            CmpOp::Equal,
            &value.to_ne_bytes(),
        )
    }

    /// Adds or refreshes a map element that expires after `seconds`. Its key starts at register 0 and its value at
    /// register `data`. An existing key keeps its value.
    pub(crate) fn update_map(self, map: &str, data: u32, seconds: u32) -> Expressions {
        self.expr("dynset", |expr| {
            expr.string(1, map)
                .be32(3, NFT_DYNSET_OP_UPDATE)
                .be32(4, NFT_REG32_00)
                .be32(5, NFT_REG32_00 + data)
                .be64(6, u64::from(seconds) * 1000)
        })
    }

    /// Applies DNAT to the address and port in the registers starting at `address`.
    pub(crate) fn dnat(self, address: u32) -> Expressions {
        let family = self.family;
        let port = address + address_registers(self.family);
        self.expr("nat", |data| {
            data.be32(1, NFT_NAT_DNAT)
                .be32(2, nfproto(family).into())
                .be32(3, NFT_REG32_00 + address)
                .be32(5, NFT_REG32_00 + port)
        })
    }

    /// Rewrites the destination address, and keeps the port.
    pub(crate) fn dnat_to(self, address: IpAddr) -> Expressions {
        let family = self.family;
        self.expr("immediate", |data| {
            data.be32(1, NFT_REG32_00).nest(2, |value| value.attr(NFTA_DATA_VALUE, &octets(address)))
        })
        .expr("nat", |data| data.be32(1, NFT_NAT_DNAT).be32(2, nfproto(family).into()).be32(3, NFT_REG32_00))
    }

    /// Rewrites the source address to that of the output interface.
    pub(crate) fn masquerade(self) -> Expressions {
        self.expr("masq", |data| data)
    }

    /// Rejects with ICMP port unreachable, so `connect` fails with `connection refused`.
    pub(crate) fn reject(self) -> Expressions {
        self.reject_with(ICMP_PORT_UNREACH, ICMPV6_PORT_UNREACH)
    }

    /// Rejects with ICMP administratively prohibited, so `connect` fails with `no route to host`, or with
    /// `permission denied` for IPv6.
    pub(crate) fn prohibit(self) -> Expressions {
        self.reject_with(ICMP_PKT_FILTERED, ICMPV6_ADM_PROHIBITED)
    }

    /// Rejects TCP with a reset, which unlike ICMP has no rate limit.
    pub(crate) fn reset_if(self, matches: impl FnOnce(Expressions) -> Expressions) -> Expressions {
        // `nft` also puts the protocol first when it loads a saved rule.
        matches(self.protocol(IPPROTO_TCP)).expr("reject", |data| data.be32(1, NFT_REJECT_TCP_RST))
    }

    fn reject_with(self, icmp_code: u8, icmpv6_code: u8) -> Expressions {
        let code = self.by_family(icmp_code, icmpv6_code);
        self.expr("reject", |data| data.be32(1, NFT_REJECT_ICMP_UNREACH).u8(2, code))
    }

    pub(crate) fn counter(self) -> Expressions {
        self.expr("counter", |data| data)
    }

    pub(crate) fn verdict(self, verdict: Verdict<'_>) -> Expressions {
        self.expr("immediate", |data| data.be32(1, NFT_REG_VERDICT).nest(2, |value| verdict.encode(value)))
    }
}

fn interface_name(name: &str) -> [u8; IFNAMSIZ] {
    let mut padded = [0; IFNAMSIZ];
    padded[..name.len()].copy_from_slice(name.as_bytes());
    padded
}
