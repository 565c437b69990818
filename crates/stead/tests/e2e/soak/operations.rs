//! The operations of one round. Each uses new names in every round, and deletes what it creates.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;

use super::cluster::Cluster;
use crate::harness::{TIMEOUT_SECS, until};

/// Takes the number of the round.
pub(super) type Operation = fn(&Cluster, usize);

pub(super) const ALL: &[Operation] =
    &[clock_steps, failing_probes, aborted_clients, jobs, namespace_with_pvcs];

/// Gains an hour per round, so that tokens are renewed and events expire, but stays within the certificates' lifetime.
fn clock_steps(cluster: &Cluster, round: usize) {
    let forward = if round < 4000 { 7260 } else { 60 };
    cluster.clock.step(if round.is_multiple_of(2) { forward } else { -60 });
}

fn failing_probes(cluster: &Cluster, _: usize) {
    for node in &cluster.nodes {
        cluster.api().shell(&node.resident, "touch /hang");
    }
    for node in &cluster.nodes {
        cluster.api().shell(&node.resident, "while test -e /hang; do sleep 0.1; done");
    }
}

/// Kills clients in the middle of a watch, an exec, an attach, a log stream and a forwarded connection.
fn aborted_clients(cluster: &Cluster, _: usize) {
    let api = cluster.api();
    let mut clients = vec![api.follow("get pods --watch -o name")];
    for pod in cluster.nodes.iter().map(|node| &node.resident) {
        clients.push(api.follow(&format!("exec {pod} -- sh -c 'tail -f /etc/hostname | cat'")));
        clients.push(api.follow(&format!("attach {pod}")));
        clients.push(api.follow(&format!("logs -f --tail=1 {pod}")));
        let forward = api.follow(&format!("port-forward pod/{pod} :8080"));
        let line = forward.line();
        let connect =
            || TcpStream::connect(line.split(' ').nth(2).expect("an address")).expect("a connection");
        let (_idle, mut active) = (connect(), connect());
        active.write_all(b"GET / HTTP/1.0\r\n\r\n").expect("a request");
        active.read_exact(&mut [0]).expect("a response");
        drop(forward);
    }
    for client in clients {
        client.line();
    }
}

fn jobs(cluster: &Cluster, round: usize) {
    let api = cluster.api();
    for (outcome, script) in [("Complete", "echo done"), ("Failed", "exit 1")] {
        let jobs = cluster.nodes.iter().map(|node| {
            let name = format!("{}-{round}-{}", outcome.to_lowercase(), node.name);
            json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "labels": {"soak": outcome}},
                "spec": {"backoffLimit": 0, "template": {"spec": node.pod("", script)["spec"]}}})
        });
        api.apply(
            &json!({"apiVersion": "v1", "kind": "List", "items": jobs.collect::<Vec<_>>()}).to_string(),
        );
        api.wait(&format!("condition={outcome}"), &format!("job -l soak={outcome}"));
    }
    api.run(&format!("delete job -l soak --cascade=foreground --timeout={TIMEOUT_SECS}s"));
}

fn namespace_with_pvcs(cluster: &Cluster, round: usize) {
    let (api, namespace) = (cluster.api(), format!("round-{round}"));
    let metadata = |name: &str| json!({"name": name, "namespace": namespace, "labels": {"app": "db"}});
    let mut items = vec![
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata("db"), "stringData": {"key": "value"}}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata("db"),
            "spec": {"selector": {"app": "db"}, "ports": [{"port": 80}]}}),
    ];
    for node in &cluster.nodes {
        let mut pod = node.pod("", "cp /secret/key /data; exec sleep 1000000");
        pod["metadata"] = metadata(&node.name);
        pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": node.name}},
            {"name": "secret", "secret": {"secretName": "db"}}]);
        pod["spec"]["containers"][0]["volumeMounts"] =
            json!([{"name": "data", "mountPath": "/data"}, {"name": "secret", "mountPath": "/secret"}]);
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata(&node.name),
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
        items.extend([claim, pod]);
    }
    api.run(&format!("create namespace {namespace}"));
    api.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
    api.wait("condition=Ready", &format!("pod --all -n {namespace}"));
    let volume = |node: &str| api.field(&format!("pvc/{node} -n {namespace}"), ".spec.volumeName");
    let volumes: Vec<String> = cluster.nodes.iter().map(|node| volume(&node.name)).collect();
    api.run(&format!("delete namespace {namespace} --timeout={TIMEOUT_SECS}s"));
    until("the volumes are deleted", || api.run("get pv -o name").is_empty());
    // The volumes would otherwise stay in the trash for 30 days.
    for (node, volume) in cluster.nodes.iter().zip(volumes) {
        node.stead.run(&format!("volume rm --now --yes {volume}"));
    }
}
