//! Tests the rotation of certificates and of the CA while a pod runs, and a leader with a wrong clock.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;

use crate::harness::{Client, Hosts, Stead, StreamingCommand, WallClock, command, poll, runbook, until};
use crate::serving_certs::{issued, service};

const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  nodeName: NODE
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: busybox, command: [sleep, "1000000"]}]
"#;
const TOKEN_SECRET: &str = "
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: token, annotations: {kubernetes.io/service-account.name: default}}
";

fn read(stead: &Stead, file: &str) -> String {
    std::fs::read_to_string(stead.dir().join(file)).unwrap()
}

/// Returns a field of each certificate, by name.
fn list(stead: &Stead, field: &str) -> BTreeMap<String, Value> {
    let rows: Vec<Value> = serde_json::from_str(&stead.run("certificate ls -o json")).unwrap();
    rows.iter().map(|row| (row["name"].as_str().unwrap().to_owned(), row[field].clone())).collect()
}

/// Repeats a command until its output contains `text`.
fn until_output(stead: &Stead, line: &str, text: &str) {
    poll(|| {
        let output = stead.try_run(line);
        String::from_utf8_lossy(&output.stdout)
            .contains(text)
            .then_some(())
            .ok_or(format!("{line}: {output:?}"))
    });
}

/// Starts the pod, and returns a check that its container still runs and has the server's current CA.
fn start_pod(server: &Stead, node: &str) -> impl Fn(&Stead) + use<> {
    server.apply(&POD.replace("NODE", node));
    server.wait_for_pod_ready("db");
    server.shell("db", "echo first > /run-id");
    |server| {
        let line = "exec db -- cat /run-id /var/run/secrets/kubernetes.io/serviceaccount/ca.crt /run-id";
        until_output(server, line, &format!("first\n{}first\n", read(server, "pki/ca.crt")));
    }
}

#[test]
#[ignore = "needs root"]
fn rotating_the_ca_revokes_old_kubeconfigs_but_not_tokens() {
    let stead = Stead::start("rotation", &["busybox"]);
    let check_pod = start_pod(&stead, "rotation");
    stead.apply(TOKEN_SECRET);
    let copy = tempfile::tempdir().unwrap();
    let old_config = copy.path().join("kubeconfig");
    std::fs::copy(stead.kubeconfig(), &old_config).unwrap();
    let with_copy = |line: &str| {
        stead.client_command(Client::Stead, &format!("--data-dir '{}' {line}", copy.path().display()))
    };
    until_output(&stead, "certificate ls", "front-proxy-client");

    let before = list(&stead, "sha256");
    stead.run("certificate rotate");
    let mut changed = list(&stead, "sha256");
    changed.retain(|name, hash| before[name] != *hash);
    assert_eq!(changed.keys().collect::<Vec<_>>(), ["admin", "front-proxy-client", "server"]);
    let watch = StreamingCommand::new("watch", with_copy("get pods -w -o name"));
    assert_eq!(watch.line(), "pod/db");

    assert!(stead.expect_failure("certificate rotate --ca").contains("confirm with --yes"));
    let key = read(&stead, "pki/ca.key");
    runbook::run_section("The admin kubeconfig has leaked", &[&stead]);
    assert_ne!(read(&stead, "pki/ca.key"), key);
    assert_eq!(watch.remaining_lines(), [""; 0], "an open connection is closed too");
    let refused = command::run(&mut with_copy("get pods"));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("Unauthorized"), "{refused:?}");
    check_pod(&stead);
    let ca = BASE64_STANDARD.encode(read(&stead, "pki/ca.crt"));
    until("the Secret has the new CA", || stead.field("secret token", r".data.ca\.crt") == ca);

    // A program in a pod reads ca.crt only once.
    let token = stead.shell("db", "cat /var/run/secrets/kubernetes.io/serviceaccount/token");
    let config = std::fs::read_to_string(&old_config).unwrap();
    let lines = config.lines().filter(|line| !line.contains("client-")).collect::<Vec<_>>().join("\n");
    std::fs::write(&old_config, lines.replace("  user:\n", &format!("  user:\n    token: {token}\n")))
        .unwrap();
    for client in Client::all() {
        let mut versions = match client {
            Client::Stead => with_copy("api-versions"),
            Client::Kubectl => stead.client_command(client, "api-versions"),
        };
        let output = command::run(versions.env("KUBECONFIG", &old_config));
        assert!(output.status.success(), "{output:?}");
    }
}

#[test]
#[ignore = "needs root, dynamic linking"]
fn cluster_survives_a_wrong_clock_and_a_leader_change_during_a_ca_rotation() {
    let (clock, hosts) = (WallClock::new(), Hosts::new(5));
    let mut a = hosts.up(0, &[], &["--links=vxlan", "--store=etcd"]);
    clock.attach(&mut a);
    let line = a.run("node token --ttl 20000h");
    let [mut b, mut c] = [1, 2].map(|host| hosts.join(host, &line, &[], &["--control-plane"]));
    let mut worker = hosts.join(3, &line, &["busybox"], &[]);
    let check_pod = start_pod(&a, "d");
    a.apply(&service("default", "db", "None", ""));
    let service_ca = issued(&a, "default", "ca");
    until_output(&a, "store show", "and one can be lost");

    // Only a follower can report its clock, so the leader must have resigned.
    let skew = 400 * 24 * 3600;
    clock.step(skew);
    until_output(&b, "why node/a", "its clock is 400d ahead of the API server's");
    check_pod(&b);
    clock.step(-skew);
    until_output(&c, "why node/a", "node/a is Ready");
    // Alerts that were written with the wrong clock remain until the new leader's first evaluation.
    until("nothing has expired", || !runbook::run_section("A clock is wrong", &[&a, &b]).contains("expired"));

    worker.stop();
    let old_issuer = list(&worker, "issuer")["node/d"].clone();
    poll(|| {
        let error = a.expect_failure("certificate rotate --ca --yes --timeout 1s");
        error.contains("waiting for node d to switch to the new CA: start").then_some(()).ok_or(error)
    });
    let (leader, other) = match a.run("get nodes -l node-role.kubernetes.io/leader -o name").trim() {
        "node/a" => (&mut a, &b),
        "node/b" => (&mut b, &c),
        _ => (&mut c, &a),
    };
    leader.kill();
    until_output(other, "get nodes", "Ready");
    leader.up();
    worker.up();
    check_pod(&a);
    a.run("certificate rotate --timeout 180s");
    let issuers = list(&a, "issuer");
    assert_ne!(issuers["ca"], old_issuer);
    for name in ["server", "admin", "node/a", "node/b", "node/c", "node/d"] {
        assert_eq!(issuers[name], issuers["ca"], "{name}");
    }
    crate::kubelet::wait_for_ports(&hosts[0], &a, &[1, 2, 3, 4].map(|host| format!("10.0.0.{host}:10250")));
    let ca = BASE64_STANDARD.encode(read(&a, "pki/ca.crt"));
    for machine in [&a, &b, &c, &worker] {
        assert!(read(machine, "kubeconfig").contains(&format!(" {ca}\n")), "only the new CA is trusted");
    }
    assert_eq!(worker.run("certificate rotate"), "node d has a new certificate\n");
    check_pod(&c);
    a.run("delete secret db-tls");
    assert_eq!(issued(&a, "default", "ca"), service_ca);
    // The token names the old CA.
    hosts.join(4, &line, &[], &[]);
}
