//! Advice about objects and images that a workload needs, and about admission.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use explain::Remedy;
use serde_json::json;

use super::case::{Case, object, pod, set};
use crate::harness::images::archive;

/// Two keys of one missing object need a single command.
pub(super) fn secrets(case: &Case<'_>) {
    for (name, source) in [("secret", "secretKeyRef"), ("map", "configMapKeyRef")] {
        let env = |key: &str| json!({"name": key, "valueFrom": {source: {"name": "login", "key": key}}});
        case.apply(&pod(name, json!({}), json!({"env": [env("user"), env("password")]})));
        case.paste(&format!("pod/{name}"), Remedy::CreateReference);
        case.ready(name);
        let second = format!("{name}-2");
        case.apply(&pod(&second, json!({}), json!({"env": [env("user"), env("host")]})));
        case.paste(&format!("pod/{second}"), Remedy::AddKey);
        case.ready(&second);
    }
}

/// The registry has no images, and reveals that only to clients with credentials.
pub(super) fn pull_secret(case: &Case<'_>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let registry = listener.local_addr().expect("an address").to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let is_http =
                reader.fill_buf().is_ok_and(|start| start.first().is_some_and(u8::is_ascii_uppercase));
            let mut headers = reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let status = if is_http && headers.any(|line| line.ends_with("Basic YTpi")) { 404 } else { 401 };
            let headers = "WWW-Authenticate: Basic realm=\"test\"\r\nContent-Length: 0\r\nConnection: close";
            let _ = (&stream).write_all(format!("HTTP/1.1 {status} No\r\n{headers}\r\n\r\n").as_bytes());
        }
    });
    let home = tempfile::Builder::new().prefix("my home").tempdir().expect("a directory");
    std::fs::create_dir(home.path().join(".docker")).expect("a directory");
    let config = json!({"auths": {&registry: {"auth": "YTpi"}}});
    std::fs::write(home.path().join(".docker/config.json"), config.to_string()).expect("a file");
    let image = json!({"image": format!("{registry}/private"), "imagePullPolicy": "Always"});
    case.apply(&pod("p", json!({"imagePullSecrets": [{"name": "login"}]}), image));
    case.advice("pod/p", Remedy::CreatePullSecret).env("HOME", &home.path().to_string_lossy()).paste();
    case.wait_for_explanation("pod/p", "has no such image");
}

pub(super) fn images(case: &Case<'_>) {
    for kind in ["StatefulSet", "Deployment", "DaemonSet", "ReplicaSet"] {
        let mut workload =
            set(json!({}), json!({}), json!({"image": "not:a:name", "imagePullPolicy": "IfNotPresent"}));
        workload["kind"] = kind.into();
        workload["spec"]["selector"]["matchLabels"]["app"] = kind.into();
        workload["spec"]["template"]["metadata"]["labels"]["app"] = kind.into();
        case.apply(&workload);
        let target = format!("{}/db", kind.to_lowercase());
        case.advice(&target, Remedy::SetImage).fill("IMAGE", "busybox").paste();
        case.wait_for_explanation(&target, "is healthy");
    }
    case.apply(&pod("p", json!({}), json!({"image": "myapp"})));
    crate::harness::images::link_layers("myapp", case.stead.dir());
    case.advice("pod/p", Remedy::ImportImage).fill("FILE", &archive("myapp").to_string_lossy()).paste();
    case.ready("p");
}

pub(super) fn admission(case: &Case<'_>) {
    case.run(&format!("label ns {} pod-security.kubernetes.io/enforce=restricted", case.namespace));
    case.apply(&set(json!({}), json!({"serviceAccountName": "db"}), json!({})));
    case.paste("sts/db", Remedy::CreateServiceAccount);
    case.paste("sts/db", Remedy::AllowBaseline);
    case.wait_for_rollout();
    case.patch("sts/db", &json!({"spec": {"template": {"spec": {"hostIPC": true}}}}));
    case.paste("sts/db", Remedy::AllowPrivileged);
    case.wait_for_rollout();
    case.run("create quota few --hard=pods=1");
    case.wait("jsonpath={.status.used.pods}=1", "quota/few");
    case.run("scale sts/db --replicas=2");
    case.edit("sts/db", "/pods:/s/1/9/");
    case.wait_for_rollout();
    let limits = json!({"spec": {"limits": [{"type": "Container", "max": {"memory": "17Mi"}}]}});
    case.apply(&object("v1", "LimitRange", "small", limits));
    case.apply(&set(json!({}), json!({}), json!({"resources": {"limits": {"memory": "32Mi"}}})));
    case.wait_for_explanation("sts/db", "maximum memory");
    case.edit("sts/db", "s/17Mi/64Mi/");
    case.wait_for_rollout();
}

pub(super) fn services(case: &Case<'_>) {
    case.apply(&set(json!({"serviceName": "db"}), json!({}), json!({})));
    case.paste("sts/db", Remedy::CreateService);
    case.wait_for_explanation("svc/db", "has 1 of 1 pods ready");
    case.patch("svc db", &json!({"spec": {"selector": {"app": "typo"}}}));
    assert!(case.paste("svc/db", Remedy::Inspect).contains("app=db"));
    case.edit("sts/db", "s/typo/db/");
    case.wait_for_explanation("svc/db", "has 1 of 1 pods ready");
    case.run("create configmap held");
    case.patch("cm held", &json!({"metadata": {"finalizers": ["example.com/gone"]}}));
    case.run("delete cm held --wait=false");
    case.edit("cm/held", "/finalizers:/,+1d");
    case.wait("delete", "cm/held");
}

pub(super) fn other_kinds(case: &Case<'_>) {
    let version = json!({"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}});
    let spec = json!({"group": "example.com", "scope": "Namespaced", "versions": [version],
        "names": {"kind": "Cache", "plural": "caches"}});
    case.apply(&object(
        "apiextensions.k8s.io/v1",
        "CustomResourceDefinition",
        "caches.example.com",
        json!({"spec": spec}),
    ));
    case.wait("condition=Established", "crd/caches.example.com");
    case.apply(&set(json!({}), json!({}), json!({})));
    case.wait_for_rollout();
    case.apply(&object("example.com/v1", "Cache", "c", json!({})));
    assert!(case.paste("cache/c", Remedy::Inspect).contains("db-0"));
    case.patch("cache c", &json!({"metadata": {"finalizers": ["example.com/gone"]}, "status": {"hits": 1}}));
    assert!(case.paste("cache/c", Remedy::Inspect).contains("hits: 1"));
    case.run("delete cache c --wait=false");
    case.edit("cache/c", "/finalizers:/,+1d");
    case.wait("delete", "cache/c");

    let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": "db"}}});
    case.apply(&object("policy/v1", "PodDisruptionBudget", "db", json!({"spec": spec})));
    case.wait("jsonpath={.status.currentHealthy}=1", "pdb/db");
    case.edit("pdb/db", "s/minAvailable: 1/minAvailable: 0/");
    case.wait_for_explanation("pdb/db", "allows one pod to be evicted");
}
