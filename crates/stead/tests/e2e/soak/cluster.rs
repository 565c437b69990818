//! A cluster with one long-lived pod on each node.

use serde_json::{Value, json};

use crate::harness::{Hosts, Stead, WallClock, shim_of, until};

/// Serves HTTP and prints a line each second. PID 1 never reaps.
const RESIDENT: &str =
    "httpd -p 8080; mkfifo /idle; while :; do echo tick; read -t 1 <>/idle; done & exec sleep 10000000";
/// Hangs once for each `/hang`, with a child, a pipeline and an orphan in another session.
const PROBE: &str = "rm /hang || exit 0; (setsid sleep 7777 &); sleep 7777 & sleep 7777 | cat";

pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) stead: Stead,
    /// The name of the long-lived pod.
    pub(crate) resident: String,
    /// The name of the node's top cgroup.
    pub(super) cgroup: String,
}

pub(crate) struct Cluster {
    /// The workers, then the server, which is the order in which they are stopped.
    pub(crate) nodes: Vec<Node>,
    _hosts: Hosts,
    /// The clock of all nodes.
    pub(super) clock: WallClock,
}

impl Cluster {
    /// Starts the cluster, and moves the calling thread into the server's network namespace.
    pub(crate) fn start(count: u8) -> Self {
        let (clock, hosts) = (WallClock::new(), Hosts::new(count));
        let mut nodes: Vec<Node> = Vec::new();
        for host in 0..hosts.count() {
            let mut stead = match nodes.last() {
                None => hosts.up(host, &["busybox"], &[]),
                Some(server) => hosts.join(host, &server.stead.run("node token"), &["busybox"], &[]),
            };
            clock.attach(&mut stead);
            let name = hosts[host].name().to_owned();
            nodes
                .insert(0, Node { resident: format!("resident-{name}"), name, stead, cgroup: String::new() });
            nodes[0].cgroup = nodes[0].start_resident(&nodes[host].stead);
        }
        hosts[0].enter_network();
        Self { nodes, _hosts: hosts, clock }
    }

    /// Returns the server.
    pub(crate) fn api(&self) -> &Stead {
        &self.nodes.last().expect("a server").stead
    }
}

impl Node {
    /// Returns a pod that runs `script` once on this node.
    pub(crate) fn pod(&self, name: &str, script: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
            "nodeSelector": {"kubernetes.io/hostname": self.name}, "tolerations": [{"operator": "Exists"}],
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "main", "image": "busybox", "command": ["sh", "-c", script]}]}})
    }

    /// Starts the long-lived pod, and returns the node's top cgroup.
    fn start_resident(&self, api: &Stead) -> String {
        let (mut pod, name) = (self.pod(&self.resident, RESIDENT), format!("pod/{}", self.resident));
        pod["spec"]["containers"][0]["readinessProbe"] =
            json!({"exec": {"command": ["sh", "-c", PROBE]}, "periodSeconds": 1, "failureThreshold": 1});
        api.apply(&pod.to_string());
        api.wait("condition=Ready", &name);
        until("the node serves logs", || api.try_run(&format!("logs {name}")).status.success());
        let shim = shim_of(&api.field(&name, ".metadata.uid")).expect("a shim");
        let cgroups = std::fs::read_to_string(format!("/proc/{shim}/cgroup")).expect("its cgroups");
        let top = cgroups.split(['/', '\n']).find(|part| part.starts_with("stead-"));
        top.expect("a cgroup of stead").to_owned()
    }
}
