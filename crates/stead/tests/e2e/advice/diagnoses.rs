//! Failures whose visible symptom points away from the cause.

use explain::Remedy;
use serde_json::json;

use super::case::{Case, claim, consumer, mounts_data, object, pod_spec, set, volume, with};
use crate::harness::{IDLE_SCRIPT, images};

pub(super) fn sidecar(case: &Case<'_>) {
    let proxy = pod_spec(json!({}), json!({"name": "proxy"}))["containers"][0].take();
    let mut spec = pod_spec(json!({"restartPolicy": "Never"}), json!({"command": ["true"]}));
    let native = with(
        spec.clone(),
        json!({"initContainers": [with(proxy.clone(), json!({"restartPolicy": "Always"}))]}),
    );
    spec["containers"].as_array_mut().expect("containers").push(proxy);
    case.apply(&object("batch/v1", "Job", "plain", json!({"spec": {"template": {"spec": spec}}})));
    let cause = case.wait_for_explanation("job/plain", "container proxy is still running");
    assert!(cause.contains("move proxy to initContainers") && !cause.contains("keeps running"), "{cause}");
    case.apply(&object("batch/v1", "Job", "native", json!({"spec": {"template": {"spec": native}}})));
    case.wait("condition=Complete", "job/native");
}

pub(super) fn deleted_job_pods(case: &Case<'_>) {
    let start = |name: &str, policy: &str, script: &str| {
        let spec = json!({"restartPolicy": policy, "terminationGracePeriodSeconds": 60});
        let template = json!({"spec": pod_spec(spec, json!({"command": ["sh", "-c", script]}))});
        case.apply(&object(
            "batch/v1",
            "Job",
            name,
            json!({"spec": {"backoffLimit": 1, "template": template}}),
        ));
    };
    start("retried", "OnFailure", "echo no such table; exit 3");
    start("slow", "Never", "trap 'exit 7' TERM; echo waiting for a lock; sleep 1000000 & wait");
    case.wait("jsonpath={.status.ready}=1", "job/slow");
    case.stead.expect_first_log_line(&format!("job/slow -n {}", case.namespace), "waiting for a lock");
    case.patch("job slow", &json!({"spec": {"activeDeadlineSeconds": 1}}));
    crate::harness::until("the pods are deleted", || case.run("get pods -o name").is_empty());
    for (job, code, output) in [("job/retried", 3, "no such table"), ("job/slow", 7, "waiting for a lock")] {
        case.wait("condition=Failed", job);
        let cause = case.run(&format!("why {job}"));
        assert!(cause.contains(&format!("exit code {code}")) && cause.contains(output), "{cause}");
        assert_eq!(case.field(job, ".status.failed"), "1");
    }
}

pub(super) fn unsupported_volumes(case: &Case<'_>) {
    for (kind, source) in [
        ("fc", json!({"wwids": ["1"]})),
        ("iscsi", json!({"targetPortal": "127.0.0.1", "iqn": "iqn.2001-04.com.example:disk", "lun": 0})),
    ] {
        case.apply(&volume(kind, json!({kind: source})));
        case.apply(&claim(kind, json!({"storageClassName": kind})));
        case.apply(&consumer(kind));
        case.wait_for_explanation(&format!("pod/{kind}"), &format!("is of type {kind}"));
    }
}

/// Registers a webhook without a server for the case's namespace, and returns its name.
fn dead_webhook(case: &Case<'_>, operation: &str, resource: &str) -> String {
    let name = format!("{}.example.com", case.namespace);
    let webhook = json!({"name": name, "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"service": {"namespace": case.namespace, "name": "gone"}},
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": case.namespace}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": [operation], "resources": [resource]}]});
    let kind = "ValidatingWebhookConfiguration";
    case.apply(&object("admissionregistration.k8s.io/v1", kind, &name, json!({"webhooks": [webhook]})));
    name
}

fn unblock(case: &Case<'_>, object: &str, webhook: &str) {
    case.wait_for_explanation(object, &format!("calls to webhook {webhook} fail"));
    case.paste(object, Remedy::IgnoreWebhook);
    case.wait("delete", object);
}

pub(super) fn webhook_blocks_namespace(case: &Case<'_>) {
    case.run("create configmap held");
    let (webhook, namespace) = (dead_webhook(case, "DELETE", "configmaps"), format!("ns/{}", case.namespace));
    case.run(&format!("delete {namespace} --wait=false"));
    case.wait("condition=NamespaceDeletionContentFailure", &namespace);
    assert!(case.field(&namespace, ".status.conditions[*].message").contains(&webhook));
    unblock(case, &namespace, &webhook);
}

pub(super) fn webhook_blocks_finalizer(case: &Case<'_>) {
    case.apply(&claim("p", json!({})));
    case.wait("jsonpath={.metadata.finalizers[0]}", "pvc/p");
    let webhook = dead_webhook(case, "UPDATE", "persistentvolumeclaims");
    case.run("delete pvc p --wait=false");
    case.wait_for_explanation("pvc/p", &webhook);
    let namespace = format!("ns/{}", case.namespace);
    case.run(&format!("delete {namespace} --wait=false"));
    case.wait_for_explanation(&namespace, &format!("namespace/{} cannot be deleted", case.namespace));
    unblock(case, &namespace, &webhook);
}

pub(super) fn webhook_blocks_dependent(case: &Case<'_>) {
    case.apply(&set(json!({}), json!({}), json!({})));
    case.ready("db-0");
    let webhook = dead_webhook(case, "DELETE", "pods");
    case.run("delete sts db --cascade=foreground --wait=false");
    unblock(case, "sts/db", &webhook);
}

/// busybox stands in for the old version and writes its `PG_VERSION`, so this also runs without conda-forge. The
/// error comes from the real server.
pub(super) fn postgres_version(case: &Case<'_>) {
    images::link_layers("postgres", case.stead.dir());
    case.run(&format!("image import '{}'", images::archive("postgres").display()));
    let script = format!(
        "command -v postgres && exec postgres -D /data/pg; mkdir -pm 700 /data/pg; cd /data/pg; \
         echo 13 >PG_VERSION; touch postgresql.conf; echo started; {IDLE_SCRIPT}"
    );
    let container =
        with(mounts_data(), json!({"command": ["sh", "-c", script], "securityContext": {"runAsUser": 999}}));
    case.apply(&set(json!({"volumeClaimTemplates": [claim("data", json!({}))]}), json!({}), container));
    case.wait_for_rollout();
    case.stead.expect_first_log_line(&format!("db-0 -n {}", case.namespace), "started");
    case.run("set image sts/db main=postgres:15");
    case.wait_for_explanation(
        "sts/db",
        "the data was written by PostgreSQL 13, and postgres:15 cannot read it",
    );
    case.paste("sts/db", Remedy::RestoreImage);
    case.wait_for_rollout();
    case.stead.expect_first_log_line(&format!("db-0 -n {}", case.namespace), "started");
}
