//! Connects to loopback ports inside a pod's network namespace.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use tokio::sync::oneshot;

use super::sandbox::system_error;
use crate::Error;

/// The timeout for a loopback connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects to a loopback port in the network namespace of the pidfd's process. Uses a dedicated thread, because a
/// tokio thread would run other tasks in that namespace.
pub(super) async fn loopback(process: Arc<OwnedFd>, port: u16) -> Result<TcpStream, Error> {
    let operation = || format!("connecting to port {port} of the pod");
    let (sender, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new().name("port-forward".to_owned());
    let spawned = thread.spawn(move || {
        let entered = setns(&*process, CloneFlags::CLONE_NEWNET).map_err(io::Error::from);
        let _ = sender.send(entered.and_then(|()| connect(port)));
    });
    spawned.map_err(|e| system_error(operation(), e))?;
    let connected = receiver.await.map_err(|e| system_error(operation(), e))?;
    connected.map_err(|e| system_error(operation(), e))
}

/// Connects over IPv4, then IPv6, as upstream does. Returns the first error if both fail.
fn connect(port: u16) -> io::Result<TcpStream> {
    let dial = |address: SocketAddr| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT);
    dial((Ipv4Addr::LOCALHOST, port).into())
        .or_else(|failure| dial((Ipv6Addr::LOCALHOST, port).into()).map_err(|_| failure))
}
