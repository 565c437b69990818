//! A netlink socket: several requests in one system call, each with its answer.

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
/// `NFNLGRP_NFTABLES` as a bit.
const NFNLGRP_NFTABLES: u32 = 1 << 6;
const NLM_F_DUMP_INTR: u16 = 0x10;

/// The kernel answers at once; a longer silence is a fault and not a reason to hang.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// A batch of nf_tables goes out as one datagram, however many services it is about.
const SEND_BUFFER: usize = 8 << 20;
/// The send buffer grows for larger transactions, up to this many bytes.
const MAX_TRANSACTION: usize = 1 << 30;
/// The kernel's largest part of a dump is 32 KiB.
const RECEIVE_BUFFER: usize = 64 << 10;
/// How often a dump that a change ran across is begun again.
const MAX_DUMP_ATTEMPTS: usize = 16;

/// A request that the kernel refused, or a socket that failed.
#[derive(Debug, thiserror::Error)]
#[error("{context}: {errno}")]
pub struct NetlinkError {
    /// What was being done, as words for a person.
    pub context: String,
    /// What the kernel said.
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
    /// Room for a datagram. Of most datagrams it holds little: the rest of it is never touched.
    buffer: Vec<u8>,
}

/// One message of an answer, without its header.
struct Response<'a> {
    kind: u16,
    flags: u16,
    sequence: u32,
    /// The socket that asked for what this tells of.
    port: u32,
    body: &'a [u8],
}

/// What the kernel tells of a change that somebody made.
pub(crate) struct Notification<'a> {
    pub(crate) kind: u16,
    /// The socket that made it.
    pub(crate) port: u32,
    pub(crate) body: &'a [u8],
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl Socket {
    /// Links, addresses and routes of the caller's network namespace.
    pub(crate) fn route() -> Result<Socket, NetlinkError> {
        Socket::open(None)
    }

    /// Links, addresses and routes of another network namespace.
    ///
    /// This thread enters it for as long as opening a socket takes.
    pub(crate) fn route_in(netns: BorrowedFd<'_>) -> Result<Socket, NetlinkError> {
        crate::netns::within(netns, Socket::route)?
    }

    /// nf_tables of the caller's network namespace.
    pub(crate) fn netfilter() -> Result<Socket, NetlinkError> {
        Socket::open(Some(netlink::NETFILTER))
    }

    /// What has no family of its own: WireGuard, in the caller's network namespace.
    pub(crate) fn generic() -> Result<Socket, NetlinkError> {
        Socket::open(Some(netlink::GENERIC))
    }

    /// Every change of nf_tables in the caller's network namespace; see [`Socket::read_notifications`].
    pub(crate) fn netfilter_events() -> Result<Socket, NetlinkError> {
        let to_error = |errno| NetlinkError::new("cannot watch nf_tables", errno);
        let socket = Socket::open(Some(netlink::NETFILTER))?;
        bind(&socket.fd, &netlink::SocketAddrNetlink::new(0, NFNLGRP_NFTABLES)).map_err(to_error)?;
        rustix::fs::fcntl_setfl(&socket.fd, rustix::fs::OFlags::NONBLOCK).map_err(to_error)?;
        Ok(socket)
    }

    /// Every change of IPv4 addresses and routes in the caller's network namespace; see [`Socket::read_notifications`].
    pub(crate) fn address_events() -> Result<Socket, NetlinkError> {
        let to_error = |errno| NetlinkError::new("cannot watch addresses", errno);
        let socket = Socket::open(None)?;
        let groups = RTMGRP_IPV4_IFADDR | RTMGRP_IPV4_ROUTE | RTMGRP_IPV4_RULE;
        bind(&socket.fd, &netlink::SocketAddrNetlink::new(0, groups)).map_err(to_error)?;
        rustix::fs::fcntl_setfl(&socket.fd, rustix::fs::OFlags::NONBLOCK).map_err(to_error)?;
        Ok(socket)
    }

    /// The number that the kernel knows this socket by; it gets one here, or with its first message.
    pub(crate) fn port(&self) -> Result<u32, NetlinkError> {
        let local_address = || getsockname(&self.fd).and_then(netlink::SocketAddrNetlink::try_from);
        let port = local_address().and_then(|name| match name.pid() {
            0 => bind(&self.fd, &netlink::SocketAddrNetlink::new(0, 0))
                .and_then(|()| Ok(local_address()?.pid())),
            port => Ok(port),
        });
        port.map_err(|errno| NetlinkError::new("cannot ask for a socket's name", errno))
    }

    /// Shows what one datagram tells; `Errno::AGAIN` when there is none, `Errno::NOBUFS` when some were lost.
    pub(crate) fn read_notifications(
        &mut self,
        mut on_message: impl FnMut(Notification<'_>),
    ) -> Result<(), Errno> {
        self.receive(|response| {
            on_message(Notification { kind: response.kind, port: response.port, body: response.body })
        })
    }

    /// Wakes when any link of the caller's network namespace changes: see [`Socket::wait_for_any`], which answers
    /// `Errno::AGAIN` after `timeout`.
    pub(crate) fn link_events(timeout: Duration) -> Result<Socket, NetlinkError> {
        let to_error = |errno| NetlinkError::new("cannot watch links", errno);
        let socket = Socket::open(None)?;
        bind(&socket.fd, &netlink::SocketAddrNetlink::new(0, RTMGRP_LINK)).map_err(to_error)?;
        sockopt::set_socket_timeout(&socket.fd, sockopt::Timeout::Recv, Some(timeout)).map_err(to_error)?;
        Ok(socket)
    }

    /// Throws away what has come so far.
    pub(crate) fn drain(&mut self) {
        let mut receive = || {
            self.buffer.clear();
            recv(&self.fd, spare_capacity(&mut self.buffer), RecvFlags::DONTWAIT)
        };
        while matches!(receive(), Ok(_) | Err(Errno::NOBUFS | Errno::INTR)) {}
    }

    /// Waits for a datagram, whatever it says.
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

    /// Sends the messages in one system call; the kernel takes them in order, each on its own. Answers with
    /// one result for each.
    pub(crate) fn request_each(&mut self, messages: Vec<Message>) -> Result<Vec<Result<(), Errno>>, Errno> {
        // The kernel refuses to be sent nothing.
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

    /// Sends the messages; an error of any of them is the answer.
    pub(crate) fn request(&mut self, context: &str, messages: Vec<Message>) -> Result<(), NetlinkError> {
        let results = self.request_each(messages).map_err(|errno| NetlinkError::new(context, errno))?;
        results.into_iter().collect::<Result<(), Errno>>().map_err(|errno| NetlinkError::new(context, errno))
    }

    /// Sends messages that hold or fail together: `begin`, the messages, `end` (nf_tables' transactions).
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
                // The last one is acknowledged in any case; the first one answers for the whole batch when
                // it was not even looked at.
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

    /// Everything that the request lists, one body each.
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

    /// `None` if something changed while the kernel was listing.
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

    /// The one thing that the request names.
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

    /// Reads one datagram and shows each message in it.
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

/// What `struct nlmsgerr` says: zero is an acknowledgement, anything else a negated errno.
fn error_code(body: &[u8]) -> Result<(), Errno> {
    let code = body.get(..4).and_then(|code| code.try_into().ok()).map_or(0, i32::from_ne_bytes);
    if code == 0 { Ok(()) } else { Err(Errno::from_raw_os_error(code.saturating_neg())) }
}
