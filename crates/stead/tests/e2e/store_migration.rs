//! Tests that migrating between store backends loses nothing and disrupts neither pods nor clients.

#[path = "../../../api/store/tests/common/etcd.rs"]
mod server;

use std::panic::AssertUnwindSafe;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};

use crate::encryption::{ENCODED, has_password};
use crate::harness::{IDLE_SCRIPT, Stead, TIMEOUT_SECS, etcd_of, stead_binary};

/// Returns whether any file under `dir` contains the Secret's value unencrypted.
fn contains_plaintext_secret(dir: &std::path::Path) -> bool {
    let entries = std::fs::read_dir(dir).expect("a folder").map(|entry| entry.expect("an entry").path());
    entries.into_iter().any(|path| {
        if path.is_dir() {
            return contains_plaintext_secret(&path);
        }
        has_password(&std::fs::read(&path).unwrap_or_default())
    })
}

fn names(stead: &Stead) -> Vec<String> {
    stead.run("get configmaps -l app=load -o name").lines().map(str::to_owned).collect()
}

/// Writes through `stead` while `work` runs, and asserts that every write succeeds and that revisions only increase.
pub(crate) fn with_concurrent_writes(stead: &Stead, work: impl FnOnce()) {
    let is_done = AtomicBool::new(false);
    let written = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut revisions: Vec<u64> = Vec::new();
            while !is_done.load(Ordering::Relaxed) {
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
        let result = std::panic::catch_unwind(AssertUnwindSafe(work));
        is_done.store(true, Ordering::Relaxed);
        let written = writer.join().expect("every write succeeds");
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        written
    });
    assert!(written.windows(2).all(|pair| pair[0] < pair[1]), "revisions never decrease: {written:?}");
    assert_eq!(names(stead).len(), written.len());
}

#[test]
#[ignore = "needs root"]
fn store_migrates_to_etcd_and_back_without_disruption() {
    let cluster = server::Cluster::start(3, &[]);
    let stead = Stead::start("state-moves", &["busybox"]);
    stead.apply(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: rests}}, spec: {{containers: [{{name: main, image: busybox, \
         command: [sh, -c, \"{IDLE_SCRIPT}\"]}}]}}}}\n"
    ));
    stead.wait("condition=Ready", "pod/rests");
    stead.run("create secret generic login --from-literal=password=hunter2-hunter2");
    let pod = |path: &str| stead.field("pod rests", path);
    let before = [".metadata.uid", ".status.containerStatuses[0].containerID"].map(pod);

    with_concurrent_writes(&stead, || {
        let endpoints: Vec<String> = cluster.endpoints().iter().map(ToString::to_string).collect();
        let data = stead.dir().join("etcd");
        let output = stead.run("store move etcd");
        assert!(output.starts_with("the state is now in an etcd managed by stead"), "{output}");
        assert!(data.exists() && !stead.dir().join("state.redb").exists());
        assert!(!contains_plaintext_secret(&data), "Secrets are encrypted there, too");
        // etcd is restarted without any client noticing.
        kill(etcd_of(&data), Signal::SIGKILL).expect("a signal");
        let output = stead.run(&format!("store move {}", endpoints.join(",")));
        assert_eq!(output, format!("the state is now in etcd at {}\n", endpoints.join(",")));
        assert!(!data.exists());
        // Switching to other endpoints of the same etcd neither copies nor deletes data.
        stead.run(&format!("store move {}", endpoints[1]));
        let error = stead.expect_failure("store move https://127.0.0.1:1 --store-cafile /nowhere.crt");
        assert!(error.contains("/nowhere.crt holds no certificate"), "{error}");
        stead.run("store move embedded");
    });
    assert_eq!([".metadata.uid", ".status.containerStatuses[0].containerID"].map(pod), before);
    assert_eq!(stead.field("secret login", ".data.password").as_bytes(), ENCODED);
    assert!(stead.run("store show").ends_with("state.redb\n"));
}

#[test]
#[ignore = "needs root"]
fn interrupted_migration_loses_nothing() {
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
        let mut move_command = Command::new(stead_binary());
        move_command.arg("--data-dir").arg(stead.dir()).args(["store", "move", to]);
        let mut move_command =
            move_command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("stead runs");
        // A migration first records that it has begun.
        let deadline = Instant::now() + Duration::from_secs(TIMEOUT_SECS);
        while std::fs::read_to_string(&record).expect("where it is") == before {
            assert!(Instant::now() < deadline, "it does not begin");
            std::thread::yield_now();
        }
        stead.kill();
        move_command.wait().expect("it ends, too");
        stead.up();
        assert_eq!(names(&stead), all);
        let is_in_etcd = stead.run("store show").contains("an etcd managed by stead");
        to = if is_in_etcd { "embedded" } else { "etcd" };
    }
    stead.run(&format!("store move {to}"));
    assert_eq!(names(&stead), all);
}
