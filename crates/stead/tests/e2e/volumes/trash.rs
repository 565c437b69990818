//! Tests deleted volumes and orphaned volumes.

use super::{consumer_pod_yaml, pvc_yaml, storage_class_yaml, volume_path, wait_for_bound_volume};
use crate::harness::Stead;

/// Returns a volume's line in `stead volume ls`, without the name and with whitespace collapsed.
fn volume_ls_line(stead: &Stead, volume: &str) -> String {
    let listing = stead.run("volume ls");
    let line = listing.lines().find(|line| line.starts_with(volume));
    let line = line.unwrap_or_else(|| panic!("{volume} is not in\n{listing}"));
    line.split_whitespace().skip(1).collect::<Vec<_>>().join(" ")
}

/// Deletes a pod and its PVC, and waits until both are gone.
fn delete_pod_and_pvc(stead: &Stead, pod: &str, claim: &str) {
    stead.run(&format!("delete pod {pod}"));
    stead.run(&format!("delete pvc {claim}"));
}

fn read_row(stead: &Stead, pod: &str) -> String {
    stead.wait("condition=Ready", &format!("pod/{pod}"));
    stead.shell(pod, "cat /data/row")
}

#[test]
#[ignore = "needs root"]
fn deleted_volume_can_be_undeleted_and_adopted_by_another_pvc() {
    let mut stead = Stead::start("volumes-trash", &["busybox"]);
    stead.apply(&(pvc_yaml("data", "") + "---\n" + &consumer_pod_yaml("first", "data")));
    stead.wait("condition=Ready", "pod/first");
    stead.shell("first", "echo precious > /data/row");
    let volume = wait_for_bound_volume(&stead, "data");
    let output = volume_ls_line(&stead, &volume);
    assert!(output.starts_with("default/data - first 1Mi ") && output.ends_with(" Bound"), "{output}");

    delete_pod_and_pvc(&stead, "first", "data");
    stead.wait("delete", &format!("pv/{volume}"));
    let output = volume_ls_line(&stead, &volume);
    assert!(output.ends_with(" InTrash (29 days left)"), "{output}");

    // Undelete works while stead is stopped; changing API objects does not.
    stead.stop();
    stead.run("volume undelete data");
    let output = volume_ls_line(&stead, &volume);
    assert!(output.starts_with("default/data - - 1Mi ") && output.ends_with(" OnDisk"), "{output}");
    let error = stead.expect_failure(&format!("volume adopt {volume}"));
    assert!(error.contains("stead is not running: start it with"), "{error}");
    stead.up();
    let output = stead.run("volume ls");
    let adopt = stead_console::advice::command_line(&format!("volume adopt {volume}"), stead.dir());
    assert!(output.contains(&format!("`{adopt}` returns it to its PVC")), "{output}");
    stead.run(&format!("volume adopt {volume}"));
    assert_eq!(wait_for_bound_volume(&stead, "data"), volume);
    stead.apply(&consumer_pod_yaml("second", "data"));
    assert_eq!(read_row(&stead, "second"), "precious\n");

    // A recovered volume gets the Retain policy. If the user deletes it, it returns to the trash.
    delete_pod_and_pvc(&stead, "second", "data");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{volume}"));
    assert!(volume_path(&stead, &volume).ends_with(&format!("volumes/{volume}/data")));
    let error = stead.expect_failure(&format!("volume undelete {volume}"));
    assert!(error.contains("was not deleted: `stead volume adopt"), "{error}");
    let output = stead.run(&format!("volume adopt {volume}"));
    assert!(output.contains("reserved for PVC default/data\nPVC default/data created"), "{output}");
    assert_eq!(wait_for_bound_volume(&stead, "data"), volume);
    stead.run("delete pvc data");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{volume}"));
    stead.run(&format!(
        "patch pv {volume} --type merge -p '{{\"spec\": {{\"persistentVolumeReclaimPolicy\": \"Delete\"}}}}'"
    ));
    stead.wait("delete", &format!("pv/{volume}"));
    let output = stead.run(&format!("volume undelete {volume}"));
    assert!(output.contains("PVC default/data created; it will use the volume"), "{output}");
    assert_eq!(wait_for_bound_volume(&stead, "data"), volume);

    // After the PVC and PV are deleted the data remains, and any PVC can adopt it.
    stead.run("delete pvc data");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{volume}"));
    stead.run(&format!("delete pv {volume}"));
    assert!(volume_ls_line(&stead, &volume).ends_with(" Found"));
    let error = stead.expect_failure(&format!("volume undelete {volume}"));
    assert!(error.contains(&format!("volume {volume} is not in the trash")), "{error}");
    stead.run(&format!("volume adopt {volume} --claim default/other"));
    assert_eq!(wait_for_bound_volume(&stead, "other"), volume);
    stead.apply(&consumer_pod_yaml("third", "other"));
    assert_eq!(read_row(&stead, "third"), "precious\n");
    let error = stead.expect_failure(&format!("volume adopt {volume}"));
    assert!(error.contains("is in use: `stead why pv/"), "{error}");
}

#[test]
#[ignore = "needs root"]
fn volume_rm_deletes_retained_data_after_confirmation() {
    let mut stead = Stead::start("volumes-rm", &["busybox"]);
    stead.apply(&storage_class_yaml("keep", "Immediate", "Retain"));
    stead.apply(&(pvc_yaml("data", "keep") + "---\n" + &consumer_pod_yaml("first", "data")));
    stead.wait("condition=Ready", "pod/first");
    stead.shell("first", "dd if=/dev/zero of=/data/row bs=1M count=3");
    let volume = wait_for_bound_volume(&stead, "data");
    let dir = volume_path(&stead, &volume);
    let error = stead.expect_failure(&format!("volume rm {volume} --yes"));
    let expected = "belongs to PVC default/data, which first mounts: delete the PVC first, with `stead delete pvc data -n default --data-dir ";
    assert!(error.contains(expected), "{error}");

    delete_pod_and_pvc(&stead, "first", "data");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{volume}"));
    let error = stead.expect_failure(&format!("volume rm {volume}"));
    assert!(error.contains("nothing was changed: confirm with --yes"), "{error}");
    assert!(std::path::Path::new(&dir).exists());
    let output = stead.run(&format!("volume rm {volume} --yes"));
    let undelete = format!("volume undelete {volume}");
    let advised = stead_console::advice::command_line(&undelete, stead.dir());
    let effect = format!("  {volume} of PVC default/data: its 3Mi of data move to the trash");
    assert_eq!(
        output,
        format!("{effect}\nvolume {volume} deleted; `{advised}` restores it from the trash\n")
    );
    assert!(volume_ls_line(&stead, &volume).ends_with(" InTrash (29 days left)"));
    assert!(stead.expect_failure(&format!("get pv {volume}")).contains("not found"));

    // The volume can be undeleted like any other.
    stead.run(&undelete);
    stead.apply(&consumer_pod_yaml("second", "data"));
    stead.wait("condition=Ready", "pod/second");
    assert_eq!(stead.shell("second", "wc -c < /data/row"), "3145728\n");
    delete_pod_and_pvc(&stead, "second", "data");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{volume}"));
    stead.run(&format!("volume rm {volume} --yes"));
    let error = stead.expect_failure(&format!("volume rm {volume} --yes"));
    assert!(
        error.contains("is in the trash, which deletes it in 29 days; to free its 3.0Mi now, add --now"),
        "{error}"
    );
    // The trash can be emptied while stead is stopped.
    stead.stop();
    let output = stead.run(&format!("volume rm {volume} --now --yes"));
    assert!(output.ends_with(&format!("permanently\nvolume {volume} deleted, 3.0Mi freed\n")), "{output}");
    assert!(!stead.run("volume ls").contains(&volume));
    let error = stead.expect_failure(&format!("volume rm {volume} --yes"));
    assert!(error.contains(&format!("there is no volume {volume}")), "{error}");
}

#[test]
#[ignore = "needs root"]
fn a_volume_waits_for_the_namespace_of_its_claim() {
    let stead = Stead::start("volumes-namespace", &["busybox"]);
    stead.apply("{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: at-once}, provisioner: stead.dev/local}");
    stead.run("create namespace shop");
    stead.apply(&pvc_yaml("data", "at-once").replace("metadata: {", "metadata: {namespace: shop, "));
    stead.wait("jsonpath={.status.phase}=Bound", "pvc/data -n shop");
    let volume = stead.field("pvc data -n shop", ".spec.volumeName");
    stead.run("delete namespace shop");
    stead.wait("delete", &format!("pv/{volume}"));
    let output = stead.run(&format!("volume undelete {volume}"));
    assert!(output.contains("namespace shop does not exist: create it"), "{output}");
    stead.run("create namespace shop");
    let output = stead.run(&format!("volume adopt {volume}"));
    assert_eq!(output, "PVC shop/data created; it will use the volume\n");
    stead.wait("jsonpath={.status.phase}=Bound", "pvc/data -n shop");
    assert_eq!(stead.field("pvc data -n shop", ".spec.volumeName"), volume);
}

#[test]
#[ignore = "needs root"]
fn names_that_concatenate_alike_never_share_a_volume() {
    let stead = Stead::start("volumes-names", &["busybox"]);
    let pairs = [("a", "b-data"), ("a-b", "data")];
    for (namespace, name) in pairs {
        stead.run(&format!("create namespace {namespace}"));
        let class = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: at-once}, \
                     provisioner: stead.dev/local}\n";
        stead.apply(class);
        let manifest = pvc_yaml(name, "at-once")
            .replace("metadata: {", &format!("metadata: {{namespace: {namespace}, "));
        stead.apply(&manifest);
    }
    let volumes = pairs.map(|(namespace, name)| {
        stead.wait("jsonpath={.status.phase}=Bound", &format!("pvc/{name} -n {namespace}"));
        stead.field(&format!("pvc {name} -n {namespace}"), ".spec.volumeName")
    });
    assert_ne!(volume_path(&stead, &volumes[0]), volume_path(&stead, &volumes[1]));
    for ((namespace, name), volume) in pairs.iter().zip(&volumes) {
        let output = volume_ls_line(&stead, volume);
        assert!(output.starts_with(&format!("{namespace}/{name} ")), "{output}");
    }
}
