//! Faults during backups of three servers, with PostgreSQL under load. Each ends in a clear status, and harms no
//! earlier backup.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use super::{Bucket, MANIFEST, OffsiteStorage, largest_file, pvc_and_pod_yaml, sql};
use crate::harness::{Disk, Hosts, Stead, poll, until};

const NODES: [&str; 3] = ["a", "b", "c"];
/// A snapshot hook that holds a backup between its live pass and its freeze.
const GATE: &str = "while [ -e /data/hold ]; do touch /data/held; sleep 0.1; done";
const WRITER: &str = "while echo \"insert into t default values;\"; do sleep 0.05; done | \
                      PGPASSWORD=swordfish psql -q -h 127.0.0.1 -U postgres";

struct Cluster {
    servers: Vec<Stead>,
    /// The data directory of the volume whose pod has the [`GATE`].
    gate: PathBuf,
}

impl Cluster {
    /// Starts one consistency group with a volume on each node, and PostgreSQL on the last.
    fn start(hosts: &Hosts) -> Self {
        let a = hosts.up(0, &["busybox"], &["--links=vxlan"]);
        a.run("store move etcd");
        let line = format!("{} --control-plane", a.run("node token").trim_end());
        let b = hosts.join(1, &line, &["busybox"], &[]);
        let c = hosts.join(2, &line, &["busybox", "postgres"], &[]);
        until("one server can be lost", || {
            a.try_run("store show").stdout.windows(19).any(|text| text == b"and one can be lost")
        });
        for node in NODES {
            let pod = pvc_and_pod_yaml(
                node,
                "standard",
                "Filesystem",
                "volumeMounts: [{name: it, mountPath: /data}]",
            );
            let placed = format!("nodeSelector: {{kubernetes.io/hostname: {node}}}, containers:");
            a.apply(&pod.replace("date > /tmp/told", GATE).replace("containers:", &placed));
        }
        a.apply_example("postgres/credentials.yaml");
        a.apply_example("postgres/fast-ssd.yaml");
        let placed = "nodeSelector: {kubernetes.io/hostname: c}\n      containers:";
        a.apply(&MANIFEST.replace("replicas: 3", "replicas: 1").replace("containers:", placed));
        a.wait("condition=Available", "sts/postgres");
        a.wait("condition=Ready", "pod --all");
        a.run("label pvc --all stead.dev/consistency-group=all");
        sql(&a, "create table t (id serial)");
        let gate = c.dir().join("volumes").join(a.field("pvc/c", ".spec.volumeName")).join("data");
        Self { servers: vec![a, b, c], gate }
    }

    fn leader(&self) -> usize {
        poll(|| {
            let nodes = String::from_utf8_lossy(&self.servers[0].try_run("get nodes").stdout).into_owned();
            let is_settled = !nodes.contains("NotReady") && nodes.matches("leader").count() == 1;
            nodes.lines().skip(1).position(|line| is_settled && line.contains("leader")).ok_or(nodes.clone())
        })
    }

    /// Starts a backup through server `via`, injects a fault in the middle of it, and returns its final status.
    fn interrupt(&mut self, via: usize, repository: &str, fault: impl FnOnce(&mut [Stead])) -> Value {
        fs::write(self.gate.join("hold"), "").expect("a file");
        let _ = fs::remove_file(self.gate.join("held"));
        let created = self.servers[via].run(&format!("backup create {repository} -n default --no-wait"));
        let backup = created.split(' ').next().expect("a name");
        until("the backup reaches the hook", || self.gate.join("held").exists());
        fault(&mut self.servers);
        fs::remove_file(self.gate.join("hold")).expect("removed");
        poll(|| {
            let output = self.servers[via].try_run(&format!("get {backup} -o json"));
            let status = serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()["status"].take();
            if status["completionTime"].is_string() { Ok(status) } else { Err(format!("{output:?}")) }
        })
    }

    fn lose_leader_and_node(&mut self) {
        let leader = self.leader();
        let status = self.interrupt((leader + 1) % 3, "s3", |servers| {
            servers[leader].kill();
            servers[leader].up();
        });
        assert!(status["phase"] == "Completed" && status["attempts"].as_u64() > Some(1), "{status:#}");

        let leader = self.leader();
        let lost = usize::from(leader == 0);
        let partial = self.interrupt(leader, "s3", |servers| servers[lost].kill());
        assert_eq!(partial["phase"], "Partial", "{partial:#}");
        let why = self.servers[leader].run("why sts/postgres");
        assert!(why.contains(&format!("is partial; missing: PVC default/{} (", NODES[lost])), "{why}");
        assert!(
            why.contains(&format!("last complete backup is {}", status["id"].as_str().expect("an ID"))),
            "{why}"
        );
        self.servers[lost].up();
    }

    /// The directory is on a standby, so the leader writes to it through a tunnel.
    fn fill_disk(&mut self, disk: &Disk) {
        let (standby, mut offsite) = ((self.leader() + 1) % 3, OffsiteStorage::new());
        offsite.repository = disk.path().join("disk").display().to_string();
        self.servers[standby].run(&offsite.backup_command("create", "-n default --init"));
        assert_eq!(self.servers[0].field("backuprepository/disk", ".spec.node"), NODES[standby]);
        let mut filler = PathBuf::new();
        let status = self.interrupt(standby, "disk", |_| filler = disk.fill(0));
        assert!(
            status["phase"] == "Failed" && status["message"].to_string().contains("No space left"),
            "{status:#}"
        );
        fs::remove_file(filler).expect("removed");
        self.servers[0].run("backup create disk -n default");
        offsite.check_with_restic(&disk.path().join("disk"));
    }
}

#[test]
#[ignore = "needs root"]
fn faults_during_a_backup_end_in_a_clear_status_and_harm_no_earlier_backup() {
    let (mut offsite, disk) = (OffsiteStorage::new(), Disk::new("64m"));
    let hosts = Hosts::new(4);
    let (s3_host, s3_dir) = (hosts.share(3), offsite.path("server"));
    let serve = || {
        let on_host = || {
            s3_host.enter_network();
            Bucket::serve_at(&s3_dir, &format!("{}:9000", s3_host.address()))
        };
        std::thread::scope(|scope| scope.spawn(on_host).join().expect("a server"))
    };
    let (bucket, mut cluster) = (serve(), Cluster::start(&hosts));
    let stored = bucket.dir().join("s3");
    offsite.repository = "s3://backups/s3".to_owned();
    cluster.servers[0].set_env(bucket.env_vars());
    cluster.servers[0].set_env([("STEAD_BACKUP_RETRY_SECONDS", "2".to_owned())]);
    let a = &cluster.servers[0];
    a.shell("postgres-0", &format!("({WRITER}) </dev/null >/dev/null 2>&1 &"));
    let output = a.run(&offsite.backup_command("create", "-n default --init"));
    assert!(output.contains(" is stored: 4 volumes, "), "{output}");

    fs::write(offsite.path("wrong"), "sardine").expect("a file");
    let error =
        a.expect_failure(&format!("backup create s3 --password-file '{}'", offsite.path("wrong").display()));
    assert!(error.contains("wrong password"), "{error}");

    let status = cluster.interrupt(0, "s3", |servers| {
        servers[0].run("annotate pvc b stead.dev/restoring=default/brief");
        servers[0].run("annotate pvc b stead.dev/restoring-");
    });
    assert!(status["phase"] == "Completed" && status["attempts"].as_u64() > Some(1), "{status:#}");

    let status = cluster.interrupt(0, "s3", |_| drop(bucket));
    assert!(status["phase"] == "Failed" && status["reason"] == "RepositoryUnavailable", "{status:#}");
    let _bucket = serve();
    cluster.fill_disk(&disk);
    let acknowledged = sql(&cluster.servers[0], "select max(id) from t");
    assert!(acknowledged.parse::<u32>().expect("a count") > 10, "the writer is running");
    cluster.lose_leader_and_node();
    offsite.check_with_restic(&stored);

    let leader = &cluster.servers[cluster.leader()];
    sql(leader, "drop table t");
    leader.run("backup restore s3 --only pvc/data-postgres-0 --accept PartialGroup --yes");
    leader.wait_for_pod_ready("postgres-0");
    assert_eq!(sql(leader, &format!("select count(*) from t where id <= {acknowledged}")), acknowledged);

    let pack = largest_file(&stored.join("data"));
    let mut bytes = fs::read(&pack).expect("a pack");
    bytes[1000] ^= 1;
    fs::write(&pack, bytes).expect("a pack");
    let error = leader.expect_failure("backup verify s3");
    assert!(error.contains("damaged"), "{error}");
}
