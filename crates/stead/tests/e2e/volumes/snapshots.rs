//! Tests volume snapshots and restoring from them.

use super::{consumer_pod_yaml, pvc_yaml, volume_path, wait_for_bound_volume};
use crate::harness::{Client, Stead, until};

/// A typical PostgreSQL manifest.
const MANIFEST: &str = include_str!("../../../../../examples/postgres/postgres.yaml");
/// Checks the sums that every pgbench transaction keeps equal.
const BALANCE_CHECK_QUERY: &str = "select count(*), (select sum(delta) from pgbench_history) = (select sum(abalance) from \
                    pgbench_accounts), (select sum(bbalance) from pgbench_branches) = (select sum(tbalance) from \
                    pgbench_tellers) from pgbench_history";

/// Runs `query` inside `pod` once its server accepts connections.
fn sql(stead: &Stead, pod: &str, query: &str) -> String {
    let script = format!(
        "until pg_isready -q -h 127.0.0.1; do sleep 0.1; done; \
         PGPASSWORD=swordfish psql -qtA -h 127.0.0.1 -U postgres -c \"{query}\""
    );
    stead.shell(pod, &script).trim().to_owned()
}

#[test]
#[ignore = "needs root"]
fn snapshot_of_busy_postgresql_contains_all_prior_commits() {
    let stead = Stead::start("snapshots-postgres", &["postgres"]);
    stead.apply_example("postgres/credentials.yaml");
    stead.apply_example("postgres/fast-ssd.yaml");
    let single_replica = MANIFEST.replace("replicas: 3", "replicas: 1");
    stead.apply(&single_replica);
    stead.wait("condition=Available", "sts/postgres");
    sql(&stead, "postgres-0", "select 1");
    let bench = "PGPASSWORD=swordfish /usr/lib/postgresql/current/bin/pgbench -h 127.0.0.1 -U postgres";
    stead.shell("postgres-0", &format!("{bench} -i -q postgres 2>&1"));
    stead.shell("postgres-0", &format!("{bench} -n -c 4 -R 200 -T 600 postgres >/dev/null 2>&1 &"));
    let count = |pod: &str| -> u64 {
        sql(&stead, pod, "select count(*) from pgbench_history").parse().expect("a number")
    };
    until("there are transactions", || count("postgres-0") >= 100);
    let acknowledged = count("postgres-0");
    stead.run("volume snapshot data-postgres-0 --name first");
    // The server keeps running, and no liveness probe has restarted it.
    let after = count("postgres-0");
    until("there are more", || count("postgres-0") != after);
    // A StatefulSet with another name starts from the restored PVC.
    stead.run("volume restore first data-copy-0");
    let copy =
        single_replica.replace("name: postgres\n", "name: copy\n").replace("app: postgres", "app: copy");
    stead.apply(&copy);
    stead.wait("condition=Available", "sts/copy");
    let output = sql(&stead, "copy-0", BALANCE_CHECK_QUERY);
    let (restored, are_equal) = output.split_once('|').expect("three columns");
    assert_eq!(are_equal, "t|t", "{output}");
    assert!(restored.parse::<u64>().expect("a number") >= acknowledged, "{output} of {acknowledged}");
    assert_eq!(stead.field("pod postgres-0", ".status.containerStatuses[0].restartCount"), "0");
}

fn snapshot(name: &str, claim: &str) -> String {
    format!(
        "apiVersion: snapshot.storage.k8s.io/v1\nkind: VolumeSnapshot\nmetadata: {{name: {name}}}\n\
         spec: {{source: {{persistentVolumeClaimName: {claim}}}}}\n"
    )
}

/// Returns the manifest of a PVC that binds immediately and is populated from `source`.
fn pvc_with_data_source(name: &str, source: &str) -> String {
    pvc_yaml(name, "at-once").replace("accessModes", &format!("dataSource: {source}, accessModes"))
}

#[test]
#[ignore = "needs root"]
fn snapshot_can_be_restored_deleted_and_undeleted() {
    let mut stead = Stead::start("snapshots-objects", &["busybox"]);
    let class = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: at-once}, \
                 provisioner: stead.dev/local}\n---\n";
    let hooks = "metadata: {annotations: {stead.dev/before-snapshot: '[\"sh\", \"-c\", \"echo said > /data/before\"]', \
                    stead.dev/after-snapshot: '[\"sh\", \"-c\", \"echo over; exit 3\"]'}, ";
    stead.apply(
        &(class.to_owned()
            + &pvc_yaml("data", "at-once")
            + "---\n"
            + &consumer_pod_yaml("one", "data").replace("metadata: {", hooks)),
    );
    stead.wait("condition=Ready", "pod/one");
    stead.shell("one", "echo precious > /data/row");
    for client in Client::all() {
        stead = stead.with_client(client);
        let name = format!("{client:?}").to_lowercase();
        stead.apply(&snapshot(&name, "data"));
        stead.run(&format!(
            "wait --for=jsonpath={{.status.readyToUse}}=true volumesnapshot/{name} --timeout=60s"
        ));
        let event = stead.event(&format!("vs/{name}"), "AfterSnapshotFailed");
        assert!(event.contains("in container main of pod/one failed with exit code 3: over"), "{event}");
        assert_eq!(stead.field(&format!("vs {name}"), ".status.restoreSize"), "1Mi");
        stead.shell("one", "rm /data/before");
    }
    stead = stead.with_client(Client::Stead);
    stead.shell("one", "echo lost > /data/row");
    let snapshot_source = "{apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: stead}";
    stead.apply(
        &(pvc_with_data_source("restored", snapshot_source)
            + "---\n"
            + &consumer_pod_yaml("two", "restored")),
    );
    stead.run("volume clone data cloned");
    stead.apply(&consumer_pod_yaml("three", "cloned"));
    for (pod, rows) in [("two", "said\nprecious\n"), ("three", "said\nlost\n")] {
        stead.wait("condition=Ready", &format!("pod/{pod}"));
        assert_eq!(stead.shell(pod, "cat /data/before /data/row"), rows);
    }

    // Deleting a snapshot moves its data to the trash, from where it can be undeleted.
    let handle = stead.field("vsc", ".items[0].status.snapshotHandle");
    let dir = stead.dir().join("volumes").join(&handle);
    assert!(!super::read_in_snapshot(&stead, &dir, "row").is_empty());
    let assert_listed = |state: &str| {
        let listing = stead.run("volume ls");
        let line = listing.lines().find(|line| line.starts_with(&handle)).unwrap_or_default();
        assert!(line.contains("default/data") && line.contains(state), "{state} in\n{listing}");
    };
    assert_listed("Snapshot (default/");
    stead.run("delete vs --all");
    assert!(!dir.exists());
    assert_listed("InTrash");
    stead.run(&format!("volume undelete {handle}"));
    stead.wait("jsonpath={.status.readyToUse}=true", &format!("vs/{handle}"));
    assert_listed("Snapshot (default/");
    // A PVC that can never be provisioned gets an event instead of waiting silently.
    let tiny = pvc_with_data_source("tiny", &snapshot_source.replace("stead}", &format!("{handle}}}")))
        .replace("1Mi", "1Ki");
    stead.apply(&tiny);
    let output = stead.event("pvc/tiny", "ProvisioningFailed");
    assert!(output.contains("1Ki is less than the 1Mi of"), "{output}");
    assert!(volume_path(&stead, &wait_for_bound_volume(&stead, "restored")).ends_with("/data"));
}

#[test]
#[ignore = "needs root"]
fn failed_pre_hook_prevents_snapshot() {
    let stead = Stead::start("snapshots-refused", &["busybox"]);
    let hook_annotations = |command: &str| {
        format!(
            "metadata: {{annotations: {{stead.dev/before-snapshot: '[\"sh\", \"-c\", \"{command}\"]', \
             stead.dev/snapshot-timeout-seconds: '1'}}, "
        )
    };
    for (pod, command, expected) in [
        ("fails", "echo locked; exit 4", "in container main of pod/fails failed with exit code 4: locked"),
        ("hangs", "sleep 1000", "in container main of pod/hangs timed out after 1 s"),
    ] {
        let pods = consumer_pod_yaml(pod, pod).replace("metadata: {", &hook_annotations(command));
        stead.apply(&(pvc_yaml(pod, "") + "---\n" + &pods));
        stead.wait("condition=Ready", &format!("pod/{pod}"));
        stead.apply(&snapshot(pod, pod));
        let event = stead.event(&format!("vs/{pod}"), "SnapshotCreationFailed");
        assert!(event.contains(expected), "{event}");
        assert_ne!(stead.field(&format!("vs {pod}"), ".status.readyToUse"), "true");
        assert_eq!(stead.shell(pod, "echo goes on"), "goes on\n", "nobody is held still for it");
        let content = stead.field(&format!("vs {pod}"), ".status.boundVolumeSnapshotContentName");
        let content_event =
            stead.event(&format!("volumesnapshotcontent/{content}"), "SnapshotCreationFailed");
        assert!(
            !content_event.contains(expected),
            "the event in `default` must not show commands or output: {content_event}"
        );
    }
}

#[test]
#[ignore = "needs root"]
fn post_hook_runs_even_if_stead_is_killed_during_snapshot() {
    let mut stead = Stead::start("snapshots-killed", &["busybox"]);
    // On its first run the hook blocks until after stead is killed.
    let before = "echo before >> /data/log; [ -e /data/again ] || { touch /data/again; exec sleep 1000; }";
    let hooks = format!(
        "metadata: {{annotations: {{stead.dev/before-snapshot: '[\"sh\", \"-c\", \"{before}\"]', \
         stead.dev/after-snapshot: '[\"sh\", \"-c\", \"echo after >> /data/log\"]', \
         stead.dev/snapshot-timeout-seconds: '600'}}, "
    );
    stead.apply(
        &(pvc_yaml("data", "") + "---\n" + &consumer_pod_yaml("one", "data").replace("metadata: {", &hooks)),
    );
    stead.wait("condition=Ready", "pod/one");
    stead.apply(&snapshot("first", "data"));
    stead.shell("one", "until [ -e /data/again ]; do sleep 0.05; done");
    stead.kill();
    stead.up();
    stead.wait("jsonpath={.status.readyToUse}=true", "vs/first");
    stead.shell("one", "until [ $(wc -l < /data/log) = 4 ]; do sleep 0.05; done");
    assert_eq!(stead.shell("one", "cat /data/log"), "before\nafter\nbefore\nafter\n");
}

#[test]
#[ignore = "needs root"]
fn snapshot_hooks_are_serialized_per_pod() {
    let stead = Stead::start("snapshots-turns", &["busybox"]);
    // `mkdir` acts as a lock: it fails if the hooks overlap.
    let hooks = "metadata: {annotations: {\
                    stead.dev/before-snapshot: '[\"sh\", \"-c\", \"mkdir /tmp/held && sleep 0.5\"]', \
                    stead.dev/after-snapshot: '[\"rmdir\", \"/tmp/held\"]'}, ";
    stead.apply(
        &(pvc_yaml("data", "") + "---\n" + &consumer_pod_yaml("one", "data").replace("metadata: {", hooks)),
    );
    stead.wait("condition=Ready", "pod/one");
    stead.apply(&(snapshot("first", "data") + "---\n" + &snapshot("second", "data")));
    for name in ["first", "second"] {
        stead.wait("jsonpath={.status.readyToUse}=true", &format!("vs/{name}"));
        let events = stead.run(&format!("events --for vs/{name}"));
        assert!(!events.contains("Failed"), "{events}");
    }
}

#[test]
#[ignore = "needs root"]
fn deleting_snapshot_cancels_its_hook() {
    let stead = Stead::start("snapshots-unwanted", &["busybox"]);
    let hooks = "metadata: {annotations: {\
                    stead.dev/before-snapshot: '[\"sh\", \"-c\", \"touch /data/held; exec sleep 1000\"]', \
                    stead.dev/after-snapshot: '[\"rm\", \"/data/held\"]', stead.dev/snapshot-timeout-seconds: '600'}, ";
    stead.apply(
        &(pvc_yaml("data", "") + "---\n" + &consumer_pod_yaml("one", "data").replace("metadata: {", hooks)),
    );
    stead.wait("condition=Ready", "pod/one");
    stead.apply(&snapshot("first", "data"));
    stead.shell("one", "until [ -e /data/held ]; do sleep 0.05; done");
    stead.run("delete vs first");
    stead.shell("one", "while [ -e /data/held ]; do sleep 0.05; done");
}
