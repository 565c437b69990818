//! Deploys from CI: the role `stead:deploy`, and `rollout status --fail-fast`.

use serde_json::{Value, json};

use super::harness::{Buffer, CommandOutput, Stead};

const CI: &str = "--as=system:serviceaccount:default:stead-user-ci";

/// Starts a server with the user `ci`, who has the role `stead:deploy`.
async fn start() -> Stead {
    let stead = Stead::start().await;
    stead.run(&["create", "serviceaccount", "default"]).await;
    for namespace in ["kube-system", "default"] {
        stead.ok(&format!("create configmap kube-root-ca.crt -n {namespace}")).await;
    }
    stead.ok("user add ci --role stead:deploy --server https://api.test").await;
    stead
}

/// Creates an object with its status, and returns a reference to it for the objects that it controls.
async fn create(stead: &Stead, object: &Value) -> Value {
    let file = stead.manifest("object.json", &object.to_string());
    let uid = stead.ok(&format!("create -f {} -o jsonpath={{.metadata.uid}}", file.display())).await;
    let (kind, name) = (object["kind"].as_str().unwrap(), object["metadata"]["name"].as_str().unwrap());
    set_status(stead, &format!("{}/{name}", kind.to_lowercase()), &object["status"]).await;
    json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": uid, "controller": true})
}

async fn set_status(stead: &Stead, object: &str, status: &Value) {
    let patch = json!({"status": status}).to_string();
    let ran = stead.run(&["patch", object, "--subresource=status", "--type=merge", "-p", &patch]).await;
    assert_eq!(ran.code, 0, "{ran:?}");
}

fn pod_spec() -> Value {
    json!({"nodeName": "a", "containers": [{"name": "web", "image": "web:2"}]})
}

fn workload(kind: &str, name: &str) -> Value {
    let labels = json!({"app": "web"});
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod_spec()}},
        "status": {"observedGeneration": 1, "replicas": 1}})
}

/// Creates the unfinished rollout `web`, and returns a pod of its old revision and one of its new revision.
async fn rollout(stead: &Stead, kind: &str) -> [Value; 2] {
    let mut web = workload(kind, "web");
    if kind == "StatefulSet" {
        web["status"]["updateRevision"] = "web-2".into();
    }
    let owner = create(stead, &web).await;
    let pod = async |number: &str| {
        let (name, mut owner) = (format!("web-{number}"), owner.clone());
        if kind == "Deployment" {
            let mut set = workload("ReplicaSet", &name);
            set["metadata"]["annotations"] = json!({"deployment.kubernetes.io/revision": number});
            set["metadata"]["ownerReferences"] = json!([owner]);
            owner = create(stead, &set).await;
        }
        let labels = json!({"app": "web", "controller-revision-hash": name});
        json!({"apiVersion": "v1", "kind": "Pod", "spec": pod_spec(), "status": {"phase": "Pending"},
            "metadata": {"name": name, "labels": labels, "ownerReferences": [owner]}})
    };
    [pod("1").await, pod("2").await]
}

/// Returns the status of a pod whose container has crashed before, and now has this state.
fn restarted(state: &Value) -> Value {
    json!({"phase": "Running", "containerStatuses": [{"name": "web", "image": "web:2", "imageID": "", "ready": false,
        "restartCount": 3, "state": state, "lastState": {"terminated": {"exitCode": 3, "reason": "Error"}}}]})
}

fn waiting(reason: &str) -> Value {
    restarted(&json!({"waiting": {"reason": reason, "message": "the detail"}}))
}

async fn fail_fast(stead: &Stead, kind: &str, user: &str) -> CommandOutput {
    stead
        .run(&["rollout", "status", &kind.to_lowercase(), "web", "--fail-fast=0s", "--timeout=30s", user])
        .await
}

#[track_caller]
fn assert_fails(ran: &CommandOutput, text: &str) {
    assert!(ran.code == 1 && ran.err.contains(text), "{text}: {ran:?}");
}

#[tokio::test]
async fn role_deploys_but_cannot_enter_pods_or_delete_data() {
    let stead = start().await;
    assert!(stead.ok("get namespace default -o json").await.contains("baseline"));
    rollout(&stead, "Deployment").await;
    let file = stead.manifest("db.json", &workload("StatefulSet", "db").to_string());
    for command in [
        &format!("apply -f {}", file.display()),
        &format!("apply --server-side -f {}", file.display()),
        "set image deploy/web web=web:3",
        "rollout history deploy/web",
        "rollout undo deploy/web",
        "rollout restart deploy/web",
    ] {
        stead.ok(&format!("{command} {CI}")).await;
    }
    for request in [
        "create pods --subresource=exec",
        "create serviceaccounts --subresource=token",
        "create rolebindings",
        "create restores.stead.dev",
        "delete persistentvolumeclaims",
        "delete volumesnapshots",
        "delete groupsnapshots.stead.dev",
        "delete backups.stead.dev",
        "patch backupschedules.stead.dev",
        "get secrets -n kube-system",
    ] {
        let line = format!("auth can-i {request} {CI}");
        assert_eq!(stead.run(&Vec::from_iter(line.split(' '))).await.out, "no\n", "{request}");
    }
}

#[tokio::test]
async fn only_failing_pods_of_the_new_revision_fail_the_rollout() {
    for kind in ["Deployment", "StatefulSet"] {
        let stead = start().await;
        let [mut old, mut new] = rollout(&stead, kind).await;
        old["status"] = waiting("CrashLoopBackOff");
        new["status"] = restarted(&json!({"running": {}}));
        create(&stead, &old).await;
        create(&stead, &new).await;
        let web = format!("{}/web", kind.to_lowercase());
        let slow = stead.fails(&format!("rollout status {web} --fail-fast=0s --timeout=1s {CI}")).await;
        assert_eq!(slow, "error: timed out waiting for the condition\n");

        let mut failing = new.clone();
        for (name, reason, text) in [
            ("b", "ImagePullBackOff", "container web of pod/b cannot start: the detail; see: stead why"),
            ("a", "CrashLoopBackOff", "container web of pod/a keeps crashing (Error, exit code 3); see:"),
        ] {
            failing["metadata"]["name"] = name.into();
            failing["status"] = waiting(reason);
            create(&stead, &failing).await;
            assert_fails(&fail_fast(&stead, kind, CI).await, &format!("rollout of {web} has failed: {text}"));
        }
        assert_fails(&fail_fast(&stead, kind, CI).await, "of its log:\n  web of a tail Some(20)\n");

        // The conditions and the revision belong to the previous template until the controller has seen the new one.
        stead.ok(&format!("set image {web} web=web:3")).await;
        let fixed = stead.fails(&format!("rollout status {web} --fail-fast=0s --timeout=1s {CI}")).await;
        assert_eq!(fixed, slow);
    }
}

#[tokio::test]
async fn pods_that_can_never_start_fail_the_rollout() {
    let stead = start().await;
    let [_, new] = rollout(&stead, "Deployment").await;
    let condition = |kind: &str, status: &str, reason: &str| json!({"conditions": [{"type": kind, "status": status, "reason": reason, "message": "the detail"}]});
    for (status, text) in [
        (condition("ReplicaFailure", "True", "FailedCreate"), "its pods cannot be created: the detail"),
        (condition("stead.dev/UpdateHeld", "True", "NewPodCannotStart"), "has failed: the detail"),
    ] {
        set_status(&stead, "deploy/web", &status).await;
        assert_fails(&fail_fast(&stead, "Deployment", CI).await, text);
    }
    set_status(&stead, "deploy/web", &json!({"conditions": null})).await;

    let mut unplaced = new.clone();
    unplaced["spec"]["nodeName"].take();
    unplaced["status"] = condition("PodScheduled", "False", "Unschedulable");
    create(&stead, &unplaced).await;
    assert_fails(&fail_fast(&stead, "Deployment", CI).await, "pod/web-2 fits no node: the detail");

    // Once this pod is Ready, an old one makes room for the other.
    let mut starting = new;
    starting["metadata"]["name"] = "a".into();
    starting["spec"]["volumes"] = json!([{"name": "v", "configMap": {"name": "settings"}}]);
    starting["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    create(&stead, &starting).await;
    assert_fails(&fail_fast(&stead, "Deployment", CI).await, "pod/a needs configmap/settings");
    stead.ok("create configmap settings").await;
    let error = stead.fails("rollout status deploy/web --fail-fast=0s --timeout=1s").await;
    assert_eq!(error, "error: timed out waiting for the condition\n");
}

#[tokio::test]
async fn rollout_succeeds_once_its_pods_are_ready() {
    let stead = start().await;
    let [_, mut new] = rollout(&stead, "Deployment").await;
    new["spec"]["containers"][0]["readinessProbe"] = json!({"tcpSocket": {"port": 80}});
    new["status"] = waiting("CrashLoopBackOff");
    create(&stead, &new).await;
    let counts = json!({"updatedReplicas": 1, "readyReplicas": 1, "availableReplicas": 1});
    set_status(&stead, "deploy/web", &counts).await;
    assert_fails(&fail_fast(&stead, "Deployment", CI).await, "keeps crashing");
    let mut ready = restarted(&json!({"running": {}}));
    ready["conditions"] = json!([{"type": "Ready", "status": "True"}]);
    set_status(&stead, "pod/web-2", &ready).await;
    let output = stead.ok(&format!("rollout status deploy/web --fail-fast --timeout=9s {CI}")).await;
    assert!(output.ends_with("deployment \"web\" successfully rolled out\n"), "{output}");
}

#[tokio::test]
async fn narrow_role_gets_the_missing_permission_instead_of_progress() {
    let stead = start().await;
    let [_, mut new] = rollout(&stead, "Deployment").await;
    new["status"] = waiting("CrashLoopBackOff");
    create(&stead, &new).await;
    let progressing = json!({"type": "Progressing", "status": "True", "message": "web-2 is progressing."});
    set_status(&stead, "deploy/web", &json!({"conditions": [progressing]})).await;
    stead.ok("create role narrow --verb=get,list,watch,patch --resource=deployments").await;
    stead.ok("create rolebinding narrow --role=narrow --user=ada").await;
    let permission = "needs permission to list pods and replicasets.apps in namespace default";
    assert_fails(&fail_fast(&stead, "Deployment", "--as=ada").await, permission);

    let first_cause = async |user: &str| {
        let (args, err) = (["rollout", "status", "deploy/web", user], Buffer::default());
        tokio::select! {
            ran = stead.run_with(&args, Buffer::default(), err.clone()) => panic!("it has ended: {ran:?}"),
            cause = err.wait_for("\n") => cause,
        }
    };
    let (narrow, ci) = tokio::join!(first_cause("--as=ada"), first_cause(CI));
    assert!(narrow.contains(permission), "{narrow}");
    assert!(ci.starts_with("container web of pod/web-2 keeps crashing"), "{ci}");

    stead.ok("create role pods --verb=list --resource=pods,replicasets").await;
    stead.ok("create rolebinding pods --role=pods --user=ada").await;
    assert_fails(&fail_fast(&stead, "Deployment", "--as=ada").await, "cannot get resource \"pods/log\"");
}
