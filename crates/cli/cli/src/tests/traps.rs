//! The warnings and hints for mistakes that are easy to make.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use super::harness::Stead;

const DEPLOYMENT: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  strategy: {type: RollingUpdate}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: db, image: postgres, volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: db}}]
";

const OVERLAP: &str = "rollingUpdate: {maxUnavailable: 0}";

#[tokio::test]
async fn apply_warns_only_about_data_at_risk() {
    let stead = Stead::start().await;
    let claim = "persistentVolumeClaim: {claimName: db}";
    for (from, to, expected) in [
        ("", "", ""),
        ("type: RollingUpdate", OVERLAP, "set spec.strategy.type to Recreate"),
        ("RollingUpdate", "Recreate", ""),
        ("strategy: {type: RollingUpdate}", "replicas: 2", "use a StatefulSet"),
        ("/data}", "/data, readOnly: true}", ""),
        (claim, "hostPath: {path: /srv/db}", "/data (hostPath /srv/db)"),
        (claim, "hostPath: {path: /var/log/pods}", ""),
    ] {
        let file = stead.manifest("db.yaml", &DEPLOYMENT.replace(from, to));
        let output = stead.run(&["apply", "--dry-run=server", "-f", file.to_str().unwrap()]).await;
        assert!(
            output.err.contains(expected) && output.err.is_empty() == expected.is_empty(),
            "{to}: {output:?}"
        );
    }
}

#[tokio::test]
async fn restart_warns_about_a_shared_volume_and_why_finds_a_bare_name() {
    let stead = Stead::start().await;
    let manifest = stead.manifest("db.yaml", &DEPLOYMENT.replace("type: RollingUpdate", OVERLAP));
    stead.run(&["apply", "-f", manifest.to_str().unwrap()]).await;
    let restarted = stead.run(&["rollout", "restart", "deploy/db"]).await;
    assert!(restarted.code == 0 && restarted.err.contains("Recreate"), "{restarted:?}");
    let explained = stead.run(&["why", "db"]).await;
    assert!(explained.out.starts_with("deployment/db"), "{explained:?}");
}

#[tokio::test]
async fn why_finds_a_workload_that_is_named_like_a_kind_without_explanations() {
    let stead = Stead::start().await;
    assert!(stead.fails("why events").await.contains("cannot explain objects of kind Event"));
    let manifest = stead.manifest("events.yaml", &DEPLOYMENT.replace("db", "events"));
    stead.run(&["apply", "-f", manifest.to_str().unwrap()]).await;
    let explained = stead.run(&["why", "events"]).await;
    assert!(explained.out.starts_with("deployment/events"), "{explained:?}");
}

#[tokio::test]
async fn data_dir_with_another_kubeconfig_is_refused() {
    let stead = Stead::start().await;
    stead.ok("create namespace shop").await;
    let error = stead.fails("delete namespace shop --kubeconfig /elsewhere").await;
    assert!(error.contains("--kubeconfig /elsewhere each select a cluster"), "{error}");
    assert!(stead.fails("delete namespace shop --context staging").await.contains("staging"));
    assert_eq!(stead.ok("get namespace shop -o jsonpath={.status.phase}").await, "Active");
    let own = stead.dir().join("kubeconfig");
    assert_eq!(stead.run(&["get", "namespaces", "--kubeconfig", own.to_str().unwrap()]).await.err, "");
}

#[tokio::test]
async fn env_file_keeps_quotes_and_comments_with_a_warning() {
    let stead = Stead::start().await;
    let file = stead.manifest("env", "A=\"x\"\nB=y # note\nC=a#b\n");
    let output = stead
        .run(&[
            "create",
            "configmap",
            "env",
            "--from-env-file",
            file.to_str().unwrap(),
            "-o=jsonpath={.data}",
        ])
        .await;
    assert_eq!(output.out, json!({"A": "\"x\"", "B": "y # note", "C": "a#b"}).to_string());
    let warnings = Vec::from_iter(output.err.lines());
    assert!(
        matches!(warnings[..], [a, b] if a.contains("A keeps its quotes") && b.contains("B keeps its inline comment")),
        "{warnings:?}"
    );
}

#[tokio::test]
async fn registry_secret_has_dockers_format() {
    let stead = Stead::start().await;
    let line = "create secret docker-registry login --docker-server=r.example --docker-username=u --docker-password=p -o json";
    let secret: Value = serde_json::from_str(&stead.ok(line).await).unwrap();
    assert_eq!(secret["type"], "kubernetes.io/dockerconfigjson");
    let config = BASE64_STANDARD.decode(secret["data"][".dockerconfigjson"].as_str().unwrap()).unwrap();
    let expected = json!({"auths": {"r.example": {"username": "u", "password": "p", "auth": "dTpw"}}});
    assert_eq!(serde_json::from_slice::<Value>(&config).unwrap(), expected);
}
