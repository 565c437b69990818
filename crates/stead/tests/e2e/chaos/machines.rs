//! Chaos over machines: a set has a member on each, and copies its data. Machines lose their power, are cut off while
//! everything on them goes on, and come back. Afterwards no identity has ever run twice at a time, and every write that
//! was acknowledged is there.
//!
//! `cargo xtask chaos --machines 3` runs this for as long as you like.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::{SECONDS, SEED, number, recovers};
use crate::examples::{self, Writer, missing};
use crate::harness::{Followed, Hosts, Stead, example, kill_all_of, until};

/// How many machines there are, with the one that has the API: that one loses no more than its stead.
const MACHINES: &str = "STEAD_CHAOS_MACHINES";
const IMAGES: [&str; 2] = ["mirrored-coreos-etcd", "busybox"];
const MEMBERS: [&str; 3] = ["etcd-0", "etcd-1", "etcd-2"];

/// How etcd starts in the example, and here: beside it, in the same container, goes a clock. Each process has a file of
/// its own, with the time since the boot of the machine that all hosts are on.
const START: &str = "[etcd, --config-file=/etc/etcd/etcd.yaml]";
const START_WITH_CLOCK: &str = r#"[sh, -c, "while read now idle < /proc/uptime; do echo $now; sleep 0.05; done > /beats/$HOSTNAME.$(cat /proc/sys/kernel/random/uuid) & exec etcd --config-file=/etc/etcd/etcd.yaml"]"#;
/// The end of the example's container, and of its pod's volumes.
const ENDS: [(&str, &str); 2] = [
    ("\n      volumes:\n", "\n        - {name: beats, mountPath: /beats}\n      volumes:\n"),
    (
        "\n  volumeClaimTemplates:\n",
        "\n      - {name: beats, hostPath: {path: BEATS}}\n  volumeClaimTemplates:\n",
    ),
];

/// Drops what the machine sends, and what is sent to it.
const DEAF_AND_DUMB: &str = "table inet chaos { \
    chain hears { type filter hook prerouting priority -400; iifname eth0 drop; }; \
    chain says { type filter hook postrouting priority 400; oifname eth0 drop; }; }";
/// It hears the others, and they do not hear it.
const DUMB: &str =
    "table inet chaos { chain says { type filter hook postrouting priority 400; oifname eth0 drop; }; }";

/// The time between two faults, and how long one lasts, in tenths of a second: some machines are given up meanwhile.
const PAUSE: std::ops::Range<u64> = 5..50;
const LASTS: std::ops::Range<u64> = 10..250;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    /// Nothing of the machine runs on.
    CutPower,
    CutOff,
    /// Cuts off what it sends.
    Silence,
    /// On any machine; its pods run on.
    KillStead,
    DeletePod,
}

const KINDS: [Kind; 5] = [Kind::CutPower, Kind::KillStead, Kind::CutOff, Kind::DeletePod, Kind::Silence];

/// What has happened to a machine, and until when.
struct Lasting {
    kind: Kind,
    machine: usize,
    until: Instant,
}

impl fmt::Display for Lasting {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{:?} {}",
            self.kind,
            char::from(b'a' + u8::try_from(self.machine).expect("few machines"))
        )
    }
}

/// Whoever has joined ends before the server does.
struct Torment {
    lasting: Vec<Lasting>,
    joined: Vec<Stead>,
    /// The first machine's.
    server: Stead,
    hosts: Hosts,
}

#[test]
fn no_identity_runs_twice_and_no_acknowledged_write_is_lost_when_machines_fail() {
    let (seconds, seed) = (number(SECONDS).unwrap_or(1), number(SEED).unwrap_or(1));
    let count = u8::try_from(number(MACHINES).unwrap_or(3)).expect("few machines");
    println!("chaos on {count} machines for {seconds} s, seed {seed}");
    let beats = tempfile::tempdir().expect("a folder");
    let hosts = Hosts::new(count);
    let server = hosts.up(0, &IMAGES, &["--links=vxlan"]);
    let line = server.run("node token");
    let join = |host| hosts.join(host, &line, &IMAGES, &["--fence-after=10s"]);
    let joined = (1..usize::from(count)).map(join).collect();
    let mut torment = Torment { lasting: Vec::new(), joined, server, hosts };
    let server = &torment.server;
    server.run("wait --for=condition=Ready nodes --all --timeout=180s");
    server.apply(&manifest(beats.path()));
    server.run("annotate sts etcd stead.dev/when-node-lost=rebuild");
    recovers(server, "etcd");
    Writer::start_on("a", server, "writer", "busybox:latest", examples::etcd::WRITE);

    torment.go_on(Duration::from_secs(seconds), &mut StdRng::seed_from_u64(seed));
    let server = &torment.server;
    server.run("wait --for=condition=Ready nodes --all --timeout=180s");
    recovers(server, "etcd");
    let writer = Writer::of(server, "writer");
    writer.acknowledged_past(writer.acknowledged_past(0));
    let refusals = writer.refusals();
    let last = writer.finish();
    println!("{last} writes acknowledged, {refusals} refused");
    for member in MEMBERS {
        // Asked for what it has itself, without the others.
        let copy =
            || server.run(&format!("exec {member} -- etcdctl get w --prefix --keys-only --consistency=s"));
        until(&format!("{member} has every write"), || missing(last, &copy()).is_empty());
    }
    let lives = one_at_a_time(beats.path());
    println!("{lives} processes had one of {} identities, one at a time", MEMBERS.len());
}

fn manifest(beats: &Path) -> String {
    let manifest = fs::read_to_string(example("etcd/etcd.yaml")).expect("a manifest");
    let manifest = manifest.replace("etcd:v3.5.9", "etcd:with-shell");
    let manifest = ENDS.iter().fold(manifest.replace(START, START_WITH_CLOCK), |manifest, (end, more)| {
        assert_eq!(manifest.matches(end).count(), 1, "{end:?}");
        manifest.replace(end, more)
    });
    manifest.replace("BEATS", beats.to_str().expect("a path of letters"))
}

/// Compares when processes ran that had the same identity. Answers how many there were.
fn one_at_a_time(beats: &Path) -> usize {
    let mut lives = BTreeMap::<String, Vec<(f64, f64, String)>>::new();
    for file in fs::read_dir(beats).expect("the folder").flatten() {
        let (name, text) = (file.file_name(), fs::read_to_string(file.path()).expect("times"));
        let name = name.into_string().expect("a name of letters");
        // The last line may be cut short.
        let times: Vec<f64> = text.lines().filter(|line| line.contains('.')).flat_map(str::parse).collect();
        if let (Some(first), Some(last)) = (times.first(), times.iter().copied().reduce(f64::max)) {
            let identity = name.split('.').next().unwrap_or_default().to_owned();
            lives.entry(identity).or_default().push((*first, last, name));
        }
    }
    assert_eq!(lives.keys().collect::<Vec<_>>(), MEMBERS);
    for lives in lives.values_mut() {
        lives.sort_by(|one, other| one.0.total_cmp(&other.0));
        for pair in lives.windows(2) {
            assert!(pair[0].1 <= pair[1].0, "two at a time: {:?} and {:?}", pair[0], pair[1]);
        }
    }
    lives.values().map(Vec::len).sum()
}

impl Torment {
    /// Lets one fault follow the other, each kind once before any comes again; undoes in the end what lasts.
    fn go_on(&mut self, time: Duration, chance: &mut StdRng) {
        let clients = self.server.follow("logs writer -f --tail=0");
        // Who has begun to follow goes on when stead is back; who has not gives up.
        clients.line();
        let (start, mut turn, mut next) = (Instant::now(), 0, Vec::new());
        while turn < KINDS.len() || start.elapsed() < time {
            if next.is_empty() {
                next = KINDS.to_vec();
                next.shuffle(chance);
            }
            let kind = next.pop().expect("a round is not empty");
            let lasts = Duration::from_millis(100 * chance.random_range(LASTS));
            let fault = Lasting { kind, machine: self.choose(kind, chance), until: Instant::now() + lasts };
            println!("{:6.1} s  {fault} for {:.1} s", start.elapsed().as_secs_f64(), lasts.as_secs_f64());
            self.happens(fault, chance);
            self.pass(&clients, Duration::from_millis(100 * chance.random_range(PAUSE)));
            turn += 1;
        }
        while let Some(last) = self.lasting.iter().map(|lasting| lasting.until).max() {
            self.pass(&clients, last.saturating_duration_since(Instant::now()));
        }
        println!("{turn} faults in {:.1} s; now it may recover", start.elapsed().as_secs_f64());
    }

    /// The machine with the API loses no more than its stead.
    fn choose(&self, kind: Kind, chance: &mut StdRng) -> usize {
        chance.random_range(usize::from(kind != Kind::KillStead)..=self.joined.len())
    }

    fn stead(&mut self, machine: usize) -> &mut Stead {
        machine.checked_sub(1).map_or(&mut self.server, |joined| &mut self.joined[joined])
    }

    fn happens(&mut self, fault: Lasting, chance: &mut StdRng) {
        let machine = fault.machine;
        if fault.kind == Kind::DeletePod {
            let member = MEMBERS[chance.random_range(0..MEMBERS.len())];
            // It may be away just now.
            self.server.try_run(&format!("delete pod {member} --wait=false"));
            return;
        }
        // One thing at a time for each machine.
        self.undo(|lasting| lasting.machine == machine);
        match fault.kind {
            Kind::CutPower => drop(kill_all_of(self.stead(machine))),
            Kind::CutOff => self.filter(machine, DEAF_AND_DUMB),
            Kind::Silence => self.filter(machine, DUMB),
            Kind::KillStead | Kind::DeletePod => {
                self.stead(machine).kill();
                self.stead(machine).up();
                return;
            }
        }
        self.lasting.push(fault);
    }

    fn filter(&self, machine: usize, rules: &str) {
        let done = self.hosts[machine].command("nft").arg(rules).status();
        assert!(done.expect("nft runs").success(), "{rules}");
    }

    /// Ends what lasts.
    fn undo(&mut self, is_over: impl Fn(&Lasting) -> bool) {
        let (over, lasting) = std::mem::take(&mut self.lasting).into_iter().partition(is_over);
        self.lasting = lasting;
        for Lasting { kind, machine, .. } in over {
            match kind {
                Kind::CutPower => self.stead(machine).up(),
                _ => self.filter(machine, "delete table inet chaos"),
            }
        }
    }

    /// Lets time pass, in which clients go on, be it with refusals; what is over ends meanwhile.
    fn pass(&mut self, clients: &Followed, time: Duration) {
        let end = Instant::now() + time;
        loop {
            self.undo(|lasting| lasting.until <= Instant::now());
            if Instant::now() >= end {
                return;
            }
            clients.line();
        }
    }
}
