//! Tests the template `kafka` and its guide.

mod load;
mod outages;
mod scaling;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;

use super::Guide;
use super::key_value::wait_for_output;
use crate::harness::{Hosts, Stead, poll, throttle, until};

const SMALL: &str = "--size 1Gi --memory 768Mi";
const FEW_INTERNAL_PARTITIONS: &str =
    "--setting offsets.topic.num.partitions=5 --setting transaction.state.log.num.partitions=5";

fn guide() -> Guide {
    Guide::open("databases/kafka.md")
}

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected:?} is not in:\n{text}");
}

/// Runs `stead new kafka events FLAGS --apply`, and returns its output.
fn new(stead: &Stead, flags: &str) -> String {
    guide().shell(stead, &format!("stead new kafka events {flags} --apply"))
}

/// Creates brokers that the hosts can reach.
fn create_exposed(stead: &Stead, flags: &str) {
    let addresses = stead.field("nodes", r#".items[*].status.addresses[?(@.type=="InternalIP")].address"#);
    new(stead, &format!("{SMALL} --expose=NodePort --host {} {flags}", addresses.trim().replace(' ', ",")));
}

fn wait_for_brokers(stead: &Stead, count: usize) {
    (0..count).for_each(|broker| stead.wait_for_pod_ready(&format!("events-{broker}")));
}

/// Returns the replicas of each partition in the output of `topics --describe`.
fn replica_lists(description: &str) -> Vec<Vec<usize>> {
    let lists = description.lines().filter_map(|line| line.split("\tReplicas: ").nth(1)?.split('\t').next());
    let lists =
        Vec::from_iter(lists.map(|list| list.split(',').map(|id| id.parse().expect("an ID")).collect()));
    assert!(!lists.is_empty(), "{description}");
    lists
}

/// Returns the replicas of all partitions, including the internal ones.
fn partitions(stead: &Stead) -> Vec<Vec<usize>> {
    replica_lists(&stead.run("connect events -- topics --describe"))
}

fn replicas_per_broker(stead: &Stead) -> BTreeMap<usize, usize> {
    let mut counts = BTreeMap::new();
    for broker in partitions(stead).concat() {
        *counts.entry(broker).or_default() += 1;
    }
    counts
}

#[test]
#[ignore = "needs root, image kafka"]
fn messages_move_to_a_new_broker_and_back() {
    let stead = &Stead::start("guide-kafka", &["kafka"]);
    let guide = guide().replace(SMALL, &format!("{SMALL} {FEW_INTERNAL_PARTITIONS}"));
    guide.run(stead, "Create");
    guide.run(stead, "Add brokers");
    assert_eq!(replicas_per_broker(stead).len(), 4);
    assert_contains(&guide.run(stead, "Remove brokers"), "unregistered broker 3");
    assert_eq!(Vec::from_iter(replicas_per_broker(stead).into_keys()), [0, 1, 2]);
    let read = "connect events -- console-consumer --topic orders --from-beginning --max-messages 1";
    assert_contains(&stead.run(read), "hello");
}

#[test]
#[ignore = "needs root, image kafka"]
fn nightly_passwords_and_settings_change() {
    let stead = &Stead::start("guide-kafka-changes", &["kafka"]);
    let guide = guide().replace(SMALL, &format!("{SMALL} --replicas 1 {FEW_INTERNAL_PARTITIONS}"));
    guide.run(stead, "Create");
    let log_in = |user: &str, password: &str| {
        let login = format!(
            "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location=/tls/ca.crt\n\
             sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule \
             required username=\"{user}\" password=\"{password}\";"
        );
        let list = "exec -i events-0 -- /opt/kafka/bin/kafka-topics.sh --bootstrap-server events:9092 --list \
                    --command-config /dev/stdin";
        let output = stead.run_with_stdin(list, &login);
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let old = guide.shell(stead, "stead get secret events-app -o jsonpath='{.data.password}' | base64 -d");
    wait_for_output(stead, "connect events -- acls --list", "ClusterAuthorizationException");

    guide.run(stead, "Change the password");
    until("the new user can log in", || log_in("app2", "my-new-password").contains("orders"));
    until("the old user can log in", || log_in("app", &old).contains("orders"));
    guide.run(stead, "Revoke the old password");
    until("the old password is revoked", || log_in("app", &old).contains("Authentication failed"));

    let special = r#" a "b" 'c' $d \e:#,[f]= "#;
    let patch = json!({"stringData": {"password": special, "admin-password": special}});
    std::fs::write(guide.dir(stead).join("patch.json"), patch.to_string()).expect("a file");
    guide.shell(stead, "stead patch secret events-credentials --patch-file patch.json");
    until("the password has changed", || log_in("app2", "my-new-password").contains("Authentication failed"));
    for flag in ["", " --admin"] {
        wait_for_output(stead, &format!("connect events{flag} -- topics --list"), "orders");
    }

    let error = stead.expect_failure("new kafka events --setting num.partitions=many --apply");
    assert!(error.contains("rejects a setting") && error.contains("num.partitions"), "{error}");
    new(stead, "--setting num.partitions-");
    guide.run(stead, "Change a setting");
    guide.run(stead, "Upgrade");
}

#[test]
#[ignore = "needs root, image kafka, Java"]
fn nightly_load_balancers_serve_clients_through_a_renewal() {
    let hosts = Hosts::new(1);
    let stead = &hosts.up(0, &["kafka"], &[]);
    new(stead, &format!("{SMALL} {FEW_INTERNAL_PARTITIONS} --expose"));
    let is_current = |pod: usize| {
        let check =
            format!("exec events-{pod} -- sh -c 'tail -n $(wc -l < /tls/tls.crt) /run/kafka/tls.pem'");
        let issued =
            guide().shell(stead, r"stead get secret events-tls -o jsonpath='{.data.tls\.crt}' | base64 -d");
        stead.try_run(&check).stdout == issued.as_bytes()
    };
    let wait_for_certificate = || {
        for pod in (0..3).rev() {
            poll(|| {
                throttle(Duration::from_secs(2));
                is_current(pod).then_some(()).ok_or(format!("events-{pod} has an old certificate"))
            });
        }
        wait_for_brokers(stead, 3);
    };
    wait_for_certificate();
    let mut load = load::Load::start(stead);
    super::reissue_certificate(stead, "events");
    wait_for_certificate();
    load.check(stead);
}
