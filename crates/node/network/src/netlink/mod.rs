//! All netlink access: message encoding, sockets, and the families that pod networking needs.
//!
//! The encoder is handwritten because only a few messages are needed. They are batched into one system call and block
//! only the calling thread. Constants have the kernel's names (include/uapi/linux).

pub(crate) mod conntrack;
pub(crate) mod message;
pub(crate) mod nft;
pub(crate) mod nft_expr;
pub(crate) mod route;
pub(crate) mod sock_diag;
pub(crate) mod socket;
pub(crate) mod tunnel;
pub(crate) mod type_of;
pub(crate) mod wireguard;

pub(crate) use message::{Attributes, Message};
pub(crate) use socket::{NetlinkError, Socket};
