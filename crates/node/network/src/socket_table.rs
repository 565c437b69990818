//! Parses the kernel's tables of TCP sockets, `/proc/net/tcp` and `/proc/net/tcp6`.

use std::net::{IpAddr, SocketAddr};

/// The state `TCP_LISTEN`.
const LISTEN: &str = "0A";

/// Returns the addresses of the listening sockets. The kernel lists those first, so a prefix of the table suffices.
pub fn listeners(table: &str) -> Vec<SocketAddr> {
    table.lines().skip(1).map_while(listener).collect()
}

fn listener(line: &str) -> Option<SocketAddr> {
    let mut columns = line.split_ascii_whitespace().skip(1);
    let (address, port) = columns.next()?.split_once(':')?;
    if columns.nth(1)? != LISTEN {
        return None;
    }
    // Each word of the address is printed as a number in the host's byte order.
    let mut octets = Vec::new();
    for word in address.as_bytes().chunks(8) {
        octets.extend(u32::from_str_radix(str::from_utf8(word).ok()?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&octets[..]) {
        Ok(ipv4) => IpAddr::from(ipv4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&octets[..]).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn lists_listeners_and_not_connections() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(server.local_addr().unwrap()).unwrap();
        let found = listeners(&std::fs::read_to_string("/proc/net/tcp").unwrap());
        assert!(found.contains(&server.local_addr().unwrap()), "{found:?}");
        assert!(!found.contains(&client.local_addr().unwrap()), "{found:?}");
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn reads_ipv6_and_ignores_a_truncated_line() {
        let table = "sl local_address\n 0: 00000000000000000000000001000000:1F90 0:0000 0A 0\n 1: 0000";
        assert_eq!(listeners(table), ["[::1]:8080".parse::<SocketAddr>().unwrap()]);
    }
}
