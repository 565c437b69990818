//! Tests `stead ui` in a real browser. The scenarios are in `ui/test/browser`, and `cargo xtask setup` installs their
//! dependencies.

mod recovery;
mod truth;

use std::path::Path;

use serde_json::json;

use crate::harness::{Host, Hosts, IDLE_SCRIPT, Stead, command, root};

/// Runs a browser scenario against `stead ui`, started with `flags`. Both run on the last host, whose network must not
/// change meanwhile: Chromium aborts requests whenever its host gains or loses an address.
pub(crate) fn run_browser_scenario(scenario: &str, hosts: &Hosts, stead: &Stead, flags: &str) {
    let kubeconfig = std::fs::read_to_string(stead.kubeconfig()).expect("a kubeconfig");
    let last = hosts.count() - 1;
    let workstation = hosts.connect(last, &kubeconfig);
    let ui_server = workstation.follow(&format!("ui --no-browser --listen=127.0.0.1:0 {flags}"));
    run_script(scenario, &hosts[last], &[&ui_server.line()]);
}

/// Restores the newest backup of a PVC in place by keyboard, and waits for the end. `url` is the output of `stead ui`.
pub(crate) fn restore_in_browser(host: &Host, url: &str, namespace: &str, claim: &str) {
    run_script("restore.mjs", host, &[url, namespace, claim]);
}

fn run_script(scenario: &str, host: &Host, args: &[&str]) {
    let ui = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../ui");
    let mut node = host.command("node");
    node.arg(ui.join("test/browser").join(scenario)).args(args);
    // A failing scenario saves a screenshot there.
    let output = command::run(node.env("STEAD_TEST_ROOT", root()));
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{scenario}: {}{stdout}", String::from_utf8_lossy(&output.stderr));
    println!("{stdout}");
}

#[test]
#[ignore = "needs root, Chromium"]
fn stateful_set_lifecycle_in_browser() {
    let hosts = Hosts::new(2);
    run_browser_scenario("story.mjs", &hosts, &hosts.up(0, &["busybox"], &[]), "");
}

#[test]
#[ignore = "needs root, Chromium"]
fn overview_leads_with_problems_and_a_backup_is_restored() {
    let hosts = Hosts::new(2);
    let stead = hosts.up(0, &["busybox"], &["--alert-delay", "2s"]);
    stead.apply(include_str!("../../../../ui/test/browser/overview.yaml"));
    stead.wait_for_pod_ready("db-0");
    stead.shell("db-0", r#"cd /data; mkdir "my site"; echo saved | tee row "my site/a+b.html""#);
    stead.run(&format!("backup create --init '{}'", stead.dir().with_extension("backups").display()));
    stead.shell("db-0", r#"cd /data; echo damaged | tee row "my site/a+b.html""#);
    run_browser_scenario("overview.mjs", &hosts, &stead, "");
    stead.wait_for_pod_ready("db-0");
    assert_eq!(stead.shell("db-0", "cat /data/row").trim(), "saved");
}

#[test]
#[ignore = "needs root, Chromium"]
fn nightly_namespace_user_restores_copies_and_an_administrator_drains() {
    let hosts = Hosts::new(3);
    let stead = hosts.up(0, &["busybox"], &["--alert-delay", "1h", "--links=vxlan"]);
    let _worker = hosts.join(1, &stead.run("node token"), &["busybox"], &[]);
    stead.wait("condition=Ready", "node/b");
    stead.run(&format!("backup create --init '{}'", stead.dir().with_extension("backups").display()));
    stead.run("create namespace look");
    for namespace in ["default", "look"] {
        stead.run(&format!("create rolebinding jane --clusterrole=edit --user=jane -n {namespace}"));
    }
    stead.run("cordon a");
    stead.apply(include_str!("../../../../ui/test/browser/volume.yaml"));
    stead.run("rollout status sts/db");
    stead.run("rollout status deploy/web");
    stead.run("uncordon a");
    run_browser_scenario("volume.mjs", &hosts, &stead, "--as=jane");
    run_browser_scenario("node.mjs", &hosts, &stead, "");
    stead.wait_for_pod_ready("db-0");
    assert_eq!(stead.field("pod db-0", ".spec.nodeName"), "a");

    stead.shell("db-0", "echo damaged > /data/row");
    let workstation = hosts.connect(2, &std::fs::read_to_string(stead.kubeconfig()).expect("a kubeconfig"));
    let ui_server = workstation.follow("ui --no-browser --listen=[::1]:0");
    restore_in_browser(&hosts[2], &ui_server.line(), "default", "data-db-1");
    stead.wait_for_pod_ready("db-0");
    assert_eq!(stead.shell("db-0", "cat /data/row").trim(), "second");
}

#[test]
#[ignore = "needs root, Chromium"]
fn read_only_user_sees_explanations_but_no_buttons() {
    let hosts = Hosts::new(2);
    let stead = hosts.up(0, &["busybox"], &["--alert-delay", "1h"]);
    stead.run("create rolebinding reader --clusterrole=view --user=jane");
    for (name, memory) in [("web", "1Mi"), ("heavy", "1Ei")] {
        let set = json!({
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": {"name": name},
            "spec": {
                "selector": {"matchLabels": {"app": name}},
                "template": {
                    "metadata": {"labels": {"app": name}},
                    "spec": {"containers": [{
                        "name": "web", "image": "busybox", "command": ["sh", "-c", IDLE_SCRIPT],
                        "resources": {"requests": {"memory": memory}},
                    }]},
                },
            },
        });
        stead.apply(&set.to_string());
    }
    stead.apply(
        "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: files}, \
         spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}",
    );
    run_browser_scenario("reader.mjs", &hosts, &stead, "--as=jane");
}
