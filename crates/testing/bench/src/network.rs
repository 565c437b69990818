//! Measures pod-to-pod network performance, compared with the host's loopback.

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

/// The number of bytes in the throughput test.
const TRANSFER_BYTES: usize = 2 << 30;
/// The size of each write.
const CHUNK_BYTES: usize = 128 << 10;
/// The number of one-byte round trips in the latency test.
const ROUND_TRIPS: usize = 5_000;

/// The network namespace of an endpoint, or `None` for the host's.
pub(crate) type NetNamespace = Option<PathBuf>;

/// Runs the same test between two pods of `daemon` and over loopback.
pub(crate) fn measure(daemon: &Daemon, report: &mut Report) -> Result<()> {
    let shims = idle::shims(daemon.dir())?;
    let [first, second] = shims.get(..2).context("fewer than two pods are running")? else {
        bail!("expected exactly two pods")
    };
    measure_pair("two pods", net_namespace(*first), net_namespace(*second), report)?;
    measure_pair("loopback", None, None, report)
}

/// Returns the network namespace of a process.
pub(crate) fn net_namespace(process: u32) -> NetNamespace {
    Some(PathBuf::from(format!("/proc/{process}/ns/net")))
}

/// Records single-stream throughput and round-trip latency between two namespaces.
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

/// Returns single-stream throughput in Gbit/s and the median round trip in seconds.
fn run_transfer(from: NetNamespace, to: NetNamespace) -> Result<(f64, f64)> {
    let (address_tx, address_rx) = std::sync::mpsc::channel();
    let server = thread::spawn(move || -> Result<()> {
        enter(to.as_deref())?;
        let address = if to.is_some() { own_address()? } else { Ipv4Addr::LOCALHOST };
        let listener = TcpListener::bind((address, 0))?;
        address_tx
            .send(listener.local_addr()?)
            .map_err(|_| anyhow!("the client exited before connecting"))?;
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
        Err(_) => {
            return Err(join_result(server.join())
                .err()
                .unwrap_or_else(|| anyhow!("the server exited before listening")));
        }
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
    thread.map_err(|_| anyhow!("a benchmark thread panicked"))?
}

/// Moves the current thread into a network namespace permanently.
fn enter(namespace: Option<&std::path::Path>) -> Result<()> {
    let Some(path) = namespace else { return Ok(()) };
    let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    setns(file, CloneFlags::CLONE_NEWNET).with_context(|| format!("cannot enter {}", path.display()))
}

/// Returns a non-loopback address of this thread's network namespace.
fn own_address() -> Result<Ipv4Addr> {
    let addresses = nix::ifaddrs::getifaddrs()?;
    let mut ips = addresses.filter_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip()));
    ips.find(|address| !address.is_loopback()).context("the pod has no address")
}
