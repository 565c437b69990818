//! Breaks or fills the disk of a data directory.

use std::fs;
use std::os::unix::fs::MetadataExt;

use rustix::fs::{major, minor};
use serde_json::json;

use super::Node;
use super::pair::{start_pair, start_pair_with};
use super::witness::{FENCING, join_witness, wait_for_fencing};
use crate::harness::{Disk, Hosts};

const FAILED: &str = "the disk of the data directory has failed: its file system is read-only";

/// Returns whether any process has a directory of `disk` mounted on `/data`.
fn has_running_pod(disk: &Disk) -> bool {
    let device = disk.path().metadata().expect("a disk").dev();
    let device = format!("{}:{}", major(device), minor(device));
    let processes = fs::read_dir("/proc").expect("a directory").flatten();
    processes.filter_map(|process| fs::read_to_string(process.path().join("mountinfo")).ok()).any(|mounts| {
        mounts.lines().any(|line| {
            let fields = Vec::from_iter(line.split(' '));
            fields[2] == device && fields[4] == "/data"
        })
    })
}

#[test]
#[ignore = "needs root"]
fn single_machine_reports_its_failed_disk_and_keeps_its_pods() {
    let (disk, hosts) = (Disk::ext4("512m"), Hosts::new(1));
    hosts[0].store_data_on(&disk);
    let mut a = Node(hosts.up(0, &["busybox"], &[]));
    a.start_set("db", "a", true);

    disk.abort();
    for line in ["why node/a", "why sts/db", "status"] {
        a.wait_for_output(line, FAILED);
    }
    assert!(has_running_pod(&disk));

    a.power_off(&hosts, 0);
    disk.repair(&hosts[0]);
    a.power_on(&hosts, 0);
    a.expect_starts("db", 2);
    a.wait_for_output("why sts/db", "statefulset/db is healthy");
    assert!(!a.run("why node/a").contains(FAILED));
}

#[test]
#[ignore = "needs root"]
fn standby_copy_fails_over_when_a_disk_leaves_its_bus_while_stead_is_stopped() {
    let (disk, hosts) = (Disk::ext4("512m"), Hosts::new(2));
    let path = disk.path().display().to_string();
    let mut a = Node(hosts.up(0, &["busybox"], &["--links=vxlan", &format!("--volume-path={path}")]));
    // The copy is on the other node's own directory of this path.
    assert!(
        hosts[1]
            .command("mount")
            .args(["-t", "tmpfs", "tmpfs", &path])
            .status()
            .expect("mount runs")
            .success()
    );
    let _b = hosts.join(1, &a.run("node token"), &["busybox"], &[&format!("--volume-path={path}")]);
    a.run("annotate storageclass --all storageclass.kubernetes.io/is-default-class-");
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "stead.dev/local",
        "metadata": {"name": "ssd", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "volumeBindingMode": "WaitForFirstConsumer",
        "parameters": {"path": path, "standbyCopies": "1", "standbyInterval": "1s"}});
    a.apply(&class.to_string());
    a.start_set("db", "a", true);
    a.run("patch sts db -p '{\"spec\":{\"template\":{\"spec\":{\"nodeSelector\":null}}}}'");
    a.run("rollout status sts/db");
    a.expect_starts("db", 2);
    a.wait_for_standby("b");

    a.0.stop();
    disk.drop_off(&hosts[0]);
    a.0.up();
    for line in ["why node/a", "why sts/db"] {
        a.wait_for_output(line, &format!("disk {path} has failed: its file system returns I/O errors"));
    }
    a.run("annotate sts db stead.dev/when-node-lost=promote");
    a.wait_for_output("get pod db-0 -o jsonpath=on-{.spec.nodeName}", "on-b");
    a.expect_starts("db", 3);
}

#[test]
#[ignore = "needs root"]
fn nightly_standby_copy_fails_over_when_the_disk_of_the_leader_fails() {
    let (disk, hosts) = (Disk::ext4("1g"), Hosts::new(3));
    hosts[0].store_data_on(&disk);
    let [mut a, b] = start_pair_with(&hosts, &["busybox"], &[FENCING]);
    let _witness = join_witness(&hosts, &a, &[]);
    a.protect_db();
    a.run("annotate sts db stead.dev/when-node-lost=promote");
    wait_for_fencing(&a, "20 a b c");
    a.wait_for_standby("b");
    a.wait_for_output("store show", "a (leader)");
    assert!(has_running_pod(&disk));

    disk.abort();
    b.wait_for_output("get pod db-0 -o jsonpath=on-{.spec.nodeName}", "on-b");
    assert!(!has_running_pod(&disk));
    b.expect_starts("db", 3);
    b.wait_for_output("store show", "b (leader)");
    b.wait_for_output("status", "node/a has a failed disk");
    for line in ["why node/a", "get alerts -A -o yaml"] {
        b.wait_for_output(line, FAILED);
    }

    a.power_off(&hosts, 0);
    disk.repair(&hosts[0]);
    a.power_on(&hosts, 0);
    assert_eq!(a.superseded_starts(), 2);
    b.wait_for_standby("a");
    b.expect_starts("db", 3);
}

#[test]
#[ignore = "needs root"]
fn nightly_restore_promotes_the_standby_copy_of_a_failed_disk() {
    let (disk, hosts) = (Disk::ext4("1g"), Hosts::new(3));
    hosts[0].store_data_on(&disk);
    let [a, b] = start_pair_with(&hosts, &["busybox"], &[FENCING]);
    let _witness = join_witness(&hosts, &a, &[]);
    a.protect_db();
    a.run("annotate sts db stead.dev/when-node-lost=wait");
    a.start_set("stateless", "a", false);
    a.run("volume snapshot sts/db --name unusable");
    a.wait_for_standby("b");

    disk.abort();
    b.wait_for_output("store show", "b (leader)");
    b.wait_for_output("why sts/stateless", &format!("it runs on node/a, which reports that {FAILED}"));
    b.expect_refusal("restore db --from unusable --yes", "its data is on a failed disk of node/a");
    assert!(b.run("restore db --yes").contains("now uses the copy on node b"));
    b.expect_starts("db", 3);

    a.expect_refusal("down", "is read-only, so pods and their mounts may remain");
    disk.repair(&hosts[0]);
}

#[test]
#[ignore = "needs root"]
fn nightly_takeover_and_promotion_name_the_space_to_free() {
    let (disk, hosts) = (Disk::new("1g"), Hosts::new(2));
    hosts[1].store_data_on(&disk);
    let [mut a, mut b] = start_pair(&hosts);
    a.protect_db();
    b.0.stop();
    b.0.set_flag("--eviction-hard", "nodefs.available<50%");
    b.0.set_flag("--eviction-pressure-transition-period", "1s");
    b.0.up();
    a.wait_for_output("store show", "2 of 2 are healthy");
    a.wait_for_standby("b");

    let filler = disk.fill(400 << 20);
    a.wait_for_output("risks --lose node/a", "its disk is too full to start pods: free ");
    a.power_off(&hosts, 0);
    let size = filler.metadata().expect("a file").len();
    disk.fill(0);
    let error = b.expect_failure("takeover a --yes");
    assert!(error.contains("too little to reset the state: free ") && !error.contains("restore"), "{error}");

    fs::File::options().write(true).open(&filler).and_then(|file| file.set_len(size)).expect("a file");
    b.expect_refusal("takeover a --yes", "its disk is too full to start pods: free ");
    b.expect_refusal("volume promote data-db-0 --yes", "its disk is too full to start pods: free ");
    fs::remove_file(filler).expect("a file");
    b.wait_for_output("takeover a --yes", "now uses the copy on node b");
    b.expect_starts("db", 3);
}
