//! Tests the Kafka example, in which each broker's ID is its ordinal and each has its own log.

use std::process::Command;

use super::{Example, Writer, assert_no_lost_writes, nats, until};
use crate::harness::{Stead, example};

/// The image that the manifest names.
const IMAGE: &str = "image: apache/kafka:4.2.0";

/// Runs NATS with the manifest's Kafka settings: the ID, the peers, the ports and the log directory.
const STAND_IN_SCRIPT: &str = "exec nats-server --name broker-$KAFKA_NODE_ID --port 9092 --jetstream \
    --store_dir $KAFKA_LOG_DIRS --cluster_name $CLUSTER_ID --cluster nats://0.0.0.0:9093 \
    --routes $(echo $KAFKA_CONTROLLER_QUORUM_VOTERS | sed 's|[0-9]*@|nats://|g')";

#[test]
#[ignore = "needs root, local images"]
fn brokers_get_ids_and_peers_and_keep_their_log_after_deletion() {
    // Debian does not package Kafka, so NATS stands in. Its servers also have an ID, know their peers by name, and
    // replicate messages to three logs with one leader.
    let stead = Stead::start("example-kafka", &["nats", "busybox"]);
    let manifest = example("kafka/kafka.yaml");
    stead.run(&format!("apply --dry-run=server -f '{}'", manifest.display()));
    let manifest = std::fs::read_to_string(manifest).expect("the manifest");
    let edits = [
        (IMAGE, "image: nats:with-shell"),
        (
            "      - name: kafka\n",
            &format!("      - name: kafka\n        command: [sh, -c, {STAND_IN_SCRIPT:?}]\n"),
        ),
        ("[sh, /scripts/leaders.sh]", "[sh, -c, exit]"),
        ("[sh, /scripts/ready.sh]", "[bash, -c, ': < /dev/tcp/127.0.0.1/9092']"),
        ("periodSeconds: 5", "periodSeconds: 1"),
        ("minReadySeconds: 30", "minReadySeconds: 0"),
    ];
    stead.apply(&edits.iter().fold(manifest, |manifest, (from, to)| {
        assert!(manifest.contains(from), "{from}");
        manifest.replace(from, to)
    }));
    stead.run("rollout status statefulset/kafka");

    let writer = Writer::start(&stead, "writer", "busybox:latest", &nats::write("kafka 9092"));
    let info = || nats::info(&stead, "kafka-0.kafka 9092");
    for id in 0..3 {
        until("each broker has a copy", || info().contains(&format!("\"broker-{id}\"")));
    }
    stead.run("delete pod kafka-1 --grace-period=0 --force");
    writer.wait_for_ack_after(writer.wait_for_ack_after(0) + 20);
    stead.wait_for_pod_ready("kafka-1");
    until("its log is whole", || nats::are_replicas_current(&info()));
    let last = writer.wait_for_ack_after(0);
    assert_no_lost_writes(last, &nats::info(&stead, "kafka-1.kafka 9092"));
}

#[test]
#[ignore = "needs root, a registry"]
fn a_topic_over_three_brokers_outlives_the_loss_of_one() {
    let example = Example::start("kafka");
    example.wait_for_rollout("kafka");
    let kafka = |args: &str| {
        example.stead.shell(
            "kafka-0",
            &format!("/opt/kafka/bin/kafka-{args} --bootstrap-server kafka:9092 --topic writes"),
        )
    };
    kafka("topics.sh --create --partitions 1 --replication-factor 3");
    let numbers: String = (1..=100).map(|number| format!("w{number}\\n")).collect();
    let publish = "/opt/kafka/bin/kafka-console-producer.sh --request-required-acks -1";
    let publish = format!("printf \"{numbers}\" | {publish} --bootstrap-server kafka:9092 --topic writes");
    example.stead.shell("kafka-0", &publish);
    example.stead.run("delete pod kafka-1 --grace-period=0 --force");
    example.wait_for_rollout("kafka");
    until("all replicas are in sync", || {
        kafka("topics.sh --describe --under-replicated-partitions").trim().is_empty()
    });
    example.stead.run("create namespace other");
    let consumed = example.stead.run(
        "run consumer -n other --image=apache/kafka:4.2.0 --restart=Never --attach --command -- \
         /opt/kafka/bin/kafka-console-consumer.sh --bootstrap-server kafka.default:9092 --topic writes \
         --from-beginning --max-messages 100",
    );
    assert_no_lost_writes(100, &consumed);
}

/// Runs one round of a script as broker 1, which has lost its volume. `topics` takes the place of `kafka-topics.sh`.
fn passes(script: &str, topics: &str) -> bool {
    let manifest = std::fs::read_to_string(example("kafka/kafka.yaml")).expect("the manifest");
    let mut objects = apimachinery::yaml::parse(&manifest).expect("YAML").into_iter();
    let scripts = objects.find(|object| object["kind"] == "ConfigMap").expect("the scripts");
    let text = |name: &str| scripts["data"][name].as_str().expect("a script");
    let script = text(script).replace(". /scripts/partitions.sh", text("partitions.sh"));
    let script = script.replace("/volume/", "./").replace("/tmp/", "./");
    let script =
        format!("touch rejoin; nc() {{ :; }}; sleep() {{ exit 1; }}; timeout() {{ {topics}; }}\n{script}");
    let dir = tempfile::tempdir().expect("a directory");
    let output =
        Command::new("sh").args(["-c", &script]).env("KAFKA_NODE_ID", "1").current_dir(&dir).output();
    let output = output.expect("a shell");
    assert!(output.stderr.is_empty(), "{output:?}");
    assert_eq!(output.stdout.is_empty(), output.status.success(), "a failure has a reason: {output:?}");
    output.status.success()
}

#[test]
fn an_empty_broker_starts_under_other_leaders_and_is_ready_once_in_sync() {
    for (leader, replicas, isr, starts, is_ready) in [
        ("0", "0,1,2", "0,2", true, false),
        ("0", "0,1,2", "0,1,2", false, true),
        ("0", "0,1,11", "0,11", true, false),
        ("0", "0,2", "0,2", true, true),
        ("none", "0,1,2", "", false, false),
        ("none", "1", "", true, false),
    ] {
        let topics = format!(
            "echo '\tTopic: a\tPartition: 0\tLeader: {leader}\tReplicas: {replicas}\tIsr: {isr}\tElr: 1'"
        );
        assert_eq!(
            (passes("leaders.sh", &topics), passes("ready.sh", &topics)),
            (starts, is_ready),
            "{topics}"
        );
    }
    assert!(!passes("leaders.sh", "false") && !passes("ready.sh", "false"));
}
