//! A netlink socket that sends several requests in one system call and collects their responses.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, bind, getsockname, netlink, recv,
    send, socket_with, sockopt,
};

use super::message::{HEADER_LEN, Message, NLM_F_ACK, NLM_F_DUMP};

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const RTMGRP_LINK: u32 = 1;
const RTMGRP_IPV4_IFADDR: u32 = 0x10;
const RTMGRP_IPV4_ROUTE: u32 = 0x40;
const RTMGRP_IPV4_RULE: u32 = 0x80;
const RTMGRP_IPV6_IFADDR: u32 = 0x100;
const RTMGRP_IPV6_ROUTE: u32 = 0x400;
/// `NFNLGRP_NFTABLES` as a bit.
const NFNLGRP_NFTABLES: u32 = 1 << 6;
const NLM_F_DUMP_INTR: u16 = 0x10;

/// The kernel responds immediately, so this timeout only turns a hang into an error.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// An nf_tables batch is sent as one datagram, regardless of the number of Services.
const SEND_BUFFER: usize = 8 << 20;
/// The send buffer grows for larger transactions, up to this many bytes.
const MAX_TRANSACTION: usize = 1 << 30;
/// The kernel's largest part of a dump is 32 KiB.
const RECEIVE_BUFFER: usize = 64 << 10;
/// The number of attempts for a dump that concurrent changes interrupt.
const MAX_DUMP_ATTEMPTS: usize = 16;

/// A request that the kernel rejected, or a socket failure.
#[derive(Debug, thiserror::Error)]
#[error("{context}: {errno}")]
pub struct NetlinkError {
    /// A human-readable description of the failed operation.
    pub context: String,
    /// The kernel's error code.
    pub errno: Errno,
}

impl NetlinkError {
    pub(crate) fn new(context: impl Into<String>, errno: Errno) -> NetlinkError {
        NetlinkError { context: context.into(), errno }
    }
}

/// A socket of one netlink family, bound to the network namespace in which it was opened.
pub(crate) struct Socket {
    fd: OwnedFd,
    sequence: u32,
    /// A larger transaction fails with `EMSGSIZE`.
    pub(crate) max_transaction: usize,
    /// The receive buffer. Most datagrams are small, so most of its pages are never touched.
    buffer: Vec<u8>,
}

/// One message of a response, with its header parsed.
struct Response<'a> {
    kind: u16,
    flags: u16,
    sequence: u32,
    /// The port ID of the socket whose request caused this message.
    port: u32,
    body: &'a [u8],
}

/// A change notification from the kernel.
pub(crate) struct Notification<'a> {
    pub(crate) kind: u16,
    /// The port ID of the socket that made the change.
    pub(crate) port: u32,
    pub(crate) body: &'a [u8],
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl Socket {
    /// Opens an rtnetlink socket in the caller's network namespace.
    pub(crate) fn route() -> Result<Socket, NetlinkError> {
        Socket::open(None)
    }

    /// Opens an rtnetlink socket in another network namespace.
    ///
    /// The calling thread enters that namespace only to open the socket.
    pub(crate) fn route_in(netns: BorrowedFd<'_>) -> Result<Socket, NetlinkError> {
        crate::netns::within(netns, Socket::route)?
    }

    /// Opens a netfilter socket in the caller's network namespace.
    pub(crate) fn netfilter() -> Result<Socket, NetlinkError> {
        Socket::open(Some(netlink::NETFILTER))
    }

    /// Opens a generic netlink socket, used for WireGuard, in the caller's network namespace.
    pub(crate) fn generic() -> Result<Socket, NetlinkError> {
        Socket::open(Some(netlink::GENERIC))
    }

    /// Opens a socket that lists other sockets, in the caller's network namespace.
    pub(crate) fn sock_diag() -> Result<Socket, NetlinkError> {
        Socket::open(Some(netlink::SOCK_DIAG))
    }

    /// Subscribes to nf_tables changes in the caller's network namespace; see [`Socket::read_notifications`].
    pub(crate) fn netfilter_events() -> Result<Socket, NetlinkError> {
        let to_error = |errno| NetlinkError::new("cannot watch nf_tables", errno);
        let socket = Socket::open(Some(netlink::NETFILTER))?;
        bind(&socket.fd, &netlink::SocketAddrNetlink::new(0, NFNLGRP_NFTABLES)).map_err(to_error)?;
        rustix::fs::fcntl_setfl(&socket.fd, rustix::fs::OFlags::NONBLOCK).map_err(to_error)?;
        Ok(socket)
    }

    /// Subscribes to IPv4 address and route changes in the caller's network namespace; see
    /// [`Socket::read_notifications`].
    pub(crate) fn address_events() -> Result<Socket, NetlinkError> {
        Socket::route_events(
            RTMGRP_IPV4_IFADDR
                | RTMGRP_IPV4_ROUTE
                | RTMGRP_IPV4_RULE
                | RTMGRP_IPV6_IFADDR
                | RTMGRP_IPV6_ROUTE,
        )
    }

    /// Like [`Socket::address_events`], for addresses and links.
    pub(crate) fn interface_events() -> Result<Socket, NetlinkError> {
        Socket::route_events(RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR | RTMGRP_LINK)
    }

    fn route_events(groups: u32) -> Result<Socket, NetlinkError> {
        let to_error = |errno| NetlinkError::new("cannot watch addresses", errno);
        let socket = Socket::open(None)?;
        bind(&socket.fd, &netlink::SocketAddrNetlink::new(0, groups)).map_err(to_error)?;
        rustix::fs::fcntl_setfl(&socket.fd, rustix::fs::OFlags::NONBLOCK).map_err(to_error)?;
        Ok(socket)
    }

    /// Returns the socket's port ID, binding the socket first if it has not sent anything yet.
    pub(crate) fn port(&self) -> Result<u32, NetlinkError> {
        let local_address = || getsockname(&self.fd).and_then(netlink::SocketAddrNetlink::try_from);
        let port = local_address().and_then(|name| match name.pid() {
            0 => bind(&self.fd, &netlink::SocketAddrNetlink::new(0, 0))
                .and_then(|()| Ok(local_address()?.pid())),
            port => Ok(port),
        });
        port.map_err(|errno| NetlinkError::new("cannot get the address of a netlink socket", errno))
    }

    /// Calls `on_message` for the notifications in one datagram. Fails with `Errno::AGAIN` if none is queued, and with
    /// `Errno::NOBUFS` if some were lost.
    pub(crate) fn read_notifications(
        &mut self,
        mut on_message: impl FnMut(Notification<'_>),
    ) -> Result<(), Errno> {
        self.receive(|response| {
            on_message(Notification { kind: response.kind, port: response.port, body: response.body });
        })
    }

    /// Subscribes to link changes in the caller's network namespace. [`Socket::wait_for_any`] returns `Errno::AGAIN`
    /// after `timeout`.
    pub(crate) fn link_events(timeout: Duration) -> Result<Socket, NetlinkError> {
        let to_error = |errno| NetlinkError::new("cannot watch links", errno);
        let socket = Socket::open(None)?;
        bind(&socket.fd, &netlink::SocketAddrNetlink::new(0, RTMGRP_LINK)).map_err(to_error)?;
        sockopt::set_socket_timeout(&socket.fd, sockopt::Timeout::Recv, Some(timeout)).map_err(to_error)?;
        Ok(socket)
    }

    /// Discards all queued datagrams.
    pub(crate) fn drain(&mut self) {
        let mut receive = || {
            self.buffer.clear();
            recv(&self.fd, spare_capacity(&mut self.buffer), RecvFlags::DONTWAIT)
        };
        while matches!(receive(), Ok(_) | Err(Errno::NOBUFS | Errno::INTR)) {}
    }

    /// Waits for a datagram and discards it.
    pub(crate) fn wait_for_any(&mut self) -> Result<(), Errno> {
        self.receive(|_| {})
    }

    fn open(protocol: Option<Protocol>) -> Result<Socket, NetlinkError> {
        let to_error = |errno| NetlinkError::new("cannot open a netlink socket", errno);
        let fd = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)
            .map_err(to_error)?;
        sockopt::set_socket_timeout(&fd, sockopt::Timeout::Recv, Some(RESPONSE_TIMEOUT)).map_err(to_error)?;
        if protocol.is_some() && sockopt::set_socket_send_buffer_size_force(&fd, SEND_BUFFER).is_err() {
            sockopt::set_socket_send_buffer_size(&fd, SEND_BUFFER).map_err(to_error)?;
        }
        Ok(Socket {
            fd,
            sequence: 0,
            max_transaction: MAX_TRANSACTION,
            buffer: Vec::with_capacity(RECEIVE_BUFFER),
        })
    }

    fn next_sequence(&mut self) -> u32 {
        self.sequence = self.sequence.wrapping_add(1);
        self.sequence
    }

    /// Sends the messages in one system call and returns one result for each. The kernel processes them in order and
    /// independently.
    pub(crate) fn request_each(&mut self, messages: Vec<Message>) -> Result<Vec<Result<(), Errno>>, Errno> {
        // The kernel rejects an empty datagram.
        if messages.is_empty() {
            return Ok(Vec::new());
        }
        let first = self.sequence.wrapping_add(1);
        let mut datagram = Vec::new();
        let mut results = vec![None; messages.len()];
        for message in messages {
            let sequence = self.next_sequence();
            datagram.extend(message.finish(NLM_F_ACK, sequence));
        }
        self.send(&datagram)?;
        while results.iter().any(Option::is_none) {
            self.receive(|response| {
                let index = response.sequence.wrapping_sub(first) as usize;
                if let (NLMSG_ERROR, Some(result)) = (response.kind, results.get_mut(index)) {
                    *result = Some(error_code(response.body));
                }
            })?;
        }
        Ok(results.into_iter().flatten().collect())
    }

    /// Sends the messages and returns the first error, if any.
    pub(crate) fn request(&mut self, context: &str, messages: Vec<Message>) -> Result<(), NetlinkError> {
        let results = self.request_each(messages).map_err(|errno| NetlinkError::new(context, errno))?;
        results.into_iter().collect::<Result<(), Errno>>().map_err(|errno| NetlinkError::new(context, errno))
    }

    /// Sends an atomic nf_tables batch: `begin`, the messages, then `end`.
    pub(crate) fn transaction(
        &mut self,
        begin: Message,
        messages: Vec<Message>,
        end: Message,
    ) -> Result<(), Errno> {
        let first = self.next_sequence();
        let mut datagram = begin.finish(0, first);
        let mut last = first;
        let count = messages.len();
        for (index, message) in messages.into_iter().enumerate() {
            last = self.next_sequence();
            datagram.extend(message.finish(if index + 1 == count { NLM_F_ACK } else { 0 }, last));
        }
        let end_sequence = self.next_sequence();
        datagram.extend(end.finish(0, end_sequence));
        if datagram.len() > self.max_transaction {
            return Err(Errno::MSGSIZE);
        }
        if datagram.len() > SEND_BUFFER {
            // This is not permitted in a user namespace; `send` then reports `EMSGSIZE`.
            let _ = sockopt::set_socket_send_buffer_size_force(&self.fd, datagram.len());
        }
        self.send(&datagram)?;
        let mut outcome = Ok(());
        let mut done = count == 0;
        while !done {
            let received = self.receive(|response| {
                if response.kind != NLMSG_ERROR
                    || response.sequence.wrapping_sub(first) > last.wrapping_sub(first)
                {
                    return;
                }
                if outcome.is_ok() {
                    outcome = error_code(response.body);
                }
                // The last message is always acknowledged, unless the whole batch is rejected unprocessed. That error
                // refers to the first message.
                done |= response.sequence == last || response.sequence == first;
            });
            if received == Err(Errno::NOBUFS) {
                // The errors overflowed the queue, and the kernel drops all responses until it is empty.
                let _ = self.receive(|response| outcome = outcome.and(error_code(response.body)));
                self.drain();
                return outcome.and(received);
            }
            received?;
        }
        outcome
    }

    /// Runs a dump request and returns the body of each message.
    pub(crate) fn dump(&mut self, context: &str, message: &Message) -> Result<Vec<Vec<u8>>, NetlinkError> {
        for _ in 0..MAX_DUMP_ATTEMPTS {
            match self.dump_once(message) {
                Ok(Some(bodies)) => return Ok(bodies),
                Ok(None) => {}
                Err(errno) => return Err(NetlinkError::new(context, errno)),
            }
        }
        Err(NetlinkError::new(context, Errno::AGAIN))
    }

    /// Returns `None` if a concurrent change interrupted the dump.
    fn dump_once(&mut self, message: &Message) -> Result<Option<Vec<Vec<u8>>>, Errno> {
        let sequence = self.next_sequence();
        self.send(&message.clone().finish(NLM_F_DUMP, sequence))?;
        let mut bodies = Vec::new();
        let mut final_status = None;
        let mut interrupted = false;
        while final_status.is_none() {
            self.receive(|response| {
                if response.sequence != sequence {
                    return;
                }
                interrupted |= response.flags & NLM_F_DUMP_INTR != 0;
                match response.kind {
                    NLMSG_DONE | NLMSG_ERROR => final_status = Some(error_code(response.body)),
                    _ => bodies.push(response.body.to_vec()),
                }
            })?;
        }
        match final_status {
            Some(Err(Errno::INTR)) => Ok(None),
            Some(Err(errno)) => Err(errno),
            _ => Ok((!interrupted).then_some(bodies)),
        }
    }

    /// Requests a single object and returns the response body.
    pub(crate) fn get(&mut self, message: Message) -> Result<Vec<u8>, Errno> {
        let sequence = self.next_sequence();
        self.send(&message.finish(0, sequence))?;
        let mut result = None;
        while result.is_none() {
            self.receive(|response| {
                if response.sequence == sequence {
                    result = Some(match response.kind {
                        NLMSG_ERROR => Err(error_code(response.body).err().unwrap_or(Errno::PROTO)),
                        _ => Ok(response.body.to_vec()),
                    });
                }
            })?;
        }
        result.unwrap_or(Err(Errno::PROTO))
    }

    fn send(&self, datagram: &[u8]) -> Result<(), Errno> {
        rustix::io::retry_on_intr(|| send(&self.fd, datagram, SendFlags::empty())).map(|_| ())
    }

    /// Reads one datagram and calls `on_message` for every message in it.
    fn receive(&mut self, mut on_message: impl FnMut(Response<'_>)) -> Result<(), Errno> {
        self.buffer.clear();
        let (read, len) =
            rustix::io::retry_on_intr(|| recv(&self.fd, spare_capacity(&mut self.buffer), RecvFlags::TRUNC))?;
        if len > read {
            return Err(Errno::MSGSIZE);
        }
        let mut rest = self.buffer.as_slice();
        while rest.len() >= HEADER_LEN {
            let field = |offset: usize| {
                u32::from_ne_bytes([rest[offset], rest[offset + 1], rest[offset + 2], rest[offset + 3]])
            };
            let len = field(0) as usize;
            let body = rest.get(HEADER_LEN..len).ok_or(Errno::PROTO)?;
            on_message(Response {
                kind: u16::from_ne_bytes([rest[4], rest[5]]),
                flags: u16::from_ne_bytes([rest[6], rest[7]]),
                sequence: field(8),
                port: field(12),
                body,
            });
            rest = rest.get(len.next_multiple_of(4)..).unwrap_or_default();
        }
        Ok(())
    }
}

/// Parses `struct nlmsgerr`: zero is an acknowledgement, anything else a negated errno.
fn error_code(body: &[u8]) -> Result<(), Errno> {
    let code = body.get(..4).and_then(|code| code.try_into().ok()).map_or(0, i32::from_ne_bytes);
    if code == 0 { Ok(()) } else { Err(Errno::from_raw_os_error(code.saturating_neg())) }
}
