//! Tests that the node publishes the report on writes of any pod's readiness probe.

use node_plan::write_report::{WriteReport, WriteState};

use super::*;
use crate::harness::{Client, command};

fn state(pod: &Pod) -> Option<WriteState> {
    WriteReport::of_pod(pod).map(|report| report.state)
}

#[test]
#[ignore = "needs root"]
fn report_follows_the_probe_and_ends_with_its_container() {
    let fixture = TestNamespace::new("write-report");
    let mut container = plain_container();
    container["command"][2] = "trap exit TERM; until [ -e /exit ]; do sleep 0.2; done".into();
    container["readinessProbe"] = json!({"exec": {"command": ["sh", "-c", "[ ! -e /report ] || cat /report"]},
        "periodSeconds": 1, "timeoutSeconds": 60});
    fixture.create::<StatefulSet>(stateful_set("db", 1, container));
    assert_eq!(state(&wait_ready(&fixture, "db-0")), None);
    for expected in [WriteState::Accepted, WriteState::NoQuorum] {
        let line = format!("stead.dev/writes: {}", expected.as_str());
        fixture.run(&format!("exec db-0 -- sh -c 'echo {line} > /next && mv /next /report'"));
        let pod = fixture.watch_object_until("db-0", &line, |pod: &Pod| state(pod) == Some(expected));
        assert!(is_ready(&pod));
    }
    // The command may end with the container.
    command::run(&mut fixture.client_command(Client::Stead, "exec db-0 -- touch /exit"));
    fixture.watch_object_until("db-0", "the report is removed", |pod: &Pod| state(pod).is_none());
}
