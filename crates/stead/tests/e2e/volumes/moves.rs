//! Tests volume moves, drains, standby copies and promotions while pods write.

mod crashes;
mod disks;
mod drain;
mod ledger;
mod lost_copies;
mod maintenance;
mod power;
mod predictions;
mod releases;
mod routes;
mod servers;
mod shutdown;
mod standby;
mod targets;

use std::fs;
use std::path::PathBuf;

use crate::harness::{Hosts, Stead, poll};

/// Three nodes, of which at least `a` is a server.
struct Cluster {
    b: Stead,
    c: Stead,
    /// Dropped last, because a worker that shuts down waits for the server to sync its standby copies.
    a: Stead,
    _hosts: Hosts,
}

impl Cluster {
    fn start(images: &[&str], flags_of_b: &[&str]) -> Self {
        Self::start_on(Hosts::new(3), images, flags_of_b)
    }

    fn start_on(hosts: Hosts, images: &[&str], flags_of_b: &[&str]) -> Self {
        let a = hosts.up(0, images, &["--links=vxlan"]);
        let token = a.run("node token");
        let (b, c) = (hosts.join(1, &token, images, flags_of_b), hosts.join(2, &token, images, &[]));
        a.wait("condition=Ready", "node/b node/c");
        Self { a, b, c, _hosts: hosts }
    }

    fn node(&mut self, name: &str) -> &mut Stead {
        match name {
            "a" => &mut self.a,
            "b" => &mut self.b,
            _ => &mut self.c,
        }
    }

    fn crash_and_restart(&mut self, name: &str) {
        self.node(name).kill();
        self.node(name).up();
    }

    /// Runs `create` while only `node` takes pods.
    fn only_on<T>(&self, node: &str, create: impl FnOnce(&Stead) -> T) -> T {
        let others = || ["a", "b", "c"].into_iter().filter(|other| *other != node);
        others().for_each(|other| cordon(&self.a, other));
        let created = create(&self.a);
        others().for_each(|other| drop(self.a.run(&format!("node uncordon {other}"))));
        created
    }

    /// Makes the node fail when it records a placement of the volume, until the returned directory is removed.
    fn block_record(&mut self, node: &str, volume: &str) -> PathBuf {
        let obstacle = self.node(node).dir().join(format!("volumes/.placing.{volume}"));
        fs::create_dir(&obstacle).expect("a directory");
        obstacle
    }

    /// Returns the nodes that have a directory with the volume's name.
    fn holders(&mut self, volume: &str) -> Vec<&'static str> {
        ["a", "b", "c"]
            .into_iter()
            .filter(|node| self.node(node).dir().join("volumes").join(volume).exists())
            .collect()
    }

    /// Saves a snapshot of the state and returns its name.
    fn save_state(&self) -> String {
        let output = self.a.run("store snapshot");
        output.trim_end().strip_prefix("saved snapshot ").expect("the name is printed").to_owned()
    }

    /// Restores a snapshot by name, because the latest one may be a scheduled snapshot.
    fn restore_state(&mut self, snapshot: &str) {
        self.a.stop();
        self.a.run(&format!("store restore {snapshot} --yes"));
        self.a.up();
    }
}

fn cordon(stead: &Stead, node: &str) {
    stead.run(&format!(r#"patch node {node} -p '{{"spec": {{"unschedulable": true}}}}'"#));
}

fn create_class(stead: &Stead, name: &str, parameters: &str) {
    stead.apply(&format!(
        "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: {name}}}, provisioner: stead.dev/local, \
         volumeBindingMode: WaitForFirstConsumer, allowVolumeExpansion: true, parameters: {{{parameters}}}}}"
    ));
}

fn create_move(stead: &Stead, name: &str, spec: &str) {
    stead.apply(&format!(
        "{{apiVersion: stead.dev/v1, kind: VolumeMove, metadata: {{name: {name}}}, spec: {{{spec}}}}}"
    ));
}

/// Creates a PodDisruptionBudget that allows no eviction of the set's pods.
fn forbid_evictions(stead: &Stead, set: &str) {
    stead.apply(&format!(
        "{{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {{name: {set}}}, \
         spec: {{maxUnavailable: 0, selector: {{matchLabels: {{app: {set}}}}}}}}}"
    ));
}

fn wait_for_phase(stead: &Stead, name: &str, phase: &str) {
    let status = "-o 'jsonpath=phase={.status.phase} {.status.message}'";
    wait_for_output(stead, &format!("get volumemove {name} {status}"), &format!("phase={phase}"));
}

/// Retries a command until its output contains `expected`, and returns the output.
#[track_caller]
fn wait_for_output(stead: &Stead, line: &str, expected: &str) -> String {
    poll(|| {
        let output = stead.try_run(line);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if text.contains(expected) { Ok(text) } else { Err(format!("`{line}` lacks {expected:?}: {text}")) }
    })
}

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "expected {expected:?} in: {text}");
}
