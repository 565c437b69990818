//! Three servers and a machine that only runs pods: whichever server is lost, the API answers and sets are looked
//! after.

mod drain;

use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::harness::{Host, Hosts, Stead, command, etcd_of, poll_for, within};
use crate::page::play;
use crate::state::written_during;

/// A set on machine `d`.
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
/// How long it may take until another server has taken over, on a machine with much to do (goal: 3 s).
const TAKEN_OVER: Duration = Duration::from_secs(15);

/// Writes something through this server, as soon as that is possible. How long it took.
fn write(server: &Stead, name: &str) -> Duration {
    let begun = Instant::now();
    within(TAKEN_OVER, "one takes over", || {
        server.try_run(&format!("create configmap {name}")).status.success()
    });
    begun.elapsed()
}

/// Waits until one of three servers can be lost: those who have just come have copied the state, and have a vote.
fn until_one_can_be_lost(server: &Stead) {
    let well = "as a server it stands by for a (3 of 3 are well, and one can be lost)";
    let said = poll_for(TAKEN_OVER * 4, || {
        let said = server.run("why node/b");
        if said.contains(well) { Ok(()) } else { Err(said) }
    });
    said.expect("three servers have three votes");
}

/// Lets the etcd of `b` hang for a while: the server stays Ready and answers, and is not counted on.
fn hang_etcd(hosts: &Hosts, b: &Stead, c: &Stead) {
    /// Dropped, it goes on.
    struct Hung(Pid);
    impl Drop for Hung {
        fn drop(&mut self) {
            let _ = kill(self.0, Signal::SIGCONT);
        }
    }
    let etcd = Hung(etcd_of(&b.dir().join("etcd")));
    kill(etcd.0, Signal::SIGSTOP).expect("a signal");
    let behind = ": 2 of 3 are well, and none can be lost; the etcd of b is behind\n";
    let tells = || c.try_run("store show").stdout.ends_with(behind.as_bytes());
    within(TAKEN_OVER * 4, "the others tell of its etcd", tells);
    write(b, "hung");
    play("servers.mjs", hosts, c, "");
    drop(etcd);
    until_one_can_be_lost(b);
}

/// Changes the key of Secrets while one server is stopped: nothing is encrypted with it before that one has it, too.
fn change_key(servers: [&Stead; 2], stopped: &mut Stead) {
    let keys = |server: &Stead| std::fs::read_to_string(server.dir().join("encryption-keys")).expect("keys");
    servers[0].run("create secret generic login --from-literal=password=swordfish");
    let before = keys(servers[0]);
    stopped.stop();
    std::thread::scope(|scope| {
        let begun = Instant::now();
        // Whoever has waited for long is told, and asks again.
        let changing = scope.spawn(move || {
            loop {
                let output = servers[1].try_run("secrets rotate-key");
                if output.status.success() {
                    return String::from_utf8(output.stdout).expect("text");
                }
                assert!(begun.elapsed() < TAKEN_OVER * 4, "{}", String::from_utf8_lossy(&output.stderr));
            }
        });
        within(TAKEN_OVER, "those that run get it", || {
            assert!(!changing.is_finished(), "it waits for the one that is stopped");
            servers.iter().all(|server| keys(server).lines().count() >= 2)
        });
        assert_eq!(keys(stopped), before);
        stopped.up();
        let said = changing.join().expect("it is changed");
        assert!(
            said.starts_with("all Secrets are encrypted with a new key, which all servers have"),
            "{said}"
        );
    });
    let is_changed = |server: &Stead| keys(server).lines().count() == 1 && keys(server) != before;
    within(TAKEN_OVER, "all forget the old one", || {
        servers.into_iter().all(is_changed) && is_changed(stopped)
    });
    assert_eq!(stopped.field("secret login", ".data.password"), "c3dvcmRmaXNo");
}

/// An etcd of somebody's on a host. Dropped, it ends.
struct Etcd(Child);

impl Etcd {
    fn start(host: &Host, folder: &Path) -> Self {
        let client = format!("http://{}:2379", host.address());
        let mut etcd = host.command("etcd");
        etcd.arg("--data-dir").arg(folder).arg("--log-level=error");
        etcd.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        Self(etcd.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("etcd runs"))
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Moves the state of all from their own etcd to one on `host` and back, while a client writes.
fn move_state([a, b, c]: [&Stead; 3], host: &Host) {
    let folder = tempfile::tempdir_in("/dev/shm").expect("a folder");
    let _etcd = Etcd::start(host, folder.path());
    let uid = b.field("pod/db-0", ".metadata.uid");
    let refusal = c.fails("store move embedded");
    assert!(refusal.contains("a file is for one machine: remove the others first"), "{refusal}");
    written_during(b, || {
        let place = format!("http://{}:2379", host.address());
        let said = c.run(&format!("store move {place}"));
        assert_eq!(said, format!("the state is now in etcd at {place}\n"));
        let said = b.run("store show");
        assert!(
            said.starts_with(&format!("the state is in etcd at {place}\na leads the servers a, b, c")),
            "{said}"
        );
        assert!(b.run("store move etcd").starts_with("the state is now in an etcd that stead looks after"));
    });
    assert!(a.dir().join("etcd").exists() && a.run("store show").contains("an etcd that stead looks after"));
    assert_eq!(b.field("pod/db-0", ".metadata.uid"), uid);
}

#[test]
fn any_of_three_servers_can_be_lost() {
    // The last is a browser's.
    let hosts = Hosts::new(5);
    let mut a = hosts.up(0, &[], &["--links=vxlan"]);
    let line = a.run("node token");
    let line = format!("{} --control-plane", line.trim_end());
    let words: Vec<&str> = line.split_whitespace().skip(1).collect();
    let mut early = hosts[1].command(env!("CARGO_BIN_EXE_stead"));
    let early = command::run(early.arg("--data-dir").arg(a.dir().with_file_name("early")).args(&words));
    let refused = String::from_utf8_lossy(&early.stderr).into_owned();
    assert!(
        refused.contains("the state is in a file of the server") && refused.contains("store move"),
        "{refused}"
    );

    a.run("store move etcd");
    let b = hosts.join(1, &line, &[], &[]);
    let mut c = hosts.join(2, &line, &[], &[]);
    let _d = hosts.join(3, &a.run("node token --worker"), &["busybox"], &[]);
    b.apply(SET);
    b.wait("create", "pod/db-0");
    b.wait("condition=Ready", "pod/db-0");
    let container = b.field("pod/db-0", ".status.containerStatuses[0].containerID");

    change_key([&a, &b], &mut c);
    move_state([&a, &b, &c], &hosts[3]);
    until_one_can_be_lost(&b);
    let said = c.run("store show");
    assert!(
        said.ends_with("\na leads the servers a, b, c: 3 of 3 are well, and one can be lost\n"),
        "{said}"
    );
    let nodes = c.run("get nodes");
    let role = |node: &str| {
        let line = nodes.lines().find(|line| line.starts_with(node)).expect("a line");
        line.split_whitespace().nth(2).expect("roles").to_owned()
    };
    assert_eq!(["a", "b", "d"].map(role), ["control-plane,leader", "control-plane", "<none>"]);
    hang_etcd(&hosts, &b, &c);
    // The leader's machine is lost.
    hosts[0].set_cable(false);
    a.kill();
    println!("taken over after {:?}", write(&b, "lost"));
    write(&c, "lost-too");
    assert_eq!(b.field("pod/db-0", ".status.containerStatuses[0].containerID"), container);
    // The machine that runs pods finds the others.
    b.replace_pod("db-0");

    hosts[0].set_cable(true);
    a.up();
    assert_eq!(a.run("get configmap lost lost-too -o name"), "configmap/lost\nconfigmap/lost-too\n");
    a.run("node remove c");
    c.ends();
    write(&a, "removed");
}
