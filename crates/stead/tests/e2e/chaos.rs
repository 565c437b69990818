//! Chaos: for a while, whatever can break breaks, while clients write to the applications of `examples/`. Afterwards
//! every write that was acknowledged is there, and every set is as it should be.
//!
//! `cargo xtask chaos` runs this for as long as you like, and repeats the faults of a seed.

mod encrypted;
mod faults;
mod machines;
mod power;

use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::examples::{self, Writer, assert_no_lost_writes, exec_with_retry, missing};
use crate::harness::{Stead, StreamingCommand, TIMEOUT_SECS, example, until};
use faults::{Fault, FaultKind, TargetAbsent, Undo};

/// How long it goes on, in seconds.
const DURATION_ENV: &str = "STEAD_CHAOS_SECONDS";
/// What fixes the faults and their order.
const SEED_ENV: &str = "STEAD_CHAOS_SEED";
/// How many answers a client gets between two faults.
const RESPONSES_BETWEEN_FAULTS: std::ops::Range<usize> = 1..30;
/// How many faults come before one that lasts is over.
const FAULT_LIFETIME: std::ops::Range<usize> = 0..4;
/// How often a fault is tried whose victim is just not there, with an answer to a client in between.
const MAX_ATTEMPTS: usize = 50;

/// Volumes that can be full without filling the machine's disk.
const STORAGE_CLASS: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: image
provisioner: stead.dev/local
parameters: {backing: image, fsType: ext4}
volumeBindingMode: WaitForFirstConsumer
";

/// Writes `$n` to the server that takes writes.
const POSTGRES_WRITE: &str = "PGPASSWORD=swordfish PGCONNECT_TIMEOUT=2 timeout 5 psql -h postgres-0.database -U postgres -q \
    -c \"create table if not exists written (w text primary key)\" \
    -c \"insert into written values (\\$\\$w$n\\$\\$) on conflict do nothing\" 2>&1";

/// An application that has to bear it.
struct Application {
    manifest: &'static str,
    /// The set that is tormented.
    set: &'static str,
    /// What its writer runs, and writes with.
    writer: (&'static str, &'static str),
    /// Takes a pod that is to go for good out of the cluster; answers whether it may go.
    remove_member: fn(&Stead, &str) -> bool,
    /// All that one of its pods holds.
    read_all: fn(&Stead, &str) -> String,
}

/// The first one's volumes can be filled.
static APPLICATIONS: [Application; 3] = [
    Application {
        manifest: "etcd/etcd.yaml",
        set: "etcd",
        writer: ("busybox:latest", examples::etcd::WRITE),
        remove_member: examples::etcd::remove_member,
        read_all: examples::etcd::stored_keys,
    },
    Application {
        manifest: "postgres-replicated/postgres.yaml",
        set: "postgres",
        writer: ("postgres:14", POSTGRES_WRITE),
        remove_member: |_, _| true,
        read_all: |stead, pod| {
            exec_with_retry(stead, pod, "psql -U postgres -qtAc \"select w from written\"")
        },
    },
    Application {
        manifest: "redis/redis.yaml",
        set: "redis",
        writer: ("redis:7", "timeout 5 redis-cli -e -h redis-0.redis sadd written w$n 2>&1"),
        remove_member: |_, _| true,
        read_all: |stead, pod| exec_with_retry(stead, pod, "redis-cli -e smembers written"),
    },
];

fn env_number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} should be a number: {text:?}")))
}

#[test]
fn no_acknowledged_write_is_lost_and_every_set_recovers_when_everything_breaks() {
    let (seconds, seed) = (env_number(DURATION_ENV).unwrap_or(20), env_number(SEED_ENV).unwrap_or(1));
    println!("chaos for {seconds} s, seed {seed}");
    let mut stead = Stead::start("chaos", &["mirrored-coreos-etcd", "postgres", "redis", "busybox"]);
    stead.apply(STORAGE_CLASS);
    for Application { manifest, .. } in &APPLICATIONS {
        let manifest = std::fs::read_to_string(example(manifest)).expect("a manifest");
        // A member that has left etcd cannot return with its old data.
        let manifest = manifest.replace("whenScaled: Retain", "whenScaled: Delete");
        // Large claims stay folders: an image takes all its room at once.
        stead.apply(&manifest.replace("storage: 256Mi", "storage: 256Mi\n      storageClassName: image"));
    }
    for Application { set, writer: (image, write), .. } in &APPLICATIONS {
        wait_for_recovery(&stead, set);
        Writer::start(&stead, &writer_of(set), image, write);
    }
    run_chaos(&mut stead, Duration::from_secs(seconds), seed);
    for Application { set, read_all, .. } in &APPLICATIONS {
        wait_for_recovery(&stead, set);
        let writer = Writer::existing(&stead, &writer_of(set));
        // It is of use again.
        writer.wait_for_ack_after(writer.wait_for_ack_after(0));
        let failed_writes = writer.failed_attempts();
        let last = writer.finish();
        println!("{set}: {last} writes acknowledged, {failed_writes} refused");
        assert_no_lost_writes(last, &read_all(&stead, &format!("{set}-0")));
        for pod in [format!("{set}-1"), format!("{set}-2")] {
            until(&format!("{pod} has every write"), || missing(last, &read_all(&stead, &pod)).is_empty());
        }
    }
}

fn writer_of(set: &str) -> String {
    format!("{set}-writer")
}

/// Waits until all pods of a set are ready.
fn wait_for_recovery(stead: &Stead, set: &str) {
    stead.run(&format!("rollout status statefulset/{set} --timeout={}s", 6 * TIMEOUT_SECS));
}

/// Lets one fault follow the other, all kinds once before any comes again, and undoes in the end what lasts. Says how
/// many there were, and of which kind there was none.
fn run_chaos(stead: &mut Stead, time: Duration, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let writer_log = stead.follow(&format!("logs {} -f --tail=0", writer_of(APPLICATIONS[0].set)));
    // Who has begun to follow goes on when stead is back; who has not gives up.
    writer_log.line();
    let mut chaos = ChaosRun { stead, writer_log, attempts: 0, active_faults: Vec::new() };
    let (start, mut turn, mut next, mut injected) = (Instant::now(), 0, Vec::new(), Vec::new());
    // However short the time is, there is one of each kind.
    while turn < FaultKind::ALL.len() || start.elapsed() < time {
        turn += 1;
        if next.is_empty() {
            next = Fault::round(&mut rng);
        }
        let fault = next.pop().expect("a round is not empty");
        let (responses, lifetime) =
            (rng.random_range(RESPONSES_BETWEEN_FAULTS), rng.random_range(FAULT_LIFETIME));
        println!("{:6.1} s  {fault}", start.elapsed().as_secs_f64());
        if chaos.inject_with_retry(&fault, lifetime) {
            injected.push(fault.kind);
        } else {
            println!("          (it was not there)");
        }
        // A client gets some answers in between, be they refusals.
        (0..responses).for_each(|_| drop(chaos.writer_log.line()));
    }
    println!("{} faults; now it may recover", injected.len());
    for kind in FaultKind::ALL.iter().filter(|kind| !injected.contains(kind)) {
        println!("there was no {kind:?}");
    }
    until("what lasts is undone", || chaos.undo(usize::MAX));
}

/// What is going on.
struct ChaosRun<'a> {
    stead: &'a mut Stead,
    /// What a client says.
    writer_log: StreamingCommand,
    /// How often a fault was tried.
    attempts: usize,
    /// What lasts, and until which try.
    active_faults: Vec<(usize, Undo)>,
}

impl ChaosRun<'_> {
    /// Lets a fault happen. Its victim may be away for a moment, because of an earlier one.
    fn inject_with_retry(&mut self, fault: &Fault, lifetime: usize) -> bool {
        for _ in 0..MAX_ATTEMPTS {
            self.attempts += 1;
            self.undo(self.attempts);
            match fault.inject(self.stead) {
                Ok(undo) => {
                    self.active_faults.extend(undo.map(|undo| (self.attempts + lifetime, undo)));
                    return true;
                }
                Err(TargetAbsent) => drop(self.writer_log.line()),
            }
        }
        false
    }

    /// Undoes what is over at this try, as far as that is possible yet. Answers whether nothing lasts any more.
    fn undo(&mut self, now: usize) -> bool {
        self.active_faults.retain(|(until, undo)| *until > now || !undo.apply(self.stead));
        self.active_faults.is_empty()
    }
}
