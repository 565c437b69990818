//! Three NATS servers with one stream, of which each has a copy.

use super::{Example, Writer, assert_no_lost_writes, exec_with_retry, until};
use crate::harness::Stead;

/// Speaks NATS' own words to whom `nc -e` has connected it: asks a subject, and prints the answer, which comes to the
/// subject that is called like this process. (Kubernetes makes one dollar of two in a command.)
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
/// The stream that everybody writes to.
const STREAM: &str =
    r#"{\"name\":\"writes\",\"subjects\":[\"writes.*\"],\"storage\":\"file\",\"num_replicas\":3}"#;

/// Publishes `$n` to a server (`nats-client 4222`), and waits for the word that most copies have it. The first time it
/// makes the stream.
pub(crate) fn write(server: &str) -> String {
    let request = format!("timeout 3 nc {server} -e sh /tmp/ask");
    format!(
        "{{ {{ [ -e /tmp/ask ] || {{ cat > /tmp/ask; \
         until {request} \"\\$JS.API.STREAM.CREATE.writes\" \"{STREAM}\"; do sleep 0.1; done; }}; \
         {request} writes.w$n \"\"; }} <<\"END\"\n{REQUEST_SCRIPT}END\n}} 2>&1"
    )
}

/// What a server says of the stream, asked from the writer's pod: who has copies, and all that was published.
pub(crate) fn info(stead: &Stead, server: &str) -> String {
    let (subject, filter) = (r"\$JS.API.STREAM.INFO.writes", r#"{\"subjects_filter\":\">\"}"#);
    exec_with_retry(
        stead,
        "writer",
        &format!("timeout 10 nc {server} -e sh /tmp/ask \"{subject}\" \"{filter}\" 2>&1"),
    )
}

/// Whether the copies of the two servers that follow have all that the leader's has.
pub(crate) fn are_replicas_current(info: &str) -> bool {
    info.matches("\"current\":true").count() == 2
}

/// Who leads the stream, once the servers agree on somebody.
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
