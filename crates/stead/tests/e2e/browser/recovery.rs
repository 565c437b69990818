//! Tests the recovery view on an installation that is a year old and has two nodes.

use old_installation::{Fixture, Shape};

use super::run_browser_scenario;
use crate::harness::{Client, Hosts};

const SHAPE: Shape = Shape { workloads: 3, ..Shape::TYPICAL };

#[test]
#[ignore = "needs root, Chromium"]
fn administrator_and_namespace_user_recover_on_an_old_installation() {
    let (hosts, scratch) = (Hosts::new(3), tempfile::tempdir().expect("a directory"));
    let mut stead = hosts.up(0, &["busybox"], &["--alert-delay", "1h", "--links=vxlan"]);
    let fixture = Fixture::new(SHAPE, &stead.client_command(Client::Stead, ""), stead.dir(), scratch.path());
    fixture.deploy().expect("running workloads");
    fixture.protect().expect("protected workloads");
    stead.stop();
    fixture.age().expect("an old installation");
    stead.up();
    let _worker = hosts.join(1, &stead.run("node token"), &["busybox"], &[]);
    stead.wait("condition=Ready", "node/b");
    stead.apply(include_str!("../../../../../ui/test/browser/recovery.yaml"));

    run_browser_scenario("recovery-admin.mjs", &hosts, &stead, "");
    stead.run("rollout status sts/db -n shop");
    assert_eq!(stead.field("pods -n shop", r#".items[?(@.spec.nodeName=="b")].kind"#), "Pod");
    run_browser_scenario("recovery-user.mjs", &hosts, &stead, "--as=jane -n shop");
}
