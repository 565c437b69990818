//! Tests custom resources with the names and the shapes of CloudNativePG, Strimzi and Zalando's operator. The tests
//! perform the operators' steps themselves.

use serde_json::{Value, json};

use crate::backups::OffsiteStorage;
use crate::harness::{IDLE_SCRIPT, Stead, until};
use crate::protection::{assert_contains, expect_findings, healthy_status, manifest, output_of, with_script};

pub(crate) fn define(stead: &Stead, group: &str, kind: &str) {
    let plural = format!("{}s", kind.to_lowercase());
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let version = json!({"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": schema});
    let spec = json!({"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]});
    let metadata = json!({"name": format!("{plural}.{group}")});
    create(stead, "apiextensions.k8s.io/v1", "CustomResourceDefinition", &metadata, json!({"spec": spec}));
    stead.wait("condition=Established", &format!("crd/{plural}.{group}"));
}

fn create(stead: &Stead, version: &str, kind: &str, metadata: &Value, mut object: Value) {
    object["apiVersion"] = version.into();
    object["kind"] = kind.into();
    object["metadata"] = metadata.clone();
    let output = stead.run_with_stdin("create -f -", &object.to_string());
    assert!(output.status.success(), "{object}: {output:?}");
}

fn set_status(stead: &Stead, object: &str, status: &Value) {
    stead
        .run(&format!("patch {object} --subresource=status --type=merge -p '{}'", json!({"status": status})));
}

/// Creates a PVC, and has a pod write its name to it.
fn create_member(stead: &Stead, metadata: &Value) {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    create(stead, "v1", "PersistentVolumeClaim", metadata, json!({"spec": spec}));
    with_volume(stead, metadata, "hostname >/data/row");
}

/// Runs a script in a temporary pod with the PVC of the same name and namespace.
fn with_volume(stead: &Stead, claim: &Value, script: &str) -> String {
    let container = json!({"name": "main", "image": "busybox", "imagePullPolicy": "Never",
        "command": ["sh", "-c", IDLE_SCRIPT], "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": claim["name"]}});
    let metadata = json!({"name": claim["name"], "namespace": claim["namespace"]});
    create(stead, "v1", "Pod", &metadata, json!({"spec": {"containers": [container], "volumes": [volume]}}));
    let pod = format!(
        "{} -n {}",
        claim["name"].as_str().expect("a name"),
        claim["namespace"].as_str().expect("a name")
    );
    stead.wait_for_pod_ready(&pod);
    let output = stead.shell(&pod, script);
    stead.run(&format!("delete pod {pod}"));
    output
}

/// Creates `cluster/pg` with the primary `pg-1`, the replica `pg-2`, a Secret and a Service.
fn create_database(stead: &Stead) {
    define(stead, "postgresql.cnpg.io", "Cluster");
    create(stead, "postgresql.cnpg.io/v1", "Cluster", &json!({"name": "pg"}), json!({}));
    let owner = json!({"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "name": "pg", "controller": true,
        "uid": stead.field("cluster/pg", ".metadata.uid")});
    for (serial, role) in [("1", "primary"), ("2", "replica")] {
        let labels = json!({"cnpg.io/cluster": "pg", "cnpg.io/instanceRole": role});
        let metadata = json!({"name": format!("pg-{serial}"), "namespace": "default", "labels": labels,
            "annotations": {"cnpg.io/nodeSerial": serial}, "ownerReferences": [owner]});
        create_member(stead, &metadata);
    }
    let address = json!({"stringData": {"uri": "postgresql://pg-rw.default:5432/app", "user": "app"}});
    create(stead, "v1", "Secret", &json!({"name": "pg-app", "ownerReferences": [owner]}), address);
    let ports = json!({"spec": {"ports": [{"port": 5432}]}});
    create(stead, "v1", "Service", &json!({"name": "pg-rw", "ownerReferences": [owner]}), ports);
}

/// Makes one member of `cluster/pg` the primary, and the other the replica.
fn switch_over(stead: &Stead, primary: &str, replica: &str) {
    stead.run(&format!("label pvc/{primary} --overwrite cnpg.io/instanceRole=primary"));
    stead.run(&format!("label pvc/{replica} --overwrite cnpg.io/instanceRole=replica"));
}

fn roles(stead: &Stead) -> String {
    stead.field("pvc -l cnpg.io/cluster", r".items[*].metadata.labels.cnpg\.io/instanceRole")
}

fn delete_with_volumes(stead: &Stead, objects: &str) {
    stead.run(&format!("delete {objects}"));
    until("the volumes are in the trash", || stead.run("get pv,pvc -o name").is_empty());
}

#[test]
#[ignore = "needs root"]
fn database_is_counted_and_returns_with_its_roles() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("operator-roles", &["busybox"]);
    stead.run(&offsite.backup_command("create", "--init"));
    stead.run("protect");
    create_database(&stead);
    create(&stead, "postgresql.cnpg.io/v1", "Cluster", &json!({"name": "bare"}), json!({}));
    set_status(&stead, "cluster/bare", &json!({"conditions": [{"type": "Ready", "status": "False"}]}));
    expect_findings(&stead, "-n default", &["broken cluster/bare", "unprotected cluster/pg"]);
    stead.run("delete cluster/bare");
    let set_ready = |status: &str| {
        set_status(
            &stead,
            "cluster/pg",
            &json!({"conditions": [{"type": "Ready", "status": status, "message": "no pods"}]}),
        );
    };
    set_ready("False");
    let broken = "broken cluster/pg: its condition Ready is False: no pods";
    expect_findings(&stead, "-n default", &[broken, "unprotected cluster/pg: no backup"]);
    set_ready("True");
    assert_contains(
        &stead.run("protect"),
        "cluster/pg in namespace default gets no rehearsals, standby copies",
    );
    assert!(healthy_status(&stead, "-n default").contains(": 1, of which backed up: 1"));

    let copy = stead.try_run("backup restore --only cluster/pg --to-namespace copy --no-isolation --dry-run");
    let warnings = String::from_utf8_lossy(&copy.stderr);
    assert!(warnings.contains("key uri of secret/pg-app names the original's service/pg-rw"), "{copy:?}");
    assert!(!warnings.contains("key user") && !warnings.contains("5432"), "{warnings}");

    switch_over(&stead, "pg-2", "pg-1");
    let restore = "backup restore --only cluster/pg --yes";
    let refusal = stead.expect_failure(restore);
    assert!(
        refusal.contains("nothing was changed") && refusal.contains("`stead delete cluster/pg -n default`"),
        "{refusal}"
    );
    delete_with_volumes(&stead, "cluster/pg");
    stead.run(restore);
    assert_eq!(roles(&stead), "primary replica");

    delete_with_volumes(&stead, "pvc --all");
    for claim in ["pg-1", "pg-2"] {
        stead.run(&format!("volume undelete {claim}"));
    }
    assert_eq!(roles(&stead), "primary replica");
    assert_eq!(stead.field("pvc", r".items[*].metadata.annotations.cnpg\.io/nodeSerial"), "1 2");

    // The next Cluster would adopt these PVCs with their current labels.
    stead.run("delete cluster/pg");
    switch_over(&stead, "pg-2", "pg-1");
    assert_contains(&stead.expect_failure(restore), "`stead delete pvc/pg-1 pvc/pg-2 -n default`");

    // This backup lacks the Cluster, which is then applied again.
    stead.run("backup create");
    create(&stead, "postgresql.cnpg.io/v1", "Cluster", &json!({"name": "pg"}), json!({}));
    assert_contains(&stead.run("restore pg --yes"), "restored 2 volumes from backup");
}

#[test]
#[ignore = "needs root"]
fn roles_follow_the_data_of_snapshots_undos_and_the_trash() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("operator-copies", &["busybox"]);
    let member = |name: &str| json!({"name": name, "namespace": "default"});
    create_database(&stead);
    stead.run(&offsite.backup_command("create", "--init"));
    switch_over(&stead, "pg-2", "pg-1");
    set_status(&stead, "cluster/pg", &json!({"currentPrimary": "pg-2"}));
    with_volume(&stead, &member("pg-2"), "echo good >/data/row");
    assert_contains(&stead.run("volume snapshot cluster/pg --name good"), "2 volumes");
    with_volume(&stead, &member("pg-2"), "echo mistake >/data/row");
    assert_contains(&stead.run("restore pg --yes"), "restoring cluster/pg from snapshot good");
    assert_eq!(with_volume(&stead, &member("pg-2"), "cat /data/row"), "good\n");

    set_status(&stead, "cluster/pg", &json!({"currentPrimary": "pg-1"}));
    for command in ["restore cluster/pg --from good", "volume rollback pg good", "restore pg --undo"] {
        let refusal = stead.expect_failure(&format!("{command} --yes"));
        assert_contains(&refusal, r#"status.currentPrimary of cluster/pg has changed from "pg-2" to "pg-1""#);
    }
    set_status(&stead, "cluster/pg", &json!({"currentPrimary": "pg-2"}));
    let mut newer = member("pg-3");
    newer["labels"] = json!({"cnpg.io/cluster": "pg", "cnpg.io/instanceRole": "replica"});
    create_member(&stead, &newer);
    assert_contains(
        &stead.expect_failure("restore pg --from good --yes"),
        "pvc/pg-3 of cluster/pg did not exist",
    );
    stead.run("volume snapshot pg --name larger");

    // The backup has the objects, but another primary, and it lacks pg-3.
    delete_with_volumes(&stead, "cluster/pg pvc/pg-3");
    stead.run("restore pg --yes");
    assert_eq!(roles(&stead), "replica primary");
    stead.run("delete cluster/pg");
    delete_with_volumes(&stead, "pvc --all");
    stead.run("restore cluster/pg --from larger --yes");
    assert_eq!(roles(&stead), "replica primary replica");
    assert_eq!(with_volume(&stead, &member("pg-2"), "cat /data/row"), "good\n");
    assert_eq!(stead.field("cluster/pg", ".status"), "", "the operator would not adopt the PVCs");
}

#[test]
#[ignore = "needs root"]
fn rehearsal_of_an_application_with_such_a_database_verifies_only_its_data() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("operator-client", &["busybox"]);
    create_database(&stead);
    let mut application = with_script(manifest("deploy/app", "1"), "true");
    application["items"][0]["data"]["DATABASE_HOST"] = "pg-rw".into();
    stead.apply(&application.to_string());
    stead.run("rollout status deploy/app --timeout=3m");
    stead.run(&offsite.backup_command("create", "--init"));
    let reason = "it needs cluster/pg, whose operator does not act in a copy";
    assert_contains(&stead.run("protect"), &format!("rehearsals only verify its data: {reason}"));
    until("the rehearsal has ended", || stead.field("restores -A", ".items[*].status.phase") == "Completed");
    let name = stead.field("restores -A", ".items[0].metadata.name");
    let why = || output_of(&stead, &format!("why restore/{name} -n kube-system"));
    until("the rehearsal has cleaned up", || !why().contains("is cleaning up"));
    assert_contains(&why(), reason);
    assert_eq!(stead.field("restores -A", ".items[*].status.volumes[*].claim"), "app");
    assert_contains(&healthy_status(&stead, "-n default --all"), reason);
    let refusal = stead.expect_failure("backup restore --rehearse deploy/app --rehearse-command true");
    assert_contains(&refusal, &format!("a rehearsal cannot start deployment/app: {reason}"));
    assert_contains(&output_of(&stead, "restore app --dry-run"), "uses cluster/pg, which keeps its data");

    stead.run("set image deploy/app main=busybox:latest");
    stead.run("rollout status deploy/app --timeout=3m");
    let refusal = stead.expect_failure("rollout undo deploy/app --with-data --yes");
    assert_contains(&refusal, "the update may have migrated cluster/pg");
}

#[test]
#[ignore = "needs root"]
fn annotations_of_a_crd_and_the_labels_of_spilo_link_the_parts() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("operator-annotations", &["busybox"]);
    define(&stead, "example.com", "Ledger");
    let annotate = "annotate crd/ledgers.example.com";
    let refusal = stead.expect_failure(&format!("{annotate} stead.dev/pause-annotation=paused"));
    assert_contains(&refusal, "must be KEY=VALUE");
    stead.run(&format!(
        "{annotate} stead.dev/link-label=ledger stead.dev/identity-fields=chain stead.dev/primary-fields=leader \
         stead.dev/pause-annotation=example.com/mode=idle"
    ));
    create(&stead, "example.com/v1", "Ledger", &json!({"name": "books"}), json!({}));
    set_status(&stead, "ledger/books", &json!({"chain": "first", "leader": "a"}));
    for name in ["books-a", "books-b"] {
        create_member(&stead, &json!({"name": name, "namespace": "default", "labels": {"ledger": "books"}}));
    }
    define(&stead, "acid.zalan.do", "postgresql");
    create(&stead, "acid.zalan.do/v1", "postgresql", &json!({"name": "acid"}), json!({}));
    let labels = json!({"app": "acid", "application": "spilo", "cluster-name": "acid"});
    let mut spilo = manifest("sts/acid", "1");
    spilo["items"][2]["metadata"]["labels"] = labels.clone();
    spilo["items"][2]["spec"]["template"]["metadata"]["labels"] = labels;
    stead.apply(&spilo.to_string());
    stead.run("rollout status sts/acid --timeout=3m");
    stead.run("label pod/acid-0 spilo-role=replica");
    stead.run(&offsite.backup_command("create", "--init"));
    assert_contains(&healthy_status(&stead, "-n default"), ": 2, of which backed up: 2");

    assert_contains(&stead.run("restore postgresql/acid --dry-run"), "pvc/data-acid-0");
    let records = [("Endpoints", "acid", "optime"), ("ConfigMap", "acid-config", "history")];
    for (kind, name, outdated) in records {
        let metadata = json!({"name": name, "annotations": {outdated: "83886080", "ttl": "30"}});
        create(&stead, "v1", kind, &metadata, json!({}));
    }
    stead.run("backup restore --only sts/acid --yes");
    for (kind, name, _) in records {
        assert_eq!(stead.field(&format!("{kind}/{name}"), ".metadata.annotations"), r#"{"ttl":"30"}"#);
    }
    stead.wait("create", "pod/acid-0");
    stead.run("label pod/acid-0 --overwrite spilo-role=master");
    assert_contains(&stead.expect_failure("restore acid --yes"), "`stead delete postgresql/acid -n default`");
    set_status(&stead, "ledger/books", &json!({"leader": "b"}));
    assert_contains(
        &stead.expect_failure("restore books --yes"),
        "status.leader of ledger/books has changed",
    );
    stead.run("delete ledger/books pvc/books-a pvc/books-b");
    until("the volumes are in the trash", || stead.run("get pv -o name").lines().count() == 1);
    assert_contains(&stead.run("restore ledger/books --yes"), "restored 2 volumes");
    assert_eq!(stead.field("ledger/books", ".status"), r#"{"chain":"first"}"#);
    assert_eq!(stead.field("ledger/books", ".metadata.annotations.*"), "");
}

#[test]
#[ignore = "needs root"]
fn pools_return_together_and_the_operator_sees_no_resource_without_its_identity() {
    const VERSION: &str = "kafka.strimzi.io/v1";
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("operator-pools", &["busybox"]);
    stead.run("create namespace events");
    ["Kafka", "KafkaNodePool"].into_iter().for_each(|kind| define(&stead, "kafka.strimzi.io", kind));
    let part =
        |name: &str| json!({"name": name, "namespace": "events", "labels": {"strimzi.io/cluster": "bus"}});
    create(&stead, VERSION, "Kafka", &json!({"name": "bus", "namespace": "events"}), json!({}));
    let not_ready = json!([{"type": "NotReady", "status": "True", "message": "a broker crashes"}]);
    set_status(&stead, "kafka/bus -n events", &json!({"clusterId": "first", "conditions": not_ready}));
    let pools = ["brokers", "controllers"];
    for (node, pool) in pools.into_iter().enumerate() {
        create(&stead, VERSION, "KafkaNodePool", &part(pool), json!({}));
        set_status(
            &stead,
            &format!("kafkanodepool/{pool} -n events"),
            &json!({"clusterId": "first", "nodeIds": [node]}),
        );
        create_member(&stead, &part(pool));
    }
    assert!(
        stead.run("why kafka/bus -n events").contains("its condition NotReady is True: a broker crashes")
    );
    expect_findings(&stead, "-n events", &["broken kafka/bus", "unprotected kafka/bus: no backup"]);
    stead
        .run("run broker -n events --image absent --image-pull-policy Never --labels strimzi.io/cluster=bus");
    let cause = stead.run("why kafka/bus -n events");
    assert_contains(&cause, "/bus: 0 of 1 pods are Ready");
    assert_contains(&cause, "container broker has no image");
    stead.run("delete pod broker -n events");
    stead.run(&offsite.backup_command("create", "--init"));

    with_volume(&stead, &part("controllers"), "echo mistake >/data/row");
    stead.run("backup restore --only kafkanodepool/brokers -n events --yes");
    assert_eq!(with_volume(&stead, &part("controllers"), "cat /data/row"), "controllers\n");
    set_status(&stead, "kafka/bus -n events", &json!({"clusterId": "second"}));
    let refusal = stead.expect_failure("backup restore --only kafka/bus -n events --yes");
    assert!(refusal.contains("kafka/bus has another status.clusterId"), "{refusal}");

    stead.run("delete namespace events");
    let version = stead.field("namespace/default", ".metadata.resourceVersion");
    stead.run("backup restore --only ns/events --yes");
    assert_eq!(stead.field("kafkanodepools -n events", ".items[*].status.nodeIds"), "[0] [1]");
    assert_eq!(stead.field("kafka/bus -n events", ".status"), r#"{"clusterId":"first"}"#);
    let uid = stead.field("kafka/bus -n events", ".metadata.uid");
    let history = format!("/apis/{VERSION}/kafkas?watch=true&resourceVersion={version}&timeoutSeconds=1");
    let history = stead.run(&format!("get --raw '{history}'"));
    let events = history.lines().map(|line| serde_json::from_str::<Value>(line).expect("an event"));
    let restored: Vec<Value> = events
        .map(|mut event| event["object"].take())
        .filter(|kafka| kafka["metadata"]["uid"] == uid)
        .collect();
    let is_paused =
        |kafka: &Value| kafka["metadata"]["annotations"]["strimzi.io/pause-reconciliation"] == "true";
    assert!(
        restored.iter().all(|kafka| is_paused(kafka) || kafka["status"]["clusterId"] == "first"),
        "{history}"
    );
    assert!(!is_paused(restored.last().expect("the restored Kafka")), "{history}");
}
