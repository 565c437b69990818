//! Tests backups, restores and moves of applications that Helm, Argo CD or Flux manage (docs/apps/gitops.md).

mod argo_cd;
mod helm;

use serde_json::json;

use crate::backups::OffsiteStorage;
use crate::harness::{Stead, until};

const RESTORE: &str = "backup restore -n shop --only sts/db --yes";

/// Returns the manifests of one version of the StatefulSet `db`.
fn database(version: &str) -> String {
    include_str!("gitops/db.yaml").replace("$VERSION", version)
}

/// Waits until `version` runs, and returns all versions that have run on its data.
fn versions_in_data(stead: &Stead, namespace: &str, version: &str) -> String {
    let pod = format!("db-0 -n {namespace}");
    until(&format!("{version} runs"), || {
        !stead.run(&format!("get pods -n {namespace} -l version={version} -o name")).is_empty()
    });
    stead.wait_for_pod_ready(&pod);
    stead.shell(&pod, "until [ -e /started ]; do sleep 0.1; done; cd /data; echo v*").trim().to_owned()
}

/// Defines a custom kind without a schema.
fn define(stead: &Stead, api_version: &str, kind: &str) {
    let (group, version) = api_version.split_once('/').expect("a group");
    let plural = format!("{}s", kind.to_lowercase());
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{"name": version, "served": true, "storage": true, "schema": schema}]}});
    stead.apply(&definition.to_string());
    stead.wait("condition=Established", &format!("crd/{plural}.{group}"));
}

/// Runs the commands at the end of an error.
fn paste_advice(stead: &Stead, error: &str) {
    let (_, commands) =
        error.trim().split_once(": stead ").unwrap_or_else(|| panic!("no command in {error}"));
    for command in commands.split(" && stead ") {
        stead.run(command);
    }
}

#[test]
#[ignore = "needs root"]
fn restores_and_moves_are_refused_until_the_printed_command_has_paused_the_managers() {
    let (offsite, stead) = (OffsiteStorage::new(), Stead::start("gitops-pause", &["busybox"]));
    stead.run("create namespace shop");
    stead.run("create rolebinding ann -n shop --clusterrole=edit --user=ann");
    assert!(stead.run_with_stdin("apply -n shop -f -", &database("v1")).status.success());
    versions_in_data(&stead, "shop", "v1");
    stead.run(&offsite.backup_command("create", "--init"));
    stead.run("annotate -n shop sts/db argocd.argoproj.io/tracking-id=shop:apps/StatefulSet:shop/db");
    let preview = stead.try_run(&format!("{RESTORE} --dry-run"));
    let warning = String::from_utf8_lossy(&preview.stderr);
    assert!(preview.status.success() && warning.contains("Argo CD may manage statefulset/db"), "{warning}");
    stead.run(r#"patch -n shop cm/db -p '{"data": {"VERSION": "v2"}}'"#);
    let error = stead.expect_failure(RESTORE);
    assert!(error.contains("--accept ExternalManager"), "{error}");

    define(&stead, "argoproj.io/v1alpha1", "Application");
    define(&stead, "kustomize.toolkit.fluxcd.io/v1", "Kustomization");
    stead.apply(
        "{apiVersion: kustomize.toolkit.fluxcd.io/v1, kind: Kustomization, metadata: {name: root}, spec: {}}",
    );
    stead.apply(
        "{apiVersion: argoproj.io/v1alpha1, kind: Application, spec: {syncPolicy: {automated: {selfHeal: true}}}, \
         metadata: {name: shop, labels: {kustomize.toolkit.fluxcd.io/name: root, \
         kustomize.toolkit.fluxcd.io/namespace: default}}}",
    );
    let moving =
        format!("move -n shop sts/db --to '{}' --to-namespace new --yes", stead.kubeconfig().display());
    let error = stead.expect_failure(&moving);
    assert!(error.contains("Argo CD's Application default/shop would restart statefulset/db"), "{error}");
    let error = stead.expect_failure(&format!("--as=ann {RESTORE}"));
    assert!(
        error.contains("nothing was changed: Argo CD's Application default/shop would reapply"),
        "{error}"
    );
    for flags in ["sts/db --keep-objects", "sts/db --to-namespace copy", "pvc/data-db-0,pvc/uploads"] {
        stead.run(&format!("backup restore -n shop --dry-run --only {flags}"));
    }
    paste_advice(&stead, &error);
    assert_eq!(stead.field("kustomization/root", ".spec.suspend"), "true");
    stead.run(&format!("--as=ann {RESTORE}"));

    // Argo CD has worked on the Application, but does not acknowledge the pause.
    stead.run(
        r#"patch application shop --type merge -p '{"status":{"reconciledAt":"2026-01-01T00:00:00Z"}}'"#,
    );
    stead.apply("{apiVersion: stead.dev/v1, kind: Restore, metadata: {name: early, namespace: shop}, spec: {dryRun: true}}");
    let message = || stead.field("restore/early -n shop", ".status.message");
    until("the restore waits", || message().contains("still refreshing or syncing"));
    paste_advice(&stead, &message());
    stead.wait("condition=Complete", "restore/early -n shop");
}
