//! Tests `stead image` with only a kubeconfig. The hosts reach no registry.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use serde_json::{Value, json};

use super::sharing::build;
use crate::backups::OffsiteStorage;
use crate::harness::images::archive;
use crate::harness::{Disk, Host, Hosts, Stead, command, older_binary, poll, stead_binary, until};
use crate::servers::{healthy_leader, start_three};

/// A user's shell. Its Docker has no images, and its Podman has busybox as `built:1`.
struct Laptop {
    host: Arc<Host>,
    home: tempfile::TempDir,
}

impl Laptop {
    fn new(host: Arc<Host>, kubeconfig: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join("config"), kubeconfig).unwrap();
        let podman = r#"case "$*" in "save -- built:1") cat "$BUSYBOX";; *" built:1") ;; *) exit 1;; esac"#;
        for (program, script) in [("docker", "echo No such image >&2; exit 1"), ("podman", podman)] {
            let path = home.path().join(program);
            fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        std::os::unix::fs::symlink(stead_binary(), home.path().join("stead")).unwrap();
        Self { host, home }
    }

    /// Returns the output of a script, which is an error if the script fails.
    fn run(&self, script: &str) -> Result<String, String> {
        let mut shell = self.host.command("sh");
        shell
            .arg("-ec")
            .arg(format!(r#"cd "$0"; export PATH="$0:$PATH" KUBECONFIG="$0/config"; {script} 2>&1"#));
        let output = command::run(shell.arg(self.home.path()).env("BUSYBOX", archive("busybox")));
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn import(&self, version: &str) -> String {
        let dir = build(version);
        self.run(&format!("stead image import '{}' --name app", dir.path().display())).unwrap()
    }

    #[track_caller]
    fn assert_fails(&self, script: &str, expected: &str) {
        let error = self.run(script).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

/// Creates the pod `NAMESPACE/NAME` with the image `app`.
fn create_pod(stead: &Stead, pod: &str, node: &str, policy: &str) {
    let (namespace, name) = pod.split_once('/').unwrap();
    let container =
        json!({"name": "main", "image": "app", "imagePullPolicy": policy, "command": ["sleep", "1000000"]});
    let spec = json!({"nodeName": node, "terminationGracePeriodSeconds": 0, "containers": [container]});
    let metadata = json!({"name": name, "namespace": namespace});
    stead.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}).to_string());
}

fn version_of(stead: &Stead, pod: &str) -> String {
    let (namespace, name) = pod.split_once('/').unwrap();
    stead.wait("condition=Ready", &format!("pod/{name} -n {namespace}"));
    stead.run(&format!("exec {name} -n {namespace} -- sh -c 'echo $VERSION'")).trim().to_owned()
}

fn version_of_new(stead: &Stead, pod: &str, node: &str) -> String {
    create_pod(stead, pod, node, "Always");
    version_of(stead, pod)
}

#[test]
#[ignore = "needs root"]
fn imports_with_a_kubeconfig_reach_every_node_and_stay_in_their_namespace() {
    let hosts = Hosts::new(2);
    let a = hosts.up(0, &[], &["--links=vxlan"]);
    a.run("create namespace shop");
    let [admin, ann] = ["root --role cluster-admin -A", "ann --role edit -n shop"]
        .map(|user| Laptop::new(hosts.share(1), &a.run(&format!("user add {user}"))));
    let output = ann.import("first");
    assert!(output.contains("for namespace shop on a\n"), "{output}");
    let b = hosts.join(1, &a.run("node token"), &[], &[]);
    assert_eq!(version_of_new(&a, "shop/first", "b"), "first");

    create_pod(&a, "default/other", "b", "Never");
    super::wait_for_waiting_reason(&a, "other", "ErrImageNeverPull");
    let uid = a.field("namespace/shop", ".metadata.uid");
    let error = b.expect_failure(&format!(
        "get --raw '/images?node=a&namespace=default&pod=other&image=shop.{uid}%23app'"
    ));
    assert!(error.contains("only the images of its own pods"), "{error}");
    let output = admin.import("shared");
    assert!(output.contains("for all namespaces") && output.contains("shop keeps its own"), "{output}");
    assert_eq!(version_of(&a, "default/other"), "shared");

    let output = ann.import("second");
    let sent = output.trim_end().rsplit(' ').next().unwrap();
    assert!(sent.strip_suffix("Ki").is_some_and(|size| size.parse::<f64>().unwrap() < 50.0), "{output}");
    assert_eq!(version_of_new(&a, "shop/second", "b"), "second");
    assert_eq!(version_of_new(&a, "default/unchanged", "a"), "shared");

    ann.assert_fails("stead image import built:1 -n default", "Forbidden");
    assert!(ann.run("stead image rm app").unwrap().contains("from a, b"));
    ann.assert_fails("stead image rm app", "there is no import app");
    admin.run("stead image import built:1 -n default").unwrap();
    assert!(admin.run("stead image ls").unwrap().contains("docker.io/library/built:1"));
    assert_eq!(ann.run("stead image ls -o name").unwrap(), "docker.io/library/app:latest\n");
    check_inputs(&ann);

    admin.run("stead image rm app").unwrap();
    create_pod(&a, "shop/waits", "a", "Never");
    let advice = poll(|| {
        let why = ann.run("stead why pod/waits").unwrap_or_else(|output| output);
        why.lines().find_map(|line| Some(line.split_once("import it: ")?.1.to_owned())).ok_or(why)
    });
    ann.run(&advice.replace("FILE", "built:1 --name app")).unwrap();
    a.wait("condition=Ready", "pod/waits -n shop");
}

fn check_inputs(laptop: &Laptop) {
    assert!(laptop.run(r#"gzip -1 < "$BUSYBOX" | stead image import"#).unwrap().contains("busybox"));
    laptop.assert_fails(r#"head -c 99999 "$BUSYBOX" | stead image import -"#, "standard input is truncated");
    laptop.assert_fails("stead image import other:1", "neither an archive nor an image");
    laptop.assert_fails("stead image import built:1 --from docker", "docker: No such image");
    let foreign = build("foreign");
    let path = foreign.path().join("config.json");
    let mut config: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    config["architecture"] = json!("s390x");
    fs::write(path, config.to_string()).unwrap();
    laptop.assert_fails(
        &format!("stead image import '{}' --name app", foreign.path().display()),
        "is for linux/s390x",
    );
}

#[test]
#[ignore = "needs root"]
fn nightly_import_survives_a_full_disk_and_ends_with_its_namespace() {
    let (disk, hosts) = (Disk::new("96m"), Hosts::new(1));
    hosts[0].store_data_on(&disk);
    let mut a = hosts.up(0, &[], &[]);
    a.run("create namespace shop");
    let ann = Laptop::new(hosts.share(0), &a.run("user add ann --role edit -n shop"));
    ann.import("small");
    ann.assert_fails(
        &format!("stead image import '{}' --name app", archive("myapp").display()),
        "not enough disk space",
    );
    assert_eq!(fs::read_dir(a.dir().join("images/tmp")).unwrap().count(), 0);
    assert_eq!(version_of_new(&a, "shop/app", "a"), "small");

    a.run("delete namespace shop");
    a.run("create namespace shop");
    create_pod(&a, "shop/app", "a", "Never");
    a.wait(
        "jsonpath={.status.containerStatuses[0].state.waiting.reason}=ErrImageNeverPull",
        "pod/app -n shop",
    );
    // Garbage collection runs at the start.
    a.stop();
    a.up();
    until("the image is removed", || a.run("image ls -o name").is_empty());
}

#[test]
#[ignore = "needs root"]
fn nightly_server_that_missed_an_import_runs_the_new_image() {
    let hosts = Hosts::new(3);
    let mut servers = start_three(&hosts, &[], &[]);
    let leader = healthy_leader(&servers[0]);
    let (follower, off) = ((leader + 1) % 3, (leader + 2) % 3);
    let add = format!("user add ann --role edit --server https://10.0.0.{}:6443", follower + 1);
    let ann = Laptop::new(hosts.share(follower), &servers[leader].run(&add));
    poll(|| {
        let output = ann.import("old");
        if output.contains(" on a, b, c\n") { Ok(()) } else { Err(output) }
    });
    servers[off].stop();
    let name = hosts[off].name();
    ann.assert_fails("stead image rm app", "cannot remove app from every node");
    create_pod(&servers[leader], "default/waits", hosts[leader].name(), "Always");
    until("why names the server that has the image", || {
        let why = ann.run("stead why pod/waits").unwrap_or_else(|output| output);
        why.contains(&format!("it was imported on node {name}")) && why.contains("import it again")
    });
    let output = ann.import("new");
    assert_eq!(version_of(&servers[leader], "default/waits"), "new");
    assert!(output.contains(&format!("warning: node {name}")), "{output}");
    servers[off].up();
    assert_eq!(version_of_new(&servers[leader], "default/app", name), "new");
}

#[test]
#[ignore = "needs root"]
fn nightly_worker_of_the_previous_release_copies_an_import() {
    let hosts = Hosts::new(2);
    hosts[1].install(&older_binary());
    let a = hosts.up(0, &[], &["--links=vxlan"]);
    let _b = hosts.join(1, &a.run("node token"), &[], &[]);
    Laptop::new(hosts.share(1), &a.run("user add root --role cluster-admin -A")).import("shared");
    assert_eq!(version_of_new(&a, "default/app", "b"), "shared");
}

#[test]
#[ignore = "needs root"]
fn nightly_copies_and_commands_on_a_node_respect_the_import_of_a_namespace() {
    let (hosts, offsite) = (Hosts::new(1), OffsiteStorage::new());
    let a = hosts.up(0, &[], &[]);
    a.run("create namespace shop");
    let admin = Laptop::new(hosts.share(0), &a.run("user add root --role cluster-admin -A"));
    admin.run("stead image import built:1 --name app -n shop").unwrap();
    a.apply(
        "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db, namespace: shop}, spec: {
          selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}}, spec: {
          terminationGracePeriodSeconds: 0, containers: [{name: main, image: app, command: [sleep, '1000000']}]}}}}",
    );
    a.run(&offsite.backup_command("create", "--init"));
    let [copy, rehearse] = ["--only sts/db --to-namespace copy --yes", "--rehearse sts/db"]
        .map(|flags| offsite.backup_command("restore", &format!("-n shop {flags}")));
    a.run(&rehearse);
    let error = a.expect_failure(&copy);
    assert!(error.contains("`stead image import app -n copy`"), "{error}");
    a.run("create namespace copy");
    admin.run("stead image import built:1 --name app -n copy").unwrap();
    a.run(&copy);
    a.run("rollout status sts/db -n copy");

    let (shared, own) = (build("shared"), build("own"));
    let output = a.try_run(&format!("image import '{}' --name app", shared.path().display()));
    assert!(String::from_utf8_lossy(&output.stderr).contains("shop keeps its own import"), "{output:?}");
    a.run(&format!("image import '{}' --name app -n shop", own.path().display()));
    assert_eq!(version_of_new(&a, "shop/own", "a"), "own");
    a.run("image rm app -n shop");
    assert_eq!(version_of_new(&a, "shop/shared", "a"), "shared");
    assert_eq!(a.run("image rm app -n shop"), "removed docker.io/library/app:latest\n");
}
