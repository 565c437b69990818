//! StatefulSets whose pods write rows to their volumes, and log each acknowledged row outside them.

use std::collections::BTreeSet;
use std::fs;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::harness::{Stead, TIMEOUT_SECS, poll, until};

/// Appends each row to two volumes, `wal` first. The files `hold-start` and `hold-stop` delay readiness and
/// termination.
const FILE_WRITER: &str = r#"
trap 'while [ -e /log/hold-stop ]; do sleep 0.05; done; exit' TERM
while read row idle < /proc/uptime; do
  echo $row >> /wal/rows && echo $row >> /data/rows && read now idle < /proc/uptime && echo $row $NODE $now >> /log/$HOSTNAME
  : > /has-written
  sleep 0.05
done"#;

/// Inserts rows into the PostgreSQL server of the same pod.
const SQL_WRITER: &str = r#"
trap exit TERM
while read row idle < /proc/uptime; do
  psql -qh 127.0.0.1 -U postgres -c "create table if not exists rows (id text); insert into rows values ('$row')" 2>/dev/null &&
    read now idle < /proc/uptime && echo $row $NODE $now >> /log/$HOSTNAME
  sleep 0.2
done"#;

/// The resolution of `/proc/uptime`, twice.
const CLOCK_MARGIN_SECONDS: f64 = 0.02;

pub(super) struct Ledger {
    name: &'static str,
    log: tempfile::TempDir,
    /// The scripts that print the stored rows.
    readers: &'static [&'static str],
}

/// An acknowledged row.
struct Row {
    id: String,
    node: String,
    /// The uptime of the machine, which all test hosts share, at the acknowledgement.
    uptime: f64,
}

impl Ledger {
    /// Starts a set with the volumes `data` and `wal` of the given classes.
    pub(super) fn files(stead: &Stead, name: &'static str, replicas: u32, [data, wal]: [&str; 2]) -> Self {
        let mut writer = writer("busybox", FILE_WRITER, &["log", "data", "wal"]);
        let ready = "while [ -e /log/hold-start ] || [ ! -e /has-written ]; do sleep 0.05; done";
        writer["startupProbe"] = json!({"exec": {"command": ["sh", "-c", ready]}, "timeoutSeconds": TIMEOUT_SECS, "periodSeconds": 1});
        let ledger = Self::new(name, &["cat /data/rows", "cat /wal/rows"]);
        ledger.start(stead, replicas, &[writer], &[("data", data), ("wal", wal)]);
        ledger
    }

    /// Starts one PostgreSQL server.
    pub(super) fn postgres(stead: &Stead, name: &'static str, class: &str) -> Self {
        let server = json!({"name": "postgres", "image": "postgres:17",
            "env": [{"name": "POSTGRES_HOST_AUTH_METHOD", "value": "trust"}, {"name": "POSTGRES_PASSWORD", "value": "unused"}],
            "volumeMounts": [{"name": "data", "mountPath": "/var/lib/postgresql/data"}]});
        let ledger = Self::new(name, &["psql -qtAh 127.0.0.1 -U postgres -c \"select id from rows\""]);
        ledger.start(stead, 1, &[writer("postgres:17", SQL_WRITER, &["log"]), server], &[("data", class)]);
        ledger
    }

    fn new(name: &'static str, readers: &'static [&'static str]) -> Self {
        // A `hostPath` below /dev does not count as data that a move would leave behind.
        Self { name, log: tempfile::tempdir_in("/dev/shm").expect("a directory"), readers }
    }

    fn start(&self, stead: &Stead, replicas: u32, containers: &[Value], claims: &[(&str, &str)]) {
        let claim = |(name, class): &(&str, &str)| {
            json!({"metadata": {"name": name}, "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "16Mi"}}}})
        };
        let labels = json!({"app": self.name});
        let pod = json!({"containers": containers, "terminationGracePeriodSeconds": TIMEOUT_SECS,
            "volumes": [{"name": "log", "hostPath": {"path": self.log.path()}}]});
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": self.name}, "spec": {
            "replicas": replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod},
            "volumeClaimTemplates": claims.iter().map(claim).collect::<Vec<_>>()}});
        stead.apply(&set.to_string());
        stead.run(&format!("rollout status sts/{} --timeout={TIMEOUT_SECS}s", self.name));
        until("all pods write", || (0..replicas).all(|ordinal| !self.rows(ordinal).is_empty()));
    }

    /// Creates or removes `hold-start` or `hold-stop`.
    pub(super) fn hold(&self, event: &str, is_held: bool) {
        let path = self.log.path().join(format!("hold-{event}"));
        if is_held { fs::write(path, "") } else { fs::remove_file(path) }.expect("the file changes");
    }

    fn rows(&self, ordinal: u32) -> Vec<Row> {
        let text =
            fs::read_to_string(self.log.path().join(format!("{}-{ordinal}", self.name))).unwrap_or_default();
        let rows = text.split_inclusive('\n').filter_map(|line| {
            let mut words = line.strip_suffix('\n')?.split(' ');
            Some(Row {
                id: words.next()?.into(),
                node: words.next()?.into(),
                uptime: words.next()?.parse().ok()?,
            })
        });
        rows.collect()
    }

    /// Returns the uptimes of the last row on `node`, and of the next one.
    pub(super) fn departure(&self, ordinal: u32, node: &str) -> (f64, f64) {
        let rows = self.rows(ordinal);
        let last = rows.iter().rposition(|row| row.node == node).expect("a row on that node");
        (rows[last].uptime, rows[last + 1].uptime)
    }

    /// Waits for a new row on `node`, and asserts that the volumes have every acknowledged row.
    #[track_caller]
    pub(super) fn assert_complete(&self, stead: &Stead, ordinal: u32, node: &str) {
        self.assert_rows(stead, ordinal, node, |_| true);
    }

    /// The same after a promotion, which may lose the rows that `lost_node` acknowledged after `sync_time`.
    #[track_caller]
    pub(super) fn assert_promoted(&self, stead: &Stead, node: &str, lost_node: &str, sync_time: &str) {
        let synced = uptime_at(sync_time.parse().expect("a time"));
        assert!(
            self.rows(0).iter().any(|row| row.node == lost_node && row.uptime < synced),
            "the copy has no rows"
        );
        self.assert_rows(stead, 0, node, |row| row.node != lost_node || row.uptime < synced);
    }

    /// The same after the restore of a backup, which has the rows that were acknowledged before `time`.
    #[track_caller]
    pub(super) fn assert_restored(&self, stead: &Stead, node: &str, time: Timestamp) {
        let saved = uptime_at(time);
        assert!(self.rows(0).iter().any(|row| row.uptime < saved), "the backup has no rows");
        self.assert_rows(stead, 0, node, |row| row.uptime < saved);
    }

    #[track_caller]
    fn assert_rows(&self, stead: &Stead, ordinal: u32, node: &str, is_required: impl Fn(&Row) -> bool) {
        let (pod, before) = (format!("{}-{ordinal}", self.name), self.rows(ordinal).len());
        until(&format!("{pod} writes on node {node}"), || {
            self.rows(ordinal)[before..].iter().any(|row| row.node == node)
        });
        let acknowledged = self.rows(ordinal);
        for reader in self.readers {
            // The node may not have reconnected yet.
            let stored = poll(|| match stead.try_run(&format!("exec {pod} -c writer -- sh -c '{reader}'")) {
                output if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
                output => Err(format!("{output:?}")),
            });
            let stored: BTreeSet<&str> = stored.lines().collect();
            let lost = acknowledged.iter().filter(|row| is_required(row) && !stored.contains(&*row.id));
            assert_eq!(
                lost.map(|row| format!("{} on {}", row.id, row.node)).collect::<Vec<_>>(),
                [""; 0],
                "{reader}"
            );
        }
    }

    /// Returns the last row that `node` acknowledged.
    pub(super) fn last_row_on(&self, node: &str) -> String {
        self.rows(0).into_iter().rfind(|row| row.node == node).expect("a row on that node").id
    }
}

/// Returns an uptime of the machine that is certainly before `time`.
fn uptime_at(time: Timestamp) -> f64 {
    let uptime = nix::time::clock_gettime(nix::time::ClockId::CLOCK_BOOTTIME).expect("the uptime");
    let age = Timestamp::now().duration_since(time).as_secs_f64();
    std::time::Duration::from(uptime).as_secs_f64() - age - CLOCK_MARGIN_SECONDS
}

fn writer(image: &str, script: &str, volumes: &[&str]) -> Value {
    let mounts: Vec<Value> =
        volumes.iter().map(|name| json!({"name": name, "mountPath": format!("/{name}")})).collect();
    json!({"name": "writer", "image": image, "command": ["sh", "-c", script], "volumeMounts": mounts,
        "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}]})
}
