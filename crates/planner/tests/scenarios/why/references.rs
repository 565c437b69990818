//! Secrets and ConfigMaps that a pod needs and that are not there, or lack a key.

use serde_json::{Value, json};

use super::{container, set_with, why};
use crate::script;
use crate::sim::Sim;

fn make(sim: &mut Sim, kind: &str, name: &str, data: Value) {
    sim.make(json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "default"}, "data": data}));
}

#[test]
fn a_secret_in_the_environment_is_named_and_then_its_key() {
    let mut sim = set_with("set replicas=1", |spec| {
        spec["containers"][0]["env"] = json!([{"name": "PASSWORD", "valueFrom": {
            "secretKeyRef": {"name": "postgres-secret", "key": "password"}}}]);
    });
    let waiting =
        json!({"reason": "CreateContainerConfigError", "message": "secret \"postgres-secret\" not found"});
    container(&mut sim, "web-0", &json!({"state": {"waiting": waiting}}));
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web waits until web-0 is Ready
    └ pod/web-0 cannot start: what it refers to is missing
      └ secret/postgres-secret does not exist
        → create it: stead create secret generic postgres-secret --from-literal=password=VALUE
    "#);
    make(&mut sim, "Secret", "postgres-secret", json!({"pass": "eA=="}));
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 cannot start: what it refers to is missing
    └ secret/postgres-secret has no key "password"; it has pass
      → name an existing key, or add it: stead patch secret postgres-secret -p '{"stringData":{"password":"VALUE"}}'
    "#);
}

#[test]
fn a_config_map_in_the_environment_is_named_and_then_its_key() {
    let mut sim = set_with("set replicas=1", |spec| {
        spec["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "settings"}}]);
        spec["containers"][0]["env"] = json!([{"name": "MODE", "valueFrom": {
            "configMapKeyRef": {"name": "modes", "key": "mode"}}}]);
    });
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 cannot start: what it refers to is missing
    └ configmap/modes does not exist
      → create it: stead create configmap modes --from-literal=mode=VALUE
    └ configmap/settings does not exist
      → create it: stead create configmap settings --from-literal=KEY=VALUE
    "#);
    make(&mut sim, "ConfigMap", "settings", json!({}));
    make(&mut sim, "ConfigMap", "modes", json!({}));
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 cannot start: what it refers to is missing
    └ configmap/modes has no key "mode"; it has none
      → name an existing key, or add it: stead patch configmap modes -p '{"data":{"mode":"VALUE"}}'
    "#);
}

#[test]
fn files_of_volumes_are_looked_for_too() {
    let mut sim = set_with("set replicas=1", |spec| {
        spec["volumes"] = json!([
            {"name": "tls", "secret": {"secretName": "tls", "items": [{"key": "tls.key", "path": "key"}]}},
            {"name": "conf", "configMap": {"name": "conf"}},
            {"name": "all", "projected": {"sources": [
                {"configMap": {"name": "extra", "items": [{"key": "a.conf", "path": "a"}]}},
                {"secret": {"name": "may-lack", "optional": true}},
            ]}},
        ]);
    });
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 cannot start: what it refers to is missing
    └ configmap/conf does not exist
      → create it: stead create configmap conf --from-literal=KEY=VALUE
    └ configmap/extra does not exist
      → create it: stead create configmap extra --from-literal=a.conf=VALUE
    └ secret/tls does not exist
      → create it: stead create secret generic tls --from-literal=tls.key=VALUE
    "#);
    make(&mut sim, "Secret", "tls", json!({"tls.crt": "eA=="}));
    make(&mut sim, "ConfigMap", "conf", json!({"web.conf": "x"}));
    make(&mut sim, "ConfigMap", "extra", json!({"b.conf": "x"}));
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 cannot start: what it refers to is missing
    └ configmap/extra has no key "a.conf"; it has b.conf
      → name an existing key, or add it: stead patch configmap extra -p '{"data":{"a.conf":"VALUE"}}'
    └ secret/tls has no key "tls.key"; it has tls.crt
      → name an existing key, or add it: stead patch secret tls -p '{"stringData":{"tls.key":"VALUE"}}'
    "#);
}

#[test]
fn nothing_is_missed_that_may_be_missing() {
    let sim = set_with("set replicas=1", |spec| {
        spec["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "x", "optional": true}}]);
    });
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @"pod/web-0 is being started by node node-a");
}

/// A set whose containers need the Secret `password`.
fn with_secret(options: &str) -> Sim {
    set_with(options, |spec| {
        spec["containers"][0]["env"] = json!([{"name": "PASSWORD", "valueFrom": {
            "secretKeyRef": {"name": "password", "key": "password"}}}]);
    })
}

#[test]
fn what_is_missing_is_named_before_there_is_a_pod_or_a_node_for_it() {
    let mut sim = Sim::new();
    script::perform(&mut sim, "set replicas=1 claims");
    sim.edit_quietly("StatefulSet", "web", |set| {
        set["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
            json!([{"secretRef": {"name": "password"}}]);
    });
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 does not exist
    └ statefulset/web is about to create pod/web-0, which cannot start: what it refers to is missing
      └ secret/password does not exist
        → create it: stead create secret generic password --from-literal=KEY=VALUE
    └ statefulset/web: names like web-0.web do not resolve
      └ service/web, which spec.serviceName names, does not exist
      → create it: echo '{"apiVersion":"v1","kind":"Service","metadata":{"name":"web"},"spec":{"clusterIP":"None","selector":{"app":"web"}}}' | stead apply -f -
    "#);
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "alone", "namespace": "default"},
        "spec": {"containers": [{"name": "main", "envFrom": [{"secretRef": {"name": "password"}}]}]}});
    sim.make(pod.clone());
    insta::assert_snapshot!(why(&sim, "pod/alone"), @r#"
    pod/alone cannot start: what it refers to is missing
    └ secret/password does not exist
      → create it: stead create secret generic password --from-literal=KEY=VALUE
    "#);
    pod["metadata"]["name"] = "picky".into();
    pod["spec"]["nodeSelector"] = json!({"disk": "ssd"});
    sim.make(pod);
    insta::assert_snapshot!(why(&sim, "pod/picky"), @r"
    pod/picky cannot start: what it refers to is missing
    └ secret/password does not exist
      → create it: stead create secret generic password --from-literal=KEY=VALUE
    └ pod/picky has no node: 0/1 nodes are available
      └ node/node-a lacks the label disk=ssd, which spec.nodeSelector requires
        → change spec.nodeSelector, or label the node: stead label node node-a --overwrite disk=ssd
    ");
}

#[test]
fn what_a_running_container_referred_to_is_not_missed() {
    let mut sim = with_secret("set replicas=1");
    container(&mut sim, "web-0", &super::running());
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is not Ready
    └ container web has only just been started
    "#);
}

#[test]
fn a_file_that_is_mounted_by_itself_is_looked_for_in_its_map() {
    let mount = |part: &str| {
        let mut sim = set_with("set replicas=1", |spec| {
            spec["volumes"] = json!([{"name": "conf", "configMap": {"name": "conf"}}]);
            spec["containers"][0]["volumeMounts"] =
                json!([{"name": "conf", "mountPath": "/etc/my.cnf", "subPath": part}]);
        });
        make(&mut sim, "ConfigMap", "conf", json!({"mysql.cnf": "x"}));
        sim
    };
    let mut sim = mount("my.cnf");
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 cannot start: what it refers to is missing
    └ configmap/conf has no file "my.cnf", which container web mounts at /etc/my.cnf by its subPath; it has mysql.cnf
      → correct the subPath, or add the key and then recreate the pod: stead edit configmap conf
    "#);
    let ended = json!({"exitCode": 1, "reason": "Error", "message": "/etc/my.cnf is a directory"});
    let waiting = json!({"reason": "CrashLoopBackOff"});
    let status =
        json!({"restartCount": 1, "state": {"waiting": waiting}, "lastState": {"terminated": ended}});
    container(&mut sim, "web-0", &status);
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is not Ready: what it refers to is missing
    └ configmap/conf has no file "my.cnf", which container web mounts at /etc/my.cnf by its subPath; it has mysql.cnf
      → correct the subPath, or add the key and then recreate the pod: stead edit configmap conf
    └ container web is in CrashLoopBackOff (1 restart)
      └ container web ended with exit code 1 (Error)
          /etc/my.cnf is a directory
      → read its log: stead logs web-0 -c web --previous
    "#);
    insta::assert_snapshot!(why(&mount("mysql.cnf"), "pod/web-0"), @"pod/web-0 is being started by node node-a");
}

#[test]
fn many_pods_that_wait_for_one_thing_are_told_of_once() {
    let sim = with_secret("set replicas=50 parallel");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web waits until web-0 is Ready
    └ pod/web-0 cannot start: what it refers to is missing
      └ secret/password does not exist
        → create it: stead create secret generic password --from-literal=password=VALUE
    web-1, web-2, web-3 and 46 more: the same
    "#);
    let sim = with_secret("set replicas=2 parallel");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web waits until web-0 is Ready
    └ pod/web-0 cannot start: what it refers to is missing
      └ secret/password does not exist
        → create it: stead create secret generic password --from-literal=password=VALUE
    statefulset/web waits until web-1 is Ready
    └ pod/web-1 cannot start: what it refers to is missing
      └ secret/password does not exist
        → create it: stead create secret generic password --from-literal=password=VALUE
    "#);
}
