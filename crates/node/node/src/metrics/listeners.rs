//! Reads the listening sockets of pods, without connecting to them.
//!
//! The kernel walks the sockets of the whole machine for each read, so a pod whose listeners stay the same is read less
//! and less often.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const MAX_INTERVAL: Duration = Duration::from_mins(5);
/// The interval is this fraction of the time for which the listeners have been the same.
const AGE_DIVISOR: u32 = 4;
/// The part of each table that is read. It has about 100 sockets.
const MAX_TABLE_BYTES: u64 = 16 << 10;

/// The listeners of a pod. The default stands for unknown ones.
#[derive(Default)]
pub(super) struct Sockets {
    pub(super) addresses: Vec<SocketAddr>,
    /// The time between the first and the last reading with these addresses.
    pub(super) age: Duration,
}

struct Reading {
    addresses: Option<Vec<SocketAddr>>,
    first_seen: Instant,
    last_seen: Instant,
}

/// The last readings, by pod uid.
#[derive(Default)]
pub(crate) struct Listeners(Mutex<BTreeMap<String, Reading>>);

impl Listeners {
    /// Returns the listeners of these pods, each of which has a process in its network namespace. This blocks.
    pub(super) fn of(&self, pods: BTreeMap<String, u32>) -> BTreeMap<String, Sockets> {
        let mut readings = self.0.lock();
        readings.retain(|uid, _| pods.contains_key(uid));
        let now = Instant::now();
        for (uid, pid) in pods {
            let last = readings.get(&uid);
            let is_recent = |last: &Reading| {
                now - last.last_seen < MAX_INTERVAL.min((last.last_seen - last.first_seen) / AGE_DIVISOR)
            };
            if last.is_some_and(is_recent) {
                continue;
            }
            let addresses = read(pid);
            let first_seen =
                last.filter(|last| last.addresses == addresses).map_or(now, |last| last.first_seen);
            readings.insert(uid, Reading { addresses, first_seen, last_seen: now });
        }
        let known = readings.iter().filter_map(|(uid, reading)| {
            let age = reading.last_seen - reading.first_seen;
            Some((uid.clone(), Sockets { addresses: reading.addresses.clone()?, age }))
        });
        known.collect()
    }
}

/// Returns `None` if a table is unreadable or has too many listeners: a part would suggest that others are missing.
fn read(pid: u32) -> Option<Vec<SocketAddr>> {
    let mut addresses = Vec::new();
    for name in ["tcp", "tcp6"] {
        let mut table = String::new();
        let result = File::open(format!("/proc/{pid}/net/{name}"))
            .and_then(|file| file.take(MAX_TABLE_BYTES).read_to_string(&mut table));
        // A kernel without IPv6 lacks the second table.
        if result.is_err() && name == "tcp" {
            return None;
        }
        let found = network::socket_table::listeners(&table);
        // The heading and the cut line are no listeners.
        if table.len() as u64 == MAX_TABLE_BYTES && found.len() + 2 >= table.lines().count() {
            return None;
        }
        addresses.extend(found);
    }
    addresses.sort_unstable();
    addresses.dedup();
    Some(addresses)
}
