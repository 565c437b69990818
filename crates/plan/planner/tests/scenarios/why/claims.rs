//! Tests of `why` for unbound PVCs and PVs.

use serde_json::{Value, json};

use super::{run_steps, sim_after, why, with_service};
use crate::script;
use crate::sim::Sim;

/// Creates a StatefulSet with a 5Gi PVC in the statically provisioned StorageClass `shared`.
fn with_static_volumes(volumes: &[Value]) -> Sim {
    let mut sim = with_service();
    sim.create_object(
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "shared"},
        "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "Immediate"}),
    );
    for volume in volumes {
        sim.create_object(volume.clone());
    }
    script::run_line(&mut sim, "set replicas=1 claims");
    sim.edit("StatefulSet", "web", |set| {
        set["spec"]["volumeClaimTemplates"][0]["spec"] = json!({"accessModes": ["ReadWriteMany"],
            "storageClassName": "shared", "resources": {"requests": {"storage": "5Gi"}}});
    });
    sim.settle();
    sim
}

/// Builds a PV that matches the PVC from `with_static_volumes`, then applies `change`.
fn volume(name: &str, change: impl FnOnce(&mut Value)) -> Value {
    let mut volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {"capacity": {"storage": "5Gi"}, "accessModes": ["ReadWriteMany"], "storageClassName": "shared",
            "persistentVolumeReclaimPolicy": "Retain"}});
    change(&mut volume);
    volume
}

/// Builds a standalone PVC.
fn claim(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name, "namespace": "default"},
        "spec": spec})
}

#[test]
fn reports_missing_storage_class() {
    let mut sim = with_service();
    sim.remove("StorageClass", "local", &[]);
    run_steps(&mut sim, "set replicas=2 claims");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web: web-1 is waiting for web-0 to be Ready
    └ pod/web-0 has no node: PVC data-web-0 has no volume yet
      └ pvc/data-web-0 has no volume: storageclass.storage.k8s.io "local" not found
        → create it: echo '{"apiVersion":"storage.k8s.io/v1","kind":"StorageClass","metadata":{"name":"local"},"provisioner":"stead.dev/local"}' | stead apply -f -
    "#);
    insta::assert_snapshot!(why(&sim, "pvc/data-web-0"), @r#"
    pvc/data-web-0 has no volume: storageclass.storage.k8s.io "local" not found
    → create it: echo '{"apiVersion":"storage.k8s.io/v1","kind":"StorageClass","metadata":{"name":"local"},"provisioner":"stead.dev/local"}' | stead apply -f -
    "#);
}

#[test]
fn reports_missing_default_storage_class() {
    let mut sim = with_service();
    sim.edit("StorageClass", "local", |class| class["metadata"]["annotations"] = json!({}));
    sim.create_object(claim(
        "data",
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}),
    ));
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/data"), @r#"
    pvc/data has no volume: no persistent volumes available for this claim and no storage class is set
    └ there is no volume without a class
    → create a matching PersistentVolume, or use a storageClassName that provisions volumes (local)
    "#);
}

#[test]
fn reports_absent_external_provisioner() {
    let mut sim = with_service();
    sim.edit("StorageClass", "local", |class| class["provisioner"] = "ebs.csi.aws.com".into());
    run_steps(&mut sim, "set replicas=1 claims");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web is waiting for web-0 to be Ready
    └ pod/web-0 has no node: PVC data-web-0 must get its volume on node node-a before the pod is bound
      └ pvc/data-web-0 is waiting for ebs.csi.aws.com to provision its volume on node node-a
        → install ebs.csi.aws.com if it is missing, or use a StorageClass of stead.dev/local
    "#);
}

#[test]
fn lists_mismatch_of_each_pv() {
    let sim = with_static_volumes(&[
        volume("small", |pv| pv["spec"]["capacity"]["storage"] = "1Gi".into()),
        volume("single", |pv| pv["spec"]["accessModes"] = json!(["ReadWriteOnce"])),
        volume("raw", |pv| pv["spec"]["volumeMode"] = "Block".into()),
        volume("slow", |pv| pv["spec"]["storageClassName"] = "slow".into()),
        volume("taken", |pv| pv["spec"]["claimRef"] = json!({"namespace": "shop", "name": "data"})),
    ]);
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web is waiting for web-0 to be Ready
    └ pod/web-0 has no node: PVC data-web-0 has no volume yet
      └ pvc/data-web-0 has no volume: no PV of StorageClass "shared" matches, and the class has no provisioner
        └ volume raw has volumeMode Block, but the PVC requests Filesystem
        └ volume single offers ReadWriteOnce, but the PVC requests ReadWriteMany
        └ volume small has 1Gi, but the PVC requests 5Gi
          → if it has that much space, raise its spec.capacity.storage: stead edit pv small
          → if not, recreate the PVC with at most 1Gi
        └ volume taken belongs to PVC shop/data
        → create a matching PersistentVolume, or use a storageClassName that provisions volumes (local)
    "#);
}

#[test]
fn a_claim_that_is_too_large_for_all_volumes() {
    let sim = with_static_volumes(&[volume("pv-1", |pv| pv["spec"]["capacity"]["storage"] = "4Gi".into())]);
    insta::assert_snapshot!(why(&sim, "pvc/data-web-0"), @r#"
    pvc/data-web-0 has no volume: no PV of StorageClass "shared" matches, and the class has no provisioner
    └ volume pv-1 has 4Gi, but the PVC requests 5Gi
      → if it has that much space, raise its spec.capacity.storage: stead edit pv pv-1
      → if not, recreate the PVC with at most 4Gi
    → create a matching PersistentVolume, or use a storageClassName that provisions volumes (local)
    "#);
}

#[test]
fn reports_undersized_static_pv_without_storage_class() {
    let mut sim =
        with_static_volumes(&[volume("disk", |pv| pv["spec"]["capacity"]["storage"] = "4Gi".into())]);
    sim.remove("StorageClass", "shared", &[]);
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/data-web-0"), @r#"
    pvc/data-web-0 has no volume: none of class "shared" fits
    └ volume disk has 4Gi, but the PVC requests 5Gi
      → if it has that much space, raise its spec.capacity.storage: stead edit pv disk
      → if not, recreate the PVC with at most 4Gi
    → create a matching PersistentVolume, or use a storageClassName that provisions volumes (local)
    "#);
    sim.edit("PersistentVolume", "disk", |pv| pv["spec"]["capacity"]["storage"] = "5Gi".into());
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/data-web-0"), @"pvc/data-web-0 is bound to volume disk");
}

#[test]
fn suggests_rebinding_released_pv() {
    let mut sim = with_static_volumes(&[]);
    insta::assert_snapshot!(why(&sim, "pvc/data-web-0"), @r#"
    pvc/data-web-0 has no volume: no PV of StorageClass "shared" matches, and the class has no provisioner
    └ there is no volume of class shared
    → create a matching PersistentVolume, or use a storageClassName that provisions volumes (local)
    "#);
    sim.create_object(volume("old", |pv| {
        pv["spec"]["claimRef"] =
            json!({"namespace": "default", "name": "data-web-9", "uid": "uid-of-one-that-is-gone"});
    }));
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/data-web-0"), @r#"
    pvc/data-web-0 has no volume: no PV of StorageClass "shared" matches, and the class has no provisioner
    └ volume old retains the data of PVC default/data-web-9, which was deleted
      → to make it available with that data: stead patch pv old -p '{"spec":{"claimRef":null}}'
    → create a matching PersistentVolume, or use a storageClassName that provisions volumes (local)
    "#);
    insta::assert_snapshot!(why(&sim, "pv/old"), @r#"
    persistentvolume/old is Released: PVC default/data-web-9 was deleted, and the volume keeps its data until you delete it
    "#);
}

#[test]
fn reports_selector_that_matches_no_pv() {
    let mut sim = with_static_volumes(&[volume("pv-1", |_| ())]);
    let mut pvc = claim(
        "picky",
        json!({"accessModes": ["ReadWriteMany"], "storageClassName": "shared",
        "selector": {"matchLabels": {"disk": "fast"}}, "resources": {"requests": {"storage": "1Gi"}}}),
    );
    pvc["metadata"]["name"] = "picky".into();
    sim.create_object(volume("pv-2", |_| ()));
    sim.create_object(pvc);
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/picky"), @r#"
    pvc/picky has no volume: no PV of StorageClass "shared" matches, and the class has no provisioner
    └ volume pv-1 belongs to PVC default/data-web-0
    └ volume pv-2 does not match the PVC's spec.selector
    → create a matching PersistentVolume, or use a storageClassName that provisions volumes (local)
    "#);
}

#[test]
fn reports_named_pv_that_is_bound_or_missing() {
    let mut sim = with_static_volumes(&[volume("pv-1", |_| ())]);
    for (name, volume) in [("second", "pv-1"), ("third", "pv-7")] {
        sim.create_object(claim(
            name,
            json!({"accessModes": ["ReadWriteMany"], "storageClassName": "shared",
            "volumeName": volume, "resources": {"requests": {"storage": "1Gi"}}}),
        ));
    }
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/second"), @r#"
    pvc/second has no volume: volume "pv-1" already bound to a different claim
    └ volume pv-1 belongs to PVC default/data-web-0
    → delete the PVC and create it with another spec.volumeName, or without one
    "#);
    insta::assert_snapshot!(why(&sim, "pvc/third"), @r#"
    pvc/third has no volume: volume "pv-7" not found
    → delete the PVC and create it with another spec.volumeName, or without one
    "#);
}

#[test]
fn reports_wait_for_first_consumer() {
    let mut sim = sim_after("set replicas=1 claims\n ready web-0");
    sim.create_object(claim(
        "unused",
        json!({"storageClassName": "local", "resources": {"requests": {"storage": "1Gi"}}}),
    ));
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/unused"), @r#"
    pvc/unused has no volume yet: class local creates one when a pod that mounts it has a node (WaitForFirstConsumer)
    └ no pod mounts it yet: it gets its volume when one does
    "#);
    sim.create_object(
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "big", "namespace": "default"},
        "spec": {"containers": [{"name": "main", "resources": {"requests": {"cpu": "64"}}}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "unused"}}]}}),
    );
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/unused"), @r#"
    pvc/unused has no volume yet: class local creates one when a pod that mounts it has a node (WaitForFirstConsumer)
    └ pod/big has no node: 0/1 nodes are available
      └ it requests cpu 64, and node/node-a has only 4 for all pods
        → lower the containers' resources.requests, or add a larger node
    "#);
}

#[test]
fn reports_unsupported_volume_mode() {
    let mut sim = with_service();
    sim.edit("StorageClass", "local", |class| class["volumeBindingMode"] = "Immediate".into());
    sim.create_object(claim(
        "raw",
        json!({"storageClassName": "local", "volumeMode": "Block",
        "resources": {"requests": {"storage": "1Gi"}}}),
    ));
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/raw"), @r#"
    pvc/raw has no volume: spec.volumeMode: "Block": StorageClass local provisions directories: use one with parameters.backing: image, or set Filesystem
    → the PVC spec and StorageClass parameters are immutable: delete and recreate the incorrect one
    "#);
}

#[test]
fn pvc_deletion_waits_for_pod() {
    let mut sim = sim_after("set replicas=1 claims\n ready web-0\n");
    sim.remove("PersistentVolumeClaim", "data-web-0", &[]);
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/data-web-0"), @r"
    pvc/data-web-0 will be deleted once pod/web-0 no longer uses it
    └ pod/web-0 is Running and Ready for less than a second
    → to release it and give the next pod an empty volume (this deletes the PVC's data, unless its reclaim policy is Retain): stead delete pod web-0
    → for 30 days after that, the data can be restored on its node: stead volume undelete pvc-uid-10
    ");
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r"
    pod/web-0 is Running and Ready, but will lose a volume when it terminates
    └ pvc/data-web-0 will be deleted once pod/web-0 no longer uses it
      → to release it and give the next pod an empty volume (this deletes the PVC's data, unless its reclaim policy is Retain): stead delete pod web-0
      → for 30 days after that, the data can be restored on its node: stead volume undelete pvc-uid-10
    ");
}

#[test]
fn explains_lost_pvc() {
    let mut sim = sim_after("set replicas=1 claims\n ready web-0\n");
    let volume = sim.names("PersistentVolume")[0].clone();
    sim.edit("PersistentVolume", &volume, |pv| pv["metadata"]["finalizers"] = json!([]));
    sim.remove("PersistentVolume", &volume, &[]);
    sim.settle();
    insta::assert_snapshot!(why(&sim, "pvc/data-web-0"), @r#"
    pvc/data-web-0 is Lost: Bound claim has lost its PersistentVolume. Data on the volume is lost!
    → restore the PersistentVolume, or delete the PVC to start over without the data
    "#);
}

#[test]
fn reports_missing_pvc() {
    let sim = sim_after("set replicas=2 claims\n ready web-0");
    insta::assert_snapshot!(why(&sim, "pvc/none"), @r#"
    pvc/none does not exist
    → create it, or check the name that the pod mounts
    "#);
    insta::assert_snapshot!(why(&sim, "pvc/data-web-7"), @r#"
    pvc/data-web-7 does not exist
    └ pod/web-7 does not exist
      └ statefulset/web has 2 replicas, web-0 to web-1
        → to create it: stead scale sts/web --replicas=8
    "#);
}

#[test]
fn pv_deletion_waits_for_pvc() {
    let mut sim = sim_after("set replicas=1 claims\n ready web-0");
    let volume = sim.names("PersistentVolume")[0].clone();
    sim.remove("PersistentVolume", &volume, &[]);
    sim.settle();
    let output = why(&sim, &format!("pv/{volume}")).replace(&volume, "VOLUME");
    insta::assert_snapshot!(output, @r#"
    persistentvolume/VOLUME will be deleted once PVC default/data-web-0 is deleted
    └ pvc/data-web-0 is bound to volume VOLUME
    "#);
}

#[test]
fn host_path_data_keeps_its_pod_on_its_node() {
    let mut sim = with_service();
    crate::nodes::add_node(&mut sim, "node-b");
    sim.edit("Node", "node-b", |node| node["spec"]["unschedulable"] = true.into());
    let modes = json!(["ReadWriteOnce"]);
    sim.create_object(volume("host", |pv| {
        pv["spec"]["accessModes"] = modes.clone();
        pv["spec"]["hostPath"]["path"] = "/mnt/data".into();
    }));
    let resources = json!({"requests": {"storage": "5Gi"}});
    sim.create_object(claim(
        "data",
        json!({"accessModes": modes, "storageClassName": "shared", "resources": resources}),
    ));
    sim.settle();
    sim.edit("PersistentVolume", "host", |pv| {
        pv["metadata"]["annotations"][plan_core::host_path::DATA_NODE] = "node-b".into();
    });
    sim.create_object(
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db", "namespace": "default"},
        "spec": {"containers": [{"name": "main"}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}}),
    );
    sim.settle();
    let text = why(&sim, "pod/db");
    assert!(text.contains("pvc/data has its hostPath data on node node-b, and not on node-a"), "{text}");
    assert!(text.contains("node/node-b is cordoned"), "{text}");

    sim.edit("Pod", "db", |pod| pod["metadata"]["annotations"][plan_core::host_path::ACCEPT] = "true".into());
    sim.settle();
    assert_eq!(sim.pod("db").unwrap()["spec"]["nodeName"], "node-a");
}
