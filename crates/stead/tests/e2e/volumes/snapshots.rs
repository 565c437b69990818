//! Snapshots of volumes, and volumes that are made from them.

use super::{bound, claim, path, user};
use crate::harness::{Client, Stead, until};

/// As people write it.
const MANIFEST: &str = include_str!("../../../../../examples/postgres/postgres.yaml");
/// What pgbench keeps equal in every transaction.
const SUMS: &str = "select count(*), (select sum(delta) from pgbench_history) = (select sum(abalance) from \
                    pgbench_accounts), (select sum(bbalance) from pgbench_branches) = (select sum(tbalance) from \
                    pgbench_tellers) from pgbench_history";

/// SQL on the server of a pod, once it takes connections.
fn sql(stead: &Stead, pod: &str, query: &str) -> String {
    let script = format!(
        "until pg_isready -q -h 127.0.0.1; do sleep 0.1; done; \
         PGPASSWORD=swordfish psql -qtA -h 127.0.0.1 -U postgres -c \"{query}\""
    );
    stead.shell(pod, &script).trim().to_owned()
}

#[test]
fn a_snapshot_of_postgresql_at_work_restores_to_a_server_with_every_transaction_before_it() {
    let stead = Stead::start("snapshots-postgres", &["postgres"]);
    stead.apply_example("postgres/credentials.yaml");
    stead.apply_example("postgres/fast-ssd.yaml");
    let one = MANIFEST.replace("replicas: 3", "replicas: 1");
    stead.apply(&one);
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
    // The server goes on, and no probe has taken it for dead.
    let after = count("postgres-0");
    until("there are more", || count("postgres-0") != after);
    // A set of another name finds its claim filled.
    stead.run("volume restore first data-copy-0");
    let copy = one.replace("name: postgres\n", "name: copy\n").replace("app: postgres", "app: copy");
    stead.apply(&copy);
    stead.wait("condition=Available", "sts/copy");
    let said = sql(&stead, "copy-0", SUMS);
    let (restored, are_equal) = said.split_once('|').expect("three columns");
    assert_eq!(are_equal, "t|t", "{said}");
    assert!(restored.parse::<u64>().expect("a number") >= acknowledged, "{said} of {acknowledged}");
    assert_eq!(stead.field("pod postgres-0", ".status.containerStatuses[0].restartCount"), "0");
}

fn snapshot(name: &str, claim: &str) -> String {
    format!(
        "apiVersion: snapshot.storage.k8s.io/v1\nkind: VolumeSnapshot\nmetadata: {{name: {name}}}\n\
         spec: {{source: {{persistentVolumeClaimName: {claim}}}}}\n"
    )
}

/// A claim at once, filled from something.
fn filled(name: &str, source: &str) -> String {
    claim(name, "at-once").replace("accessModes", &format!("dataSource: {source}, accessModes"))
}

#[test]
fn snapshots_are_objects_whose_data_rests_in_the_trash_when_they_are_deleted() {
    let mut stead = Stead::start("snapshots-objects", &["busybox"]);
    let class = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: at-once}, \
                 provisioner: stead.dev/local}\n---\n";
    let commands = "metadata: {annotations: {stead.dev/before-snapshot: '[\"sh\", \"-c\", \"echo said > /data/before\"]', \
                    stead.dev/after-snapshot: '[\"sh\", \"-c\", \"echo over; exit 3\"]'}, ";
    stead.apply(
        &(class.to_owned()
            + &claim("data", "at-once")
            + "---\n"
            + &user("one", "data").replace("metadata: {", commands)),
    );
    stead.wait("condition=Ready", "pod/one");
    stead.shell("one", "echo precious > /data/row");
    for client in Client::all() {
        stead = stead.speaking(client);
        let name = format!("{client:?}").to_lowercase();
        stead.apply(&snapshot(&name, "data"));
        stead.run(&format!(
            "wait --for=jsonpath={{.status.readyToUse}}=true volumesnapshot/{name} --timeout=60s"
        ));
        let told = stead.event(&format!("vs/{name}"), "AfterSnapshotFailed");
        assert!(told.contains("in container main of pod/one has ended with exit code 3: over"), "{told}");
        assert_eq!(stead.field(&format!("vs {name}"), ".status.restoreSize"), "1Mi");
        stead.shell("one", "rm /data/before");
    }
    stead = stead.speaking(Client::Stead);
    stead.shell("one", "echo lost > /data/row");
    let of_snapshot = "{apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: stead}";
    stead.apply(&(filled("restored", of_snapshot) + "---\n" + &user("two", "restored")));
    stead.run("volume clone data cloned");
    stead.apply(&user("three", "cloned"));
    for (pod, rows) in [("two", "said\nprecious\n"), ("three", "said\nlost\n")] {
        stead.wait("condition=Ready", &format!("pod/{pod}"));
        assert_eq!(stead.shell(pod, "cat /data/before /data/row"), rows);
    }

    // Its data goes with it to the trash, and comes back from there.
    let handle = stead.field("vsc", ".items[0].status.snapshotHandle");
    let folder = stead.dir().join("volumes").join(&handle);
    assert!(folder.join("data/row").exists());
    let listed = |state: &str| {
        let all = stead.run("volume ls");
        let line = all.lines().find(|line| line.starts_with(&handle)).unwrap_or_default();
        assert!(line.contains("default/data") && line.contains(state), "{state} in\n{all}");
    };
    listed("Snapshot (default/");
    stead.run("delete vs --all");
    assert!(!folder.exists());
    listed("InTrash");
    stead.run(&format!("volume undelete {handle}"));
    stead.wait("jsonpath={.status.readyToUse}=true", &format!("vs/{handle}"));
    listed("Snapshot (default/");
    // Nothing that can never be is waited for in silence.
    let tiny = filled("tiny", &of_snapshot.replace("stead}", &format!("{handle}}}"))).replace("1Mi", "1Ki");
    stead.apply(&tiny);
    let said = stead.event("pvc/tiny", "ProvisioningFailed");
    assert!(said.contains("1Ki is less than the 1Mi of"), "{said}");
    assert!(path(&stead, &bound(&stead, "restored")).ends_with("/data"));
}

#[test]
fn no_snapshot_is_taken_when_the_command_before_it_fails() {
    let stead = Stead::start("snapshots-refused", &["busybox"]);
    let wants = |command: &str| {
        format!(
            "metadata: {{annotations: {{stead.dev/before-snapshot: '[\"sh\", \"-c\", \"{command}\"]', \
             stead.dev/snapshot-timeout-seconds: '1'}}, "
        )
    };
    for (pod, command, why) in [
        ("fails", "echo locked; exit 4", "in container main of pod/fails has ended with exit code 4: locked"),
        ("hangs", "sleep 1000", "in container main of pod/hangs has not ended within 1 s"),
    ] {
        let pods = user(pod, pod).replace("metadata: {", &wants(command));
        stead.apply(&(claim(pod, "") + "---\n" + &pods));
        stead.wait("condition=Ready", &format!("pod/{pod}"));
        stead.apply(&snapshot(pod, pod));
        let told = stead.event(&format!("vs/{pod}"), "SnapshotCreationFailed");
        assert!(told.contains(why), "{told}");
        assert_ne!(stead.field(&format!("vs {pod}"), ".status.readyToUse"), "true");
        assert_eq!(stead.shell(pod, "echo goes on"), "goes on\n", "nobody is held still for it");
        let content = stead.field(&format!("vs {pod}"), ".status.boundVolumeSnapshotContentName");
        let public = stead.event(&format!("volumesnapshotcontent/{content}"), "SnapshotCreationFailed");
        assert!(!public.contains(why), "the event in `default` must not show commands or output: {public}");
    }
}

#[test]
fn a_pod_that_was_told_of_a_snapshot_is_told_of_its_end_though_stead_is_killed_meanwhile() {
    let mut stead = Stead::start("snapshots-killed", &["busybox"]);
    // The first time it takes longer than stead lives.
    let before = "echo before >> /data/log; [ -e /data/again ] || { touch /data/again; exec sleep 1000; }";
    let commands = format!(
        "metadata: {{annotations: {{stead.dev/before-snapshot: '[\"sh\", \"-c\", \"{before}\"]', \
         stead.dev/after-snapshot: '[\"sh\", \"-c\", \"echo after >> /data/log\"]', \
         stead.dev/snapshot-timeout-seconds: '600'}}, "
    );
    stead.apply(&(claim("data", "") + "---\n" + &user("one", "data").replace("metadata: {", &commands)));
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
fn a_pod_is_told_of_one_snapshot_at_a_time() {
    let stead = Stead::start("snapshots-turns", &["busybox"]);
    // A folder can be made once.
    let commands = "metadata: {annotations: {\
                    stead.dev/before-snapshot: '[\"sh\", \"-c\", \"mkdir /tmp/held && sleep 0.5\"]', \
                    stead.dev/after-snapshot: '[\"rmdir\", \"/tmp/held\"]'}, ";
    stead.apply(&(claim("data", "") + "---\n" + &user("one", "data").replace("metadata: {", commands)));
    stead.wait("condition=Ready", "pod/one");
    stead.apply(&(snapshot("first", "data") + "---\n" + &snapshot("second", "data")));
    for name in ["first", "second"] {
        stead.wait("jsonpath={.status.readyToUse}=true", &format!("vs/{name}"));
        let events = stead.run(&format!("events --for vs/{name}"));
        assert!(!events.contains("Failed"), "{events}");
    }
}

#[test]
fn a_command_ends_with_the_snapshot_that_nobody_wants_any_more() {
    let stead = Stead::start("snapshots-unwanted", &["busybox"]);
    let commands = "metadata: {annotations: {\
                    stead.dev/before-snapshot: '[\"sh\", \"-c\", \"touch /data/held; exec sleep 1000\"]', \
                    stead.dev/after-snapshot: '[\"rm\", \"/data/held\"]', stead.dev/snapshot-timeout-seconds: '600'}, ";
    stead.apply(&(claim("data", "") + "---\n" + &user("one", "data").replace("metadata: {", commands)));
    stead.wait("condition=Ready", "pod/one");
    stead.apply(&snapshot("first", "data"));
    stead.shell("one", "until [ -e /data/held ]; do sleep 0.05; done");
    stead.run("delete vs first");
    stead.shell("one", "while [ -e /data/held ]; do sleep 0.05; done");
}
