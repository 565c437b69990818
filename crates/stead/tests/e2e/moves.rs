//! Sets that move to another stead with their data, and back.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use crate::harness::{Hosts, REST, Stead, images};

/// As people write it.
const POSTGRES: &str = include_str!("../../../../examples/postgres/postgres.yaml");

/// `stead move` with the set's cluster and another one.
fn line(set: &str, flag: &str, other: &Stead, more: &str) -> String {
    format!("move sts/{set} {flag} '{}' --yes {more}", other.kubeconfig().display())
}

/// SQL on the server itself, once it takes connections.
fn sql(stead: &Stead, query: &str) -> String {
    let script = format!(
        "until pg_isready -q -h 127.0.0.1; do sleep 0.1; done; \
         PGPASSWORD=swordfish psql -qtA -h 127.0.0.1 -U postgres -c \"{query}\""
    );
    stead.shell("postgres-0", &script).trim().to_owned()
}

/// Writes rows one after the other until the server is gone; tells each that it has acknowledged.
const WRITER: &str = "export PGPASSWORD=swordfish; n=0; \
     while psql -q -h 127.0.0.1 -U postgres -c \"insert into t values ($n)\"; do echo $n; n=$((n+1)); done";

/// Moves the set while rows are written, and answers with the number of those that were acknowledged.
fn move_under_load(from: &Stead, command: impl FnOnce() -> String) -> (usize, String) {
    sql(from, "drop table if exists t");
    sql(from, "create table t (n int primary key)");
    let writer = from.follow(&format!("exec postgres-0 -- sh -c '{WRITER}'"));
    assert_eq!(writer.line(), "0");
    let said = command();
    (writer.rest().len() + 1, said)
}

#[test]
fn postgresql_moves_under_load_and_back_with_every_acknowledged_row() {
    let (here, there) = (Stead::start("move-here", &["postgres"]), Stead::start("move-there", &["postgres"]));
    here.apply_example("postgres/credentials.yaml");
    for stead in [&here, &there] {
        stead.apply_example("postgres/fast-ssd.yaml");
    }
    let manifest = POSTGRES.replace("replicas: 3", "replicas: 1");
    here.apply(&manifest);
    here.wait("condition=Available", "sts/postgres");

    let plan = here.run(&line("postgres", "--to", &there, "--dry-run"));
    for part in
        ["pvc/data-postgres-0: will be created", "secret/postgres-secret: will", "service/database: will"]
    {
        assert!(plan.contains(part), "{plan}");
    }
    assert_eq!(there.run("get sts,pvc,secrets,pods -o name"), "", "a plan changes nothing");

    let (rows, said) = move_under_load(&here, || here.run(&line("postgres", "--to", &there, "")));
    assert!(said.contains("all checksums are the same") && said.contains("it was away for"), "{said}");
    assert_eq!(
        sql(
            &there,
            "select count(*) >= RANGE from t where n < RANGE".replace("RANGE", &rows.to_string()).as_str()
        ),
        "t"
    );
    assert_eq!(here.run("get pods -o name") + &there.run("get pods -o name"), "pod/postgres-0\n");
    assert_eq!(
        here.run("get pvc -o name"),
        "persistentvolumeclaim/data-postgres-0\n",
        "the old one keeps its data"
    );

    let why = here.run("why sts/postgres");
    assert!(why.contains("has been moved to namespace default at https://"), "{why}");

    there.run("delete sts postgres");
    let refusal = here.fails(&line("postgres", "--to", &there, ""));
    assert!(refusal.contains("its newest data is in the PVCs"), "old data never replaces newer: {refusal}");
    there.apply(&manifest);
    there.wait("condition=Available", "sts/postgres");

    // Back to where it was: only what changed there crosses.
    let (rows, said) = move_under_load(&there, || here.run(&line("postgres", "--from", &there, "")));
    assert!(said.contains("it was away for"), "{said}");
    assert_eq!(
        sql(
            &here,
            "select count(*) >= RANGE from t where n < RANGE".replace("RANGE", &rows.to_string()).as_str()
        ),
        "t"
    );
    here.run(&line("postgres", "--from", &there, "--done"));
    assert_eq!(there.run("get sts,pvc -o name"), "");
    assert!(here.run("why sts/postgres").contains("waits for nothing"));
}

fn busybox_set() -> String {
    format!(
        r#"{{apiVersion: v1, kind: ConfigMap, metadata: {{name: db}}, data: {{key: value}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: db}}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {{matchLabels: {{app: db}}}}
  persistentVolumeClaimRetentionPolicy: {{whenScaled: Delete, whenDeleted: Delete}}
  template:
    metadata: {{labels: {{app: db}}}}
    spec:
      containers:
      - name: db
        image: busybox
        command: [sh, -c, "date +%s%N >> /data/starts; {REST}"]
        envFrom: [{{configMapRef: {{name: db}}}}]
        volumeMounts: [{{name: data, mountPath: /data}}]
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}
"#
    )
}

#[test]
fn a_move_that_is_killed_goes_on_with_the_same_command_and_can_be_undone() {
    let (here, there) = (Stead::start("move-killed", &["busybox"]), Stead::start("move-goal", &["busybox"]));
    here.apply(&busybox_set());
    here.wait("condition=Available", "sts/db");
    here.shell("db-1", "dd if=/dev/urandom of=/data/rows bs=1M count=8 2>/dev/null; chown 12:34 /data/rows");
    let sum = "md5sum /data/rows; stat -c %u:%g:%a:%y /data/rows";
    let before = here.shell("db-1", sum);
    let starts = here.shell("db-1", "cat /data/starts");

    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-db-0}, spec: \
                 {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    there.apply(claim);
    let refusal = here.fails(&line("db", "--to", &there, ""));
    assert!(refusal.contains("PVC data-db-0 exists") && refusal.contains("delete it first"), "{refusal}");
    there.run("delete pvc data-db-0");
    let refusal = here.fails(&line("db", "--to", &there, "--storage-class gp3"));
    assert!(refusal.contains("there is no StorageClass gp3 there; it has standard"), "{refusal}");

    for phase in ["Copying", "Stopped", "Moved"] {
        let phases = here.follow(r#"get sts db -w -o jsonpath='{.metadata.annotations}{"\n"}'"#);
        let mut command: Command =
            here.client_of(crate::harness::Client::Stead, &line("db", "--to", &there, ""));
        let mut moving = command.stdin(Stdio::null()).spawn().expect("the command runs");
        while !phases.line().contains(&format!(r#"\"phase\":\"{phase}\""#)) {}
        moving.kill().expect("a signal");
        moving.wait().expect("it has ended");
        let running =
            [&here, &there].map(|stead| stead.run("get sts -o jsonpath='{.items[*].spec.replicas}'"));
        assert!(running.iter().any(|count| count != "2"), "never both, after {phase}: {running:?}");
    }
    here.run(&line("db", "--to", &there, ""));
    assert_eq!(there.shell("db-1", sum), before);
    assert!(there.shell("db-1", "cat /data/starts").starts_with(&starts));
    assert_eq!(here.run("get pods -o name"), "");
    assert_eq!(there.run("get pods -o name"), "pod/db-0\npod/db-1\n");
    assert_eq!(there.field("sts db", ".spec.persistentVolumeClaimRetentionPolicy.whenScaled"), "Delete");

    here.run(&line("db", "--to", &there, "--undo"));
    assert_eq!(there.run("get pods -o name"), "");
    assert_eq!(here.shell("db-1", sum), before);
    assert!(!here.run("get sts db -o yaml").contains("stead.dev/move"));

    // Beside itself, in another namespace.
    let objects = here.run(&line("db", "--to", &here, "--to-namespace test -o yaml"));
    assert!(objects.contains("namespace: test") && !objects.contains("volumeName"), "{objects}");
    here.run(&line("db", "--to", &here, "--to-namespace test --copy"));
    assert_eq!(here.run(&format!("exec -n test db-1 -- sh -c '{sum}'")), before);
    assert_eq!(
        here.run("get pods,pvc,vs -o name"),
        "pod/db-0\npod/db-1\n\
         persistentvolumeclaim/data-db-0\npersistentvolumeclaim/data-db-1\n",
        "the copy leaves nothing behind"
    );
}

#[test]
fn volumes_for_one_pod_alone_are_copied_while_the_set_and_its_sidecar_run() {
    let (here, there) = (Stead::start("move-alone", &["busybox"]), Stead::start("move-alone-goal", &[]));
    let sidecar = format!(
        "initContainers:\n      - {{name: log, image: busybox, restartPolicy: Always, \
         command: [sh, -c, \"echo run >> /data/log; echo written; {REST}\"], \
         volumeMounts: [{{name: data, mountPath: /data}}]}}\n      containers:"
    );
    let set = busybox_set().replace("ReadWriteOnce", "ReadWriteOncePod").replace("containers:", &sidecar);
    here.apply(&set);
    here.wait("condition=Available", "sts/db");
    here.shell("db-1", "dd if=/dev/urandom of=/data/rows bs=1M count=8 2>/dev/null");
    let sum = here.shell("db-1", "md5sum /data/rows");

    let plan = here.run(&line("db", "--to", &there, "--dry-run"));
    for part in ["of class standard, with 8.4 MB in it", "8.4 MB to copy, a few seconds while db runs"] {
        assert!(plan.contains(part), "{plan}");
    }
    assert!(plan.contains("the image busybox came from no registry: push it to one that https://"), "{plan}");
    there.run(&format!("image import '{}'", images::archive("busybox").display()));
    let plan = here.run(&line("db", "--to", &there, "--dry-run"));
    assert!(!plan.contains("registry"), "the other one has it now: {plan}");

    let said = here.run(&line("db", "--to", &there, ""));
    for part in ["took a snapshot of each volume of db", " while db runs\n", "it was away for"] {
        assert!(said.contains(part), "{said}");
    }
    assert_eq!(there.shell("db-1", "md5sum /data/rows"), sum);
    there.says("db-1 -c log", "written");
    assert_eq!(there.shell("db-1", "cat /data/log"), "run\nrun\n", "the sidecar runs there as well");
    assert_eq!(there.field("pvc data-db-1", ".spec.accessModes[0]"), "ReadWriteOncePod");
    let left = "persistentvolumeclaim/data-db-0\npersistentvolumeclaim/data-db-1\n";
    assert_eq!(here.run("get pods,pvc,vs -o name"), left, "no snapshot is left");
}

/// Writes rows into etcd, through its Service; tells each that was acknowledged.
const ROWS: &str = "n=0; while :; do etcdctl --endpoints=http://etcd-client:2379 --command-timeout=1s put row/$n $n \
     >/dev/null 2>&1 && echo $n; n=$((n+1)); done";

#[test]
fn members_move_one_after_the_other_while_writes_go_on_and_come_back() {
    let hosts = Hosts::new(2);
    let images = ["busybox", "mirrored-coreos-etcd"];
    let (here, there) = (hosts.up(0, &images, &[]), hosts.up(1, &images, &[]));
    here.apply_example("etcd/etcd.yaml");
    here.run(
        r#"patch sts etcd -p '{"spec":{"persistentVolumeClaimRetentionPolicy":{"whenScaled":"Delete"}}}'"#,
    );
    here.apply(
        "{apiVersion: v1, kind: Pod, metadata: {name: writer}, spec: {terminationGracePeriodSeconds: 0, containers: \
         [{name: c, image: 'rancher/mirrored-coreos-etcd:with-shell', command: [sleep, infinity]}]}}",
    );
    here.wait("condition=Available", "sts/etcd");
    let command = line("etcd", "--to", &there, "--one-by-one --image busybox:latest");

    let refusal = here.fails(&command);
    assert!(
        refusal.contains("do not reach those in") && refusal.contains("nothing was stopped"),
        "{refusal}"
    );
    hosts.route(0, 1);
    hosts.route(1, 0);

    here.wait("condition=Ready", "pod/writer");
    let writer = here.follow(&format!("exec writer -- sh -c '{ROWS}'"));
    writer.line();
    let phases = here.follow(r#"get sts etcd -w -o jsonpath='{.metadata.annotations}{"\n"}'"#);
    let mut moving: Command = here.client_of(crate::harness::Client::Stead, &command);
    let mut moving = moving.stdin(Stdio::null()).spawn().expect("the command runs");
    while !phases.line().contains("etcd-1 is stopped") {}
    moving.kill().expect("a signal");
    moving.wait().expect("it has ended");
    let why = here.run("why sts/etcd");
    assert!(why.contains("1 of 3 replicas run here; etcd-1 is stopped until"), "{why}");
    let said = here.run(&command);
    assert!(said.contains("etcd-1 runs in") && said.contains("etcd-0 runs in"), "{said}");
    assert_eq!(there.run("get pods -o name"), "pod/etcd-0\npod/etcd-1\npod/etcd-2\n");
    assert_eq!(there.field("sts etcd", ".spec.ordinals"), "");

    // Whoever is still here finds the set there.
    here.shell("writer", "etcdctl --endpoints=http://etcd-client:2379 put row/last 1");
    here.run(&line("etcd", "--to", &there, "--undo --image busybox:latest"));
    assert_eq!(here.run("get pods -o name"), "pod/etcd-0\npod/etcd-1\npod/etcd-2\npod/writer\n");
    assert_eq!(here.run("get endpointslices -l stead.dev/move -o name"), "");
    here.run("delete pod writer");
    let kept = here.run("exec etcd-2 -- etcdctl get row/ --prefix --keys-only");
    let kept: BTreeSet<&str> = kept.lines().collect();
    let lost: Vec<String> =
        writer.rest().into_iter().filter(|row| !kept.contains(&*format!("row/{row}"))).collect();
    assert!(lost.is_empty() && kept.contains("row/last"), "acknowledged and gone: {lost:?}");
}
