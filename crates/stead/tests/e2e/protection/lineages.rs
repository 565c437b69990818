//! `stead restore` on workloads whose PVCs have had several volumes.

use nix::unistd::Pid;
use serde_json::json;

use super::{add_editor, assert_contains, deploy, expect_log, manifest, output_of};
use crate::backups::OffsiteStorage;
use crate::harness::{Hosts, Stead, Suspended, kill_daemon_and_pods, until};

fn wait_for_trash(stead: &Stead, claim: &str, volume: &str) {
    until("the volume is in the trash", || {
        let copies =
            String::from_utf8(stead.try_run(&format!("volume copies {claim}")).stdout).expect("text");
        copies.lines().any(|line| line.starts_with("trash") && line.ends_with(volume))
    });
}

/// Separates two copies of different kinds, whose times have whole seconds.
fn wait_for_the_next_second() {
    let second = jiff::Timestamp::now().as_second();
    until("the next second has begun", || jiff::Timestamp::now().as_second() > second);
}

pub(super) fn last_backup(stead: &Stead) -> String {
    let listed = stead.run("backup ls");
    listed.lines().last().and_then(|line| line.split(' ').next()).expect("an ID").to_owned()
}

#[test]
#[ignore = "needs root"]
fn restore_returns_the_whole_set_and_leaves_other_lineages_to_the_user() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("lineages", &["busybox"]);
    add_editor(&stead);
    let write = |pod: &str, text: &str| stead.shell(pod, &format!("echo {text} >/data/log"));
    deploy(&stead, "sts/db", "1");
    stead.run("scale sts/db --replicas=2");
    expect_log(&stead, "db-1", "1-1-1");
    write("db-0", "first");
    write("db-1", "second");
    stead.run("volume snapshot sts/db --name both");

    // A replica is rebuilt.
    let discarded = stead.field("pvc/data-db-1", ".spec.volumeName");
    stead.run("scale sts/db --replicas=1");
    stead.run("delete pvc data-db-1");
    wait_for_trash(&stead, "data-db-1", &discarded);
    write("db-0", "mistake");
    let output = output_of(&stead, "--as=ann restore db --yes");
    assert_contains(&output, "from snapshot both");
    assert_contains(&output, "it has only pvc/data-db-1");
    expect_log(&stead, "db-0", "first 1-1-1");
    stead.run("scale sts/db --replicas=2");
    expect_log(&stead, "db-1", "second 1-1-1");

    // A workload is deleted and applied again.
    deploy(&stead, "deploy/app", "1");
    stead.run(&offsite.backup_command("create", "--init"));
    write("deploy/app", "former");
    let former = stead.field("pvc/app", ".spec.volumeName");
    stead.run("delete deploy/app pvc/app --cascade=foreground");
    wait_for_trash(&stead, "app", &former);
    let command = format!("stead restore deploy/app -n default --from {former}");
    assert_contains(&output_of(&stead, "backup restore --only ns/default --dry-run"), &command);
    deploy(&stead, "deploy/app", "1");
    stead.run("volume snapshot deploy/app --name empty");
    let refusal = stead.expect_failure("--as=ann restore app --yes");
    assert_contains(&refusal, &command);
    assert_contains(&refusal, "--from empty");
    assert_contains(&output_of(&stead, "volume rollback deploy/app --dry-run"), &command);
    stead.run("create namespace copy");
    let refusal = stead.expect_failure("restore app --to-namespace copy --yes");
    assert_contains(
        &refusal,
        &format!("stead restore deploy/app -n default --to-namespace copy --from {former}"),
    );
    let refusal = stead.expect_failure("branch create default-old --from deploy/app --at 0s --dry-run");
    assert_contains(&refusal, "had data that a restore or a deletion has since replaced");
    stead.run(&format!("--as=ann restore app --from {former} --yes"));
    expect_log(&stead, "deploy/app", "former 1-1-1");
    let output = output_of(&stead, "restore app --dry-run");
    assert!(!output.contains("from snapshot empty"), "{output}");
}

#[test]
#[ignore = "needs root"]
fn administrator_is_offered_the_backups_of_another_cluster() {
    let offsite = OffsiteStorage::new();
    let old = Stead::start("lineages-old", &["busybox"]);
    deploy(&old, "sts/db", "1");
    old.shell("db-0", "echo old >/data/log");
    old.run(&offsite.backup_command("create", "--init"));
    let from = format!("--from {}", last_backup(&old));
    drop(old);

    let stead = Stead::start("lineages-new", &["busybox"]);
    stead.run(&offsite.backup_command("create", ""));
    add_editor(&stead);
    assert!(!stead.expect_failure("--as=ann restore db --yes").contains(&from));
    let refusal = stead.expect_failure("restore db --yes");
    assert_contains(&refusal, &from);
    assert_contains(&refusal, "made by another cluster");
    stead.run(&format!("restore db {from} --yes"));
    expect_log(&stead, "db-0", "old 1-1-1");
}

#[test]
#[ignore = "needs root"]
fn nightly_backup_replaces_the_volume_of_a_lost_node() {
    let offsite = OffsiteStorage::new();
    let hosts = Hosts::new(2);
    let a = hosts.up(0, &["busybox"], &["--links=routes"]);
    let mut b = hosts.join(1, &a.run("node token --worker"), &["busybox"], &[]);
    let provisioner = a.field("storageclasses", ".items[0].provisioner");
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "hourly"},
        "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer",
        "parameters": {"standbyCopies": "1", "standbyInterval": "1h"}});
    a.apply(&class.to_string());
    let mut objects = manifest("sts/db", "1");
    objects["items"][2]["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = "hourly".into();
    a.run("cordon a");
    a.apply(&objects.to_string());
    expect_log(&a, "db-0", "1-1-1");
    a.run("uncordon a");
    a.wait("create", "standbycopy/data-db-0");
    a.wait("jsonpath={.status.syncTime}", "standbycopy/data-db-0");
    wait_for_the_next_second();
    a.shell("db-0", "echo saved >/data/log");
    a.run(&offsite.backup_command("create", "--init"));
    let backup = last_backup(&a);
    wait_for_the_next_second();
    a.run("volume snapshot sts/db --name lost");

    let suspended = Suspended::new(Pid::from_raw(b.pid().cast_signed()));
    let warnings = String::from_utf8(a.try_run("status").stderr).expect("text");
    assert_contains(&warnings, "deleted workloads may be incomplete, because node/b has not responded");
    drop(suspended);

    hosts[1].set_link_up(false);
    kill_daemon_and_pods(&mut b);
    until("the node is declared off", || a.try_run("node off b").status.success());
    let from = format!("--from {backup}");
    assert_contains(&a.expect_failure("volume promote data-db-0"), &from);
    assert_contains(&a.expect_failure("restore db --yes"), &from);
    assert_contains(&a.expect_failure("restore db --from lost --yes"), "its data is on node b");
    assert_contains(
        &a.expect_failure(&format!("restore db {from} --yes")),
        "delete the PVC and restore again",
    );
    a.run("scale sts/db --replicas=0");
    a.run("delete pvc data-db-0");
    assert_contains(&output_of(&a, &format!("restore db {from} --yes")), "snapshot lost of");
    expect_log(&a, "db-0", "saved 1-1-1");
}
