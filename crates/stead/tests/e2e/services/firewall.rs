//! Inspects nftables tables and network interfaces, and deletes a table, without the `nft` binary, which may not be
//! installed (include/uapi/linux/netfilter/nfnetlink.h).

use std::net::Ipv4Addr;

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};
use std::os::fd::AsRawFd;

const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NFT_MSG_GETTABLE: u16 = 1;
const NFT_MSG_DELTABLE: u16 = 2;
const NFNL_MSG_BATCH_BEGIN: u16 = 0x10;
const NFNL_MSG_BATCH_END: u16 = 0x11;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_ACK: u16 = 4;
const NLMSG_ERROR: u16 = 2;
const NFTA_TABLE_NAME: u16 = 1;
const NFPROTO_IPV4: u8 = 2;

fn message(kind: u16, flags: u16, family: u8, resource: u16, table: Option<&str>) -> Vec<u8> {
    let mut body = vec![family, 0];
    body.extend(resource.to_be_bytes());
    if let Some(name) = table {
        let len = u16::try_from(name.len() + 5).expect("a short name");
        body.extend(len.to_ne_bytes());
        body.extend(NFTA_TABLE_NAME.to_ne_bytes());
        body.extend(name.as_bytes());
        body.push(0);
        body.resize(body.len().next_multiple_of(4), 0);
    }
    let len = u32::try_from(body.len() + 16).expect("a short message");
    let mut bytes = len.to_ne_bytes().to_vec();
    bytes.extend(kind.to_ne_bytes());
    bytes.extend((flags | NLM_F_REQUEST).to_ne_bytes());
    bytes.extend([0; 8]);
    bytes.extend(body);
    bytes
}

/// Sends `datagram` and returns the type and error code of the first reply.
fn netlink_request(datagram: &[u8]) -> (u16, i32) {
    let fd =
        socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkNetFilter)
            .expect("a socket");
    send(fd.as_raw_fd(), datagram, MsgFlags::empty()).expect("sent");
    let mut response = [0; 4096];
    let len = recv(fd.as_raw_fd(), &mut response, MsgFlags::empty()).expect("an answer");
    assert!(len >= 20, "half an answer");
    let kind = u16::from_ne_bytes([response[4], response[5]]);
    (kind, i32::from_ne_bytes([response[16], response[17], response[18], response[19]]))
}

/// Whether there is a table of this name.
pub(super) fn has_table(name: &str) -> bool {
    let kind = NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETTABLE;
    match netlink_request(&message(kind, 0, NFPROTO_IPV4, 0, Some(name))) {
        (NLMSG_ERROR, error) => {
            assert_eq!(error, -nix::libc::ENOENT);
            false
        }
        _ => true,
    }
}

/// Deletes a table and its contents.
pub(super) fn delete_table(name: &str) {
    let kind = NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_DELTABLE;
    let mut batch = message(NFNL_MSG_BATCH_BEGIN, 0, 0, NFNL_SUBSYS_NFTABLES, None);
    batch.extend(message(kind, NLM_F_ACK, NFPROTO_IPV4, 0, Some(name)));
    batch.extend(message(NFNL_MSG_BATCH_END, 0, 0, NFNL_SUBSYS_NFTABLES, None));
    assert_eq!(netlink_request(&batch), (NLMSG_ERROR, 0), "the table {name} cannot be removed");
}

/// The name of the interface with this address.
pub(super) fn interface_of(address: Ipv4Addr) -> Option<String> {
    let mut all = nix::ifaddrs::getifaddrs().expect("interfaces");
    let has_address = |sockaddr: Option<nix::sys::socket::SockaddrStorage>| {
        sockaddr
            .as_ref()
            .and_then(|sockaddr| sockaddr.as_sockaddr_in())
            .is_some_and(|sockaddr| sockaddr.ip() == address)
    };
    all.find(|interface| has_address(interface.address)).map(|interface| interface.interface_name)
}

/// Returns the interface names that start with `prefix`.
pub(super) fn interfaces(prefix: &str) -> Vec<String> {
    let entries = std::fs::read_dir("/sys/class/net").expect("interfaces");
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.filter(|name| name.starts_with(prefix)).collect()
}
