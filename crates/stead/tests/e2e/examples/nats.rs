//! Tests three NATS servers that replicate one stream.

use super::{Example, Writer, assert_no_lost_writes, exec_with_retry, until};
use crate::harness::Stead;

/// Speaks the NATS protocol over `nc -e`: sends a request to a subject and prints the reply, using the PID as the reply
/// subject. (Kubernetes turns `$$` in a command into `$`.)
const REQUEST_SCRIPT: &str = r#"
read -r hello
printf "CONNECT {}\r\nSUB ${$} 1\r\nPUB %s ${$} %d\r\n%s\r\n" "$1" ${#2} "$2"
while read -r line; do
  case $line in
    {*\"error\"*) echo "$line" >&2; exit 1;;
    {*) echo "$line" >&2; exit 0;;
  esac
done
exit 1
"#;
/// The configuration of the stream that the tests write to.
const STREAM: &str =
    r#"{\"name\":\"writes\",\"subjects\":[\"writes.*\"],\"storage\":\"file\",\"num_replicas\":3}"#;

/// Returns a script that publishes `$n` to a server (`nats-client 4222`) and waits for the quorum's acknowledgement.
/// Its first run creates the stream.
fn write(server: &str) -> String {
    let request = format!("timeout 3 nc {server} -e sh /tmp/ask");
    format!(
        "{{ {{ [ -e /tmp/ask ] || {{ cat > /tmp/ask; \
         until {request} \"\\$JS.API.STREAM.CREATE.writes\" \"{STREAM}\"; do sleep 0.1; done; }}; \
         {request} writes.w$n \"\"; }} <<\"END\"\n{REQUEST_SCRIPT}END\n}} 2>&1"
    )
}

/// Requests the stream info from the writer pod: the replicas and all published subjects.
fn info(stead: &Stead, server: &str) -> String {
    let (subject, filter) = (r"\$JS.API.STREAM.INFO.writes", r#"{\"subjects_filter\":\">\"}"#);
    exec_with_retry(
        stead,
        "writer",
        &format!("timeout 10 nc {server} -e sh /tmp/ask \"{subject}\" \"{filter}\" 2>&1"),
    )
}

/// Returns whether both followers have caught up with the leader.
fn are_replicas_current(info: &str) -> bool {
    info.matches("\"current\":true").count() == 2
}

/// Waits until the stream has a leader and returns its name.
fn leader(info: impl Fn() -> String) -> String {
    let mut leader = None;
    until("the stream has a leader", || {
        let info = info();
        let name = info.split("\"leader\":\"").nth(1).and_then(|rest| rest.split('"').next());
        leader = name.map(str::to_owned);
        leader.is_some()
    });
    leader.expect("there is one by now")
}

#[test]
#[ignore = "needs root, image nats"]
fn stream_survives_leader_loss_and_old_leader_catches_up() {
    let example = Example::start("nats");
    example.wait_for_rollout("nats");
    let stead = &example.stead;
    let writer = Writer::start(stead, "writer", "busybox:latest", &write("nats-client 4222"));
    let info_of = |server: &str| info(stead, &format!("{server}.nats 4222"));
    for server in ["nats-0", "nats-1", "nats-2"] {
        until("each server has a copy", || info_of("nats-0").contains(&format!("\"{server}\"")));
    }
    let leader = leader(|| info_of("nats-0"));
    stead.run(&format!("delete pod {leader} --grace-period=0 --force"));
    writer.wait_for_ack_after(writer.wait_for_ack_after(0) + 20);
    stead.wait_for_pod_ready(&leader);
    until("all copies are whole", || are_replicas_current(&info_of("nats-0")));
    let last = writer.wait_for_ack_after(0);
    assert_no_lost_writes(last, &info_of(&leader));
}
