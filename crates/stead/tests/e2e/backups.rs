//! Everything of a stead, brought back after its machine was lost.

mod bucket;
mod custom;
mod partial;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use crate::harness::Stead;
use bucket::Bucket;

/// As people write it.
const MANIFEST: &str = include_str!("../../../../examples/postgres/postgres.yaml");

/// What a lost machine does not take along: backups, and the password on paper.
struct Elsewhere {
    folder: tempfile::TempDir,
    /// As `stead backup` is told.
    repository: String,
}

impl Elsewhere {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join("password"), "swordfish\n").expect("a file");
        let repository = folder.path().join("backups").display().to_string();
        Self { folder, repository }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// `stead backup …`
    fn line(&self, verb: &str, more: &str) -> String {
        let password = self.path("password");
        format!("backup {verb} '{}' --password-file '{}' {more}", self.repository, password.display())
    }

    fn list(&self, stead: &Stead) -> Vec<Value> {
        serde_json::from_str(&stead.run(&self.line("ls", "-o json"))).expect("json")
    }
}

/// SQL on the server itself, once it takes connections.
fn sql(stead: &Stead, query: &str) -> String {
    let script = format!(
        "until pg_isready -q -h 127.0.0.1; do sleep 0.1; done; \
         PGPASSWORD=swordfish psql -qtA -h 127.0.0.1 -U postgres -c \"{query}\""
    );
    stead.shell("postgres-0", &script).trim().to_owned()
}

#[test]
fn a_set_of_postgresql_comes_back_on_another_machine_with_its_names_and_rows() {
    let elsewhere = Elsewhere::new();
    let mut stead = Stead::start("backup-lost", &["postgres"]);
    stead.apply_example("postgres/credentials.yaml");
    stead.apply_example("postgres/fast-ssd.yaml");
    stead.apply(&MANIFEST.replace("replicas: 3", "replicas: 1"));
    stead.wait("condition=Available", "sts/postgres");
    sql(&stead, "create table t as select generate_series(1, 100000) as id");
    // Otherwise the next row changes a chunk of the table's WAL, and chunk sizes are random for each repository.
    sql(&stead, "checkpoint");
    sql(&stead, "select pg_switch_wal()");
    let refusal = stead.fails(&elsewhere.line("create", ""));
    assert!(refusal.contains("there are no backups in ") && refusal.contains("--init"), "{refusal}");
    assert!(!elsewhere.path("backups").exists(), "a disk that is not mounted is not replaced by a folder");
    stead.run(&elsewhere.line("create", "--init"));
    sql(&stead, "insert into t values (0)");
    let said = stead.run(&elsewhere.line("create", ""));
    assert!(said.contains(" is stored: 1 volume, "), "{said}");
    let added: Vec<u64> = elsewhere.list(&stead).iter().filter_map(|one| one["added"].as_u64()).collect();
    assert!(added.len() == 2 && added[1] * 5 < added[0], "the second one stores what is new: {added:?}");
    assert_eq!(stead.run("get vs -A -o name") + &stead.run("get vsc -o name"), "", "nothing stays behind");
    let names = |stead: &Stead| {
        let claim = "{.metadata.name} {.metadata.uid} {.spec.volumeName} {.status.phase}";
        stead.run(&format!("get pvc data-postgres-0 -o jsonpath='{claim}'"))
            + &stead.run("get secret -o name")
    };
    let before = names(&stead);

    stead.replace("backup-found", &elsewhere.line("restore", "--node-name backup-found"));
    stead.wait("condition=Available", "sts/postgres");
    assert_eq!(sql(&stead, "select count(*), min(id) from t"), "100001|0");
    assert_eq!(names(&stead), before);
    assert_eq!(stead.run("get nodes -o name"), "node/backup-found\n");
    let refusal = stead.fails(&elsewhere.line("restore", ""));
    assert!(refusal.contains("is not empty") && refusal.contains("a restore replaces nothing"), "{refusal}");
}

/// What a web server says to the machine that this runs on.
fn ask(address: &str) -> String {
    let at = format!("{address}:80").parse().expect("an address");
    let mut stream = TcpStream::connect_timeout(&at, Duration::from_secs(20)).expect("a server");
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").expect("a request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer.lines().last().unwrap_or_default().to_owned()
}

/// docs/backup.md: "To look for a single row of last week".
#[test]
fn a_backup_that_is_started_beside_the_first_one_is_no_stand_in_for_it() {
    let elsewhere = Elsewhere::new();
    let first = Stead::start("backup-first", &["busybox"]);
    first.apply(
        r#"{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  serviceName: web
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: web
        image: busybox
        command: [sh, -c, "mkdir /www; echo $NODE > /www/index.html; exec httpd -f -h /www"]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        readinessProbe: {tcpSocket: {port: 80}}
"#,
    );
    first.wait("condition=Available", "sts/web");
    let address = first.run("get svc web -o jsonpath='{.spec.clusterIP}'");
    assert_eq!(ask(&address), "backup-first");
    first.run(&elsewhere.line("create", "--init"));

    let copy = Stead::start_made("backup-beside", &elsewhere.line("restore", "--node-name backup-beside"));
    copy.wait("condition=Available", "sts/web");
    assert_eq!(
        copy.run("get svc web -o jsonpath='{.spec.clusterIP}'"),
        address,
        "clients in pods may know it"
    );
    assert_eq!(copy.shell("web-0", "wget -qO- http://web").trim(), "backup-beside");
    for _ in 0..8 {
        assert_eq!(ask(&address), "backup-first", "who is on the machine means the first one");
    }
    assert_eq!(first.shell("web-0", "wget -qO- http://web").trim(), "backup-first");
}

/// A claim of this class, and a pod alone that has it at `place`.
fn user(name: &str, class: &str, mode: &str, place: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}}, spec: {{volumeMode: {mode}, \
         storageClassName: {class}, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 16Mi}}}}}}}}\n---\n\
         {{apiVersion: v1, kind: Pod, metadata: {{name: {name}, annotations: {{stead.dev/before-snapshot: \
         '[\"sh\", \"-c\", \"date > /tmp/told\"]'}}}}, spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: main, \
         image: busybox, command: [sleep, infinity], {place}}}], volumes: [{{name: it, persistentVolumeClaim: \
         {{claimName: {name}}}}}]}}}}\n---\n"
    )
}

/// The largest file below a folder.
fn largest(folder: &Path) -> PathBuf {
    let files = fs::read_dir(folder).expect("a folder").flat_map(|below| {
        fs::read_dir(below.expect("an entry").path())
            .expect("a folder")
            .map(|file| file.expect("a file").path())
    });
    files.max_by_key(|file| fs::metadata(file).map_or(0, |found| found.len())).expect("a pack")
}

#[test]
fn volumes_of_every_backing_come_back_from_a_bucket_or_none_of_them() {
    let mut elsewhere = Elsewhere::new();
    let bucket = Bucket::serve(&elsewhere.path("server"));
    elsewhere.repository = "s3://backups/of/one".to_owned();
    let mut stead = Stead::start("backup-backings", &["busybox"]);
    stead.set_variables(bucket.variables());
    let (mount, device) = (
        "volumeMounts: [{name: it, mountPath: /data}]",
        "volumeDevices: [{name: it, devicePath: /dev/disk}]",
    );
    stead.apply(
        &("{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: image}, \
           provisioner: stead.dev/local, parameters: {backing: image}}\n---\n"
            .to_owned()
            + &user("plain", "standard", "Filesystem", mount)
            + &user("ext4", "image", "Filesystem", mount)
            + &user("raw", "image", "Block", device)),
    );
    stead.wait("condition=Ready", "pod --all");
    for pod in ["plain", "ext4"] {
        stead.shell(pod, "mkdir -m 700 /data/sub; echo precious > /data/sub/row; chown -R 70 /data/sub");
    }
    stead.shell("raw", "echo precious | dd of=/dev/disk conv=fsync 2>/dev/null");
    stead.run(&elsewhere.line("create", "--init"));
    for pod in ["plain", "ext4", "raw"] {
        stead.shell(pod, "test -s /tmp/told");
    }
    stead.shell("plain", "rm -r /data/sub");
    stead.run(&elsewhere.line("create", ""));
    let first = elsewhere.list(&stead)[0]["id"].as_str().expect("a name").to_owned();

    // restic's spelling names the same repository, and overrides the endpoint in the environment.
    let [(variable, endpoint), ..] = bucket.variables();
    elsewhere.repository = format!("s3:{endpoint}/backups/of/one");
    stead.set_variables([(variable, format!("{endpoint}/wrong"))]);

    // What is damaged is found, and leaves nothing behind.
    let pack = largest(&bucket.folder().join("of/one/data"));
    let whole = fs::read(&pack).expect("a pack");
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    fs::write(&pack, damaged).expect("a pack");
    let empty = elsewhere.path("empty");
    let refusal = stead.fails(&elsewhere.line("restore", &format!("{first} --data-dir {}", empty.display())));
    assert!(
        refusal.contains("nothing was restored: backup ") && refusal.contains(" is damaged: "),
        "{refusal}"
    );
    assert!(!empty.exists());
    fs::write(&pack, whole).expect("a pack");

    let restore = elsewhere.line("restore", &format!("{first} --node-name backup-backings2"));
    stead.replace("backup-backings2", &restore);
    stead.wait("condition=Ready", "pod --all");
    for pod in ["plain", "ext4"] {
        assert_eq!(stead.shell(pod, "cat /data/sub/row; stat -c %u:%a /data/sub"), "precious\n70:700\n");
    }
    assert_eq!(stead.shell("raw", "head -c 8 /dev/disk"), "precious");
}

#[test]
fn a_backup_needs_no_default_class() {
    let elsewhere = Elsewhere::new();
    let stead = Stead::start("backup-classes", &["busybox"]);
    stead.apply(&user("plain", "standard", "Filesystem", "volumeMounts: [{name: it, mountPath: /data}]"));
    stead.wait("condition=Ready", "pod/plain");
    let second = "{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshotClass, metadata: {name: mine, annotations: \
        {snapshot.storage.kubernetes.io/is-default-class: 'true'}}, driver: stead.dev/local, deletionPolicy: Retain}";
    stead.apply(second);
    stead.run(&elsewhere.line("create", "--init"));
    stead.run("delete volumesnapshotclass --all");
    stead.run(&elsewhere.line("create", ""));
    assert_eq!(stead.run("get vs -A -o name") + &stead.run("get vsc -o name"), "", "nothing stays behind");
}
