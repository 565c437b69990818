//! Reports stead's status to the service manager, for units of `Type=notify` (`sd_notify(3)`).

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// The variable that holds the service manager's socket: a path, or an abstract name after `@`.
const SOCKET_ENV: &str = "NOTIFY_SOCKET";
/// The maximum time that an unresponsive service manager may block stead.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// Reports that the API is ready at `url`.
pub(crate) fn ready(url: &str) {
    notify(&format!("READY=1\nSTATUS=The API answers at {url}"));
}

/// Reports that stead is shutting down.
pub(crate) fn stopping() {
    notify("STOPPING=1\nSTATUS=Stopping; pods run on");
}

fn notify(state: &str) {
    let Some(socket) = std::env::var_os(SOCKET_ENV).filter(|socket| !socket.is_empty()) else { return };
    // Not fatal: the service manager reports a missing notification, and pods do not depend on it.
    if let Err(error) = send(&socket, state) {
        tracing::warn!("cannot notify the service manager at {}: {error}", socket.display());
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    sender.send_to_addr(state.as_bytes(), &address).map(drop)
}
