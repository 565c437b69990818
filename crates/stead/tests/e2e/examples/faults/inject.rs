//! Causes the faults.

use std::fs;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regex::Regex;

use super::cluster::{Cluster, start_timeout};
use super::entry::Fault;
use crate::harness::{TIMEOUT_SECS, throttle, until, within};

/// Returns the processes of one container of a pod, or of all its containers.
pub(super) fn processes(uid: &str, container: Option<&str>) -> Vec<i32> {
    let cgroup = format!("/pod{uid}/c-{}", container.map(|name| format!("{name}.")).unwrap_or_default());
    let processes = fs::read_dir("/proc").expect("/proc").flatten();
    processes
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| {
            fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|text| text.contains(&cgroup))
        })
        .collect()
}

/// Signals the processes of one container of a pod, or of all its containers. Returns false if there are none.
pub(super) fn signal(uid: &str, container: Option<&str>, signal: Signal) -> bool {
    let pids = processes(uid, container);
    let send = |signal| pids.iter().filter(|pid| kill(Pid::from_raw(**pid), signal).is_ok()).count();
    if signal == Signal::SIGKILL {
        // In a crash, no shell gets to react to the death of its child, so stop all processes before killing any.
        send(Signal::SIGSTOP);
    }
    send(signal) > 0
}

/// Kills the first container of a pod that logs `pattern`. Returns false if it had already exited.
pub(super) fn interrupt(cluster: &Cluster<'_>, member: &str, uid: &str, pattern: &str) -> bool {
    let pattern = Regex::new(&format!("(?m){pattern}")).expect("a valid pattern");
    let mut found = None;
    within(start_timeout(), &format!("{member} logs {pattern}"), || {
        // An initialisation step can be shorter than the usual polling interval.
        let start = Instant::now();
        while found.is_none() && start.elapsed().as_secs() < TIMEOUT_SECS {
            throttle(Duration::from_millis(10));
            found = cluster.logs.of_pod(uid).into_iter().find(|(_, text)| pattern.is_match(text));
        }
        found.is_some()
    });
    let (container, _) = found.expect("a match");
    if !signal(uid, Some(&container), Signal::SIGKILL) {
        return false;
    }
    let mut restarted = false;
    until("the container exits", || {
        let status = cluster.container_status(member, &container).unwrap_or_default();
        restarted = status.restart_count > 0;
        restarted || status.state.and_then(|state| state.terminated).is_some_and(|end| end.exit_code == 0)
    });
    restarted
}

fn kill_databases(cluster: &Cluster<'_>, members: &[String]) {
    let container = &cluster.container.name;
    let restarts =
        |member: &str| cluster.container_status(member, container).expect("a status").restart_count;
    let before: Vec<_> =
        members.iter().map(|member| (member, cluster.uid(member), restarts(member))).collect();
    for (member, uid, _) in &before {
        assert!(signal(uid, Some(container), Signal::SIGKILL), "{member} was not running");
    }
    for (member, _, count) in before {
        cluster.eventually(|| (restarts(member) > count).then_some(()).ok_or(format!("{member} is down")));
    }
}

fn while_stopped(cluster: &Cluster<'_>, action: impl FnOnce()) {
    let scale = |replicas: usize| {
        cluster.stead.run(&format!("scale sts {} --replicas={replicas}", cluster.entry.set))
    };
    scale(0);
    for member in cluster.members.iter().rev() {
        cluster.stead.wait("delete", &format!("pod/{member}"));
    }
    action();
    scale(cluster.members.len());
}

/// Causes a fault, and returns when the API shows its effect.
pub(super) fn inject(cluster: &Cluster<'_>, fault: Fault, member: &str) {
    let stead = &cluster.stead;
    let claims = stead.field(&format!("pod/{member}"), ".spec.volumes[*].persistentVolumeClaim.claimName");
    match fault {
        // Injected by `Cluster::deploy`, `majority::lose`, `restore::run_case` and `slow_copy::replace_volume`.
        Fault::FirstStart | Fault::LoseMajority | Fault::Restore | Fault::SlowCopy => {}
        Fault::Kill => kill_databases(cluster, &[member.to_owned()]),
        Fault::KillAll => kill_databases(cluster, &cluster.members),
        Fault::StopAll => while_stopped(cluster, || {}),
        Fault::LoseVolumeStopped => {
            while_stopped(cluster, || drop(stead.run(&format!("delete pvc {claims}"))));
        }
        Fault::LoseTwoVolumes => {
            let other = cluster.members.iter().find(|other| *other != member).expect("two members");
            let delete = format!("delete pvc {claims} {}", claims.replace(member, other));
            while_stopped(cluster, || drop(stead.run(&delete)));
        }
        Fault::LoseVolume | Fault::KillAllLoseVolume => {
            let uid = cluster.uid(member);
            stead.run(&format!("delete pvc {claims} --wait=false"));
            // A stopped database can neither hand over on SIGTERM nor be restarted on its old volume.
            assert!(signal(&uid, None, Signal::SIGSTOP), "{member} was not running");
            if fault == Fault::KillAllLoseVolume {
                let others: Vec<String> =
                    cluster.members.iter().filter(|other| *other != member).cloned().collect();
                kill_databases(cluster, &others);
            }
            stead.run(&format!("delete pod {member} --grace-period=1"));
        }
    }
}
