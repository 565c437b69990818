//! Tests three servers and one worker: after the loss of any server, the API responds and StatefulSets are reconciled.

mod drain;
mod etcd_versions;
mod outages;
mod parallel_joins;

use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use crate::browser::run_browser_scenario;
use crate::harness::{Host, Hosts, Stead, Suspended, command, etcd_of, poll, poll_for, stead_binary, within};
use crate::store_migration::with_concurrent_writes;

/// A StatefulSet pinned to node `d`.
const SET: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: d}
      terminationGracePeriodSeconds: 1
      containers:
      - {name: db, image: busybox, command: [sh, -c, "exec sleep 1000000"]}
"#;
/// The time allowed for failover on a busy host (goal: 3 s).
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(15);

/// Retries a write through `server` until it succeeds. Returns the elapsed time.
fn write(server: &Stead, name: &str) -> Duration {
    let started = Instant::now();
    within(FAILOVER_TIMEOUT, "one takes over", || {
        server.try_run(&format!("create configmap {name}")).status.success()
    });
    started.elapsed()
}

/// Waits until the cluster tolerates the loss of one server: the new members have caught up and are voters.
fn wait_until_fault_tolerant(server: &Stead) {
    let healthy_message = "it is a standby server for a (3 of 3 are healthy, and one can be lost)";
    let stdout = poll_for(FAILOVER_TIMEOUT * 4, || {
        let stdout = server.run("why node/b");
        if stdout.contains(healthy_message) { Ok(()) } else { Err(stdout) }
    });
    stdout.expect("three servers have three votes");
}

/// Starts servers on the first three hosts, and waits until one can be lost.
pub(crate) fn start_three(hosts: &Hosts, images: &[&str], flags: &[&str]) -> [Stead; 3] {
    let a = hosts.up(0, images, &[&["--links=vxlan", "--store=etcd"], flags].concat());
    let line = format!("{} --control-plane", a.run("node token").trim_end());
    let [b, c] = [1, 2].map(|host| hosts.join(host, &line, images, flags));
    healthy_leader(&a);
    [a, b, c]
}

/// Waits until all three servers are healthy, and returns the leader's host.
pub(crate) fn healthy_leader(server: &Stead) -> usize {
    poll(|| {
        let output = server.try_run("store show");
        let stdout = String::from_utf8_lossy(&output.stdout);
        let leads = |name| {
            stdout.contains(&format!("{name} (leader)"))
                && stdout.contains(": 3 of 3 are healthy, and one can")
        };
        ["a", "b", "c"].into_iter().position(leads).ok_or_else(|| format!("{output:?}"))
    })
}

/// Suspends the etcd of `b` temporarily. The server stays Ready and serves requests, but does not count as healthy.
fn hang_etcd(hosts: &Hosts, b: &Stead, c: &Stead) {
    let etcd = Suspended::new(etcd_of(&b.dir().join("etcd")));
    let behind = ": 2 of 3 are healthy, and none can be lost; the etcd of b is behind\n";
    let reports_lag = || c.try_run("store show").stdout.ends_with(behind.as_bytes());
    within(FAILOVER_TIMEOUT * 4, "the others tell of its etcd", reports_lag);
    write(b, "hung");
    run_browser_scenario("servers.mjs", hosts, c, "");
    drop(etcd);
    wait_until_fault_tolerant(b);
}

/// Rotates the Secret encryption key while one server is stopped. The new key is not used until that server has it too.
fn rotate_encryption_key(servers: [&Stead; 2], stopped: &mut Stead) {
    let keys = |server: &Stead| std::fs::read_to_string(server.dir().join("encryption-keys")).expect("keys");
    servers[0].run("create secret generic login --from-literal=password=swordfish");
    let before = keys(servers[0]);
    stopped.stop();
    std::thread::scope(|scope| {
        // The command fails after waiting too long, so retry it.
        let rotation = scope.spawn(move || {
            poll(|| {
                let output = servers[1].try_run("secrets rotate-key");
                let [stdout, stderr] =
                    [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
                if output.status.success() { Ok(stdout) } else { Err(stderr) }
            })
        });
        within(FAILOVER_TIMEOUT, "those that run get it", || {
            assert!(!rotation.is_finished(), "it waits for the one that is stopped");
            servers.iter().all(|server| keys(server).lines().count() >= 2)
        });
        assert_eq!(keys(stopped), before);
        stopped.up();
        let stdout = rotation.join().expect("it is changed");
        assert!(
            stdout.starts_with("all Secrets are encrypted with a new key, which all servers have"),
            "{stdout}"
        );
    });
    let is_rotated = |server: &Stead| keys(server).lines().count() == 1 && keys(server) != before;
    within(FAILOVER_TIMEOUT, "all forget the old one", || {
        servers.into_iter().all(is_rotated) && is_rotated(stopped)
    });
    assert_eq!(stopped.field("secret login", ".data.password"), "c3dvcmRmaXNo");
}

/// An external etcd on a host, killed on drop.
struct ExternalEtcd(Child);

impl ExternalEtcd {
    fn start(host: &Host, dir: &Path) -> Self {
        let client = format!("http://{}:2379", host.address());
        let mut etcd = host.command("etcd");
        etcd.arg("--data-dir").arg(dir).arg("--log-level=error");
        etcd.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        Self(etcd.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("etcd runs"))
    }
}

impl Drop for ExternalEtcd {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Migrates the store from the managed etcd to an external one on `host` and back, while a client writes.
fn migrate_store([a, b, c]: [&Stead; 3], host: &Host) {
    let dir = tempfile::tempdir_in("/dev/shm").expect("a folder");
    let _etcd = ExternalEtcd::start(host, dir.path());
    let uid = b.field("pod/db-0", ".metadata.uid");
    let error = c.expect_failure("store move embedded");
    assert!(error.contains("the embedded store supports only one: remove the others first"), "{error}");
    with_concurrent_writes(b, || {
        let endpoint = format!("http://{}:2379", host.address());
        let stdout = c.run(&format!("store move {endpoint}"));
        assert_eq!(stdout, format!("the state is now in etcd at {endpoint}\n"));
        let stdout = b.run("store show");
        assert!(
            stdout.starts_with(&format!("the state is in etcd at {endpoint}\nservers a (leader), b, c")),
            "{stdout}"
        );
        assert!(b.run("store move etcd").starts_with("the state is now in an etcd managed by stead"));
    });
    assert!(a.dir().join("etcd").exists() && a.run("store show").contains("an etcd managed by stead"));
    assert_eq!(b.field("pod/db-0", ".metadata.uid"), uid);
}

#[test]
#[ignore = "needs root, Chromium"]
fn any_of_three_servers_can_be_lost() {
    // The last host runs the browser.
    let hosts = Hosts::new(5);
    let mut a = hosts.up(0, &[], &["--links=vxlan"]);
    let line = a.run("node token");
    let line = format!("{} --control-plane", line.trim_end());
    let args: Vec<&str> = line.split_whitespace().skip(1).collect();
    assert_join_checks_etcd(&hosts, &a, &args);
    let b = hosts.join(1, &line, &[], &[]);
    let mut c = hosts.join(2, &line, &[], &[]);
    let _d = hosts.join(3, &a.run("node token --worker"), &["busybox"], &[]);
    b.apply(SET);
    b.wait("create", "pod/db-0");
    b.wait("condition=Ready", "pod/db-0");
    let container = b.field("pod/db-0", ".status.containerStatuses[0].containerID");

    rotate_encryption_key([&a, &b], &mut c);
    migrate_store([&a, &b, &c], &hosts[3]);
    wait_until_fault_tolerant(&b);
    let stdout = c.run("store show");
    assert!(
        stdout.ends_with("\nservers a (leader), b, c: 3 of 3 are healthy, and one can be lost\n"),
        "{stdout}"
    );
    let nodes = c.run("get nodes");
    let role = |node: &str| {
        let line = nodes.lines().find(|line| line.starts_with(node)).expect("a line");
        line.split_whitespace().nth(2).expect("roles").to_owned()
    };
    assert_eq!(["a", "b", "d"].map(role), ["control-plane,leader", "control-plane", "<none>"]);
    hang_etcd(&hosts, &b, &c);
    // The leader's host fails.
    hosts[0].set_link_up(false);
    a.kill();
    println!("taken over after {:?}", write(&b, "lost"));
    write(&c, "lost-too");
    assert_eq!(b.field("pod/db-0", ".status.containerStatuses[0].containerID"), container);
    // The worker fails over to the remaining servers.
    b.replace_pod("db-0");

    hosts[0].set_link_up(true);
    a.up();
    assert_eq!(a.run("get configmap lost lost-too -o name"), "configmap/lost\nconfigmap/lost-too\n");
    a.run("node remove c");
    c.wait_for_exit();
    write(&a, "removed");
}

/// Checks that a join leaves the state in its file while either machine could not run etcd.
fn assert_join_checks_etcd(hosts: &Hosts, server: &Stead, args: &[&str]) {
    let refusal = |path: Option<&str>| {
        let mut join = hosts[1].command("env");
        join.args(path.map(|path| format!("PATH={path}"))).arg(stead_binary());
        let output =
            command::run(join.arg("--data-dir").arg(server.dir().with_file_name("early")).args(args));
        assert!(!output.status.success() && !server.dir().join("etcd").exists(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let error = refusal(Some("/nowhere"));
    assert!(
        error.contains("this machine has no working etcd") && error.contains("apt-get install"),
        "{error}"
    );
    for (host, place) in [(0, "on server a:"), (1, "on this machine,")] {
        let host = hosts.share(host);
        let occupy = std::thread::spawn(move || {
            host.enter_network();
            std::net::TcpListener::bind(host.endpoint(2380)).expect("a free port")
        });
        let _listener = occupy.join().expect("a socket");
        let error = refusal(None);
        assert!(error.contains(place) && error.contains("needs port 2380"), "{error}");
    }
}
