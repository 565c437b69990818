//! Causes the disasters of `docs/runbook.md`, and recovers with the page's commands.

mod pair;
mod servers;
mod snapshots;

use std::ops::Deref;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::harness::{IDLE_SCRIPT, Stead, poll, until};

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
