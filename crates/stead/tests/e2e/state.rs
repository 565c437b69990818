//! Where the state is: moved while pods and clients go on, and never lost.

#[path = "../../../store/tests/common/etcd.rs"]
mod server;

use std::panic::AssertUnwindSafe;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};

use crate::encryption::{ENCODED, has_password};
use crate::harness::{PATIENCE, REST, Stead, etcd_of};

/// Whether a file below a folder has a Secret's text.
fn tells(folder: &std::path::Path) -> bool {
    let below = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    below.into_iter().any(|path| {
        if path.is_dir() {
            return tells(&path);
        }
        has_password(&std::fs::read(&path).unwrap_or_default())
    })
}

fn names(stead: &Stead) -> Vec<String> {
    stead.run("get configmaps -l app=load -o name").lines().map(str::to_owned).collect()
}

/// Writes through this server while `work` is done: every write succeeds, and no revision goes back.
pub(crate) fn written_during(stead: &Stead, work: impl FnOnce()) {
    let is_over = AtomicBool::new(false);
    let made = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut revisions: Vec<u64> = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                let name = format!("n{:04}", revisions.len());
                let object = format!(
                    "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}, labels: {{app: load}}}}}}"
                );
                stead.apply(&object);
                let revision = stead.field(&format!("configmap {name}"), ".metadata.resourceVersion");
                revisions.push(revision.parse().expect("a number"));
            }
            revisions
        });
        let worked = std::panic::catch_unwind(AssertUnwindSafe(work));
        is_over.store(true, Ordering::Relaxed);
        let made = writer.join().expect("every write succeeds");
        worked.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        made
    });
    assert!(made.windows(2).all(|pair| pair[0] < pair[1]), "no revision goes back: {made:?}");
    assert_eq!(names(stead).len(), made.len());
}

#[test]
fn state_moves_to_etcd_and_back_while_pods_and_clients_go_on() {
    let cluster = server::Cluster::of(3, &[]);
    let stead = Stead::start("state-moves", &["busybox"]);
    stead.apply(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: rests}}, spec: {{containers: [{{name: main, image: busybox, \
         command: [sh, -c, \"{REST}\"]}}]}}}}\n"
    ));
    stead.wait("condition=Ready", "pod/rests");
    stead.run("create secret generic login --from-literal=password=hunter2-hunter2");
    let pod = |path: &str| stead.field("pod rests", path);
    let before = [".metadata.uid", ".status.containerStatuses[0].containerID"].map(pod);

    written_during(&stead, || {
        let places: Vec<String> = cluster.endpoints().iter().map(ToString::to_string).collect();
        let data = stead.dir().join("etcd");
        let said = stead.run("store move etcd");
        assert!(said.starts_with("the state is now in an etcd that stead looks after"), "{said}");
        assert!(data.exists() && !stead.dir().join("state.redb").exists());
        assert!(!tells(&data), "Secrets are encrypted there, too");
        // It is started again, and nobody notices.
        kill(etcd_of(&data), Signal::SIGKILL).expect("a signal");
        let said = stead.run(&format!("store move {}", places.join(",")));
        assert_eq!(said, format!("the state is now in etcd at {}\n", places.join(",")));
        assert!(!data.exists());
        // Other addresses of the same etcd: nothing is moved, and nothing removed.
        stead.run(&format!("store move {}", places[1]));
        let refusal = stead.fails("store move https://127.0.0.1:1 --store-cafile /nowhere.crt");
        assert!(refusal.contains("/nowhere.crt holds no certificate"), "{refusal}");
        stead.run("store move embedded");
    });
    assert_eq!([".metadata.uid", ".status.containerStatuses[0].containerID"].map(pod), before);
    assert_eq!(stead.field("secret login", ".data.password").as_bytes(), ENCODED);
    assert!(stead.run("store show").ends_with("state.redb\n"));
}

#[test]
fn a_move_that_is_cut_short_loses_nothing() {
    let mut stead = Stead::start_with("state-cut", &[], &["--no-node", "--store=etcd"]);
    let objects: String = (0..300)
        .map(|n| format!("---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: n{n:04}, labels: {{app: load}}}}}}\n"))
        .collect();
    stead.apply(&objects);
    let all = names(&stead);
    assert_eq!(all.len(), 300);
    let record = stead.dir().join("store.json");
    let mut to = "embedded";
    for _ in 0..4 {
        let before = std::fs::read_to_string(&record).expect("where it is");
        let mut asking = Command::new(env!("CARGO_BIN_EXE_stead"));
        asking.arg("--data-dir").arg(stead.dir()).args(["store", "move", to]);
        let mut asking = asking.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("stead runs");
        // It says first that it has begun.
        let late = Instant::now() + Duration::from_secs(PATIENCE);
        while std::fs::read_to_string(&record).expect("where it is") == before {
            assert!(Instant::now() < late, "it does not begin");
            std::thread::yield_now();
        }
        stead.kill();
        asking.wait().expect("it ends, too");
        stead.up();
        assert_eq!(names(&stead), all);
        let is_there = stead.run("store show").contains("an etcd that stead looks after");
        to = if is_there { "embedded" } else { "etcd" };
    }
    stead.run(&format!("store move {to}"));
    assert_eq!(names(&stead), all);
}
