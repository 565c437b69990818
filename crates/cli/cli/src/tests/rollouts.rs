//! `rollout` of a set, against a server.

use super::harness::Stead;

const SET: &str = "\
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  serviceName: web
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: 'busybox:1'}]}
";

#[tokio::test]
async fn pause_and_resume_set_annotation() {
    let stead = Stead::start().await;
    let file = stead.manifest("web.yaml", SET);
    stead.ok(&format!("apply -f {}", file.display())).await;
    assert_eq!(stead.ok("rollout pause sts/web").await, "statefulset.apps/web paused\n");
    assert!(stead.ok("get sts web -o jsonpath={.metadata.annotations}").await.contains("stead.dev/paused"));
    assert_eq!(
        stead.fails("rollout pause sts web").await,
        "error: statefulsets.apps \"web\" is already paused\n"
    );
    assert_eq!(stead.ok("rollout resume sts/web").await, "statefulset.apps/web resumed\n");
    assert_eq!(
        stead.fails("rollout resume sts/web").await,
        "error: statefulsets.apps \"web\" is not paused\n"
    );
}

#[tokio::test]
async fn stalled_rollout_reports_cause() {
    let stead = Stead::start().await;
    let file = stead.manifest("web.yaml", SET);
    stead.ok(&format!("apply -f {}", file.display())).await;
    let status = |stalled: &str, ready: i32| {
        format!(
            "{{\"status\":{{\"observedGeneration\":1,\"replicas\":3,\"readyReplicas\":{ready},\
             \"updatedReplicas\":{ready},\"conditions\":[{{\"type\":\"Stalled\",\"status\":\"{stalled}\",\
             \"reason\":\"CrashLoopBackOff\",\"message\":\"web-2_is_not_Ready\"}}]}}}}"
        )
    };
    let patch = |status: String| format!("patch sts web --subresource status --type merge -p {status}");
    stead.ok(&patch(status("True", 2))).await;
    let ran = stead.run(&["rollout", "status", "sts/web", "--watch=false"]).await;
    assert_eq!((ran.out.as_str(), ran.code), ("Waiting for 1 pods to be ready...\n", 0));
    let dir = stead.dir().display();
    assert_eq!(ran.err, format!("stalled: web-2_is_not_Ready; see: stead why --data-dir {dir} sts/web\n"));
    let heal = async {
        stead.ok(&patch(status("False", 3))).await;
    };
    let (ran, ()) = tokio::join!(stead.run(&["rollout", "status", "sts/web"]), heal);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(ran.out.ends_with("partitioned roll out complete: 3 new pods have been updated...\n"), "{ran:?}");
}

#[tokio::test]
async fn rollout_commands_work_for_deployment() {
    let stead = Stead::start().await;
    let set = |kind: &str, name: &str, more: &str, image: &str| {
        format!(
            "---\n{{apiVersion: apps/v1, kind: {kind}, metadata: {{name: {name}{more}}}, spec: {{replicas: 2, selector: \
             {{matchLabels: {{app: web}}}}, template: {{metadata: {{labels: {{app: web}}}}, spec: {{containers: [{{name: \
             web, image: '{image}'}}]}}}}}}}}\n"
        )
    };
    stead
        .ok(&format!(
            "apply -f {}",
            stead.manifest("web.yaml", &set("Deployment", "web", "", "web:2")).display()
        ))
        .await;
    let uid = stead.ok("get deploy web -o jsonpath={.metadata.uid}").await;
    let held = (1..3).map(|number| {
        let owner =
            format!("{{apiVersion: apps/v1, kind: Deployment, name: web, uid: {uid}, controller: true}}");
        let more = format!(
            ", annotations: {{deployment.kubernetes.io/revision: '{number}'}}, ownerReferences: [{owner}]"
        );
        set("ReplicaSet", &format!("web-{number}"), &more, &format!("web:{number}"))
    });
    let file = stead.manifest("held.yaml", &held.collect::<String>());
    stead.ok(&format!("apply -f {}", file.display())).await;

    assert_eq!(
        stead.ok("rollout history deploy/web").await,
        "deployment.apps/web \nREVISION  CHANGE-CAUSE\n1         <none>\n2         <none>\n\n"
    );
    assert_eq!(stead.ok("rollout pause deploy/web").await, "deployment.apps/web paused\n");
    assert_eq!(
        stead.fails("rollout undo deploy/web").await,
        "error: deployment.apps/web is paused: resume it first, with rollout resume\n"
    );
    assert!(stead.fails("rollout restart deploy/web").await.contains("can't restart paused deployment"));
    assert_eq!(stead.ok("rollout resume deploy/web").await, "deployment.apps/web resumed\n");
    assert_eq!(stead.ok("rollout undo deploy/web").await, "deployment.apps/web rolled back\n");
    let image = "get deploy web -o jsonpath={.spec.template.spec.containers[0].image}";
    assert_eq!(stead.ok(image).await, "web:1");
    assert_eq!(stead.ok("rollout restart deploy").await, "deployment.apps/web restarted\n");

    let status = async |available: i32| {
        let generation = stead.ok("get deploy web -o jsonpath={.metadata.generation}").await;
        let status = format!(
            "{{\"status\":{{\"observedGeneration\":{generation},\"replicas\":2,\"updatedReplicas\":2,\
             \"readyReplicas\":2,\"availableReplicas\":{available}}}}}"
        );
        stead.ok(&format!("patch deploy web --subresource status --type merge -p {status}")).await;
        stead.ok("rollout status deploy/web --watch=false").await
    };
    let waits =
        "Waiting for deployment \"web\" rollout to finish: 1 of 2 updated replicas are available...\n";
    assert_eq!(status(1).await, waits);
    assert_eq!(status(2).await, "deployment \"web\" successfully rolled out\n");
}

#[tokio::test]
async fn several_objects_as_yaml_can_be_read_again() {
    let stead = Stead::start().await;
    let two = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: b}\n";
    let file = stead.manifest("two.yaml", two);
    let printed = stead.ok(&format!("create -f {} --dry-run=client -o yaml", file.display())).await;
    let again = stead.manifest("again.yaml", &printed);
    assert_eq!(
        stead.ok(&format!("apply -f {}", again.display())).await,
        "configmap/a created\nconfigmap/b created\n"
    );
    assert_eq!(stead.ok("get cm --no-headers -o custom-columns=NAME:.metadata.name").await, "a\nb\n");
}
