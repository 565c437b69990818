//! Tests the Kafka example, in which each broker's ID is its ordinal and each has its own log.

use std::process::Command;

use super::{Example, assert_no_lost_writes, until};
use crate::harness::{Stead, example};

/// The image that the manifest names.
const IMAGE: &str = "apache/kafka:4.3.1";

/// Checks the stand-in's user and programs, and that each tool finds its class. `-Xshare:on` makes Java fail if it
/// cannot use the class archive.
const CHECK_IMAGE: &str = r#"set -e
    [ "$(id -un):$(id -u)" = appuser:1000 ]
    for program in python3 perl curl javac; do if command -v $program; then exit 1; fi; done
    for program in bash openssl keytool nc wget; do command -v $program; done
    readlink /bin/sh | grep busybox
    KAFKA_OPTS=-Xshare:on /opt/kafka/bin/kafka-topics.sh --version
    for tool in $(grep -l "^exec .*run-class.sh [a-zA-Z.]* " /opt/kafka/bin/*); do
      if $tool --help 2>&1 | grep -E "Class(NotFound|DefFound)|SLF4J"; then echo "$tool" >&2; exit 1; fi
    done"#;

#[test]
#[ignore = "needs root, image kafka, local images"]
fn stand_in_has_the_programs_of_the_official_image() {
    let stead = Stead::start("kafka-image", &["kafka"]);
    stead.run(&format!("run single --image={IMAGE}"));
    until("a broker without settings starts", || {
        String::from_utf8_lossy(&stead.try_run("logs single").stdout).contains("Kafka Server started")
    });
    let output = stead.shell("single", CHECK_IMAGE);
    let (_, version) = IMAGE.split_once(':').expect("a tag");
    assert!(output.contains(version), "{output}");
}

#[test]
#[ignore = "needs root, image kafka"]
fn a_topic_over_three_brokers_outlives_the_loss_of_one() {
    let example = Example::start("kafka");
    example.wait_for_rollout("kafka");
    for replicas in [1, 4] {
        let error = example.stead.expect_failure(&format!("scale sts/kafka --replicas={replicas}"));
        assert!(error.contains("scale to 3 or 0"), "{error}");
    }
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
    let consumed = example.stead.run(&format!(
        "run consumer -n other --image={IMAGE} --restart=Never --attach --command -- \
         /opt/kafka/bin/kafka-console-consumer.sh --bootstrap-server kafka.default:9092 --topic writes \
         --from-beginning --max-messages 100"
    ));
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
