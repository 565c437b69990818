//! Reads the listening sockets of pods, without connecting to them.
//!
//! The kernel walks the listeners of the whole machine for each read, so a pod whose listeners stay the same is read
//! less and less often.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const MAX_INTERVAL: Duration = Duration::from_mins(5);
/// The interval is this fraction of the time for which the listeners have been the same.
const AGE_DIVISOR: u32 = 4;
/// The number of addresses that are reported for a pod.
const MAX_LISTENERS: usize = 200;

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

/// Returns `None` if the listeners are unreadable or too many: a part would suggest that others are missing.
fn read(pid: u32) -> Option<Vec<SocketAddr>> {
    let mut addresses = network::tcp_listeners(pid).ok()?;
    addresses.sort_unstable();
    addresses.dedup();
    (addresses.len() <= MAX_LISTENERS).then_some(addresses)
}
