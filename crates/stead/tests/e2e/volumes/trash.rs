//! Volumes that were deleted, and those that nobody's objects know.

use super::{bound, claim, class, path, user};
use crate::harness::Stead;

/// The line of a volume in `stead volume ls`, its words with single blanks.
fn listed(stead: &Stead, volume: &str) -> String {
    let all = stead.run("volume ls");
    let line = all.lines().find(|line| line.starts_with(volume));
    let line = line.unwrap_or_else(|| panic!("{volume} is not in\n{all}"));
    line.split_whitespace().skip(1).collect::<Vec<_>>().join(" ")
}

/// Deletes the claim of a pod, and the pod, and waits until both are gone.
fn give_up(stead: &Stead, pod: &str, claim: &str) {
    stead.run(&format!("delete pod {pod}"));
    stead.run(&format!("delete pvc {claim}"));
}

fn row(stead: &Stead, pod: &str) -> String {
    stead.wait("condition=Ready", &format!("pod/{pod}"));
    stead.shell(pod, "cat /data/row")
}

#[test]
fn a_deleted_volume_comes_back_with_its_claim_and_is_adopted_by_another() {
    let mut stead = Stead::start("volumes-trash", &["busybox"]);
    stead.apply(&(claim("data", "") + "---\n" + &user("first", "data")));
    stead.wait("condition=Ready", "pod/first");
    stead.shell("first", "echo precious > /data/row");
    let volume = bound(&stead, "data");
    let said = listed(&stead, &volume);
    assert!(said.starts_with("default/data - first 1Mi ") && said.ends_with(" Bound"), "{said}");

    give_up(&stead, "first", "data");
    stead.wait("delete", &format!("pv/{volume}"));
    let said = listed(&stead, &volume);
    assert!(said.ends_with(" InTrash (23 h left)"), "{said}");

    // The trash is the user's while stead is stopped, too; objects are not.
    stead.stop();
    stead.run(&format!("volume undelete {volume}"));
    let said = listed(&stead, &volume);
    assert!(said.starts_with("default/data - - 1Mi ") && said.ends_with(" OnDisk"), "{said}");
    let refusal = stead.fails(&format!("volume adopt {volume}"));
    assert!(refusal.contains("stead is not running: start it with"), "{refusal}");
    stead.up();
    let said = stead.run("volume ls");
    let adopt = cli::command_line(&format!("volume adopt {volume}"), stead.dir());
    assert!(said.contains(&format!("`{adopt}` returns it to its PVC")), "{said}");
    stead.run(&format!("volume adopt {volume}"));
    assert_eq!(bound(&stead, "data"), volume);
    stead.apply(&user("second", "data"));
    assert_eq!(row(&stead, "second"), "precious\n");

    // What was nearly lost is kept from then on. When the user wants it gone, it goes to the trash again.
    give_up(&stead, "second", "data");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{volume}"));
    assert!(path(&stead, &volume).ends_with(&format!("volumes/{volume}/data")));
    let refusal = stead.fails(&format!("volume undelete {volume}"));
    assert!(refusal.contains("was not deleted: `stead volume adopt"), "{refusal}");
    let said = stead.run(&format!("volume adopt {volume}"));
    assert!(said.contains("reserved for PVC default/data\nPVC default/data created"), "{said}");
    assert_eq!(bound(&stead, "data"), volume);
    stead.run("delete pvc data");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{volume}"));
    stead.run(&format!(
        "patch pv {volume} --type merge -p '{{\"spec\": {{\"persistentVolumeReclaimPolicy\": \"Delete\"}}}}'"
    ));
    stead.wait("delete", &format!("pv/{volume}"));
    let said = stead.run(&format!("volume undelete {volume}"));
    assert!(said.contains("PVC default/data created; it will use the volume"), "{said}");
    assert_eq!(bound(&stead, "data"), volume);

    // Somebody deletes the objects: the data stays, and goes to whom the user says.
    stead.run("delete pvc data");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{volume}"));
    stead.run(&format!("delete pv {volume}"));
    assert!(listed(&stead, &volume).ends_with(" Found"));
    let refusal = stead.fails(&format!("volume undelete {volume}"));
    assert!(refusal.contains(&format!("volume {volume} is not in the trash")), "{refusal}");
    stead.run(&format!("volume adopt {volume} --claim default/other"));
    assert_eq!(bound(&stead, "other"), volume);
    stead.apply(&user("third", "other"));
    assert_eq!(row(&stead, "third"), "precious\n");
    let refusal = stead.fails(&format!("volume adopt {volume}"));
    assert!(refusal.contains("is in use: `stead why pv/"), "{refusal}");
}

#[test]
fn data_that_is_kept_without_a_claim_is_deleted_when_the_user_says_so() {
    let mut stead = Stead::start("volumes-rm", &["busybox"]);
    stead.apply(&class("keep", "Immediate", "Retain"));
    stead.apply(&(claim("data", "keep") + "---\n" + &user("first", "data")));
    stead.wait("condition=Ready", "pod/first");
    stead.shell("first", "dd if=/dev/zero of=/data/row bs=1M count=3");
    let volume = bound(&stead, "data");
    let folder = path(&stead, &volume);
    let refusal = stead.fails(&format!("volume rm {volume} --yes"));
    let expected = "belongs to PVC default/data, which first mounts: delete the PVC first, with `stead delete pvc data -n default --data-dir ";
    assert!(refusal.contains(expected), "{refusal}");

    give_up(&stead, "first", "data");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{volume}"));
    let refusal = stead.fails(&format!("volume rm {volume}"));
    assert!(
        refusal.contains(&format!("to delete {volume} with 3Mi of data, confirm with --yes")),
        "{refusal}"
    );
    assert!(std::path::Path::new(&folder).exists());
    let said = stead.run(&format!("volume rm {volume} --yes"));
    let undelete = format!("volume undelete {volume}");
    let advised = cli::command_line(&undelete, stead.dir());
    assert_eq!(said, format!("volume {volume} deleted; `{advised}` restores it within a day\n"));
    assert!(listed(&stead, &volume).ends_with(" InTrash (23 h left)"));
    assert!(stead.fails(&format!("get pv {volume}")).contains("not found"));

    // It comes back as every deleted volume does.
    stead.run(&undelete);
    stead.apply(&user("second", "data"));
    stead.wait("condition=Ready", "pod/second");
    assert_eq!(stead.shell("second", "wc -c < /data/row"), "3145728\n");
    give_up(&stead, "second", "data");
    stead.wait("jsonpath={.status.phase}=Released", &format!("pv/{volume}"));
    stead.run(&format!("volume rm {volume} --yes"));
    let refusal = stead.fails(&format!("volume rm {volume} --yes"));
    assert!(
        refusal.contains("is in the trash, which deletes it in 23 h; to free its 3.0Mi now, add --now"),
        "{refusal}"
    );
    // The trash can be emptied while stead is stopped.
    stead.stop();
    assert_eq!(
        stead.run(&format!("volume rm {volume} --now --yes")),
        format!("volume {volume} deleted, 3.0Mi freed\n")
    );
    assert!(!stead.run("volume ls").contains(&volume));
    let refusal = stead.fails(&format!("volume rm {volume} --yes"));
    assert!(refusal.contains(&format!("there is no volume {volume}")), "{refusal}");
}

#[test]
fn a_volume_waits_for_the_namespace_of_its_claim() {
    let stead = Stead::start("volumes-namespace", &["busybox"]);
    stead.apply("{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: at-once}, provisioner: stead.dev/local}");
    stead.run("create namespace shop");
    stead.apply(&claim("data", "at-once").replace("metadata: {", "metadata: {namespace: shop, "));
    stead.wait("jsonpath={.status.phase}=Bound", "pvc/data -n shop");
    let volume = stead.field("pvc data -n shop", ".spec.volumeName");
    stead.run("delete namespace shop");
    stead.wait("delete", &format!("pv/{volume}"));
    let said = stead.run(&format!("volume undelete {volume}"));
    assert!(said.contains("namespace shop does not exist: create it"), "{said}");
    stead.run("create namespace shop");
    let said = stead.run(&format!("volume adopt {volume}"));
    assert_eq!(said, "PVC shop/data created; it will use the volume\n");
    stead.wait("jsonpath={.status.phase}=Bound", "pvc/data -n shop");
    assert_eq!(stead.field("pvc data -n shop", ".spec.volumeName"), volume);
}

#[test]
fn names_that_concatenate_alike_never_share_a_volume() {
    let stead = Stead::start("volumes-names", &["busybox"]);
    let pairs = [("a", "b-data"), ("a-b", "data")];
    for (namespace, name) in pairs {
        stead.run(&format!("create namespace {namespace}"));
        let class = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: at-once}, \
                     provisioner: stead.dev/local}\n";
        stead.apply(class);
        let wanted =
            claim(name, "at-once").replace("metadata: {", &format!("metadata: {{namespace: {namespace}, "));
        stead.apply(&wanted);
    }
    let volumes = pairs.map(|(namespace, name)| {
        stead.wait("jsonpath={.status.phase}=Bound", &format!("pvc/{name} -n {namespace}"));
        stead.field(&format!("pvc {name} -n {namespace}"), ".spec.volumeName")
    });
    assert_ne!(path(&stead, &volumes[0]), path(&stead, &volumes[1]));
    for ((namespace, name), volume) in pairs.iter().zip(&volumes) {
        let said = listed(&stead, volume);
        assert!(said.starts_with(&format!("{namespace}/{name} ")), "{said}");
    }
}
