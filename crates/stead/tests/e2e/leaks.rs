//! Clients, probes, hooks and finished pods release their resources, on a server and on a worker.

use std::io::Write;
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, AttachParams};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::clients::client_binary;
use crate::harness::{
    Client, Hosts, Stead, StreamingCommand, TestNamespace, command, is_ready, poll, stead_binary, until,
};
use crate::soak::cluster::Cluster;
use crate::soak::gauges;

/// Waits until a pod has neither zombies nor a process with `marker` in its command line.
fn wait_until_gone(api: &Stead, pod: &str, marker: &str) {
    poll(|| {
        let list = api.run(&format!("exec {pod} -- ps -o stat,args"));
        if list.contains(marker) || list.contains("\nZ") { Err(list) } else { Ok(()) }
    });
}

fn start_pod(fixture: &TestNamespace, mut container: serde_json::Value) {
    container["name"] = json!("main");
    container["image"] = json!("busybox");
    container["command"] = json!(["sleep", "1000000"]);
    fixture.create::<Pod>(json!({"metadata": {"name": "p"},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}}));
    fixture.watch_object_until("p", "it is ready", is_ready);
}

#[test]
#[ignore = "needs root"]
fn timed_out_probes_and_interrupted_execs_leave_no_processes() {
    let cluster = Cluster::start(2);
    let api = cluster.api();
    for pod in cluster.nodes.iter().map(|node| &node.resident) {
        // A command that has exited keeps its exit code and its background processes, and those are reaped.
        let script = "(sleep 5555 & sleep 0.1 &) >/dev/null 2>&1; exit 3";
        assert_eq!(api.try_run(&format!("exec {pod} -- sh -c '{script}'")).status.code(), Some(3));
        api.shell(pod, "touch /hang; while test -e /hang; do sleep 0.1; done");
        let script = "(setsid sleep 7777 &); echo started; while :; do sleep 7777 & sleep 0.05; done";
        api.follow(&format!("exec {pod} -- sh -c '{script}'")).line();
        wait_until_gone(api, pod, "7777");
        let list = api.run(&format!("exec {pod} -- ps -o args"));
        assert!(list.contains("sleep 5555") && !list.contains(pod), "{list}");
    }
}

/// Writes until the receiver applies backpressure.
fn fill(stream: &mut TcpStream) {
    stream.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
    while stream.write_all(&[0; 8192]).is_ok() {}
}

#[test]
#[ignore = "needs root"]
fn a_client_that_disconnects_with_unread_input_is_released() {
    let cluster = Cluster::start(2);
    let api = cluster.api();
    let mut clients = vec![(Client::Stead, "true")];
    if Client::all().contains(&Client::Kubectl) {
        clients.extend([(Client::Kubectl, "true"), (Client::Kubectl, "false")]);
    }
    for pod in cluster.nodes.iter().map(|node| &node.resident) {
        api.shell(pod, "nc -ll -p 9000 -e sleep 1000000 >/dev/null 2>&1 & until netstat -ltn | grep -q :9000; do :; done");
        for (client, websockets) in &clients {
            let mut forward = api.client_command(*client, &format!("port-forward pod/{pod} :9000"));
            forward.env("KUBECTL_PORT_FORWARD_WEBSOCKETS", websockets);
            let forward = StreamingCommand::new("port-forward", forward);
            let mut exec = api.client_command(*client, &format!("exec -i {pod} -- sh -c 'echo; sleep 6666'"));
            exec.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", websockets).stdout(Stdio::piped());
            let mut exec = exec.stdin(std::fs::File::open("/dev/zero").unwrap()).spawn().unwrap();
            std::io::Read::read_exact(exec.stdout.as_mut().unwrap(), &mut [0]).unwrap();
            fill(&mut TcpStream::connect(forward.line().split(' ').nth(2).unwrap()).unwrap());
            exec.kill().unwrap();
            exec.wait().unwrap();
        }
    }
    for pod in cluster.nodes.iter().map(|node| &node.resident) {
        wait_until_gone(api, pod, "6666");
        poll(|| {
            let open = api.shell(pod, "netstat -tn | grep \":9000 *ESTABLISHED\"; true");
            if open.is_empty() { Ok(()) } else { Err(open) }
        });
    }
}

#[test]
#[ignore = "needs root"]
fn disconnecting_spares_uploads_and_nohup() {
    let fixture = TestNamespace::new("leaks-disconnect");
    start_pod(&fixture, json!({}));
    let pods: Api<Pod> = fixture.typed_api();
    let upload = ("read line; echo ready; cat; sleep 0.2; echo $line >/uploaded", false);
    let terminal = ("trap '' HUP; sleep 5555 & echo ready; exec sleep 6666", true);
    for (script, tty) in [upload, terminal] {
        fixture.wait_for(async {
            let params = AttachParams::interactive_tty().tty(tty);
            let mut exec = pods.exec("p", ["sh", "-c", script], &params).await.unwrap();
            let (mut input, mut output) = (exec.stdin().unwrap(), exec.stdout().unwrap());
            input.write_all(b"data\n").await.unwrap();
            while output.read_u8().await.unwrap() != b'y' {}
            exec.abort();
            let _ = exec.join().await;
        });
    }
    until("the terminal's command is killed", || !fixture.stead("exec p -- ps").contains("6666"));
    assert!(fixture.stead("exec p -- ps").contains("sleep 5555"));
    until("the upload completes", || fixture.stead("exec p -- sh -c 'cat /uploaded; true'") == "data\n");
}

#[test]
#[ignore = "needs root"]
fn execs_probes_and_hooks_inherit_container_process_attributes() {
    let hosts = Hosts::new(1);
    let dir = tempfile::tempdir().unwrap();
    // `install` writes the executable, because a descriptor of ours could leak into a fork and make it busy.
    let wrapper = dir.path().join("stead");
    let script = format!("#!/bin/sh\nulimit -Sn 512\nexec '{}' \"$@\"\n", stead_binary());
    let installed =
        command::run_with_stdin(Command::new("install").arg("/dev/stdin").arg(&wrapper), script.as_bytes());
    assert!(installed.status.success(), "{installed:?}");
    hosts[0].install(&wrapper);
    let stead = hosts.up(0, &["busybox"], &[]);
    let report = "cd /proc/self; cat limits oom_score_adj cgroup; \
        grep -E \"^(Umask|[UG]id|Groups|Cap|NoNew|Seccomp|SigBlk|THP|Cpus_)\" /proc/self/status; true";
    let save = |name: &str| format!("({report}) >/out/.{name}; mv /out/.{name} /out/{name}");
    let handler = |name| json!({"exec": {"command": ["sh", "-c", save(name)]}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {
        "terminationGracePeriodSeconds": 0, "securityContext": {"runAsUser": 999, "fsGroup": 5},
        "volumes": [{"name": "out", "emptyDir": {}}],
        "containers": [{"name": "main", "image": "busybox", "volumeMounts": [{"name": "out", "mountPath": "/out"}],
            "command": ["sh", "-c", format!("{}; echo saved; exec sleep 1000000", save("main"))],
            "readinessProbe": handler("probe"), "lifecycle": {"postStart": handler("hook")}}]}});
    stead.apply(&pod.to_string());
    stead.wait("condition=Ready", "pod/p");
    stead.expect_first_log_line("p", "saved");
    let exec_report = stead.shell("p", report);
    assert!(exec_report.contains("Max open files") && exec_report.contains("CapBnd"), "{exec_report}");
    for name in ["main", "probe", "hook"] {
        assert_eq!(stead.shell("p", &format!("cat /out/{name}")), exec_report, "{name}");
    }
    let limit = |flag| stead.shell("p", &format!("ulimit {flag}")).trim().parse::<u64>().unwrap();
    assert_eq!(limit("-Sn"), limit("-Hn").min(1 << 20));
}

#[test]
#[ignore = "needs root, x86-64"]
fn open_execs_block_neither_probes_nor_deletion() {
    let fixture = TestNamespace::new("leaks-sessions");
    let probe = json!({"exec": {"command": ["sh", "-c", "echo probed >/proc/1/fd/1"]}, "periodSeconds": 1});
    start_pod(&fixture, json!({"readinessProbe": probe}));
    let pods: Api<Pod> = fixture.typed_api();
    let mut open = Vec::new();
    // Exceed the shim's connection limit.
    for _ in 0..260 {
        fixture.wait_for(async {
            let command = ["tail", "-f", "/etc/hostname"];
            let mut exec = pods.exec("p", command, &AttachParams::default()).await.unwrap();
            let mut output = exec.stdout().unwrap();
            if output.read_u8().await.is_ok() {
                open.push((exec, output));
            }
        });
    }
    assert_eq!(open.len(), 200);
    for verb in ["exec p -- true", "attach p"] {
        // kubectl 1.32 can discard a status that arrives at once (kubernetes/kubernetes#131189).
        let mut kubectl = Command::new(client_binary("kubectl-1.36"));
        kubectl.args(["-n", fixture.namespace()]).args(verb.split(' '));
        let output = fixture.run_with_stdin(kubectl, "");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{verb}: {error}");
        assert!(
            error.contains("pod p has reached its limit of 200 open exec and attach sessions"),
            "{error}"
        );
    }
    assert_eq!(
        StreamingCommand::new("logs", fixture.client_command(Client::Stead, "logs -f --tail=0 p")).line(),
        "probed"
    );
    fixture.stead("delete pod p");
}

#[test]
#[ignore = "needs root"]
fn a_finished_pod_keeps_only_its_object_and_logs() {
    let mut cluster = Cluster::start(2);
    for index in 0..2 {
        let (api, node) = (cluster.api(), &cluster.nodes[index]);
        let cgroups = gauges::cgroups(node);
        let mut pod = node.pod("one-shot", "echo result | tee /dev/termination-log; exit 3");
        pod["spec"]["initContainers"] = json!([{"name": "init", "image": "busybox", "command": ["true"]}]);
        api.apply(&pod.to_string());
        api.wait("jsonpath={.status.phase}=Failed", "pod/one-shot");
        let uid = api.field("pod/one-shot", ".metadata.uid");
        let dir = node.stead.dir().join("pods").join(&uid);
        until("only logs are left", || {
            dir.read_dir().unwrap().flatten().all(|entry| entry.file_name() == "logs")
        });
        assert!(!node.stead.dir().join("sandboxes").join(&uid).exists());
        assert_eq!(gauges::cgroups(node), cgroups);
        let metrics = gauges::metrics(&cluster);
        assert!(metrics.contains(&node.resident) && !metrics.contains("one-shot"), "{metrics}");
        let status = api.field("pod/one-shot", ".status");
        assert!(status.contains(r#""exitCode":3"#) && status.contains("result"), "{status}");
        assert!(!status.contains("ContainersNotInitialized"), "{status}");

        cluster.nodes[index].stead.kill();
        cluster.nodes[index].stead.up();
        let api = cluster.api();
        assert_eq!(api.field("pod/one-shot", ".status"), status);
        until("the log is served", || api.try_run("logs one-shot -c main").stdout == b"result\n");
        api.run("delete pod one-shot");
        until("the logs are removed", || !dir.exists());
    }
}
