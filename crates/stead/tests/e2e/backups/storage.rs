//! Tests each kind of remote storage from the first command to a disaster recovery.

#[path = "../../../../storage/restic-repo/tests/trees/servers.rs"]
mod servers;

use std::{fs, thread};

use self::servers::{RestServer, Sshd};
use super::coverage::{protect, recover, wait_for_maintenance};
use super::{Bucket, OffsiteStorage, largest_file, pvc_and_pod_yaml};
use crate::harness::{Hosts, Stead, until};

const MOUNT: &str = "volumeMounts: [{name: it, mountPath: /data}]";
const SCHEDULE: &str = "--cron @yearly --suspend";

fn stderr_of(stead: &Stead, line: &str) -> String {
    let output = stead.try_run(line);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
#[ignore = "needs root, sshd, rclone"]
fn cluster_is_recovered_from_sftp_and_rest_servers() {
    let mut sftp = OffsiteStorage::new();
    let mut rest = OffsiteStorage::new();
    let sshd = Sshd::start(sftp.dir.path());
    let rest_server = RestServer::start(rest.dir.path());
    sftp.repository = sshd.url(&sftp.path("box"));
    rest.repository = rest_server.url.clone();
    let mut stead = Stead::start("backup-servers", &["busybox"]);
    stead.apply(&pvc_and_pod_yaml("db", "standard", "Filesystem", MOUNT));
    stead.wait_for_pod_ready("db");
    stead.shell("db", "echo precious > /data/row");
    stead.set_env([
        ("RESTIC_REST_USERNAME", "somebody".to_owned()),
        ("RESTIC_REST_PASSWORD", "sesame".to_owned()),
        ("HOME", sftp.dir.path().display().to_string()),
    ]);
    let key = format!("--ssh-key '{}'", sftp.path("key").display());
    let ca = format!("--ca-file '{}'", rest.path("server.pem").display());
    for (offsite, flags, advice) in [(&sftp, &*key, "ssh-keyscan"), (&rest, "", "--ca-file")] {
        let error = stead.expect_failure(&offsite.backup_command("create", &format!("--init {flags}")));
        assert!(error.contains(advice), "{error}");
    }
    fs::create_dir(sftp.path(".ssh")).expect("a folder");
    fs::copy(sftp.path("known_hosts"), sftp.path(".ssh/known_hosts")).expect("a copy");
    stead.run(&sftp.backup_command("schedule", &format!("{SCHEDULE} {key}")));
    stead.run(&rest.backup_command("schedule", &format!("{SCHEDULE} {ca}")));
    let objects = stead.run("get backuprepositories -o yaml");
    assert!(objects.contains("CERTIFICATE") && !objects.contains("PRIVATE") && !objects.contains("sesame"));

    // A command repairs a saved setting that no longer works.
    stead.run(r#"patch backuprepository repository --type merge -p '{"spec": {"caBundle": null}}'"#);
    stead.run(&format!("backup create repository {ca}"));
    stead.run("backup create box");
    stead.run("backup verify");
    let volume = stead.field("pvc/db", ".spec.volumeName");
    fs::copy(sftp.path("key"), sftp.path("ssh-privatekey")).expect("a copy");
    fs::remove_dir_all(sftp.path(".ssh"))
        .and_then(|()| fs::remove_file(sftp.path("known_hosts")))
        .expect("no keys");
    for (name, offsite) in [("box", &sftp), ("repository", &rest)] {
        let printed = protect(&stead, &format!("--backup-to {name}"));
        assert!(!printed.contains("PRIVATE") && !printed.contains("sesame"), "{printed}");
        wait_for_maintenance(&stead);
        let secrets = [("RESTIC_REST_PASSWORD", "sesame")];
        assert_eq!(recover(&printed, offsite.dir.path(), &secrets, &volume), "precious\n");
    }
    // The recovery has written the host keys again.
    let key = format!("{key} --known-hosts '{}'", sftp.path("known_hosts").display());
    for (name, offsite, flags) in [("backup-sftp", &sftp, &key), ("backup-rest", &rest, &ca)] {
        stead.replace(
            name,
            &offsite.backup_command("restore", &format!("--node-name {name} --replacement {flags}")),
        );
        stead.wait_for_pod_ready("db");
        assert_eq!(stead.shell("db", "cat /data/row"), "precious\n");
    }
}

#[test]
#[ignore = "needs root, sshd"]
fn nightly_worker_is_recovered_from_a_scheduled_backup_on_sftp() {
    let mut offsite = OffsiteStorage::new();
    let hosts = Hosts::new(2);
    let host = hosts.share(0);
    let dir = offsite.dir.path().to_owned();
    // The worker cannot reach the server's loopback address.
    let sshd = thread::spawn(move || {
        host.enter_network();
        Sshd::start(&dir)
    });
    let sshd = sshd.join().unwrap();
    offsite.repository = sshd.url(&offsite.path("box"));
    let [key, known_hosts] = ["key", "known_hosts"].map(|name| offsite.path(name).display().to_string());
    let keys = format!("--ssh-key '{key}' --known-hosts '{known_hosts}'");

    let server = hosts.up(0, &["busybox"], &[]);
    let worker = hosts.join(1, &server.run("node token --worker"), &["busybox"], &[]);
    server.run("cordon a");
    server.apply(&pvc_and_pod_yaml("db", "standard", "Filesystem", MOUNT));
    server.wait_for_pod_ready("db");
    server.shell("db", "echo precious > /data/row");
    server.run(&offsite.backup_command("schedule", &format!("--cron '@every 3s' {keys}")));
    until("a scheduled backup completes", || server.run("get backups.stead.dev -A").contains("Completed"));
    drop((worker, server));

    let restore = offsite.backup_command("restore", &format!("--keep-nodes {keys}"));
    let (server, _) = Stead::start_prepared_on(&hosts.share(0), &restore);
    let _worker = hosts.join(1, &server.run("node token --worker"), &["busybox"], &[]);
    server.wait_for_pod_ready("db");
    assert_eq!(server.field("pod/db", ".spec.nodeName"), "b");
    assert_eq!(server.shell("db", "cat /data/row"), "precious\n");
}

#[test]
#[ignore = "needs root"]
fn s3_outage_is_explained_and_recovery_resumes() {
    let mut offsite = OffsiteStorage::new();
    let bucket = Bucket::serve(&offsite.path("server"));
    offsite.repository = "s3://backups/db".to_owned();
    let mut stead = Stead::start("backup-outage", &["busybox"]);
    stead.set_env(bucket.env_vars());
    for token in ["temporary", ""] {
        stead.set_env([("AWS_SESSION_TOKEN", token.to_owned())]);
        let warnings = stderr_of(&stead, &offsite.backup_command("schedule", SCHEDULE));
        assert_eq!(warnings.contains("AWS_SESSION_TOKEN"), !token.is_empty(), "{warnings}");
    }
    let mut pods = ["a", "b"];
    stead.apply(&pods.map(|name| pvc_and_pod_yaml(name, "standard", "Filesystem", MOUNT)).concat());
    stead.wait("condition=Ready", "pod --all");

    bucket.throttle(Some("/"));
    stead.run("backup create --no-wait");
    until("the outage is explained", || stead.run("why backuprepository/db").contains("SlowDown"));
    bucket.throttle(None);
    stead.wait("condition=Complete", "backups.stead.dev --all -n kube-system");

    // Volumes are restored in the order of their names. Each gets a pack that only it needs.
    pods.sort_by_key(|name| stead.field(&format!("pvc/{name}"), ".spec.volumeName"));
    let [first, second] = [(pods[0], 3), (pods[1], 4)].map(|(pod, mebibytes)| {
        stead.shell(pod, &format!("dd if=/dev/urandom of=/data/rows bs=1M count={mebibytes} 2>/dev/null"));
        stead.run("backup create");
        largest_file(&bucket.dir().join("db/data")).file_name().expect("a name").display().to_string()
    });
    stead.run("backup create");
    stead.set_env([("STEAD_BACKUP_RETRY_SECONDS", "0".to_owned())]);
    let new = offsite.path("new");
    let restore =
        offsite.backup_command("restore", &format!("--node-name new --data-dir '{}'", new.display()));
    bucket.throttle(Some(&second));
    let error = stead.expect_failure(&restore);
    assert!(
        error.contains("are unavailable") && error.contains("to resume") && !error.contains("damaged"),
        "{error}"
    );
    bucket.throttle(Some(&first));
    stead.run(&restore);
    for pod in pods {
        let rows = format!("volumes/{}/data/rows", stead.field(&format!("pvc/{pod}"), ".spec.volumeName"));
        assert!(
            fs::read(new.join(&rows)).expect("a file") == fs::read(stead.dir().join(&rows)).expect("a file")
        );
    }

    // One damaged volume does not stop the recovery of the other.
    bucket.throttle(None);
    let pack = bucket.dir().join("db/data").join(&first[..2]).join(&first);
    let mut bytes = fs::read(&pack).expect("a pack");
    bytes[2 << 20] ^= 1;
    fs::write(&pack, bytes).expect("a pack");
    fs::remove_dir_all(&new).expect("removed");
    let error = stead.expect_failure(&restore);
    assert!(
        error.contains("1 volume could not be") && error.contains(&format!("PVC default/{}: ", pods[0])),
        "{error}"
    );
    let volumes =
        pods.map(|pod| new.join("volumes").join(stead.field(&format!("pvc/{pod}"), ".spec.volumeName")));
    assert_eq!(volumes.map(|dir| dir.exists()), [false, true]);
}

#[test]
#[ignore = "needs root"]
fn each_repository_gets_a_new_password_and_opens_with_its_own() {
    let stead = Stead::start("backup-passwords", &[]);
    let storage = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| format!("'{}'", storage.path().join(name).display()));
    let create = |repository: &str| {
        let output = stead.run(&format!("backup create {repository} --init"));
        let password = output.lines().find_map(|line| line.strip_prefix("    "));
        password.unwrap_or_else(|| panic!("{output}")).to_owned()
    };
    stead.expect_failure("backup create /proc/unwritable --init");
    let passwords = [create(&old), create(&new)];
    assert_ne!(passwords[0], passwords[1]);
    let saved = ["backup-password", "backup-password.2"].map(|name| stead.dir().join(name));
    assert_eq!(saved.map(|file| fs::read_to_string(file).unwrap().trim().to_owned()), passwords);

    stead.run("delete backuprepositories --all");
    for repository in [&old, &new] {
        stead.run(&format!("backup verify {repository}"));
    }
    assert_eq!([create(&old), create(&new)], passwords);
}
