//! Causes the disasters of `docs/operate/runbook.md`, and recovers with the page's commands.

mod application;
mod competing;
mod disks;
mod pair;
mod production;
mod sequences;
mod servers;
mod snapshots;
mod takeover;
mod witness;
mod workers;

use std::ops::Deref;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::harness::{Hosts, IDLE_SCRIPT, Stead, kill_daemon_and_pods, poll, until};

/// A node whose daemon may have been restarted with `--detach`.
struct Node(Stead);

impl Node {
    /// Kills the daemon, however it was started.
    fn crash(&self) {
        let daemon = || datadir::Instance::find(self.dir()).ok()?.lock_holder();
        if let Some(pid) = daemon() {
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            until("stead has exited", || daemon().is_none());
        }
    }

    /// Kills the daemon and the pods, and disconnects the host.
    fn power_off(&mut self, hosts: &Hosts, host: usize) {
        hosts[host].set_link_up(false);
        self.crash();
        kill_daemon_and_pods(&mut self.0);
    }

    fn power_on(&mut self, hosts: &Hosts, host: usize) {
        hosts[host].set_link_up(true);
        self.0.up();
    }

    /// Purges the node, and leaves an empty data directory for the harness to clean up.
    fn purge(&self) {
        self.run("down --purge --yes");
        assert!(!self.dir().join("etcd").exists());
        datadir::Instance::open(self.dir()).expect("a data directory");
    }

    /// Gives the volume of the StatefulSet `db` a standby copy.
    fn protect_db(&self) {
        let class = self.field("pvc/data-db-0", ".spec.storageClassName");
        self.run(&format!("delete storageclass {class}"));
        let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": class},
            "provisioner": "stead.dev/local", "parameters": {"standbyCopies": "1", "standbyInterval": "1s"}});
        self.apply(&class.to_string());
    }

    /// Waits for two syncs of `db` to `node`, so that a server that does not vote has stored the first.
    fn wait_for_standby(&self, node: &str) {
        for _ in 0..2 {
            let start = jiff::Timestamp::now();
            until("the standby copy is synced", || {
                let output = self.try_run("get standbycopy data-db-0 -o json");
                let copy: storage_plan::standby::StandbyCopy =
                    serde_json::from_slice(&output.stdout).unwrap_or_default();
                copy.spec.node_name == node && copy.sync_time() > Some(start)
            });
        }
    }

    /// Waits until this node has set the volume of `db` aside, and returns the number of starts on that copy.
    fn superseded_starts(&self) -> usize {
        let volume = poll(|| {
            let mut volumes = std::fs::read_dir(self.dir().join("volumes")).expect("a directory").flatten();
            let kept = volumes.find(|volume| {
                volume.file_name().to_string_lossy().contains("-superseded-") && volume.path().is_dir()
            });
            kept.ok_or_else(|| "no volume is set aside".to_owned())
        });
        std::fs::read_to_string(volume.path().join("data/starts")).expect("a file").lines().count()
    }

    #[track_caller]
    fn expect_refusal(&self, line: &str, expected: &str) {
        let error = self.expect_failure(line);
        assert!(error.contains(expected), "`{line}` lacks {expected:?}: {error}");
    }

    /// Retries a command until its output or error contains `expected`, and returns both.
    fn wait_for_output(&self, line: &str, expected: &str) -> String {
        poll(|| {
            let output = self.try_run(line);
            let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            if text.contains(expected) {
                Ok(text)
            } else {
                Err(format!("`{line}` lacks {expected:?}: {text}"))
            }
        })
    }

    /// Starts a StatefulSet on `node` whose pod appends a line to `/data/starts` each time it starts.
    fn start_set(&self, name: &str, node: &str, has_volume: bool) {
        let script = format!("mkdir -p /data; echo started >> /data/starts; {IDLE_SCRIPT}");
        let mut spec = json!({"selector": {"matchLabels": {"app": name}}, "template": {
            "metadata": {"labels": {"app": name}},
            "spec": {"nodeSelector": {"kubernetes.io/hostname": node}, "terminationGracePeriodSeconds": 1,
                "containers": [{"name": "main", "image": "busybox", "command": ["sh", "-c", script]}]}}});
        if has_volume {
            spec["template"]["spec"]["containers"][0]["volumeMounts"] =
                json!([{"name": "data", "mountPath": "/data"}]);
            spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"},
                "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}]);
        }
        let set =
            json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": spec});
        self.apply(&set.to_string());
        self.wait_for_pod_ready(&format!("{name}-0"));
        self.expect_starts(name, 1);
    }

    fn expect_starts(&self, set: &str, count: usize) {
        let starts = "started\n".repeat(count);
        assert_eq!(self.wait_for_output(&format!("exec {set}-0 -- cat /data/starts"), &starts), starts);
    }

    /// Creates a ConfigMap and returns its resourceVersion.
    fn write(&self, name: &str) -> u64 {
        self.wait_for_output(&format!("create configmap {name}"), "already exists");
        self.version(name)
    }

    fn version(&self, config_map: &str) -> u64 {
        let line = format!("get configmap {config_map} -o jsonpath=version={{.metadata.resourceVersion}}");
        self.wait_for_output(&line, "version=").trim_start_matches("version=").parse().expect("a number")
    }
}

impl Deref for Node {
    type Target = Stead;

    fn deref(&self) -> &Stead {
        &self.0
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.dir().join("stead.log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- {}\n{}", self.dir().display(), lines[lines.len().saturating_sub(40)..].join("\n"));
        }
        self.crash();
    }
}
