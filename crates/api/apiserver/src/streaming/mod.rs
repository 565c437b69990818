//! Exec, attach and port forwarding over upgraded connections, as WebSocket messages or SPDY streams.

mod channels;
mod chunks;
mod command;
mod outcome;
mod port_forward;
mod spdy_command;
pub(crate) mod stall;
mod tunnel;
mod upgrade;
mod websocket;

pub(crate) use command::command;
pub(crate) use port_forward::{Target as PortTarget, port_forward};
pub(crate) use upgrade::{Protocols, Upgrade, protocols};
pub(crate) use websocket::close_message;
