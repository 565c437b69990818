//! How fast two pods talk to each other, beside the machine's own loopback.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, anyhow, bail};
use nix::sched::{CloneFlags, setns};

use crate::daemon::Daemon;
use crate::idle;
use crate::report::{Goal, Report, Unit};

/// How much one sends to the other.
const TRANSFER_BYTES: usize = 2 << 30;
/// How much of it at a time.
const CHUNK_BYTES: usize = 128 << 10;
/// How often a byte goes there and back.
const ROUND_TRIPS: usize = 5_000;

/// Where one end of a connection is: in a network namespace, or on the machine itself.
pub(crate) type NetNamespace = Option<PathBuf>;

/// Between two pods of `daemon`, and over loopback, by the same program.
pub(crate) fn measure(daemon: &Daemon, report: &mut Report) -> Result<()> {
    let shims = idle::shims(daemon.dir())?;
    let [first, second] = shims.get(..2).context("there are no two pods")? else { bail!("two are two") };
    measure_pair("two pods", net_namespace(*first), net_namespace(*second), report)?;
    measure_pair("loopback", None, None, report)
}

/// The network of a process.
pub(crate) fn net_namespace(process: u32) -> NetNamespace {
    Some(PathBuf::from(format!("/proc/{process}/ns/net")))
}

/// One stream between two places, and a byte that goes there and back.
pub(crate) fn measure_pair(
    label: &str,
    from: NetNamespace,
    to: NetNamespace,
    report: &mut Report,
) -> Result<()> {
    eprintln!("network: {label}");
    let (gigabits, round_trip) = run_transfer(from, to)?;
    let row = report.row(format!("network, {label}: one stream"), Unit::Gigabits, Goal::NONE);
    report.add(row, gigabits);
    let row = report.row(format!("  {label}: a byte there and back, p50"), Unit::Milliseconds, Goal::NONE);
    report.add(row, round_trip * 1e3);
    Ok(())
}

/// Gigabits a second of one stream, and the median of a round trip in seconds.
fn run_transfer(from: NetNamespace, to: NetNamespace) -> Result<(f64, f64)> {
    let (address_tx, address_rx) = std::sync::mpsc::channel();
    let server = thread::spawn(move || -> Result<()> {
        enter(to.as_deref())?;
        let address = if to.is_some() { own_address()? } else { Ipv4Addr::LOCALHOST };
        let listener = TcpListener::bind((address, 0))?;
        address_tx.send(listener.local_addr()?).map_err(|_| anyhow!("nobody wants to connect"))?;
        let (mut stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        let mut buffer = vec![0; CHUNK_BYTES];
        for _ in 0..ROUND_TRIPS {
            stream.read_exact(&mut buffer[..1])?;
            stream.write_all(&buffer[..1])?;
        }
        let mut remaining = TRANSFER_BYTES;
        while remaining > 0 {
            remaining -= match stream.read(&mut buffer)? {
                0 => bail!("the stream ended early"),
                read => read,
            };
        }
        Ok(stream.write_all(&buffer[..1])?)
    });
    let address: SocketAddr = match address_rx.recv() {
        Ok(address) => address,
        Err(_) => return Err(join_result(server.join()).err().unwrap_or_else(|| anyhow!("nobody listens"))),
    };
    let client = thread::spawn(move || -> Result<(f64, f64)> {
        enter(from.as_deref())?;
        let mut stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        let (mut times, mut byte) = (Vec::with_capacity(ROUND_TRIPS), [0]);
        for _ in 0..ROUND_TRIPS {
            let start = Instant::now();
            stream.write_all(&byte)?;
            stream.read_exact(&mut byte)?;
            times.push(start.elapsed().as_secs_f64());
        }
        times.sort_by(f64::total_cmp);
        let (start, chunk) = (Instant::now(), vec![0; CHUNK_BYTES]);
        for _ in 0..TRANSFER_BYTES / CHUNK_BYTES {
            stream.write_all(&chunk)?;
        }
        stream.read_exact(&mut byte)?;
        Ok((TRANSFER_BYTES as f64 * 8.0 / 1e9 / start.elapsed().as_secs_f64(), times[ROUND_TRIPS / 2]))
    });
    let measured = join_result(client.join())?;
    join_result(server.join())?;
    Ok(measured)
}

fn join_result<T>(thread: thread::Result<Result<T>>) -> Result<T> {
    thread.map_err(|_| anyhow!("one end panicked"))?
}

/// Goes into a network namespace, for the rest of this thread's life.
fn enter(namespace: Option<&std::path::Path>) -> Result<()> {
    let Some(path) = namespace else { return Ok(()) };
    let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    setns(file, CloneFlags::CLONE_NEWNET).with_context(|| format!("cannot enter {}", path.display()))
}

/// The address that others reach this thread's namespace at.
fn own_address() -> Result<Ipv4Addr> {
    let addresses = nix::ifaddrs::getifaddrs()?;
    let mut ips = addresses.filter_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip()));
    ips.find(|address| !address.is_loopback()).context("the pod has no address")
}
