//! A MySQL group loses power, and one of its machines stays off.

use std::time::Duration;

use super::Guide;
use crate::advice::advice;
use crate::alerts::FAST;
use crate::harness::{Hosts, Stead, kill_daemon_and_pods, poll_for, throttle};

const IMAGES: &[&str] = &["mysql"];
const TIMEOUT: Duration = Duration::from_mins(5);
const OUTAGE: &str = "accepts no writes: it is waiting for absent members";

/// Repeats a command until its output contains `expected`, and returns that output.
fn wait_for(stead: &Stead, command: &str, expected: &str) -> String {
    let attempt = || {
        let output = stead.try_run(command);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if text.contains(expected) {
            return Ok(text);
        }
        throttle(Duration::from_secs(1));
        Err(text)
    };
    poll_for(TIMEOUT, attempt).unwrap_or_else(|text| panic!("`{command}` did not print {expected:?}: {text}"))
}

/// Pastes the first advised command on the server.
fn paste_advice(stead: &Stead, expected: &str) {
    let commands = advice(stead, "sts/db");
    assert!(commands[0].contains(expected), "{commands:?}");
    Guide::open("databases/mysql.md").shell(stead, &commands[0]);
}

#[test]
#[ignore = "needs root, image mysql"]
fn nightly_advice_rebuilds_the_member_that_stays_off() {
    let hosts = Hosts::new(3);
    let mut stead = hosts.up(0, IMAGES, &[FAST, &["--links=vxlan"]].concat());
    let line = stead.run("node token");
    let [mut b, mut c] = [1, 2].map(|host| hosts.join(host, &line, IMAGES, &[]));
    stead.wait("condition=Ready", "node/b node/c");
    stead.run("new mysql db --replicas 3 --size 1Gi --set replication=group --apply --wait=false");
    wait_for(&stead, "why sts/db", "is healthy");
    let create = "create table if not exists t (n int primary key); replace into t values (1); select 1 + 41";
    wait_for(&stead, &format!("connect db -- -NBe '{create}'"), "42");
    let lost = stead.field("pods --field-selector spec.nodeName=c", ".items[*].metadata.name");
    let survivor = stead.field("pods --field-selector spec.nodeName=a", ".items[*].metadata.name");
    let volume = stead.field(&format!("pvc/data-{lost}"), ".spec.volumeName");
    let file = stead.field(&format!("pv/{volume}"), ".spec.local.path") + "/data/app/t.ibd";

    for node in [&mut stead, &mut b, &mut c] {
        kill_daemon_and_pods(node);
    }
    stead.up();
    b.up();
    stead.wait("condition=Ready=Unknown", "node/c");
    wait_for(&stead, "why sts/db", OUTAGE);
    wait_for(&stead, "get sts db", "2/3");
    let client = format!("exec {survivor} -- bash /scripts/connect.sh app {survivor}.db-pods.default.svc");
    wait_for(&stead, &format!("{client} -e 'insert into t values (9)'"), "read-only");
    wait_for(&stead, "status", OUTAGE);
    wait_for(&stead, "alerts", OUTAGE);
    let explanation = wait_for(&stead, "why sts/db", OUTAGE);
    println!("{explanation}");
    let first = explanation.lines().find(|line| line.trim_start().starts_with('→')).expect("advice");
    assert_eq!(first, format!("→ start node c, to bring back the data of {lost}"));
    assert!(!explanation.contains(" pvc data-"), "{explanation}");
    let risk = wait_for(&stead, "risks --lose node/c", "sts/db");
    assert!(risk.contains("it accepts no writes now") && risk.contains("else the latest writes"), "{risk}");

    paste_advice(&stead, " off ");
    println!("{}", wait_for(&stead, "why sts/db", "this loses the writes that no other member has"));
    paste_advice(&stead, &format!(" pvc data-{lost}"));
    let explanation = wait_for(&stead, "why sts/db", "is healthy");
    assert!(explanation.contains(&format!("volume {volume} on node c has the data")), "{explanation}");
    wait_for(
        &stead,
        "connect db -- -NBe 'replace into t values (2); select concat(sum(n), \"!\") from t'",
        "3!",
    );

    c.up();
    stead.wait("condition=Ready", "node/c");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{volume}"));
    assert!(std::path::Path::new(&file).exists(), "{file} is gone");
}
