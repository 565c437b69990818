//! Tests moving StatefulSets with their data to another cluster and back.

mod safety;

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use crate::harness::{Hosts, IDLE_SCRIPT, Stead, images, until};

/// A typical PostgreSQL manifest.
const POSTGRES: &str = include_str!("../../../../examples/postgres/postgres.yaml");

/// Returns the `stead move` command line for a move to or from the cluster `other`.
fn move_command(set: &str, flag: &str, other: &Stead, extra_flags: &str) -> String {
    format!("move sts/{set} {flag} '{}' --yes {extra_flags}", other.kubeconfig().display())
}

/// Runs a command, and kills it once it has printed `text`.
fn kill_after(stead: &Stead, command: &str, text: &str) {
    let mover = stead.follow(command);
    while !mover.line().contains(text) {}
}

/// Sets or removes a finalizer, which keeps a move waiting for the pod's deletion.
fn hold(stead: &Stead, pod: &str, is_held: bool) {
    let finalizers = if is_held { r#"["example.com/hold"]"# } else { "null" };
    stead.run(&format!(r#"patch pod {pod} --type merge -p '{{"metadata":{{"finalizers":{finalizers}}}}}'"#));
}

/// Runs `query` inside the server's pod once it accepts connections.
fn sql(stead: &Stead, query: &str) -> String {
    let script = format!(
        "until pg_isready -q -h 127.0.0.1; do sleep 0.1; done; \
         PGPASSWORD=swordfish psql -qtA -h 127.0.0.1 -U postgres -c \"{query}\""
    );
    stead.shell("postgres-0", &script).trim().to_owned()
}

/// Inserts rows until the server stops, printing each acknowledged one.
const POSTGRES_WRITER_SCRIPT: &str = "export PGPASSWORD=swordfish; n=0; \
     while psql -q -h 127.0.0.1 -U postgres -c \"insert into t values ($n)\"; do echo $n; n=$((n+1)); done";

/// Runs the move while rows are being written. Returns the number of acknowledged rows and the command's output.
fn move_under_load(from: &Stead, command: impl FnOnce() -> String) -> (usize, String) {
    sql(from, "drop table if exists t");
    sql(from, "create table t (n int primary key)");
    let writer = from.follow(&format!("exec postgres-0 -- sh -c '{POSTGRES_WRITER_SCRIPT}'"));
    assert_eq!(writer.line(), "0");
    let output = command();
    (writer.remaining_lines().len() + 1, output)
}

#[test]
#[ignore = "needs root"]
fn postgresql_moves_under_load_and_back_with_every_acknowledged_row() {
    let (source, target) =
        (Stead::start("move-here", &["postgres"]), Stead::start("move-there", &["postgres"]));
    source.apply_example("postgres/credentials.yaml");
    for stead in [&source, &target] {
        stead.apply_example("postgres/fast-ssd.yaml");
    }
    let manifest = POSTGRES.replace("replicas: 3", "replicas: 1");
    source.apply(&manifest);
    source.wait("condition=Available", "sts/postgres");

    let plan = source.run(&move_command("postgres", "--to", &target, "--dry-run"));
    for part in
        ["pvc/data-postgres-0: will be created", "secret/postgres-secret: will", "service/database: will"]
    {
        assert!(plan.contains(part), "{plan}");
    }
    assert_eq!(target.run("get sts,pvc,secrets,pods -o name"), "", "a plan changes nothing");

    let (rows, output) =
        move_under_load(&source, || source.run(&move_command("postgres", "--to", &target, "")));
    assert!(output.contains("all checksums are the same") && output.contains("it was down for"), "{output}");
    assert_eq!(
        sql(
            &target,
            "select count(*) >= RANGE from t where n < RANGE".replace("RANGE", &rows.to_string()).as_str()
        ),
        "t"
    );
    assert_eq!(source.run("get pods -o name") + &target.run("get pods -o name"), "pod/postgres-0\n");
    assert_eq!(
        source.run("get pvc -o name"),
        "persistentvolumeclaim/data-postgres-0\n",
        "the old one keeps its data"
    );

    let cause = source.run("why sts/postgres");
    assert!(cause.contains("has been moved to namespace default at https://"), "{cause}");

    target.run("delete sts postgres");
    let error = source.expect_failure(&move_command("postgres", "--to", &target, ""));
    assert!(
        error.contains("its newest data is in the remaining PVCs"),
        "old data never replaces newer: {error}"
    );
    target.apply(&manifest);
    target.wait("condition=Available", "sts/postgres");

    // Moving back transfers only the changes.
    let (rows, output) =
        move_under_load(&target, || source.run(&move_command("postgres", "--from", &target, "")));
    assert!(output.contains("it was down for"), "{output}");
    assert_eq!(
        sql(
            &source,
            "select count(*) >= RANGE from t where n < RANGE".replace("RANGE", &rows.to_string()).as_str()
        ),
        "t"
    );
    source.run(&move_command("postgres", "--from", &target, "--done"));
    assert_eq!(target.run("get sts,pvc -o name"), "");
    assert!(source.run("why sts/postgres").contains("is healthy"));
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
        command: [sh, -c, "date +%s%N >> /data/starts; {IDLE_SCRIPT}"]
        envFrom: [{{configMapRef: {{name: db}}}}]
        volumeMounts: [{{name: data, mountPath: /data}}]
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}
"#
    )
}

#[test]
#[ignore = "needs root"]
fn interrupted_move_can_be_resumed_and_undone() {
    let (source, target) =
        (Stead::start("move-killed", &["busybox"]), Stead::start("move-goal", &["busybox"]));
    source.apply(&busybox_set());
    source.wait("condition=Available", "sts/db");
    source
        .shell("db-1", "dd if=/dev/urandom of=/data/rows bs=1M count=8 2>/dev/null; chown 12:34 /data/rows");
    let checksum = "md5sum /data/rows; stat -c %u:%g:%a:%y /data/rows";
    let before = source.shell("db-1", checksum);
    let starts = source.shell("db-1", "cat /data/starts");

    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-db-0}, spec: \
                 {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    target.apply(claim);
    let error = source.expect_failure(&move_command("db", "--to", &target, ""));
    assert!(error.contains("PVC data-db-0 exists") && error.contains("delete it first"), "{error}");
    target.run("delete pvc data-db-0");
    let error = source.expect_failure(&move_command("db", "--to", &target, "--storage-class gp3"));
    assert!(error.contains("the destination has no StorageClass gp3; it has standard"), "{error}");

    for phase in ["Copying", "Stopped", "Moved"] {
        let phases = source.follow(r#"get sts db -w -o jsonpath='{.metadata.annotations}{"\n"}'"#);
        let mut command: Command =
            source.client_command(crate::harness::Client::Stead, &move_command("db", "--to", &target, ""));
        let mut mover = command.stdin(Stdio::null()).spawn().expect("the command runs");
        while !phases.line().contains(&format!(r#"\"phase\":\"{phase}\""#)) {}
        mover.kill().expect("a signal");
        mover.wait().expect("it has ended");
        let running =
            [&source, &target].map(|stead| stead.run("get sts -o jsonpath='{.items[*].spec.replicas}'"));
        assert!(running.iter().any(|count| count != "2"), "never both, after {phase}: {running:?}");
    }
    source.run(&move_command("db", "--to", &target, ""));
    assert_eq!(target.shell("db-1", checksum), before);
    assert!(target.shell("db-1", "cat /data/starts").starts_with(&starts));
    assert_eq!(source.run("get pods -o name"), "");
    assert_eq!(target.run("get pods -o name"), "pod/db-0\npod/db-1\n");
    assert_eq!(target.field("sts db", ".spec.persistentVolumeClaimRetentionPolicy.whenScaled"), "Delete");

    target.shell("db-1", "echo later >> /data/rows");
    let later = target.shell("db-1", checksum);
    undo_with_interruptions(&source, &target);
    assert_eq!(source.shell("db-1", checksum), later);

    // Copy to another namespace of the same cluster.
    let remaining = || source.run("get pods,pvc,vs,groupsnapshots -o name");
    let before_copy = remaining();
    let objects = source.run(&move_command("db", "--to", &source, "--to-namespace test -o yaml"));
    assert!(objects.contains("namespace: test") && !objects.contains("volumeName"), "{objects}");
    let output = source.run(&move_command("db", "--to", &source, "--to-namespace test --copy"));
    assert!(output.contains("took a snapshot of each volume of db at one instant"), "{output}");
    assert_eq!(source.run(&format!("exec -n test db-1 -- sh -c '{checksum}'")), later);
    assert_eq!(source.field("networkpolicy stead-isolation -n test", ".spec.podSelector"), "{}");
    until("the copy leaves nothing behind", || remaining() == before_copy);
}

fn undo_with_interruptions(source: &Stead, target: &Stead) {
    let undo = move_command("db", "--to", target, "--undo");
    hold(target, "db-0", true);
    kill_after(source, &undo, "has the previous data of pvc/data-db-0");
    let mover = source.follow(&undo);
    target.wait("jsonpath={.spec.replicas}=0", "sts/db");
    drop(mover);
    let cause = String::from_utf8_lossy(&source.try_run("why sts/db").stdout).into_owned();
    assert!(cause.contains("is stopped until its data has returned"), "{cause}");
    hold(target, "db-0", false);
    kill_after(source, &undo, "all checksums are the same");
    source.run(&undo);
    assert_eq!(target.run("get pods -o name"), "");
    assert!(!source.run("get sts db -o yaml").contains("stead.dev/move"));
    assert!(source.run("get vs -o name").contains("/data-db-1-before-move-"));
    source.run(&move_command("db", "--to", target, "--dry-run"));
}

#[test]
#[ignore = "needs root"]
fn default_pod_security_level_is_explained_and_allows_a_move() {
    let stead = Stead::start_with("move-restricted", &["busybox"], &["--pod-security=restricted"]);
    let set = busybox_set().replace("replicas: 2", "replicas: 1");
    stead.apply(&set);
    stead.event("sts/db", "FailedCreate");
    for (object, origin) in [
        ("sts/db", r#"violates PodSecurity "restricted:latest" (the cluster's default)"#),
        ("ns/default", "restricted (the cluster's default, from --pod-security)"),
    ] {
        let output = stead.try_run(&format!("why {object}"));
        assert!(String::from_utf8_lossy(&output.stdout).contains(origin), "{output:?}");
    }
    let context = "securityContext: {runAsUser: 7, runAsNonRoot: true, allowPrivilegeEscalation: false, \
                   capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}";
    stead.apply(&set.replace("envFrom:", &format!("{context}\n        envFrom:")));
    stead.wait("condition=Available", "sts/db");
    stead.shell("db-0", "echo row > /data/rows");
    stead.run("create secret generic pull");
    stead.run(r#"patch sa default -p '{"imagePullSecrets": [{"name": "pull"}]}'"#);
    stead.apply(
        "{apiVersion: v1, kind: Service, metadata: {name: db}, \
         spec: {type: NodePort, selector: {app: db}, ports: [{port: 80}]}}",
    );
    let plan = stead.run(&move_command("db", "--to", &stead, "--to-namespace test"));
    assert!(plan.contains("secret/pull: will be created") && plan.contains("cannot keep nodePort"), "{plan}");
    assert_eq!(stead.field("pod/db-0 -n test", ".spec.imagePullSecrets[*].name"), "pull");
    assert_eq!(stead.run("exec -n test db-0 -- stat -c %u:%s /data/rows"), "7:4\n");
}

#[test]
#[ignore = "needs root"]
fn read_write_once_pod_volumes_are_copied_while_pods_run() {
    let (source, target) = (Stead::start("move-alone", &["busybox"]), Stead::start("move-alone-goal", &[]));
    let sidecar = format!(
        "initContainers:\n      - {{name: log, image: busybox, restartPolicy: Always, \
         command: [sh, -c, \"echo run >> /data/log; echo written; {IDLE_SCRIPT}\"], \
         volumeMounts: [{{name: data, mountPath: /data}}]}}\n      containers:"
    );
    let set = busybox_set().replace("ReadWriteOnce", "ReadWriteOncePod").replace("containers:", &sidecar);
    source.apply(&set);
    source.wait("condition=Available", "sts/db");
    source.shell("db-1", "dd if=/dev/urandom of=/data/rows bs=1M count=8 2>/dev/null");
    let checksum = source.shell("db-1", "md5sum /data/rows");

    let plan = source.run(&move_command("db", "--to", &target, "--dry-run"));
    for part in ["of class standard, 8.0Mi used", "8.0Mi to copy, a few seconds while db runs"] {
        assert!(plan.contains(part), "{plan}");
    }
    assert!(
        plan.contains("the image busybox was not pulled from a registry: push it to one that https://"),
        "{plan}"
    );
    target.run(&format!("image import '{}'", images::archive("busybox").display()));
    let plan = source.run(&move_command("db", "--to", &target, "--dry-run"));
    assert!(!plan.contains("registry"), "the other one has it now: {plan}");

    let output = source.run(&move_command("db", "--to", &target, ""));
    for part in ["took a snapshot of each volume of db", " while db runs\n", "it was down for"] {
        assert!(output.contains(part), "{output}");
    }
    assert_eq!(target.shell("db-1", "md5sum /data/rows"), checksum);
    target.expect_first_log_line("db-1 -c log", "written");
    assert_eq!(target.shell("db-1", "cat /data/log"), "run\nrun\n", "the sidecar runs there as well");
    assert_eq!(target.field("pvc data-db-1", ".spec.accessModes[0]"), "ReadWriteOncePod");
    let remaining = "persistentvolumeclaim/data-db-0\npersistentvolumeclaim/data-db-1\n";
    assert_eq!(source.run("get pods,pvc,vs -o name"), remaining, "no snapshot is left");
}

/// Writes keys to etcd through its Service, printing each acknowledged one.
const ETCD_WRITER_SCRIPT: &str = "n=0; while :; do etcdctl --endpoints=http://etcd-client:2379 --command-timeout=1s put row/$n $n \
     >/dev/null 2>&1 && echo $n; n=$((n+1)); done";

#[test]
#[ignore = "needs root"]
fn one_by_one_move_and_undo_lose_no_writes() {
    let hosts = Hosts::new(2);
    let images = ["busybox", "mirrored-coreos-etcd"];
    let (source, target) = (hosts.up(0, &images, &[]), hosts.up(1, &images, &[]));
    source.apply_example("etcd/etcd.yaml");
    source.run(
        r#"patch sts etcd -p '{"spec":{"persistentVolumeClaimRetentionPolicy":{"whenScaled":"Delete"}}}'"#,
    );
    source.apply(
        "{apiVersion: v1, kind: Pod, metadata: {name: writer}, spec: {terminationGracePeriodSeconds: 0, containers: \
         [{name: c, image: 'rancher/mirrored-coreos-etcd:with-shell', command: [sleep, infinity]}]}}",
    );
    source.wait("condition=Available", "sts/etcd");
    let command = move_command("etcd", "--to", &target, "--one-by-one --image busybox:latest");

    let error = source.expect_failure(&command);
    assert!(error.contains("do not reach those in") && error.contains("nothing was stopped"), "{error}");
    hosts.route(0, 1);
    hosts.route(1, 0);

    source.wait("condition=Ready", "pod/writer");
    let writer = source.follow(&format!("exec writer -- sh -c '{ETCD_WRITER_SCRIPT}'"));
    writer.line();
    let phases = source.follow(r#"get sts etcd -w -o jsonpath='{.metadata.annotations}{"\n"}'"#);
    let mut mover: Command = source.client_command(crate::harness::Client::Stead, &command);
    let mut mover = mover.stdin(Stdio::null()).spawn().expect("the command runs");
    while !phases.line().contains("etcd-1 is stopped") {}
    mover.kill().expect("a signal");
    mover.wait().expect("it has ended");
    let cause = source.run("why sts/etcd");
    assert!(cause.contains("1 of 3 replicas run here; etcd-1 is stopped until"), "{cause}");
    let output = source.run(&command);
    assert!(output.contains("etcd-1 runs in") && output.contains("etcd-0 runs in"), "{output}");
    assert_eq!(target.run("get pods -o name"), "pod/etcd-0\npod/etcd-1\npod/etcd-2\n");
    assert_eq!(target.field("sts etcd", ".spec.ordinals"), "");

    // Clients in the source cluster still reach the moved StatefulSet.
    source.shell("writer", "etcdctl --endpoints=http://etcd-client:2379 put row/last 1");
    let undo = move_command("etcd", "--to", &target, "--undo --image busybox:latest");
    kill_after(&source, &undo, "all checksums are the same");
    source.run(&undo);
    let snapshots = source.run("get vs -o name");
    assert!(
        (0..3).all(|ordinal| snapshots.contains(&format!("-etcd-{ordinal}-before-move-"))),
        "{snapshots}"
    );
    source.run(&format!("{command} --dry-run"));
    assert_eq!(source.run("get pods -o name"), "pod/etcd-0\npod/etcd-1\npod/etcd-2\npod/writer\n");
    assert_eq!(source.run("get endpointslices -l stead.dev/move -o name"), "");
    source.run("delete pod writer");
    let stored_keys = source.run("exec etcd-2 -- etcdctl get row/ --prefix --keys-only");
    let stored_keys: BTreeSet<&str> = stored_keys.lines().collect();
    let lost: Vec<String> = writer
        .remaining_lines()
        .into_iter()
        .filter(|row| !stored_keys.contains(&*format!("row/{row}")))
        .collect();
    assert!(lost.is_empty() && stored_keys.contains("row/last"), "acknowledged and gone: {lost:?}");
}
