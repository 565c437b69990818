//! The fault matrix: every replicated example goes through the same faults while a client writes to it.
//!
//! `faults/NAME.yaml` describes an example ([`entry::Entry`]). By default only the cases marked `ci` run.
//! `STEAD_FAULTS=all`, which `cargo xtask examples` sets, runs all, and `STEAD_FAULTS=0,3` selects cases by index.

mod cluster;
mod entry;
mod inject;
mod restore;
mod workload;

use std::fs;
use std::time::Instant;

use super::{images_in, is_online};
use crate::harness::example;
use crate::harness::images::skip_without;
use cluster::Cluster;
use entry::{Case, Entry, Fault, Keeps};
use workload::Workload;

/// Examples whose pods share no data.
const NOT_REPLICATED: [&str; 5] = ["https", "mysql", "postgres", "prometheus", "web"];

macro_rules! matrix {
    ($($example:ident)*) => {
        const REPLICATED: &[&str] = &[$(stringify!($example)),*];
        $(mod $example {
            #[test]
            fn promised_writes_survive() {
                super::run(&stringify!($example).replace('_', "-"));
            }
        })*
    };
}

matrix! {
    etcd kafka mariadb_galera mongodb mysql_replicated nats postgres_failover postgres_replicated rabbitmq redis
    redis_sentinel zookeeper etcd_template mysql_template
}

/// Returns the patterns of an example's expected log lines that look like script errors.
pub(super) fn allowed_errors(name: &str) -> Vec<String> {
    if NOT_REPLICATED.contains(&name) { Vec::new() } else { Entry::load(name).allowed_errors }
}

fn is_selected(index: usize, case: &Case) -> bool {
    match std::env::var("STEAD_FAULTS").as_deref() {
        Ok("all") => true,
        Ok(list) => list.split(',').any(|item| index == item.parse::<usize>().expect("`all` or indexes")),
        Err(_) => case.ci,
    }
}

fn run(name: &str) {
    let entry = Entry::load(name);
    let cases: Vec<_> =
        entry.cases.iter().enumerate().filter(|(index, case)| is_selected(*index, case)).collect();
    if entry.needs_registry && !is_online() {
        println!("skipped: the fault matrix of {name} needs a registry");
        return;
    }
    if cases.is_empty() {
        println!("skipped: the fault matrix of {name} runs in `cargo xtask examples {name}`");
        return;
    }
    if images_in(&entry.manifests(name)).iter().any(|image| skip_without(image)) {
        return;
    }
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
    inject::inject(cluster, case.fault, &member);
    if let Some(reason) = &case.stops {
        cluster.wait_until_stopped(&member, reason);
        let Some(commands) = &case.recover else { return };
        super::readmes::run_commands(&cluster.stead, &format!("member={member}\n{commands}"));
    }
    cluster.wait_until_ready();
    let at_risk = if case.keeps == Keeps::Replicated { workload.wait_for_writes().len() } else { 0 };
    workload.wait_for_writes();
    let acknowledged = workload.finish(cluster);
    cluster.promised.extend(&acknowledged[at_risk..]);
    cluster.wait_for_promised_writes();
    cluster.wait_for_equal_data();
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
        assert!(cases.iter().any(|case| case.fault == Fault::FirstStart), "{name} has no first-start case");
        for (fault, member) in required {
            let exists = cases.iter().any(|case| case.fault == fault && case.member == member);
            assert!(exists, "{name} has no case {fault:?} ({member})");
        }
    }
}
