//! A cluster of RabbitMQ with a quorum queue, one of whose nodes is lost and comes back.

use super::{Example, Writer, answer, none_is_missing, until};
use crate::harness::Stead;

/// Publishes `$n` to the queue, and waits until most nodes have it.
const WRITE: &str = "timeout 10 wget -q -O - --header \"Content-Type: application/json\" --post-data \
    \"{\\\"properties\\\":{},\\\"routing_key\\\":\\\"work\\\",\\\"payload\\\":\\\"w$n\\\",\\\"payload_encoding\\\":\\\"string\\\"}\" \
    http://admin:swordfish@rabbitmq-client:15672/api/exchanges/%2F/amq.default/publish | grep true";

/// Asks the management's API, from a pod.
fn post(stead: &Stead, path: &str, body: &str) -> String {
    let body = body.replace('"', "\\\"");
    answer(
        stead,
        "client",
        &format!(
            "wget -q -O - --header \"Content-Type: application/json\" --post-data \"{body}\" \
             http://admin:swordfish@rabbitmq-client:15672/api/{path}"
        ),
    )
}

/// The nodes that run, as one of them sees it.
fn running(stead: &Stead) -> usize {
    let nodes =
        answer(stead, "client", "wget -q -O - http://admin:swordfish@rabbitmq-client:15672/api/nodes");
    nodes.matches("\"running\":true").count()
}

#[test]
fn a_queue_goes_on_without_one_node_which_joins_under_its_name_again() {
    if crate::harness::images::skip_without("rabbitmq") {
        return;
    }
    let example = Example::start("rabbitmq");
    let stead = &example.stead;
    stead.run("run client --image=busybox:latest --command -- sh -c 'trap exit TERM; sleep 1000000 & wait'");
    example.rolled_out("rabbitmq");
    until("three nodes make a cluster", || running(stead) == 3);
    let queue = r#"{"name":"work","vhost":"/","durable":true,"auto_delete":false,"arguments":{"x-queue-type":"quorum"}}"#;
    post(stead, "definitions", &format!("{{\"queues\":[{queue}]}}"));
    let writer = Writer::start(stead, "writer", "busybox:latest", WRITE);

    stead.run("delete pod rabbitmq-1 --grace-period=0 --force");
    writer.acknowledged_past(writer.acknowledged_past(0) + 20);
    example.rolled_out("rabbitmq");
    until("the third is back", || running(stead) == 3);
    let last = writer.finish();
    let all = r#"{"count":100000,"ackmode":"ack_requeue_true","encoding":"auto"}"#;
    none_is_missing(last, &post(stead, "queues/%2F/work/get", all));
}
