//! Every verb on every workload kind for which kubectl supports it (`k8s.io/kubectl/pkg/polymorphichelpers`).

use serde_json::{Value, json};

use super::harness::{Buffer, Stead};

const KINDS: [(&str, &str, &str); 7] = [
    ("sts", "apps/v1", "StatefulSet"),
    ("deploy", "apps/v1", "Deployment"),
    ("ds", "apps/v1", "DaemonSet"),
    ("rs", "apps/v1", "ReplicaSet"),
    ("rc", "v1", "ReplicationController"),
    ("job", "batch/v1", "Job"),
    ("cj", "batch/v1", "CronJob"),
];
const ALL: &str = "sts deploy ds rs rc job cj";
const WITH_PODS: &str = "sts deploy ds rs rc job";
const SCALABLE: &str = "sts deploy rs rc";
const ROLLED: &str = "sts deploy ds";

/// A command, the kinds that support it, and part of its output. `@` is the kind's short name, which is also the
/// object's name. The command must fail for all other kinds.
const VERBS: &[(&str, &str, &str)] = &[
    ("describe @/@", ALL, "Pod Template:"),
    ("label @/@ tier=db", ALL, "labeled"),
    ("wait @/@ --for=jsonpath={.metadata.labels.tier}=db", ALL, "condition met"),
    ("logs @/@", WITH_PODS, "main of @-running"),
    ("exec @/@ -- echo hello", WITH_PODS, "echo hello"),
    ("attach @/@", WITH_PODS, "joined"),
    ("scale @/@ --replicas=2 --current-replicas=1", SCALABLE, "scaled"),
    ("autoscale @/@ --max=3", SCALABLE, "autoscaled"),
    ("set image @/@ main=app:3 --dry-run=client -o yaml", ALL, "app:3"),
    // The template of a Job is immutable.
    ("set image @/@ *=app:3 -o yaml", "sts deploy ds rs rc cj", "app:3"),
    ("rollout restart @/@ --dry-run=client -o yaml", ROLLED, "restartedAt"),
    ("rollout restart @/@", ROLLED, "restarted"),
    ("rollout status @/@ --watch=false", ROLLED, "Waiting for"),
    ("rollout history @/@", ROLLED, "first release"),
    ("rollout history @/@ --revision=1", ROLLED, "app:1"),
    ("rollout undo @/@ --to-revision=1 --dry-run=client -o yaml", ROLLED, "app:1"),
    ("rollout undo @/@ --to-revision=1 -o yaml", ROLLED, "app:1"),
    ("rollout pause @/@", "sts deploy", "paused"),
    ("rollout resume @/@", "sts deploy", "resumed"),
];

async fn create(stead: &Stead, object: &Value) -> Value {
    let file = stead.manifest("object.json", &object.to_string());
    let ran = stead.run(&["create", "-o", "json", "-f", &file.display().to_string()]).await;
    serde_json::from_str(&ran.out).unwrap_or_else(|_| panic!("{ran:?}"))
}

async fn create_workload(stead: &Stead, (name, version, kind): (&str, &str, &str)) -> Value {
    let restart = if version == "batch/v1" { "Never" } else { "Always" };
    let template = json!({"metadata": {"labels": {"app": name}},
        "spec": {"nodeName": "n", "restartPolicy": restart, "containers": [{"name": "main", "image": "app:2"}]}});
    let spec = match name {
        "cj" => json!({"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}}),
        "job" | "rc" => json!({"template": template}),
        _ => json!({"selector": {"matchLabels": {"app": name}}, "template": template}),
    };
    create(stead, &json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}))
        .await
}

async fn create_pod(stead: &Stead, workload: &Value, name: &str, phase: &str) {
    let template = &workload["spec"]["template"];
    let metadata = json!({"name": name, "labels": template["metadata"]["labels"]});
    create(
        stead,
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]}),
    )
    .await;
    stead
        .ok(&format!("patch pod {name} --subresource=status -p {}", json!({"status": {"phase": phase}})))
        .await;
}

/// Creates revision 1, as the workload's controller would have.
async fn create_revision(stead: &Stead, workload: &Value, name: &str) {
    let mut template = workload["spec"]["template"].clone();
    template["spec"]["containers"][0]["image"] = "app:1".into();
    let mut revision = if name == "deploy" {
        json!({"kind": "ReplicaSet", "spec": {"selector": workload["spec"]["selector"], "template": template}})
    } else {
        template["$patch"] = "replace".into();
        json!({"kind": "ControllerRevision", "revision": 1, "data": {"spec": {"template": template}}})
    };
    revision["apiVersion"] = "apps/v1".into();
    revision["metadata"] = json!({"name": format!("{name}-1"),
        "annotations": {"deployment.kubernetes.io/revision": "1", "kubernetes.io/change-cause": "first release"},
        "ownerReferences": [{"apiVersion": "apps/v1", "kind": workload["kind"], "name": name,
            "uid": workload["metadata"]["uid"], "controller": true}]});
    create(stead, &revision).await;
}

#[tokio::test]
async fn every_verb_works_on_the_kinds_that_kubectl_supports() {
    let stead = Stead::start().await;
    for kind @ (name, ..) in KINDS {
        let is_among = |kinds: &str| kinds.split(' ').any(|kind| kind == name);
        let workload = create_workload(&stead, kind).await;
        if is_among(WITH_PODS) {
            for phase in ["Failed", "Pending", "Running"] {
                create_pod(&stead, &workload, &format!("{name}-{}", phase.to_lowercase()), phase).await;
            }
            let out = Buffer::default();
            let listens = async { drop(out.wait_for("-> 80").await) };
            stead.during(&["port-forward", &format!("{name}/{name}"), ":80"], &out, listens).await;
        }
        if is_among(ROLLED) {
            create_revision(&stead, &workload, name).await;
        }
        for (line, kinds, expected) in VERBS {
            let line = line.replace('@', name);
            if is_among(kinds) {
                let out = stead.ok(&line).await;
                assert!(out.contains(&expected.replace('@', name)), "{line}: {out}");
            } else {
                stead.fails(&line).await;
            }
        }
    }
    let described = stead.ok("describe deploy/deploy").await.split_whitespace().collect::<Vec<_>>().join(" ");
    for expected in ["change-cause: first release", "NewReplicaSet: deploy-1 (0/1 replicas created)"] {
        assert!(described.contains(expected), "{described}");
    }
    assert!(stead.fails("scale job/job --replicas=2").await.contains("cannot scale a Job"));
}

#[tokio::test]
async fn logs_waits_for_the_first_pod_only_if_one_is_expected() {
    let stead = Stead::start().await;
    let workload = create_workload(&stead, KINDS[1]).await;
    stead.ok("scale deploy/deploy --replicas=0").await;
    assert!(stead.fails("logs deploy/deploy").await.starts_with("error: deploy/deploy has no pods"));
    stead.ok("scale deploy/deploy --replicas=1").await;
    let err = Buffer::default();
    let (ran, ()) =
        tokio::join!(stead.run_with(&["logs", "deploy/deploy"], Buffer::default(), err.clone()), async {
            err.wait_for("Waiting for").await;
            create_pod(&stead, &workload, "late", "Running").await;
        });
    assert!(ran.out.contains("main of late"), "{ran:?}");
}
