//! The nf_tables expressions that make up a rule. They run in order and use 16 four-byte registers.

use std::net::Ipv4Addr;

use super::Message;
use super::nft::{NFPROTO_IPV4, NFTA_DATA_VALUE, NFTA_DATA_VERDICT, NFTA_VERDICT_CHAIN, NFTA_VERDICT_CODE};

const NFTA_LIST_ELEM: u16 = 1;
pub(super) const NFTA_EXPR_NAME: u16 = 1;
pub(super) const NFTA_EXPR_DATA: u16 = 2;

const NFT_REG_VERDICT: u32 = 0;
const NFT_REG32_00: u32 = 8;
const NFT_META_IIFNAME: u32 = 6;
const NFT_META_OIFNAME: u32 = 7;
const NFT_META_L4PROTO: u32 = 16;
const NFT_CT_STATE: u32 = 0;
const NFT_CT_STATUS: u32 = 2;
const NFT_CT_PROTO_SRC: u32 = 11;
const NFT_CT_PROTO_DST: u32 = 12;
const NFT_CT_SRC_IP: u32 = 19;
const NFT_CT_DST_IP: u32 = 20;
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
const NFT_FIB_RESULT_ADDRTYPE: u32 = 3;
const NFTA_FIB_F_DADDR: u32 = 2;
const RTN_LOCAL: u32 = 2;
const NFT_NAT_DNAT: u32 = 1;
const NFT_REJECT_ICMP_UNREACH: u32 = 0;
const ICMP_DEST_UNREACH: u8 = 3;
const ICMP_PORT_UNREACH: u8 = 3;
const ICMP_PKT_FILTERED: u8 = 13;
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

/// The offset of a field in the IPv4 header.
#[derive(Clone, Copy, Debug)]
#[repr(u32)]
pub(crate) enum Ipv4Field {
    Source = 12,
    Destination = 16,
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
pub(crate) struct Expressions(pub(super) Message);

impl Expressions {
    fn expr(self, name: &str, fill: impl FnOnce(Message) -> Message) -> Expressions {
        Expressions(
            self.0.nest(NFTA_LIST_ELEM, |expr| expr.string(NFTA_EXPR_NAME, name).nest(NFTA_EXPR_DATA, fill)),
        )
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

    fn and(self, register: u32, mask: [u8; 4]) -> Expressions {
        self.expr("bitwise", |data| {
            data.be32(1, NFT_REG32_00 + register)
                .be32(2, NFT_REG32_00 + register)
                .be32(3, 4)
                .nest(4, |operand| operand.attr(NFTA_DATA_VALUE, &mask))
                .nest(5, |operand| operand.attr(NFTA_DATA_VALUE, &[0; 4]))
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

    /// Matches if the address is (or is not) in the range.
    pub(crate) fn ipv4_in(
        self,
        field: Ipv4Field,
        op: CmpOp,
        network: Ipv4Addr,
        mask: Ipv4Addr,
    ) -> Expressions {
        self.load_ipv4(field, 0).and(0, mask.octets()).cmp(0, op, &network.octets())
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
        self.expr("ct", |data| data.be32(1, NFT_REG32_00).be32(2, key)).and(0, bits.to_ne_bytes()).cmp(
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
        self.load_ct(NFT_CT_DST_IP, IP_CT_DIR_ORIGINAL, register)
    }

    /// Loads the connection's original destination port into a register.
    pub(crate) fn load_original_port(self, register: u32) -> Expressions {
        self.load_ct(NFT_CT_PROTO_DST, IP_CT_DIR_ORIGINAL, register)
    }

    /// Loads the connection's original source address into a register.
    pub(crate) fn load_client(self, register: u32) -> Expressions {
        self.load_ct(NFT_CT_SRC_IP, IP_CT_DIR_ORIGINAL, register)
    }

    /// Loads the source address and port of the connection's replies into two registers.
    pub(crate) fn load_endpoint(self, register: u32) -> Expressions {
        self.load_ct(NFT_CT_SRC_IP, IP_CT_DIR_REPLY, register).load_ct(
            NFT_CT_PROTO_SRC,
            IP_CT_DIR_REPLY,
            register + 1,
        )
    }

    /// Matches packets of this transport protocol.
    pub(crate) fn protocol(self, number: u8) -> Expressions {
        self.load_protocol(0).cmp(0, CmpOp::Equal, &[number])
    }

    /// Puts an address into a register.
    pub(crate) fn load_ipv4(self, field: Ipv4Field, register: u32) -> Expressions {
        self.payload(NFT_PAYLOAD_NETWORK_HEADER, field as u32, 4, register)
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
        const ICMP: u8 = 1;
        const ICMP_HEADER: u32 = 8;
        const IPV4_HEADER: u32 = 20;
        self.load_protocol(0)
            .cmp(0, CmpOp::Equal, &[ICMP])
            .payload(NFT_PAYLOAD_TRANSPORT_HEADER, 0, 2, 0)
            .cmp(0, CmpOp::Equal, &[ICMP_DEST_UNREACH, ICMP_PORT_UNREACH])
            .payload(NFT_PAYLOAD_TRANSPORT_HEADER, ICMP_HEADER + Ipv4Field::Destination as u32, 4, 0)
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
        self.expr("fib", |data| {
            data.be32(1, NFT_REG32_00).be32(2, NFT_FIB_RESULT_ADDRTYPE).be32(3, NFTA_FIB_F_DADDR)
        })
        .cmp(0, CmpOp::Equal, &RTN_LOCAL.to_ne_bytes())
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

    /// Applies DNAT to the address and port in two registers.
    pub(crate) fn dnat(self, address: u32, port: u32) -> Expressions {
        self.expr("nat", |data| {
            data.be32(1, NFT_NAT_DNAT)
                .be32(2, u32::from(NFPROTO_IPV4))
                .be32(3, NFT_REG32_00 + address)
                .be32(5, NFT_REG32_00 + port)
        })
    }

    /// Rewrites the destination address, and keeps the port.
    pub(crate) fn dnat_to(self, address: Ipv4Addr) -> Expressions {
        self.expr("immediate", |data| {
            data.be32(1, NFT_REG32_00).nest(2, |value| value.attr(NFTA_DATA_VALUE, &address.octets()))
        })
        .expr("nat", |data| data.be32(1, NFT_NAT_DNAT).be32(2, u32::from(NFPROTO_IPV4)).be32(3, NFT_REG32_00))
    }

    /// Rewrites the source address to that of the output interface.
    pub(crate) fn masquerade(self) -> Expressions {
        self.expr("masq", |data| data)
    }

    /// Rejects with ICMP port unreachable, so `connect` fails with `connection refused`.
    pub(crate) fn reject(self) -> Expressions {
        self.reject_with(ICMP_PORT_UNREACH)
    }

    /// Rejects with ICMP administratively prohibited, so `connect` fails with `no route to host`.
    pub(crate) fn prohibit(self) -> Expressions {
        self.reject_with(ICMP_PKT_FILTERED)
    }

    fn reject_with(self, code: u8) -> Expressions {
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
