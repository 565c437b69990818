//! The header with which a server passes a client's address to the leader. TLS ends at the leader, so it precedes the
//! handshake: a marker byte and an IPv6 address.
//!
//! Each server that forwards a connection prepends one. Like `X-Forwarded-For` it is not authenticated, so it serves
//! only the audit log, which also has the address that sent it.

use std::io;
use std::net::IpAddr;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// No TLS record starts with this byte.
const MARKER: u8 = b'F';
const HEADER_BYTES: usize = 17;
/// The most addresses of a connection. More distant ones are ignored.
const MAX_ADDRESSES: usize = 8;

/// Returns the header for a connection from `client`.
pub fn header(client: IpAddr) -> Vec<u8> {
    let address = match client {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    [&[MARKER][..], &address.octets()].concat()
}

/// Returns the first bytes of a connection without their headers.
pub fn skip_headers(mut bytes: &[u8]) -> &[u8] {
    while bytes.first() == Some(&MARKER) {
        bytes = bytes.get(HEADER_BYTES..).unwrap_or_default();
    }
    bytes
}

/// Consumes the headers. Returns the addresses from the client to `peer`.
pub(super) async fn read_source_ips(stream: &mut TcpStream, peer: IpAddr) -> io::Result<Vec<IpAddr>> {
    let (mut ips, mut first, mut header) = (vec![peer.to_canonical()], [0], [0; HEADER_BYTES]);
    while stream.peek(&mut first).await? > 0 && first == [MARKER] {
        stream.read_exact(&mut header).await?;
        let [_, address @ ..] = header;
        if ips.len() < MAX_ADDRESSES {
            ips.insert(0, IpAddr::from(address).to_canonical());
        }
    }
    Ok(ips)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn headers_of_a_client_cannot_displace_the_servers() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let [client, claimed] = ["192.0.2.1", "2001:db8::1"].map(|ip| ip.parse::<IpAddr>().unwrap());
        let bytes = [header(client), header(claimed).repeat(20), vec![22]].concat();
        assert_eq!(skip_headers(&bytes), [22]);
        sender.write_all(&bytes).await.unwrap();
        let (mut stream, peer) = listener.accept().await.unwrap();
        let ips = read_source_ips(&mut stream, peer.ip()).await.unwrap();
        assert_eq!(ips[MAX_ADDRESSES - 3..], [claimed, client, peer.ip()]);
        assert_eq!(stream.read_u8().await.unwrap(), 22);
    }
}
