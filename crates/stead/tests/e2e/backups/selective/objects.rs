//! A restore brings back each setting or names it, and a rehearsal stays within the original's limits.

use serde_json::json;

use super::{assert_fails, in_pod, stateful_set};
use crate::backups::OffsiteStorage;
use crate::harness::{Stead, until};

const OBJECTS: &str = "
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: small}, provisioner: stead.dev/local,
  volumeBindingMode: WaitForFirstConsumer, parameters: {backing: image}}
---
{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
  metadata: {name: ci, namespace: shop, annotations: {kubernetes.io/service-account.name: default}}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: all, namespace: shop}, spec: {podSelector: {}}}
";

const LIMITS: &str = "
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 1000, globalDefault: true}
---
{apiVersion: v1, kind: LimitRange, metadata: {name: defaults}, spec: {limits: [{type: Container, default: {memory: 64Mi}}]}}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: team}, spec: {hard: {limits.memory: 192Mi}}}
";

#[test]
#[ignore = "needs root"]
fn accounts_tokens_and_addresses_are_restored_or_named() {
    let (offsite, stead) = (OffsiteStorage::new(), Stead::start("restore-objects", &["busybox"]));
    let address = stead.field("svc/kubernetes", ".spec.clusterIP") + "3";
    let service = |namespace: &str| {
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "db", "namespace": namespace},
            "spec": {"clusterIP": address, "selector": {"app": "db"}, "ports": [{"port": 80}]}})
        .to_string()
    };
    stead.run("create namespace shop");
    until("the account exists", || stead.try_run("get sa default -n shop").status.success());
    stead.run("create secret generic pull -n shop");
    stead.run(r#"patch sa default -n shop -p '{"imagePullSecrets": [{"name": "pull"}]}'"#);
    stead.apply(OBJECTS);
    stead.apply(&service("shop"));
    stead.apply(&stateful_set("shop", 1, "standard").to_string());
    in_pod(&stead, "db-0 -n shop", "yes | head -c 6000000 > /data/table");
    let token = stead.field("secret/ci -n shop", ".data.token");
    stead.run(&offsite.backup_command("create", "--init"));
    stead.run("delete namespace shop");

    stead.apply(&service("default"));
    let restore = "backup restore --only sts/db -n shop";
    let plan = stead.expect_failure(restore);
    for expected in [
        "secret/ci gets a new token",
        "not restored: networkpolicy/all",
        &format!("cannot keep clusterIP {address}"),
    ] {
        assert!(plan.contains(expected), "{plan}");
    }
    stead.run("delete svc db");
    stead.run(&format!("{restore} --yes"));
    stead.wait_for_pod_ready("db-0 -n shop");
    assert_eq!(stead.field("pod/db-0 -n shop", ".spec.imagePullSecrets[*].name"), "pull");
    assert_eq!(stead.run("get secrets -n shop -o name"), "secret/ci\nsecret/pull\n");
    assert_eq!(stead.field("svc/db -n shop", ".spec.clusterIP"), address);
    assert!(![String::new(), token].contains(&stead.field("secret/ci -n shop", ".data.token")));

    stead.apply(
        "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-db-0}, spec: {storageClassName: small, \
         accessModes: [ReadWriteOnce], resources: {requests: {storage: 4Mi}}}}",
    );
    assert_fails(
        &stead,
        &format!("{restore} --to-namespace default --dry-run"),
        "pvc/data-db-0 is too small",
    );
}

#[test]
#[ignore = "needs root"]
fn a_rehearsal_needs_replicas_and_quota_and_preempts_nothing() {
    let (offsite, stead) = (OffsiteStorage::new(), Stead::start("restore-limits", &["busybox"]));
    stead.apply(LIMITS);
    let mut set = stateful_set("default", 0, "standard");
    set["spec"]["template"]["spec"]["priorityClassName"] = "high".into();
    stead.apply(&set.to_string());
    stead.run(&offsite.backup_command("create", "--init -n default"));
    assert_fails(&stead, "backup restore --rehearse sts/db", "statefulset/db has 0 replicas");

    stead.run("scale sts/db --replicas=2");
    stead.wait_for_pod_ready("db-1");
    stead.run(&offsite.backup_command("create", "-n default"));
    assert_fails(&stead, "backup restore --rehearse sts/db", "does not fit into the unused quota");

    stead.run(r#"patch quota team -p '{"spec": {"hard": {"limits.memory": "320Mi"}}}'"#);
    stead.apply(
        "{apiVersion: stead.dev/v1, kind: Restore, metadata: {name: test}, \
         spec: {only: [sts/db], rehearsal: {command: [sleep, '600']}}}",
    );
    stead.wait("jsonpath={.status.phase}=Testing", "restore/test");
    let namespace = stead.field("ns -l stead.dev/rehearsal", ".items[0].metadata.name");
    stead.wait_for_pod_ready(&format!("db-1 -n {namespace}"));
    let run = |pod: &str| format!("run {pod} -n {namespace} --image=busybox");
    stead.run(&run("extra"));
    assert_fails(&stead, &run("excess"), "exceeded quota");
    let priority =
        |pod: &str| [".spec.priority", ".spec.preemptionPolicy"].map(|path| stead.field(pod, path));
    for pod in ["db-0", "extra"] {
        assert_eq!(priority(&format!("pod/{pod} -n {namespace}")), ["-2147483648", "Never"]);
    }
    stead.run("backup restore --only sts/db --to-namespace copy");
    stead.wait_for_pod_ready("db-0 -n copy");
    assert_eq!(priority("pod/db-0 -n copy"), ["1000", "Never"]);

    stead.run("create namespace existing");
    stead.run("backup restore --only sts/db --to-namespace existing");
    stead.wait_for_pod_ready("db-0 -n existing");
    assert_eq!(priority("pod/db-0 -n existing"), ["1000", "Never"]);
    stead.run("run other -n existing --image=busybox");
    assert_eq!(priority("pod/other -n existing"), ["1000", "PreemptLowerPriority"]);
}

#[test]
#[ignore = "needs root"]
fn the_dry_run_of_a_rollback_notices_a_smaller_claim() {
    let stead = Stead::start("rollback-size", &[]);
    stead.apply(
"{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: image}, provisioner: stead.dev/local, \
         parameters: {backing: image}}",
);
    for (name, mode, phase, expected) in [
        ("files", "Filesystem", "Completed", "pvc/files may be too small"),
        ("raw", "Block", "Failed", "pvc/raw is too small"),
    ] {
        let apply = |version: &str, kind: &str, spec: serde_json::Value| {
            let object =
                json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec});
            stead.apply(&object.to_string());
        };
        let create_claim = |size: &str| {
            let spec = json!({"storageClassName": "image", "volumeMode": mode, "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": size}}});
            apply("v1", "PersistentVolumeClaim", spec);
            stead.wait("jsonpath={.status.phase}=Bound", &format!("pvc/{name}"));
        };
        create_claim("32Mi");
        apply(
            "snapshot.storage.k8s.io/v1",
            "VolumeSnapshot",
            json!({"source": {"persistentVolumeClaimName": name}}),
        );
        stead.wait("jsonpath={.status.readyToUse}=true", &format!("volumesnapshot/{name}"));
        stead.run(&format!("delete pvc {name}"));
        create_claim("16Mi");
        apply("stead.dev/v1", "Restore", json!({"snapshots": [name], "dryRun": true}));
        stead.wait(&format!("jsonpath={{.status.phase}}={phase}"), &format!("restore/{name}"));
        let status = stead.field(&format!("restore/{name}"), ".status");
        assert!(status.contains(expected), "{status}");
    }
}
