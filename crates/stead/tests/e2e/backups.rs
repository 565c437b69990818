//! Tests restoring a whole cluster after the loss of its host.

pub(crate) mod bucket;
mod capture;
mod coverage;
mod custom;
mod disaster;
mod faults;
mod host_path;
mod maintenance;
mod newest;
mod partial;
mod purpose;
mod report;
mod repositories;
mod retention;
mod schedules;
mod selective;
mod slow_link;
mod storage;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use crate::harness::Stead;
use bucket::Bucket;

/// A typical PostgreSQL manifest.
const MANIFEST: &str = include_str!("../../../../examples/postgres/postgres.yaml");

/// Storage that survives the loss of the host: the backups and their password.
pub(crate) struct OffsiteStorage {
    dir: tempfile::TempDir,
    /// The repository argument for `stead backup`.
    repository: String,
}

impl OffsiteStorage {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        fs::write(dir.path().join("password"), "swordfish\n").expect("a file");
        let repository = dir.path().join("backups").display().to_string();
        Self { dir, repository }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns a `stead backup` command line for this repository.
    pub(crate) fn backup_command(&self, verb: &str, extra_args: &str) -> String {
        let password = self.path("password");
        format!("backup {verb} '{}' --password-file '{}' {extra_args}", self.repository, password.display())
    }

    /// Runs restic on the repository's files in `dir`. It takes no lock, so that it disturbs no running operation.
    fn run_restic(&self, dir: &Path, args: &[&str]) -> String {
        let mut restic = std::process::Command::new("restic");
        restic
            .args(["--no-cache", "--no-lock", "-r"])
            .arg(dir)
            .arg("-p")
            .arg(self.path("password"))
            .args(args);
        let output = crate::harness::command::run(&mut restic);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn check_with_restic(&self, dir: &Path) {
        self.run_restic(dir, &["check", "--read-data"]);
    }

    fn list(&self, stead: &Stead) -> Vec<Value> {
        serde_json::from_str(&stead.run(&self.backup_command("ls", "-o json"))).expect("json")
    }
}

/// Runs `query` inside the server's pod once it accepts connections.
fn sql(stead: &Stead, query: &str) -> String {
    let script = format!(
        "until pg_isready -q -h 127.0.0.1; do sleep 0.1; done; \
         PGPASSWORD=swordfish psql -qtA -h 127.0.0.1 -U postgres -c \"{query}\""
    );
    stead.shell("postgres-0", &script).trim().to_owned()
}

#[test]
#[ignore = "needs root"]
fn postgresql_is_restored_on_another_node_with_identity_and_data() {
    let offsite = OffsiteStorage::new();
    let mut stead = Stead::start("backup-lost", &["postgres"]);
    stead.apply_example("postgres/credentials.yaml");
    stead.apply_example("postgres/fast-ssd.yaml");
    stead.apply(&MANIFEST.replace("replicas: 3", "replicas: 1"));
    stead.wait("condition=Available", "sts/postgres");
    sql(&stead, "create table t as select generate_series(1, 100000) as id");
    // Otherwise the next row changes a chunk of the table's WAL, and chunk sizes are random for each repository.
    sql(&stead, "checkpoint");
    sql(&stead, "select pg_switch_wal()");
    let error = stead.expect_failure(&offsite.backup_command("create", ""));
    assert!(error.contains("there are no backups in ") && error.contains("--init"), "{error}");
    assert!(!offsite.path("backups").exists(), "a disk that is not mounted is not replaced by a folder");
    stead.run(&offsite.backup_command("create", "--init"));
    sql(&stead, "insert into t values (0)");
    let output = stead.run(&offsite.backup_command("create", ""));
    assert!(output.contains(" is stored: 1 volume, "), "{output}");
    let added: Vec<u64> = offsite.list(&stead).iter().filter_map(|backup| backup["added"].as_u64()).collect();
    assert!(added.len() == 2 && added[1] * 5 < added[0], "the second one stores what is new: {added:?}");
    assert_eq!(stead.run("get vs -A -o name") + &stead.run("get vsc -o name"), "", "nothing stays behind");
    let names = |stead: &Stead| {
        let claim = "{.metadata.name} {.metadata.uid} {.spec.volumeName} {.status.phase}";
        stead.run(&format!("get pvc data-postgres-0 -o jsonpath='{claim}'"))
            + &stead.run("get secret -o name")
    };
    let before = names(&stead);

    stead.replace("backup-found", &offsite.backup_command("restore", "--node-name backup-found"));
    stead.wait("condition=Available", "sts/postgres");
    assert_eq!(sql(&stead, "select count(*), min(id) from t"), "100001|0");
    assert_eq!(names(&stead), before);
    assert_eq!(stead.run("get nodes -o name"), "node/backup-found\n");
    let error = stead.expect_failure(&offsite.backup_command("restore", ""));
    assert!(error.contains("is not empty") && error.contains("a restore never overwrites data"), "{error}");
}

/// Sends `GET /` from this host and returns the last line of the response.
fn http_get(address: &str) -> String {
    let socket_address = format!("{address}:80").parse().expect("an address");
    let mut stream = TcpStream::connect_timeout(&socket_address, Duration::from_secs(20)).expect("a server");
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").expect("a request");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("an answer");
    response.lines().last().unwrap_or_default().to_owned()
}

/// See docs/backup/disaster-recovery.md#rehearsing.
#[test]
#[ignore = "needs root"]
fn restored_copy_on_same_host_does_not_take_over_traffic() {
    let offsite = OffsiteStorage::new();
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
    assert_eq!(http_get(&address), "backup-first");
    first.run(&offsite.backup_command("create", "--init"));

    let copy = Stead::start_prepared(
        "backup-beside",
        &offsite.backup_command("restore", "--node-name backup-beside"),
    );
    copy.wait("condition=Available", "sts/web");
    assert_eq!(
        copy.run("get svc web -o jsonpath='{.spec.clusterIP}'"),
        address,
        "clients in pods may know it"
    );
    assert_eq!(copy.shell("web-0", "wget -qO- http://web").trim(), "backup-beside");
    for _ in 0..8 {
        assert_eq!(http_get(&address), "backup-first", "who is on the machine means the first one");
    }
    assert_eq!(first.shell("web-0", "wget -qO- http://web").trim(), "backup-first");
}

/// Returns a PVC of `class` and a bare pod that uses it as `volume_usage` specifies.
fn pvc_and_pod_yaml(name: &str, class: &str, mode: &str, volume_usage: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}}, spec: {{volumeMode: {mode}, \
         storageClassName: {class}, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 16Mi}}}}}}}}\n---\n\
         {{apiVersion: v1, kind: Pod, metadata: {{name: {name}, annotations: {{stead.dev/before-snapshot: \
         '[\"sh\", \"-c\", \"date > /tmp/told\"]'}}}}, spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: main, \
         image: busybox, command: [sleep, infinity], {volume_usage}}}], volumes: [{{name: it, persistentVolumeClaim: \
         {{claimName: {name}}}}}]}}}}\n---\n"
    )
}

/// Returns the largest file in the subdirectories of `dir`.
fn largest_file(dir: &Path) -> PathBuf {
    let files = fs::read_dir(dir).expect("a folder").flat_map(|subdir| {
        fs::read_dir(subdir.expect("an entry").path())
            .expect("a folder")
            .map(|file| file.expect("a file").path())
    });
    files.max_by_key(|file| fs::metadata(file).map_or(0, |metadata| metadata.len())).expect("a pack")
}

#[test]
#[ignore = "needs root"]
fn restore_from_s3_covers_every_backing_and_is_atomic() {
    let mut offsite = OffsiteStorage::new();
    let bucket = Bucket::serve(&offsite.path("server"));
    offsite.repository = "s3://backups/of/one".to_owned();
    let mut stead = Stead::start("backup-backings", &["busybox"]);
    stead.set_env(bucket.env_vars());
    let mount = "volumeMounts: [{name: it, mountPath: /data}]";
    let device = "volumeDevices: [{name: it, devicePath: /dev/disk}]";
    stead.apply(
        &("{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: image}, \
           provisioner: stead.dev/local, parameters: {backing: image}}\n---\n"
            .to_owned()
            + &pvc_and_pod_yaml("plain", "standard", "Filesystem", mount)
            + &pvc_and_pod_yaml("ext4", "image", "Filesystem", mount)
            + &pvc_and_pod_yaml("raw", "image", "Block", device)),
    );
    stead.wait("condition=Ready", "pod --all");
    for pod in ["plain", "ext4"] {
        stead.shell(pod, "mkdir -m 700 /data/sub; echo precious > /data/sub/row; chown -R 70 /data/sub");
    }
    stead.shell("raw", "echo precious | dd of=/dev/disk conv=fsync 2>/dev/null");
    stead.run(&offsite.backup_command("create", "--init"));
    for pod in ["plain", "ext4", "raw"] {
        stead.shell(pod, "test -s /tmp/told");
    }
    stead.shell("plain", "rm -r /data/sub");
    stead.run(&offsite.backup_command("create", ""));
    let first = offsite.list(&stead)[0]["id"].as_str().expect("a name").to_owned();

    // restic's spelling names the same repository, and overrides the endpoint in the environment.
    let [(variable, endpoint), ..] = bucket.env_vars();
    offsite.repository = format!("s3:{endpoint}/backups/of/one");
    stead.set_env([(variable, format!("{endpoint}/wrong"))]);

    // Corruption is detected, and the failed restore leaves nothing behind.
    let pack = largest_file(&bucket.dir().join("of/one/data"));
    let intact = fs::read(&pack).expect("a pack");
    let mut damaged = intact.clone();
    damaged[intact.len() / 2] ^= 1;
    fs::write(&pack, damaged).expect("a pack");
    let empty = offsite.path("empty");
    let error = stead.expect_failure(
        &offsite.backup_command("restore", &format!("{first} --data-dir {}", empty.display())),
    );
    assert!(error.contains("nothing was restored: backup ") && error.contains(" is damaged: "), "{error}");
    assert!(!empty.exists());
    fs::write(&pack, intact).expect("a pack");

    let restore = offsite.backup_command("restore", &format!("{first} --node-name backup-backings2"));
    stead.replace("backup-backings2", &restore);
    stead.wait("condition=Ready", "pod --all");
    for pod in ["plain", "ext4"] {
        assert_eq!(stead.shell(pod, "cat /data/sub/row; stat -c %u:%a /data/sub"), "precious\n70:700\n");
    }
    assert_eq!(stead.shell("raw", "head -c 8 /dev/disk"), "precious");

    let original = offsite.list(&stead)[0]["cluster"].as_str().expect("an ID").to_owned();
    let output = stead.run(&format!("backup prune --keep-last 1 --cluster-id {original}"));
    assert!(output.contains("removed 1 backup "), "{output}");
    stead.run("backup verify");
    offsite.check_with_restic(&bucket.dir().join("of/one"));
}

#[test]
#[ignore = "needs root"]
fn a_backup_needs_no_default_class() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("backup-classes", &["busybox"]);
    stead.apply(&pvc_and_pod_yaml(
        "plain",
        "standard",
        "Filesystem",
        "volumeMounts: [{name: it, mountPath: /data}]",
    ));
    stead.wait("condition=Ready", "pod/plain");
    let second = "{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshotClass, metadata: {name: mine, annotations: \
        {snapshot.storage.kubernetes.io/is-default-class: 'true'}}, driver: stead.dev/local, deletionPolicy: Retain}";
    stead.apply(second);
    stead.run(&offsite.backup_command("create", "--init"));
    stead.run("delete volumesnapshotclass --all");
    stead.run(&offsite.backup_command("create", ""));
    assert_eq!(stead.run("get vs -A -o name") + &stead.run("get vsc -o name"), "", "nothing stays behind");
}
