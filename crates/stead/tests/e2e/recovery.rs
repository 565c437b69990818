//! Tests that pods survive a restart or crash of stead, and recover from the death of their shim.

use std::path::{Path, PathBuf};

use crate::harness::{Stead, shim_of};

/// Returns a pod that runs `script` with a host directory mounted at `/out`.
fn pod(name: &str, script: &str, host: &Path, policy: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{restartPolicy: {policy}, \
         terminationGracePeriodSeconds: 1, containers: [{{name: main, image: busybox, command: [sh, -c, {script:?}], \
         volumeMounts: [{{name: out, mountPath: /out}}]}}], \
         volumes: [{{name: out, hostPath: {{path: {}}}}}]}}}}\n",
        host.display()
    )
}

/// Prints 0, 1, 2, … forever.
const COUNTER_SCRIPT: &str = "i=0; while :; do echo $i; i=$((i+1)); sleep 0.05; done";

/// Creates a directory that pods share with the test. It must outlive the stead instance.
fn shared_dir() -> tempfile::TempDir {
    tempfile::tempdir().expect("a folder")
}

fn container_status(stead: &Stead, pod: &str, path: &str) -> String {
    stead.field(&format!("pod {pod}"), &format!(".status.containerStatuses[0].{path}"))
}

/// Returns how many numbers a counter pod has logged, and asserts that none is missing.
fn logged_count(stead: &Stead, pod: &str) -> usize {
    let log = stead.run(&format!("logs {pod}"));
    let numbers: Vec<usize> = log.lines().map(|line| line.parse().expect("a number")).collect();
    assert!(numbers.iter().copied().eq(0..numbers.len()), "numbers are missing: {numbers:?}");
    numbers.len()
}

/// Waits until a counter pod has logged a number above `count`.
fn wait_for_count_above(stead: &Stead, pod: &str, count: usize) {
    let follower = stead.follow(&format!("logs -f {pod}"));
    while follower.line().parse::<usize>().expect("a number") <= count {}
}

#[test]
#[ignore = "needs root"]
fn pods_survive_daemon_stop_and_crash() {
    let dir = shared_dir();
    let out = dir.path();
    let mut stead = Stead::start("recovery-stead", &["busybox"]);
    stead.apply(&pod("counter", COUNTER_SCRIPT, out, "Always"));
    stead.wait("condition=Ready", "pod/counter");
    let before =
        (container_status(&stead, "counter", "containerID"), stead.field("pod counter", ".status.podIP"));
    for terminate in [Stead::stop, Stead::kill] {
        let line_count = logged_count(&stead, "counter");
        terminate(&mut stead);
        // The log file keeps growing while stead is down.
        wait_for_write(&log_path(&stead, "counter"));
        stead.up();
        wait_for_count_above(&stead, "counter", line_count);
        logged_count(&stead, "counter");
        let after =
            (container_status(&stead, "counter", "containerID"), stead.field("pod counter", ".status.podIP"));
        assert_eq!(after, before, "the same container under the same address");
        assert_eq!(container_status(&stead, "counter", "restartCount"), "0");
        assert_eq!(container_status(&stead, "counter", "ready"), "true");
    }
    // The pod is still managed: exec and delete work.
    assert_eq!(stead.shell("counter", "echo here"), "here\n");
    stead.run("delete pod counter");
}

#[test]
#[ignore = "needs root"]
fn logs_follow_delivers_each_line_once_across_restarts() {
    let dir = shared_dir();
    let mut stead = Stead::start("recovery-follower", &["busybox"]);
    // The counter continues across container restarts. Its file is replaced atomically.
    let script = "n=$(cat /out/n 2>/dev/null || echo 0); while :; do echo $n; n=$((n+1)); \
                  echo $n > /out/next; mv /out/next /out/n; test -e /out/end && rm /out/end && exit 1; sleep 0.01; done";
    stead.apply(&pod("counter", script, dir.path(), "Always"));
    stead.wait("condition=Ready", "pod/counter");
    let follower = stead.follow("logs -f counter");
    let mut received = 0;
    let mut read_past = |number: usize| {
        while received <= number {
            assert_eq!(follower.line(), received.to_string(), "no line is lost or repeated");
            received += 1;
        }
        received
    };
    let mut line_count = read_past(5);
    for terminate in [Stead::stop, Stead::kill] {
        terminate(&mut stead);
        wait_for_write(&log_path(&stead, "counter"));
        stead.up();
        line_count = read_past(line_count + 20);
    }
    std::fs::write(dir.path().join("end"), "").expect("a file");
    stead.wait("jsonpath={.status.containerStatuses[0].restartCount}=1", "pod/counter");
    let now: usize = std::fs::read_to_string(dir.path().join("n")).unwrap().trim().parse().unwrap();
    read_past(now + 5);
    stead.run("delete pod counter --wait=false");
    follower.remaining_lines();
}

/// Returns the path of the log file of a pod's first container.
fn log_path(stead: &Stead, pod: &str) -> PathBuf {
    let pods = std::fs::read_dir(stead.dir().join("pods")).expect("the pods' folder");
    let logs = pods.flatten().map(|entry| entry.path().join("logs/main/0.log"));
    let mut logs: Vec<PathBuf> = logs.filter(|path| path.exists()).collect();
    assert_eq!(logs.len(), 1, "one pod, {pod}, has a log: {logs:?}");
    logs.remove(0)
}

/// Waits until the file is modified.
fn wait_for_write(path: &Path) {
    use rustix::fs::inotify;
    let inotify = inotify::init(inotify::CreateFlags::CLOEXEC).expect("inotify");
    inotify::add_watch(&inotify, path, inotify::WatchFlags::MODIFY).expect("a watch");
    rustix::io::read(&inotify, &mut [0; 1024]).expect("an event");
}

#[test]
#[ignore = "needs root"]
fn exits_during_downtime_are_reported_after_restart() {
    let dir = shared_dir();
    let out = dir.path();
    let mut stead = Stead::start("recovery-ended", &["busybox"]);
    let fifo = out.join("end");
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).expect("a pipe");
    // Opening a FIFO blocks until the other end is opened, so the test controls when the container exits.
    let script = "cat /out/end; echo last words; exit 7";
    stead.apply(&pod("ender", script, out, "Never"));
    stead.apply(&pod("restarted", &script.replace("/end", "/again"), out, "Always"));
    nix::unistd::mkfifo(&out.join("again"), nix::sys::stat::Mode::S_IRWXU).expect("a pipe");
    for pod in ["ender", "restarted"] {
        stead.wait("condition=Ready", &format!("pod/{pod}"));
    }
    stead.kill();
    for name in ["end", "again"] {
        // The reader is waiting, and gets EOF when this end is closed.
        drop(std::fs::File::options().write(true).open(out.join(name)).expect("the other side"));
    }
    stead.up();
    stead.wait("jsonpath={.status.phase}=Failed", "pod/ender");
    assert_eq!(container_status(&stead, "ender", "state.terminated.exitCode"), "7");
    assert_eq!(container_status(&stead, "ender", "state.terminated.reason"), "Error");
    assert_eq!(stead.run("logs ender"), "last words\n");
    stead.wait("jsonpath={.status.containerStatuses[0].restartCount}=1", "pod/restarted");
    assert_eq!(container_status(&stead, "restarted", "lastState.terminated.exitCode"), "7");
    assert_eq!(stead.run("logs restarted --previous"), "last words\n");
}

#[test]
#[ignore = "needs root"]
fn terminating_pod_keeps_grace_period_across_crash() {
    let dir = shared_dir();
    let out = dir.path();
    let mut stead = Stead::start("recovery-deleted", &["busybox"]);
    // After SIGTERM, the container exits only when the test closes the FIFO.
    let fifo = out.join("go");
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).expect("a pipe");
    let script = "trap 'trap \"\" TERM; cat /out/go; echo ended >> /out/ended; exit 0' TERM; echo listens; \
                  sleep 1000000 & wait";
    let slow = pod("slow", script, out, "Always")
        .replace("terminationGracePeriodSeconds: 1", "terminationGracePeriodSeconds: 60");
    stead.apply(&slow);
    stead.wait("condition=Ready", "pod/slow");
    stead.expect_first_log_line("slow", "listens");
    stead.run("delete pod slow --wait=false");
    // Once the FIFO has a reader, the container is in its SIGTERM handler.
    let fifo_writer = std::fs::File::options().write(true).open(&fifo).expect("the other side");
    stead.kill();
    stead.up();
    assert!(!stead.field("pod slow", ".metadata.deletionTimestamp").is_empty());
    drop(fifo_writer);
    stead.wait("delete", "pod/slow");
    assert_eq!(std::fs::read_to_string(out.join("ended")).unwrap(), "ended\n");
}

#[test]
#[ignore = "needs root"]
fn a_pod_whose_shim_is_killed_is_started_again_and_never_runs_twice() {
    let dir = shared_dir();
    let out = dir.path();
    let stead = Stead::start("recovery-shim", &["busybox"]);
    let heartbeat_script =
        "id=$(cat /proc/sys/kernel/random/uuid); while :; do echo $id >> /out/beats; sleep 0.01; done";
    std::fs::write(out.join("beats"), "").expect("a file");
    stead.apply(&pod("beating", heartbeat_script, out, "Always"));
    stead.wait("condition=Ready", "pod/beating");
    wait_for_write(&out.join("beats"));
    let uid = stead.field("pod beating", ".metadata.uid");
    let address = stead.field("pod beating", ".status.podIP");
    nix::sys::signal::kill(shim_of(&uid).expect("a shim"), nix::sys::signal::Signal::SIGKILL)
        .expect("a signal");
    stead.wait("jsonpath={.status.containerStatuses[0].restartCount}=1", "pod/beating");
    stead.wait("condition=Ready", "pod/beating");
    assert_eq!(stead.field("pod beating", ".metadata.uid"), uid, "the same pod");
    assert_eq!(container_status(&stead, "beating", "lastState.terminated.exitCode"), "137");
    assert_ne!(stead.field("pod beating", ".status.podIP"), address, "an address is not used again at once");
    let read = || {
        wait_for_write(&out.join("beats"));
        std::fs::read_to_string(out.join("beats")).expect("beats")
    };
    let heartbeats = std::iter::repeat_with(read)
        .find(|heartbeats| instance_sequence(heartbeats).len() > 1)
        .expect("beats");
    assert_eq!(
        instance_sequence(&heartbeats).len(),
        2,
        "one after another, never side by side: {heartbeats}"
    );
}

#[test]
#[ignore = "needs root"]
fn a_pod_whose_shim_stays_frozen_is_started_again_and_never_runs_twice() {
    use nix::sys::signal::{Signal, kill};
    let dir = shared_dir();
    let out = dir.path();
    let stead = Stead::start("recovery-frozen", &["busybox"]);
    let heartbeat_script =
        "id=$(cat /proc/sys/kernel/random/uuid); while :; do echo $id >> /out/beats; sleep 0.01; done";
    stead.apply(&pod("beating", heartbeat_script, out, "Always"));
    stead.wait("condition=Ready", "pod/beating");
    let shim = shim_of(&stead.field("pod beating", ".metadata.uid")).expect("a shim");
    // Keep sending SIGSTOP until the shim is dead, so that resuming it does not help.
    let (replaced, is_replaced) = std::sync::mpsc::channel::<()>();
    let is_frozen = move || matches!(is_replaced.try_recv(), Err(std::sync::mpsc::TryRecvError::Empty));
    let freezing = std::thread::spawn(move || while is_frozen() && kill(shim, Signal::SIGSTOP).is_ok() {});
    stead.wait("jsonpath={.status.containerStatuses[0].restartCount}=1", "pod/beating");
    stead.wait("condition=Ready", "pod/beating");
    drop(replaced);
    freezing.join().expect("no thread panicked");
    assert_eq!(container_status(&stead, "beating", "lastState.terminated.exitCode"), "137");
    let read = || {
        wait_for_write(&out.join("beats"));
        std::fs::read_to_string(out.join("beats")).expect("beats")
    };
    let heartbeats = std::iter::repeat_with(read)
        .find(|heartbeats| instance_sequence(heartbeats).len() > 1)
        .expect("beats");
    assert_eq!(
        instance_sequence(&heartbeats).len(),
        2,
        "one after another, never side by side: {heartbeats}"
    );
}

/// Returns the instance IDs in a heartbeat log, without consecutive duplicates.
fn instance_sequence(heartbeats: &str) -> Vec<&str> {
    let mut runs: Vec<&str> = heartbeats.lines().collect();
    runs.dedup();
    runs
}

#[test]
#[ignore = "needs root"]
fn two_instances_on_one_host_are_isolated() {
    let dir = shared_dir();
    let mut first = Stead::start("recovery-first", &["busybox"]);
    let second = Stead::start("recovery-second", &["busybox"]);
    for stead in [&first, &second] {
        stead.apply(&pod("counter", COUNTER_SCRIPT, dir.path(), "Always"));
        stead.wait("condition=Ready", "pod/counter");
    }
    let uid = |stead: &Stead| stead.field("pods", ".items[*].metadata.uid");
    assert_ne!(uid(&first), uid(&second));
    first.kill();
    let line_count = logged_count(&second, "counter");
    wait_for_count_above(&second, "counter", line_count);
    first.up();
    first.run("delete pod counter");
    drop(first);
    assert_eq!(container_status(&second, "counter", "restartCount"), "0");
    let line_count = logged_count(&second, "counter");
    wait_for_count_above(&second, "counter", line_count);
}

#[test]
#[ignore = "needs root"]
fn pod_stopped_by_down_is_unready_after_up() {
    let dir = shared_dir();
    let mut stead = Stead::start("recovery-down", &["busybox"]);
    // Readiness depends on a file that is lost when the container restarts.
    let probe = "readinessProbe: {exec: {command: [test, -f, /ok]}, periodSeconds: 1, failureThreshold: 1}, ";
    let manifest = pod("held", "trap exit TERM; sleep 1000000 & wait", dir.path(), "Always")
        .replace("volumeMounts:", &format!("{probe}volumeMounts:"));
    stead.apply(&manifest);
    stead.wait("jsonpath={.status.phase}=Running", "pod/held");
    stead.shell("held", "touch /ok");
    stead.wait("condition=Ready", "pod/held");
    stead.down();
    stead.up();
    assert_eq!(container_status(&stead, "held", "ready"), "false", "the first answer is true already");
    stead.wait("jsonpath={.status.containerStatuses[0].restartCount}=1", "pod/held");
    stead.wait("jsonpath={.status.phase}=Running", "pod/held");
    stead.shell("held", "touch /ok");
    stead.wait("condition=Ready", "pod/held");
}

#[test]
#[ignore = "needs root"]
fn post_start_hook_interrupted_by_crash_is_rerun() {
    let dir = shared_dir();
    let mut stead = Stead::start("recovery-hook", &["busybox"]);
    // On its first run the hook blocks until after stead is killed.
    let hook = "echo sent >> /sent; [ -e /again ] || { touch /again; exec sleep 1000; }";
    let hook = format!("lifecycle: {{postStart: {{exec: {{command: [sh, -c, {hook:?}]}}}}}}, volumeMounts:");
    stead.apply(&pod("held", "exec sleep 1000000", dir.path(), "Always").replace("volumeMounts:", &hook));
    stead.wait("jsonpath={.status.phase}=Running", "pod/held");
    stead.shell("held", "until [ -e /again ]; do sleep 0.05; done");
    assert_eq!(container_status(&stead, "held", "ready"), "false");
    stead.kill();
    stead.up();
    stead.wait("condition=Ready", "pod/held");
    assert_eq!(stead.shell("held", "cat /sent"), "sent\nsent\n");
}

#[test]
#[ignore = "needs root"]
fn down_runs_pre_stop_and_stops_sidecars_last() {
    let dir = shared_dir();
    let mut stead = Stead::start("recovery-order", &["busybox"]);
    let script = |name: &str| {
        let shell_script =
            format!("trap 'echo {name} >> /out/order; exit 0' TERM; echo listens; sleep 1000000 & wait");
        let mounts = "volumeMounts: [{name: out, mountPath: /out}]";
        format!("name: {name}, image: busybox, command: [sh, -c, {shell_script:?}], {mounts}")
    };
    let hook = "lifecycle: {preStop: {exec: {command: [sh, -c, \"sleep 0.2; echo hook >> /out/order\"]}}}";
    stead.apply(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: db}}, spec: {{terminationGracePeriodSeconds: 30, \
         initContainers: [{{restartPolicy: Always, {}}}], containers: [{{{hook}, {}}}], \
         volumes: [{{name: out, hostPath: {{path: {}}}}}]}}}}",
        script("proxy"),
        script("main"),
        dir.path().display()
    ));
    stead.wait("condition=Ready", "pod/db");
    stead.expect_first_log_line("db -c proxy", "listens");
    stead.expect_first_log_line("db -c main", "listens");
    stead.down();
    let order = std::fs::read_to_string(dir.path().join("order")).expect("an order");
    assert_eq!(order, "hook\nmain\nproxy\n");
}

#[test]
#[ignore = "needs root"]
fn restart_policy_never_holds_across_down_and_up() {
    let dir = shared_dir();
    let mut stead = Stead::start("recovery-once", &["busybox"]);
    let script = "echo $HOSTNAME >> /out/runs; echo written; exec sleep 1000000";
    let has_written = |stead: &Stead, name: &str| {
        stead.wait("condition=Ready", &format!("pod/{name}"));
        stead.expect_first_log_line(name, "written");
    };
    for (name, policy) in [("once", "Never"), ("again", "OnFailure")] {
        stead.apply(&pod(name, script, dir.path(), policy));
        has_written(&stead, name);
    }
    stead.down();
    stead.up();
    stead.wait("jsonpath={.status.phase}=Failed", "pod/once");
    // It ignores its stop signal.
    assert_eq!(container_status(&stead, "once", "state.terminated.signal"), "9");
    stead.wait("jsonpath={.status.containerStatuses[0].restartCount}=1", "pod/again");
    has_written(&stead, "again");
    let runs = std::fs::read_to_string(dir.path().join("runs")).expect("runs");
    assert_eq!(runs, "once\nagain\nagain\n");
}

#[test]
#[ignore = "needs root"]
fn deleted_node_reregisters_and_its_pods_keep_running() {
    let dir = shared_dir();
    let stead = Stead::start("recovery-node", &["busybox"]);
    stead.apply(&pod("counter", COUNTER_SCRIPT, dir.path(), "Always"));
    stead.wait("condition=Ready", "pod/counter");
    let (id, node) =
        (container_status(&stead, "counter", "containerID"), stead.field("nodes", ".items[0].metadata.uid"));
    let uid = stead.field("pod/counter", ".metadata.uid");
    stead.run("delete node recovery-node");
    stead.wait("create", "node/recovery-node");
    stead.wait("condition=Ready", "node/recovery-node");
    assert_ne!(stead.field("nodes", ".items[0].metadata.uid"), node, "it is another");
    stead.apply(&pod("next", COUNTER_SCRIPT, dir.path(), "Always"));
    stead.wait("condition=Ready", "pod/next");
    stead.wait("condition=Ready", "pod/counter");
    assert_eq!(container_status(&stead, "counter", "containerID"), id);
    assert_eq!(container_status(&stead, "counter", "restartCount"), "0");
    assert_eq!(stead.field("pod/counter", ".metadata.uid"), uid);
}
