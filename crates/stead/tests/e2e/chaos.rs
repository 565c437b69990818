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

use crate::examples::{self, Writer, answer, missing, none_is_missing};
use crate::harness::{Followed, PATIENCE, Stead, example, until};
use faults::{Fault, Kind, Missed, Undo};

/// How long it goes on, in seconds.
const SECONDS: &str = "STEAD_CHAOS_SECONDS";
/// What fixes the faults and their order.
const SEED: &str = "STEAD_CHAOS_SEED";
/// How many answers a client gets between two faults.
const ANSWERS: std::ops::Range<usize> = 1..30;
/// How many faults come before one that lasts is over.
const LASTS: std::ops::Range<usize> = 0..4;
/// How often a fault is tried whose victim is just not there, with an answer to a client in between.
const TRIES: usize = 50;

/// Volumes that can be full without filling the machine's disk.
const CLASS: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: image
provisioner: stead.dev/local
parameters: {backing: image, fsType: ext4}
volumeBindingMode: WaitForFirstConsumer
";

/// Writes `$n` to the server that takes writes.
const POSTGRES: &str = "PGPASSWORD=swordfish PGCONNECT_TIMEOUT=2 timeout 5 psql -h postgres-0.database -U postgres -q \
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
    leave: fn(&Stead, &str) -> bool,
    /// All that one of its pods holds.
    held: fn(&Stead, &str) -> String,
}

/// The first one's volumes can be filled.
static APPLICATIONS: [Application; 3] = [
    Application {
        manifest: "etcd/etcd.yaml",
        set: "etcd",
        writer: ("busybox:latest", examples::etcd::WRITE),
        leave: examples::etcd::leave,
        held: examples::etcd::held,
    },
    Application {
        manifest: "postgres-replicated/postgres.yaml",
        set: "postgres",
        writer: ("postgres:14", POSTGRES),
        leave: |_, _| true,
        held: |stead, pod| answer(stead, pod, "psql -U postgres -qtAc \"select w from written\""),
    },
    Application {
        manifest: "redis/redis.yaml",
        set: "redis",
        writer: ("redis:7", "timeout 5 redis-cli -e -h redis-0.redis sadd written w$n 2>&1"),
        leave: |_, _| true,
        held: |stead, pod| answer(stead, pod, "redis-cli -e smembers written"),
    },
];

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} should be a number: {text:?}")))
}

#[test]
fn no_acknowledged_write_is_lost_and_every_set_recovers_when_everything_breaks() {
    let (seconds, seed) = (number(SECONDS).unwrap_or(20), number(SEED).unwrap_or(1));
    println!("chaos for {seconds} s, seed {seed}");
    let mut stead = Stead::start("chaos", &["mirrored-coreos-etcd", "postgres", "redis", "busybox"]);
    stead.apply(CLASS);
    for Application { manifest, .. } in &APPLICATIONS {
        let manifest = std::fs::read_to_string(example(manifest)).expect("a manifest");
        // A member that has left etcd cannot return with its old data.
        let manifest = manifest.replace("whenScaled: Retain", "whenScaled: Delete");
        // Large claims stay folders: an image takes all its room at once.
        stead.apply(&manifest.replace("storage: 256Mi", "storage: 256Mi\n      storageClassName: image"));
    }
    for Application { set, writer: (image, write), .. } in &APPLICATIONS {
        recovers(&stead, set);
        Writer::start(&stead, &writer_of(set), image, write);
    }
    torment(&mut stead, Duration::from_secs(seconds), seed);
    for Application { set, held, .. } in &APPLICATIONS {
        recovers(&stead, set);
        let writer = Writer::of(&stead, &writer_of(set));
        // It is of use again.
        writer.acknowledged_past(writer.acknowledged_past(0));
        let refusals = writer.refusals();
        let last = writer.finish();
        println!("{set}: {last} writes acknowledged, {refusals} refused");
        none_is_missing(last, &held(&stead, &format!("{set}-0")));
        for pod in [format!("{set}-1"), format!("{set}-2")] {
            until(&format!("{pod} has every write"), || missing(last, &held(&stead, &pod)).is_empty());
        }
    }
}

fn writer_of(set: &str) -> String {
    format!("{set}-writer")
}

/// Waits until all pods of a set are ready.
fn recovers(stead: &Stead, set: &str) {
    stead.run(&format!("rollout status statefulset/{set} --timeout={}s", 6 * PATIENCE));
}

/// Lets one fault follow the other, all kinds once before any comes again, and undoes in the end what lasts. Says how
/// many there were, and of which kind there was none.
fn torment(stead: &mut Stead, time: Duration, seed: u64) {
    let mut chance = StdRng::seed_from_u64(seed);
    let clients = stead.follow(&format!("logs {} -f --tail=0", writer_of(APPLICATIONS[0].set)));
    // Who has begun to follow goes on when stead is back; who has not gives up.
    clients.line();
    let mut torment = Torment { stead, clients, tries: 0, lasting: Vec::new() };
    let (start, mut turn, mut next, mut happened) = (Instant::now(), 0, Vec::new(), Vec::new());
    // However short the time is, there is one of each kind.
    while turn < Kind::ALL.len() || start.elapsed() < time {
        turn += 1;
        if next.is_empty() {
            next = Fault::round(&mut chance);
        }
        let fault = next.pop().expect("a round is not empty");
        let (answers, lasts) = (chance.random_range(ANSWERS), chance.random_range(LASTS));
        println!("{:6.1} s  {fault}", start.elapsed().as_secs_f64());
        if torment.insist(&fault, lasts) {
            happened.push(fault.kind);
        } else {
            println!("          (it was not there)");
        }
        // A client gets some answers in between, be they refusals.
        (0..answers).for_each(|_| drop(torment.clients.line()));
    }
    println!("{} faults; now it may recover", happened.len());
    for kind in Kind::ALL.iter().filter(|kind| !happened.contains(kind)) {
        println!("there was no {kind:?}");
    }
    until("what lasts is undone", || torment.undo(usize::MAX));
}

/// What is going on.
struct Torment<'a> {
    stead: &'a mut Stead,
    /// What a client says.
    clients: Followed,
    /// How often a fault was tried.
    tries: usize,
    /// What lasts, and until which try.
    lasting: Vec<(usize, Undo)>,
}

impl Torment<'_> {
    /// Lets a fault happen. Its victim may be away for a moment, because of an earlier one.
    fn insist(&mut self, fault: &Fault, lasts: usize) -> bool {
        for _ in 0..TRIES {
            self.tries += 1;
            self.undo(self.tries);
            match fault.happens(self.stead) {
                Ok(undo) => {
                    self.lasting.extend(undo.map(|undo| (self.tries + lasts, undo)));
                    return true;
                }
                Err(Missed) => drop(self.clients.line()),
            }
        }
        false
    }

    /// Undoes what is over at this try, as far as that is possible yet. Answers whether nothing lasts any more.
    fn undo(&mut self, now: usize) -> bool {
        self.lasting.retain(|(until, undo)| *until > now || !undo.happens(self.stead));
        self.lasting.is_empty()
    }
}
