//! The fault matrix: every replicated example goes through the same faults while a client writes to it.
//!
//! `faults/NAME.yaml` describes an example ([`entry::Entry`]). One test runs the cases marked `ci`, and three tests of
//! the nightly tier share the others. `STEAD_FAULTS=0,3` limits all of them to the cases with those indexes, and
//! `STEAD_FAULT_NODES=3` runs them on that many nodes.

mod cluster;
mod entry;
mod inject;
mod majority;
mod restore;
mod slow_copy;
mod upgrade;
mod workload;

use std::fs;
use std::time::Instant;

use crate::harness::example;
use cluster::Cluster;
use entry::{Case, Entry, Fault, Keeps};
use workload::Workload;

/// Examples whose pods share no data.
const NOT_REPLICATED: [&str; 5] = ["https", "mysql", "postgres", "prometheus", "web"];
/// The number of nightly tests per example. A single one would take longer than a shard.
const NIGHTLY_PARTS: usize = 3;

/// Declares each example's tests. The part after the semicolon lists the examples without a case that is marked `ci`.
macro_rules! matrix {
    ($($example:ident: $needs:literal),*; $($slow_example:ident: $slow_needs:literal),*) => {
        const REPLICATED: &[&str] = &[$(stringify!($example),)* $(stringify!($slow_example)),*];
        const NIGHTLY_ONLY: &[&str] = &[$(stringify!($slow_example)),*];
        $(mod $example {
            matrix!(promised_writes_survive, $example, $needs, None);
            matrix!(@nightly $example, $needs);
        })*
        $(mod $slow_example {
            matrix!(@nightly $slow_example, $slow_needs);
        })*
    };
    (@nightly $example:ident, $needs:literal) => {
        matrix!(nightly_promised_writes_survive_part_1, $example, $needs, Some(0));
        matrix!(nightly_promised_writes_survive_part_2, $example, $needs, Some(1));
        matrix!(nightly_promised_writes_survive_part_3, $example, $needs, Some(2));
    };
    ($test:ident, $example:ident, $needs:literal, $part:expr) => {
        #[test]
        #[ignore = $needs]
        fn $test() {
            super::run(&stringify!($example).replace('_', "-"), $part);
        }
    };
}

matrix! {
    etcd: "needs root",
    etcd_template: "needs root",
    mariadb_galera: "needs root",
    mongodb: "needs root, image mongo",
    mysql_replicated: "needs root, image mysql",
    mysql_template: "needs root, image mysql",
    postgres_failover: "needs root, image timescaledb-ha",
    postgres_replicated: "needs root, image postgres",
    redis: "needs root",
    redis_sentinel: "needs root";
    kafka: "needs root, image kafka",
    kafka_template: "needs root, image kafka",
    mysql_group: "needs root, image mysql",
    nats: "needs root, image nats",
    rabbitmq: "needs root, image rabbitmq",
    zookeeper: "needs root"
}

/// Returns the patterns of an example's expected log lines that look like script errors.
pub(super) fn allowed_errors(name: &str) -> Vec<String> {
    if NOT_REPLICATED.contains(&name) { Vec::new() } else { Entry::load(name).allowed_errors }
}

fn is_selected(index: usize) -> bool {
    match std::env::var("STEAD_FAULTS").as_deref() {
        Ok("all") | Err(_) => true,
        Ok(list) => list.split(',').any(|item| index == item.parse::<usize>().expect("`all` or indexes")),
    }
}

/// Returns the cases that are marked `ci`, or one part of the others, with their indexes.
fn cases_of(cases: &[Case], nightly_part: Option<usize>) -> Vec<(usize, &Case)> {
    let (marked, others): (Vec<_>, Vec<_>) = cases.iter().enumerate().partition(|(_, case)| case.ci);
    let start = |part| part * others.len() / NIGHTLY_PARTS;
    nightly_part.map_or(marked, |part| others[start(part)..start(part + 1)].to_vec())
}

fn run(name: &str, nightly_part: Option<usize>) {
    let entry = Entry::load(name);
    let cases = cases_of(&entry.cases, nightly_part).into_iter().filter(|(index, _)| is_selected(*index));
    let mut previous: Option<(Cluster<'_>, &Case)> = None;
    for (index, case) in cases {
        let (title, start) =
            (format!("{name} case {index}, {:?} ({})", case.fault, case.member), Instant::now());
        println!("running {title}");
        let reusable = previous.take().filter(|(_, last)| case.can_follow(last));
        let mut cluster =
            reusable.map_or_else(|| Cluster::deploy(name, &entry, case), |(cluster, _)| cluster);
        run_case(&mut cluster, index, case);
        cluster.logs.assert_no_script_errors(&cluster.stead, &entry.allowed_errors);
        println!("measured: {title}: {} writes, {} s", cluster.promised.len(), start.elapsed().as_secs());
        previous = Some((cluster, case));
    }
}

fn run_case(cluster: &mut Cluster<'_>, index: usize, case: &Case) {
    let workload = Workload::start(cluster, index);
    let before = workload.wait_for_writes();
    cluster.promised.extend(&before);
    cluster.retry(&cluster.entry.settled);
    if case.fault == Fault::Restore {
        return restore::run_case(cluster, workload);
    }
    if case.keeps == Keeps::Replicated {
        cluster.wait_for_promised_writes();
    }
    let member = cluster.find(&case.member);
    if case.fault == Fault::SlowCopy {
        slow_copy::replace_volume(cluster, &workload, case, &member);
    } else if case.fault == Fault::LoseMajority {
        majority::lose(cluster, case, &member);
    } else {
        inject::inject(cluster, case.fault, &member);
    }
    if let Some(reason) = &case.stops {
        cluster.wait_until_stopped(&member, reason);
        if case.recover.is_none() {
            return;
        }
    }
    if let Some(commands) = &case.recover {
        super::readmes::run_commands(&cluster.stead, &format!("member={member}\n{commands}"));
    }
    cluster.wait_until_ready();
    let at_risk = if case.keeps == Keeps::Replicated { workload.wait_for_writes().len() } else { 0 };
    workload.wait_for_writes();
    let acknowledged = workload.finish(cluster);
    cluster.promised.extend(&acknowledged[at_risk..]);
    cluster.wait_for_promised_writes();
    cluster.wait_for_equal_data();
    cluster.wait_for_reports();
}

#[test]
fn every_replicated_example_has_every_case() {
    let required = [
        (Fault::Kill, "primary"),
        (Fault::Kill, "replica"),
        (Fault::StopAll, "primary"),
        (Fault::Restore, "primary"),
        (Fault::LoseVolume, "primary"),
        (Fault::LoseVolumeStopped, "primary"),
    ];
    for dir in fs::read_dir(example("")).expect("examples/").flatten() {
        let name = dir.file_name().to_string_lossy().into_owned();
        if !dir.path().is_dir() || NOT_REPLICATED.contains(&&*name) {
            continue;
        }
        assert!(REPLICATED.contains(&&*name.replace('-', "_")), "add {name} to matrix! or NOT_REPLICATED");
    }
    for name in REPLICATED.iter().map(|module| module.replace('_', "-")) {
        let cases = Entry::load(&name).cases;
        let is_nightly_only = NIGHTLY_ONLY.contains(&&*name.replace('-', "_"));
        assert_eq!(cases.iter().all(|case| !case.ci), is_nightly_only, "move {name} within matrix!");
        let parts = Vec::from_iter((0..NIGHTLY_PARTS).map(|part| cases_of(&cases, Some(part)).len()));
        assert!(!parts.contains(&0), "a nightly test of {name} has no case");
        assert_eq!(parts.iter().sum::<usize>() + cases_of(&cases, None).len(), cases.len());
        assert!(cases.iter().any(|case| case.fault == Fault::FirstStart), "{name} has no first-start case");
        for (fault, member) in required {
            let exists = cases.iter().any(|case| case.fault == fault && case.member == member);
            assert!(exists, "{name} has no case {fault:?} ({member})");
        }
    }
}
