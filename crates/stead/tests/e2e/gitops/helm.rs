//! Helm's hooks, waits and field ownership.

use std::fs;
use std::process::Command;

use serde_json::Value;

use super::{RESTORE, database, versions_in_data};
use crate::backups::OffsiteStorage;
use crate::clients::clients_dir;
use crate::harness::{Stead, command, images};

const HOOK: &str = include_str!("../../../../../docs/apps/gitops/helm-backup-hook.yaml");
/// The directories of the clients that include each major version.
const HELM_3: &str = "kubectl-1.32";
const HELM_4: &str = "kubectl-1.36";

/// Installs or upgrades a release of a chart with these templates. Returns Helm's error.
fn upgrade(stead: &Stead, helm: &str, templates: &[&str], line: &str) -> Result<(), String> {
    let home = tempfile::tempdir().expect("a folder");
    let chart = home.path().join("chart");
    fs::create_dir_all(chart.join("templates")).expect("a folder");
    fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: db, version: 1.0.0}").expect("a file");
    for (index, template) in templates.iter().enumerate() {
        fs::write(chart.join(format!("templates/{index}.yaml")), template).expect("a file");
    }
    let mut program = Command::new(clients_dir().join(helm).join("helm/helm"));
    program.args(["upgrade", "--install", "--create-namespace"]).args(line.split(' ')).arg(chart);
    let output = command::run(program.env("HOME", home.path()).env("KUBECONFIG", stead.kubeconfig()));
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Returns the fields that Helm has applied in each object of the chart.
fn applied_fields(stead: &Stead, namespace: &str) -> [Value; 3] {
    ["cm/db", "pvc/uploads", "sts/db"].map(|object| {
        let text = stead.run(&format!("get -n {namespace} {object} -o json --show-managed-fields"));
        let object: Value = serde_json::from_str(&text).expect("JSON");
        let mut entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
        let entry = entries.find(|entry| entry["manager"] == "helm" && entry["operation"] == "Apply");
        entry.unwrap_or_else(|| panic!("Helm owns nothing in {text}"))["fieldsV1"].clone()
    })
}

#[test]
#[ignore = "needs root, x86-64"]
fn the_hook_backs_up_the_old_data_and_a_failed_backup_stops_the_upgrade() {
    let (offsite, stead) = (OffsiteStorage::new(), Stead::start("gitops-hook", &["busybox", "curl"]));
    stead.run(&offsite.backup_command("create", "--init -n default"));
    for (helm, namespace) in [(HELM_3, "three"), (HELM_4, "four")] {
        let deploy = |version, flags: &str| {
            upgrade(&stead, helm, &[&database(version), HOOK], &format!("db -n {namespace}{flags}"))
        };
        deploy("v1", "").unwrap();
        versions_in_data(&stead, namespace, "v1");
        let error = deploy("v2", " --set backupRepository=missing").unwrap_err();
        assert!(error.contains("pre-upgrade hooks failed"), "{error}");
        assert_eq!(stead.field(&format!("cm/db -n {namespace}"), ".data.VERSION"), "v1");
        deploy("v2", "").unwrap();
        assert_eq!(stead.field(&format!("backup/db-backup -n {namespace}"), ".status.phase"), "Completed");
        assert_eq!(versions_in_data(&stead, namespace, "v2"), "v1 v2");
        // The backup contains the pending revision of v2.
        stead.run(&format!("backup restore --only ns/{namespace} --yes"));
        assert_eq!(versions_in_data(&stead, namespace, "v1"), "v1");
        deploy("v3", " --no-hooks").unwrap();
    }

    let back_up = |name: &str, spec: &str| {
        let backup =
            format!("apiVersion: stead.dev/v1\nkind: Backup\nmetadata: {{name: {name}}}\nspec: {spec}");
        upgrade(&stead, HELM_4, &[&backup], &format!("{name} --wait -n default"))
    };
    back_up("good", "{}").unwrap();
    assert_eq!(stead.field("backup/good", ".status.phase"), "Completed");
    let error = back_up("bad", "{repository: missing}").unwrap_err();
    assert!(error.contains("status: Failed"), "{error}");
}

#[test]
#[ignore = "needs root, x86-64"]
fn helm_keeps_its_fields_through_restores_and_moves() {
    let (offsite, mut stead) = (OffsiteStorage::new(), Stead::start("gitops-owners", &["busybox"]));
    let deploy = |namespace: &str, version: &str| {
        upgrade(&stead, HELM_4, &[&database(version)], &format!("db -n {namespace}")).unwrap();
        versions_in_data(&stead, namespace, version);
        applied_fields(&stead, namespace)
    };
    let first = deploy("shop", "v1");
    stead.run(&offsite.backup_command("create", "--init"));
    let second = deploy("shop", "v2");
    let output = stead.run(RESTORE);
    assert_eq!(applied_fields(&stead, "shop"), first);
    stead.run(&format!("{} --yes", output.split_once("to undo: stead ").expect("a command").1.trim()));
    assert_eq!(applied_fields(&stead, "shop"), second);

    stead.run("backup restore --only ns/shop --to-namespace copy");
    assert_eq!(stead.run("get secrets -n copy -l owner=helm -o name"), "");
    assert_eq!(applied_fields(&stead, "copy"), first);
    deploy("copy", "v3");

    stead.run("delete namespace shop");
    stead.run("backup restore --only ns/shop --yes");
    assert_eq!(applied_fields(&stead, "shop"), first);
    let third = deploy("shop", "v3");

    let moving =
        format!("move -n shop sts/db --to '{}' --to-namespace new --yes", stead.kubeconfig().display());
    stead.run(&moving);
    assert_eq!(applied_fields(&stead, "new"), third);
    deploy("new", "v4");
    let error = upgrade(&stead, HELM_4, &[&database("v3")], "db -n shop").unwrap_err();
    assert!(error.contains(r#"conflict with "stead-move""#), "the stopped source must not start: {error}");
    stead.run(&format!("{moving} --undo"));
    assert_eq!(applied_fields(&stead, "shop"), third);

    stead.replace("gitops-recovered", &offsite.backup_command("restore", "--node-name gitops-recovered"));
    assert_eq!(applied_fields(&stead, "shop"), first);
    upgrade(&stead, HELM_4, &[&database("v2")], "db -n shop").unwrap();
}

/// A hook that migrates the data before the template changes. Argo CD runs it too.
pub(super) const MIGRATION: &str = "
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: pre-upgrade, helm.sh/hook-delete-policy: hook-succeeded}}
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
      - {name: migrate, image: busybox, imagePullPolicy: Never, command: [touch, /data/v-migrated], volumeMounts: [{name: data, mountPath: /data}]}
      volumes: [{name: data, persistentVolumeClaim: {claimName: data-db-0}}]
";

#[test]
#[ignore = "needs root, x86-64"]
fn undo_returns_to_a_snapshot_before_the_migration_hook_or_stops() {
    let stead = Stead::start("gitops-undo", &["busybox"]);
    let deploy = |version| {
        upgrade(&stead, HELM_4, &[&database(version), MIGRATION], "db -n shop").unwrap();
        versions_in_data(&stead, "shop", version)
    };
    let undo = "rollout undo sts/db -n shop --with-data --yes";
    deploy("v1");
    stead.run("annotate sts/db -n shop stead.dev/snapshot-before-update=true");
    stead.run("volume snapshot sts/db -n shop --before-update");
    assert_eq!(deploy("v2"), "v-migrated v1 v2");
    stead.run(undo);
    assert_eq!(versions_in_data(&stead, "shop", "v1"), "v1");

    deploy("v3");
    let refusal = stead.expect_failure(undo);
    assert!(refusal.contains("Helm ran the hook migrate before it"), "{refusal}");
    assert_eq!(versions_in_data(&stead, "shop", "v3"), "v-migrated v1 v3");
    stead.run(&format!("{undo} --accept MigrationHook"));
    assert_eq!(versions_in_data(&stead, "shop", "v1"), "v-migrated v1");
}

#[test]
#[ignore = "needs root, x86-64"]
fn ci_deploys_with_its_role_and_fails_when_the_new_pods_crash() {
    const USER: &str = "system:serviceaccount:shop:stead-user-ci";
    let stead = Stead::start("gitops-ci", &["busybox"]);
    stead.run("create namespace shop");
    stead.run("user add ci --role stead:deploy -n shop");
    let as_ci = |line: &str| format!("{line} -n shop --as={USER}");
    stead.run(&as_ci(&format!("image import '{}' --name web:1", images::archive("busybox").display())));
    let deploy = |helm: &str, script: &str, flags: &str| {
        let web = include_str!("web.yaml").replace("$SCRIPT", script);
        let line = format!("shop -n shop --create-namespace=false --kube-as-user={USER}{flags}");
        upgrade(&stead, helm, &[&database("v1"), &web], &line).unwrap();
    };
    deploy(HELM_3, "touch /ready; sleep 3600", " --wait");
    deploy(HELM_4, "touch /ready; sleep 3601", " --wait");
    deploy(HELM_4, "echo no database; exit 3", "");
    let error = stead.expect_failure(&as_ci("rollout status deploy/web --fail-fast=1s --timeout=2m"));
    assert!(error.contains("keeps crashing (Error, exit code 3)"), "{error}");
    assert!(error.ends_with("of its log:\n  no database\n"), "{error}");
    stead.run(&as_ci("rollout undo deploy/web"));
    stead.run(&as_ci("rollout status deploy/web --fail-fast=1s --timeout=2m"));
}
