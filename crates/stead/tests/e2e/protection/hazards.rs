//! The data that a restore leaves alone, and the hazards at which it stops.

use std::fs;

use serde_json::json;

use super::{assert_contains, container_of, deploy, expect_log, manifest, output_of, workload_of};
use crate::backups::OffsiteStorage;
use crate::harness::{Stead, images, until};

const PHOTOS: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: photos}, \
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}";

/// Deploys `deploy/NAME` with its own PVC and the PVC `photos`.
fn deploy_with_photos(stead: &Stead, name: &str, is_read_only: bool) {
    let mut list = manifest(&format!("deploy/{name}"), "1");
    let mounts = container_of(&mut list)["volumeMounts"].as_array_mut().expect("a list");
    mounts.push(json!({"name": "photos", "mountPath": "/photos", "readOnly": is_read_only}));
    let volumes = workload_of(&mut list)["spec"]["template"]["spec"]["volumes"].as_array_mut();
    volumes
        .expect("a list")
        .push(json!({"name": "photos", "persistentVolumeClaim": {"claimName": "photos"}}));
    stead.apply(&list.to_string());
    stead.run(&format!("rollout status deploy/{name} --timeout=3m"));
}

#[test]
#[ignore = "needs root"]
fn restore_spares_an_archive_and_stops_at_hazards() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("restore-hazards", &["busybox"]);
    stead.apply(PHOTOS);
    deploy_with_photos(&stead, "gallery", true);
    deploy_with_photos(&stead, "upload", false);
    stead.run("volume snapshot deploy/gallery --name before");
    stead.run(&offsite.backup_command("create", "--init"));
    stead.shell("upload", "touch /photos/new /data/new");

    for command in [
        "restore gallery --from before",
        "volume rollback gallery before",
        "backup restore --only deploy/gallery",
    ] {
        stead.shell("gallery", "echo mistake >/data/log");
        stead.run(&format!("{command} --yes"));
        expect_log(&stead, "deploy/gallery", "1-1-1");
        stead.shell("upload", "test -e /photos/new && test -e /data/new");
    }

    part_of_a_group_is_refused(&stead);
    other_version_is_refused(&stead);
}

fn part_of_a_group_is_refused(stead: &Stead) {
    stead.apply(
        "{apiVersion: stead.dev/v1, kind: Restore, metadata: {name: part}, spec: {only: [pvc/photos]}}",
    );
    stead.wait("condition=Failed", "restore/part");
    assert_contains(&stead.field("restore/part", ".status.message"), "add PartialGroup to spec.accept");
    assert_eq!(stead.field("restore/part", ".status.hazards[*].reason"), "PartialGroup");
    let command = "restore pvc/photos --from before --yes";
    assert_contains(&stead.expect_failure(command), &format!("{command} --accept PartialGroup"));
    stead.shell("upload", "test -e /photos/new");

    stead.run(&format!("{command} --accept PartialGroup"));
    expect_log(stead, "deploy/upload", "1-1-1");
    stead.shell("upload", "test ! -e /photos/new && test -e /data/new");
}

fn other_version_is_refused(stead: &Stead) {
    stead.run("set image deploy/gallery main=busybox:latest");
    stead.run("rollout status deploy/gallery --timeout=3m");
    let refusal = stead.expect_failure("volume rollback gallery before --yes");
    assert_contains(&refusal, "deployment/gallery no longer runs busybox, which wrote the snapshot's data");

    stead.run("delete deploy/gallery --cascade=foreground");
    let refusal = stead.expect_failure("restore gallery --yes");
    assert_contains(&refusal, "deployment/gallery was updated to busybox:latest after the backup");
    assert_eq!(stead.run("get deploy -o name"), "deployment.apps/upload\n");
    assert_contains(&output_of(stead, "restore gallery --accept OtherVersion --dry-run"), "keep their data");
}

#[test]
#[ignore = "needs root"]
fn restore_returns_an_archive_that_is_lost() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("restore-lost-archive", &["busybox"]);
    stead.apply(PHOTOS);
    deploy_with_photos(&stead, "gallery", true);
    let volume = stead.dir().join("volumes").join(stead.field("pvc/photos", ".spec.volumeName"));
    fs::write(volume.join("data/photo"), "precious").expect("a file");
    stead.run(&offsite.backup_command("create", "--init"));

    fs::remove_dir_all(volume).expect("removed");
    stead.run("restore gallery --yes");
    expect_log(&stead, "deploy/gallery", "1-1-1");
    assert_eq!(stead.shell("gallery", "cat /photos/photo"), "precious");
}

#[test]
#[ignore = "needs root"]
fn restore_stops_if_the_configuration_or_the_image_cannot_return() {
    let stead = Stead::start("restore-conflicts", &["busybox", "curl"]);
    deploy(&stead, "sts/db", "1");
    let large = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"},
        "data": {"file": "x".repeat(1000 << 10)}});
    assert!(stead.run_with_stdin("create -f -", &large.to_string()).status.success());
    let volumes = json!({"spec": {"template": {"spec": {"volumes": [{"name": "large", "configMap": {"name": "large"}}]}}}});
    stead.run(&format!("patch sts/db -p '{volumes}'"));
    stead.run("rollout status sts/db --timeout=3m");
    stead.run("annotate sts/db stead.dev/snapshot-before-update=true");
    until("the configuration is recorded", || stead.run("get secrets -o name").contains("-baseline"));
    stead.run("set image sts/db main=busybox:latest");
    stead.run("rollout status sts/db --timeout=3m");
    let refusal = stead.expect_failure("rollout undo sts/db --with-data --yes");
    assert_contains(&refusal, "configmap/large was too large to save");
    assert_contains(&refusal, "--accept OtherVersion");

    stead.run("volume snapshot sts/db --name built");
    stead.run(&format!("image import '{}' --name busybox", images::archive("curl").display()));
    let refusal = stead.expect_failure("restore db --from built --yes");
    assert_contains(&refusal, "busybox:latest is no longer the image that wrote the snapshot's data");
    stead.run("restore db --from built --accept OtherVersion --dry-run");
}
