//! Lists listening TCP sockets (include/uapi/linux/inet_diag.h).
//!
//! This visits only the kernel's small table of listeners. Each read of `/proc/net/tcp` also walks the machine's table
//! of connections, which takes milliseconds even if that table is empty.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;

use apimachinery::cidr::Family;

use super::message::{address_family, parse_family};
use super::{Message, NetlinkError, Socket};
use crate::{NetworkError, netns};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const IPPROTO_TCP: u8 = 6;
const TCPF_LISTEN: u32 = 1 << 10;
/// `struct inet_diag_req_v2`'s length in bytes.
const REQUEST_LEN: usize = 56;

/// Returns the addresses of the listening TCP sockets in the network namespace of a process. This blocks.
///
/// # Errors
///
/// Fails if the process is gone, or if the kernel lacks `tcp_diag`.
pub fn tcp_listeners(pid: u32) -> Result<Vec<SocketAddr>, NetworkError> {
    let (namespace, _) = netns::open_namespace(pid)?;
    let mut socket = netns::within(namespace.as_fd(), Socket::sock_diag)??;
    Ok(dump_listeners(&mut socket)?)
}

fn dump_listeners(socket: &mut Socket) -> Result<Vec<SocketAddr>, NetlinkError> {
    let mut addresses = Vec::new();
    for family in Family::ALL {
        let mut request = [0; REQUEST_LEN];
        request[..2].copy_from_slice(&[address_family(family.unspecified()), IPPROTO_TCP]);
        request[4..8].copy_from_slice(&TCPF_LISTEN.to_ne_bytes());
        let message = Message::new(SOCK_DIAG_BY_FAMILY, 0, &request);
        let bodies = socket.dump("cannot list the listening sockets", &message)?;
        addresses.extend(bodies.iter().filter_map(|body| local_address(body)));
    }
    Ok(addresses)
}

/// Parses the start of `struct inet_diag_msg`.
fn local_address(body: &[u8]) -> Option<SocketAddr> {
    let port = u16::from_be_bytes(*body.get(4..)?.first_chunk()?);
    let source = body.get(8..)?;
    let ip = match parse_family(*body.first()?)? {
        Family::V4 => IpAddr::from(*source.first_chunk::<4>()?),
        Family::V6 => IpAddr::from(*source.first_chunk::<16>()?),
    };
    Some(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    #[test]
    fn lists_listeners_and_not_connections() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(server.local_addr().unwrap()).unwrap();
        let found = dump_listeners(&mut Socket::sock_diag().unwrap()).unwrap();
        assert!(found.contains(&server.local_addr().unwrap()), "{found:?}");
        assert!(!found.contains(&client.local_addr().unwrap()), "{found:?}");
    }

    #[test]
    #[ignore = "needs root"]
    fn lists_both_families_of_another_namespace() {
        let _own = TcpListener::bind("127.0.0.1:0").unwrap();
        let caller = std::fs::File::open("/proc/thread-self/ns/net").unwrap();
        let pod = std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            let _servers = ["0.0.0.0:80", "[::]:8080"].map(|address| TcpListener::bind(address).unwrap());
            let pid = rustix::thread::gettid().as_raw_pid().cast_unsigned();
            let ask = || netns::within(caller.as_fd(), || tcp_listeners(pid)).unwrap().unwrap();
            std::thread::scope(|scope| scope.spawn(ask).join().unwrap())
        });
        assert_eq!(pod.join().unwrap(), ["0.0.0.0:80", "[::]:8080"].map(|text| text.parse().unwrap()));
    }
}
