//! stead as root of a user namespace, as in an unprivileged container.

use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::json;

use super::FAST;
use super::pods::expect;
use crate::harness::{Host, Hosts, IDLE_SCRIPT, command, stead_binary, until};
use crate::protection::{assert_contains, expect_findings, output_of};

/// Creates a user namespace with 65,536 IDs and its own network, in which the host then runs stead. Root keeps its ID,
/// so that it can write the cgroups, as if they were delegated. The namespace lasts until the result's stdin closes.
fn confine(host: &Host, dir: &Path) -> Child {
    let mut unshare = host.command("unshare");
    unshare.args(["--user", "--net", "--mount", "sh", "-c", "echo; exec cat"]);
    let mut holder = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("unshare runs");
    holder.stdout.take().expect("a pipe").read_exact(&mut [0]).expect("the namespaces exist");
    for map in ["uid_map", "gid_map"] {
        std::fs::write(format!("/proc/{}/{map}", holder.id()), "0 0 65536").expect("a map");
    }
    let enter = format!("nsenter --target {} --user --net --mount --", holder.id());
    let loopback = command::run(Command::new("sh").args(["-c", &format!("{enter} ip link set lo up")]));
    assert!(loopback.status.success(), "{loopback:?}");
    // `install` writes the executable, because a descriptor of ours could leak into a fork and make it busy.
    let wrapper = dir.join("stead");
    let script = format!("#!/bin/sh\nexec {enter} '{}' \"$@\"\n", stead_binary());
    let installed =
        command::run_with_stdin(Command::new("install").arg("/dev/stdin").arg(&wrapper), script.as_bytes());
    assert!(installed.status.success(), "{installed:?}");
    host.install(&wrapper);
    holder
}

#[test]
#[ignore = "needs root"]
fn root_of_a_user_namespace_is_warned_that_no_pod_starts() {
    let hosts = Hosts::new(1);
    let dir = tempfile::tempdir().unwrap();
    let mut holder = confine(&hosts[0], dir.path());
    let mut stead = hosts.start(0, &format!("stead up {}", FAST.join(" ")), &["busybox"]);
    let advice = "stead is root only in a user namespace";
    expect(&stead, "why node/a", advice);
    let log = std::fs::read_to_string(stead.dir().with_extension("log")).unwrap();
    assert_contains(&log, "no pod can start on this node");
    expect_findings(&stead, "-A", &["broken node/a: node/a cannot start any pod"]);
    expect(&stead, "get alerts -A -o json", "SandboxUnavailable");
    expect(&stead, "status", "→ stead check --data-dir ");
    let check = stead.try_run("check");
    assert!(!check.status.success(), "{check:?}");
    assert_contains(&String::from_utf8_lossy(&check.stdout), "no pod can start: mounting");

    // The namespace lacks most of these groups, which are also stead's default.
    let requested = json!([{"name": "net.ipv4.ping_group_range", "value": "0 2147483647"}]);
    for (name, sysctls) in [("plain", json!([])), ("strict", requested)] {
        let container = json!({"name": "main", "image": "busybox", "command": ["sh", "-c", IDLE_SCRIPT]});
        let spec = json!({"securityContext": {"sysctls": sysctls}, "containers": [container]});
        stead.apply(
            &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}).to_string(),
        );
    }
    expect(&stead, "why pod/strict", "setting the sysctl net.ipv4.ping_group_range");
    until("the default is skipped", || !stead.field("pod/plain", ".status.podIP").is_empty());
    expect(&stead, "why pod/plain", advice);

    stead.stop();
    assert_contains(&output_of(&stead, "up --detach"), "warning: no pod can start on this node");
    drop(stead);
    holder.wait().expect("the namespace ends");
}
