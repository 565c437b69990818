//! Tests of `why` and `timeline` against an API server.

use serde_json::Value;

use super::harness::{Buffer, Stead};

const POD: &str = "\
apiVersion: v1
kind: Pod
metadata:
  name: db-0
spec:
  nodeName: n1
  automountServiceAccountToken: false
  containers:
  - name: main
    image: busybox
    env:
    - {name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
";

const CRASHED: &str = r#"{"status": {"phase": "Running", "containerStatuses": [{
    "name": "main", "image": "busybox", "imageID": "", "ready": false, "restartCount": 3,
    "state": {"waiting": {"reason": "CrashLoopBackOff"}},
    "lastState": {"terminated": {"exitCode": 1, "reason": "Error",
        "startedAt": "2026-01-02T03:04:05Z", "finishedAt": "2026-01-02T03:04:06Z"}}}]}}"#;

const NODE: &str = "\
apiVersion: v1
kind: Node
metadata: {name: n1}
status: {conditions: [{type: Ready, status: 'True'}]}
";

async fn with_pod() -> Stead {
    let stead = Stead::start().await;
    let file = stead.manifest("node.yaml", NODE);
    stead.ok(&format!("create -f {}", file.display())).await;
    let file = stead.manifest("pod.yaml", POD);
    stead.ok(&format!("create -f {}", file.display())).await;
    stead
}

async fn crash(stead: &Stead) {
    let ran = stead
        .run(&["patch", "pod", "db-0", "--subresource", "status", "--type", "merge", "-p", CRASHED])
        .await;
    assert_eq!(ran.code, 0, "{ran:?}");
}

#[tokio::test]
async fn why_reports_missing_secret() {
    let stead = with_pod().await;
    insta::assert_snapshot!(stead.ok_normalized("why pod/db-0").await, @r#"
    pod/db-0 cannot start: a Secret or ConfigMap it needs is missing or incomplete
    └ secret/db does not exist
      → create it: stead --data-dir DIR create secret generic db --from-literal=password=VALUE
    "#);
    insta::assert_snapshot!(stead.ok_normalized("why po db-0 -o yaml").await, @r#"
    causes:
    - because:
      - fix: 'create it: stead --data-dir DIR create secret generic db --from-literal=password=VALUE'
        steps:
        - command: stead --data-dir DIR create secret generic db --from-literal=password=VALUE
          remedy: CreateReference
          text: create it
        text: secret/db does not exist
      text: 'pod/db-0 cannot start: a Secret or ConfigMap it needs is missing or incomplete'
    kind: Pod
    name: db-0
    namespace: default
    "#);
    let fix = stead.ok_normalized("why pods db-0 -o jsonpath={.causes[0].because[0].fix}").await;
    assert_eq!(fix, "create it: stead --data-dir DIR create secret generic db --from-literal=password=VALUE");
}

#[tokio::test]
async fn why_quotes_log_of_crashed_container() {
    let stead = with_pod().await;
    stead.ok("create secret generic db --from-literal=password=x").await;
    crash(&stead).await;
    let output = stead.ok("why pod/db-0").await;
    let words: Vec<&str> = output.lines().filter(|line| line.contains("main of")).collect();
    assert_eq!(words, ["      main of db-0 tail Some(500)"], "{output}");
}

#[tokio::test]
async fn why_reports_not_found() {
    let stead = with_pod().await;
    let ran = stead.run(&["why", "pod/nobody"]).await;
    assert_eq!((ran.code, ran.out.as_str()), (1, ""));
    assert_eq!(ran.err, "Error from server (NotFound): pods \"nobody\" not found\n");
    assert_eq!(
        stead.fails("why pod/db-0 -A").await,
        "error: an object is in one namespace: leave its name or --all-namespaces out\n"
    );
    assert_eq!(
        stead.fails("why pod/db-0 -o name").await,
        "error: why has no names to print: use -o json, yaml or jsonpath=…\n"
    );
}

#[tokio::test]
async fn why_handles_kind_without_controller() {
    let stead = with_pod().await;
    stead.ok("create secret generic db --from-literal=password=x").await;
    assert_eq!(stead.ok("why secret/db").await, "secret/db exists and is not waiting for anything\n");
    assert_eq!(stead.ok("why ns/default").await, "namespace/default is Active\n");
    let output = stead.fails("why event/x").await;
    assert!(
        output.starts_with("error: cannot explain objects of kind Event: use sts, deploy, rs, "),
        "{output}"
    );
    assert!(output.contains(", pod, pvc, ") && output.ends_with(", node or pv\n"), "{output}");
}

const RULES: &str = "\
{apiVersion: v1, kind: LimitRange, metadata: {name: small}, spec: {limits: [
  {type: Container, maxLimitRequestRatio: {cpu: 10}, max: {cpu: '1', memory: 1Gi}, defaultRequest: {cpu: 100m}},
  {type: PersistentVolumeClaim, min: {storage: 1Gi}}]}}
---
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 1000}
---
{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: dear}, handler: runc, overhead: {podFixed: {cpu: 100m}}}
---
{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: boxed}, handler: runsc,
  scheduling: {nodeSelector: {sandbox: gvisor}}}
---
{apiVersion: v1, kind: Node, metadata: {name: n1, labels: {sandbox: gvisor}}, status: {runtimeHandlers: [{name: runc}]}}
---
{apiVersion: v1, kind: Node, metadata: {name: n2}, status: {runtimeHandlers: [{name: runc}]}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {
  pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/audit: privileged}}}
";

#[tokio::test]
async fn why_describes_effect_of_policies() {
    let stead = Stead::start().await;
    stead.ok(&format!("create -f {}", stead.manifest("rules.yaml", RULES).display())).await;
    let mut output = String::new();
    for what in ["limits/small", "pc/high", "runtimeclass/dear", "runtimeclass/boxed", "ns/shop"] {
        output += &stead.ok(&format!("why {what}")).await;
    }
    insta::assert_snapshot!(output, @r#"
    limitrange/small applies to objects created in its namespace
    └ a container may have at most cpu 1 and memory 1Gi
    └ a container requests cpu 100m and memory 1Gi by default
    └ a container is limited to cpu 1 and memory 1Gi by default
    └ a container's limit of cpu may be at most 10 times its request
    └ a PVC must request at least storage 1Gi
    priorityclass/high gives its pods the priority 1000: they preempt lower-priority pods if no node has capacity
    runtimeclass/dear runs its pods with the handler runc, and adds cpu 100m to each pod's requests
    runtimeclass/boxed uses the handler runsc, which is missing on n1: its pods do not start there
    → start stead there with --runtime-handler runsc=PATH, or select other nodes with scheduling.nodeSelector
    namespace/shop is Active; it refuses pods that violate the Pod Security Standard baseline
    "#);
}

#[tokio::test]
async fn why_hides_warnings_of_its_own_requests() {
    let stead = with_pod().await;
    stead.ok("create ns shop").await;
    stead.ok("delete ns shop --wait=false").await;
    let ran = stead.run(&["why", "-A"]).await;
    assert_eq!((ran.err.as_str(), ran.code), ("", 0));
    let result = stead.run(&["get", "endpoints"]).await;
    assert!(result.err.contains("Endpoints is deprecated"), "{result:?}");
}

const SET: &str = "\
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: web
  annotations: {stead.dev/reserve-ordinals: '1'}
spec:
  replicas: 2
  serviceName: ''
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: busybox}]}
";

#[tokio::test]
async fn why_explains_object_not_created_yet() {
    let stead = Stead::start().await;
    let file = stead.manifest("web.yaml", SET);
    stead.ok(&format!("create -f {}", file.display())).await;
    insta::assert_snapshot!(stead.ok_normalized("why pod/web-1").await, @r#"
    pod/web-1 does not exist
    └ statefulset/web leaves ordinal 1 out: its annotation stead.dev/reserve-ordinals is "1"
      → to create it: stead patch --data-dir DIR sts web -p '{"metadata":{"annotations":{"stead.dev/reserve-ordinals":null}},"spec":{"replicas":3}}'
    "#);
}

#[tokio::test]
async fn why_without_name_lists_waiting_objects() {
    let stead = with_pod().await;
    stead.ok("create ns shop").await;
    let file = stead.manifest("pod.yaml", &POD.replace("db-0", "till-0"));
    stead.ok(&format!("create -n shop -f {}", file.display())).await;
    insta::assert_snapshot!(stead.ok_normalized("why").await, @r#"
    pod/db-0 cannot start: a Secret or ConfigMap it needs is missing or incomplete
    └ secret/db does not exist
      → create it: stead --data-dir DIR create secret generic db --from-literal=password=VALUE
    "#);
    insta::assert_snapshot!(stead.ok_normalized("why pods -A").await, @r#"
    namespace default:
    pod/db-0 cannot start: a Secret or ConfigMap it needs is missing or incomplete
    └ secret/db does not exist
      → create it: stead --data-dir DIR create secret generic db --from-literal=password=VALUE
    namespace shop:
    pod/till-0 cannot start: a Secret or ConfigMap it needs is missing or incomplete
    └ secret/db does not exist
      → create it: stead --data-dir DIR create secret generic db -n shop --from-literal=password=VALUE
    "#);
    insta::assert_snapshot!(stead.ok("why -A -o jsonpath={.items[*].name}").await, @"db-0 till-0");
    insta::assert_snapshot!(stead.ok("why sts").await, @r#"
    there are no statefulsets in namespace default
    "#);
    insta::assert_snapshot!(stead.ok("why nodes").await, @r#"
    no nodes are waiting: the only one is healthy
    "#);
    stead.ok("create secret generic db --from-literal=password=x").await;
    stead.ok("create secret generic db --from-literal=password=x -n shop").await;
    stead
        .ok("patch pod db-0 --subresource status --type merge -p {\"status\":{\"phase\":\"Succeeded\"}}")
        .await;
    insta::assert_snapshot!(stead.ok("why pod").await, @r#"
    no pods are waiting in namespace default: the only one is healthy
    "#);
    insta::assert_snapshot!(stead.ok("why").await, @r#"
    no objects are waiting in namespace default: all 2 are healthy
    "#);
}

#[tokio::test]
async fn timeline_shows_pod_history() {
    let stead = with_pod().await;
    crash(&stead).await;
    let output = stead.ok("timeline pod/db-0").await;
    let what: Vec<&str> =
        output.lines().filter_map(|line| line.split_once("pod/db-0  ").map(|(_, what)| what)).collect();
    assert_eq!(
        what,
        ["container main started", "container main ended with exit code 1 (Error)", "created"],
        "{output}"
    );
    let steps: Value = serde_json::from_str(&stead.ok("timeline pod db-0 -o json").await).expect("JSON");
    assert_eq!(steps["steps"][0]["time"], "2026-01-02T03:04:05Z");
    assert_eq!(steps["steps"][0]["object"], "pod/db-0");
    assert_eq!(
        stead.fails("timeline pod/nobody").await,
        "Error from server (NotFound): pods \"nobody\" not found\n"
    );
}

#[tokio::test]
async fn timeline_watch_prints_new_steps() {
    let stead = with_pod().await;
    let buffer = Buffer::default();
    let story = async {
        buffer.wait_for("pod/db-0  created\n").await;
        stead.ok("label pod db-0 unrelated=yes").await;
        crash(&stead).await;
        buffer.wait_for("container main ended with exit code 1 (Error)\n").await;
        stead.ok("delete pod db-0 --force --grace-period=0").await;
        let output = buffer.wait_for("pod/db-0  gone\n").await;
        assert_eq!(output.matches("created").count(), 1, "{output}");
    };
    stead.during(&["timeline", "-w", "pod/db-0"], &buffer, story).await;
}

#[tokio::test]
async fn timeline_watch_prints_one_document_per_step() {
    let stead = with_pod().await;
    let buffer = Buffer::default();
    let story = async {
        buffer.wait_for("created;").await;
        crash(&stead).await;
        let output = buffer.wait_for("container main ended with exit code 1 (Error);").await;
        assert_eq!(output.matches("created").count(), 1, "{output}");
    };
    stead.during(&["timeline", "-w", "-o", "jsonpath={.what};", "pod/db-0"], &buffer, story).await;
}

#[tokio::test]
async fn why_works_for_namespace_user() {
    let stead = with_pod().await;
    stead.ok("create role reader --verb=get,list,watch --resource=pods,events").await;
    stead.ok("create rolebinding eve --role=reader --user=eve").await;
    let of_secret = stead.run(&["why", "pod/db-0", "--as=eve"]).await;
    assert!(!of_secret.out.contains("secret"), "it may be there: {of_secret:?}");
    let unplaced = POD.replace("name: db-0", "name: db-1").replace("  nodeName: n1\n", "");
    let file = stead.manifest("unplaced.yaml", &unplaced);
    stead.ok(&format!("create -f {}", file.display())).await;
    let words = r#"{"status": {"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable",
        "message": "0/1 nodes are available: 1 Insufficient memory."}]}}"#;
    stead.run(&["patch", "pod", "db-1", "--subresource", "status", "--type", "merge", "-p", words]).await;
    let output = stead.run(&["why", "pod/db-1", "--as=eve"]).await;
    insta::assert_snapshot!(output.out, @"
    pod/db-1 has no node
      0/1 nodes are available: 1 Insufficient memory.
    ");
    insta::assert_snapshot!(
        output.err,
        @"Note: you may not list configmaps, nodes, persistentvolumes, secrets, storageclasses, so the explanation may be incomplete"
    );
    let data = stead.run(&["why", "-o", "jsonpath={.hidden}", "--as=eve"]).await;
    insta::assert_snapshot!(data.out, @r#"["configmaps","nodes","persistentvolumes","secrets","storageclasses"]"#);
    assert!(!stead.ok_normalized("why -o json").await.contains("hidden"), "the admin sees all");
}
