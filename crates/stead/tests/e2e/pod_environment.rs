//! Tests a pod's environment: hostnames, DNS configuration, groups, active deadline and shared volumes.

#![expect(clippy::needless_pass_by_value, reason = "json! literals read best as they are")]

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use serde_json::{Value, json};

use crate::harness::{TestNamespace, is_ready, until};

/// Creates a sleeping pod with `extra_spec` merged into its spec, and waits until it is ready.
fn start(fixture: &TestNamespace, name: &str, extra_spec: Value) {
    create(fixture, name, extra_spec);
    fixture.watch_object_until(name, "it runs", is_ready);
}

fn create(fixture: &TestNamespace, name: &str, extra_spec: Value) {
    let mut spec = json!({"terminationGracePeriodSeconds": 0, "containers": [
        {"name": "main", "image": "busybox", "imagePullPolicy": "Never", "command": ["sleep", "infinity"]}]});
    spec.as_object_mut().expect("an object").extend(extra_spec.as_object().expect("an object").clone());
    fixture.create::<Pod>(json!({"metadata": {"name": name}, "spec": spec}));
}

fn shell(fixture: &TestNamespace, pod: &str, script: &str) -> String {
    fixture.run(&format!("exec {pod} -- sh -c '{script}'"))
}

#[test]
#[ignore = "needs root"]
fn hostname_and_dns_follow_pod_spec_or_host_network() {
    let fixture = TestNamespace::new("around-names");
    let aliases = json!([{"ip": "192.0.2.7", "hostnames": ["old-db", "old-db.example.com"]}]);
    start(
        &fixture,
        "apart",
        json!({"hostname": "web", "subdomain": "shop", "hostAliases": aliases, "dnsPolicy": "None",
            "dnsConfig": {"nameservers": ["192.0.2.53"], "searches": ["example.com"],
                "options": [{"name": "ndots", "value": "2"}, {"name": "rotate"}]}}),
    );
    let fqdn = format!("web.shop.{}.svc.cluster.local", fixture.namespace());
    assert_eq!(
        shell(&fixture, "apart", "hostname; hostname -f; echo $HOSTNAME"),
        format!("web\n{fqdn}\nweb\n")
    );
    let contents = shell(&fixture, "apart", "grep old-db /etc/hosts; cat /etc/resolv.conf");
    assert_eq!(
        contents,
        "192.0.2.7\told-db\told-db.example.com\nsearch example.com\nnameserver 192.0.2.53\noptions ndots:2 rotate\n"
    );

    start(&fixture, "host", json!({"hostNetwork": true, "hostAliases": aliases}));
    let host_name = std::fs::read_to_string("/proc/sys/kernel/hostname").expect("a name");
    let output = shell(&fixture, "host", "hostname; echo $HOSTNAME; cat /etc/hostname");
    assert_eq!(output, host_name.repeat(3), "it is called as the machine is");
    let hosts = shell(&fixture, "host", "cat /etc/hosts");
    for line in std::fs::read_to_string("/etc/hosts").expect("names").lines() {
        assert!(hosts.contains(line), "{line} is not in {hosts}");
    }
    assert!(hosts.ends_with("192.0.2.7\told-db\told-db.example.com\n"), "{hosts}");
}

#[test]
#[ignore = "needs root"]
fn processes_get_groups_from_security_context() {
    let fixture = TestNamespace::new("around-groups");
    start(
        &fixture,
        "p",
        json!({"securityContext": {"runAsUser": 1000, "runAsGroup": 1001, "supplementalGroups": [2001, 2002]}}),
    );
    assert_eq!(shell(&fixture, "p", "id -u; id -g; id -G"), "1000\n1001\n1001 2001 2002\n");
}

#[test]
#[ignore = "needs root"]
fn pod_fails_after_active_deadline() {
    let fixture = TestNamespace::new("around-time");
    create(&fixture, "p", json!({"activeDeadlineSeconds": 1}));
    let pod = fixture.watch_object_until("p", "it has failed", |pod: &Pod| {
        pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Failed")
    });
    let status = pod.status.expect("a status");
    assert_eq!(status.reason.as_deref(), Some("DeadlineExceeded"));
}

#[test]
#[ignore = "needs root"]
fn a_claim_is_written_and_read_by_several_pods_at_once() {
    let fixture = TestNamespace::new("around-claims");
    fixture.create::<PersistentVolumeClaim>(json!({"metadata": {"name": "shared"},
        "spec": {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Mi"}}}}));
    let mounted = |read_only: bool| {
        json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "shared"}}],
            "containers": [{"name": "main", "image": "busybox", "imagePullPolicy": "Never",
                "command": ["sleep", "infinity"],
                "volumeMounts": [{"name": "data", "mountPath": "/data", "readOnly": read_only}]}]})
    };
    for (name, read_only) in [("one", false), ("two", false), ("reader", true)] {
        start(&fixture, name, mounted(read_only));
    }
    shell(&fixture, "one", "echo one >> /data/rows");
    shell(&fixture, "two", "echo two >> /data/rows");
    assert_eq!(shell(&fixture, "reader", "cat /data/rows"), "one\ntwo\n");
    let error = fixture.expect_failure("exec reader -- touch /data/more");
    assert!(error.contains("Read-only file system"), "{error}");
}

#[test]
#[ignore = "needs root"]
fn volumes_below_a_config_map_stay_mounted_through_its_updates() {
    let fixture = TestNamespace::new("around-nested");
    fixture.create::<ConfigMap>(json!({"metadata": {"name": "app"}, "data": {"main": "old"}}));
    let items = json!([{"key": "main", "path": "main"}, {"key": "main", "path": "sites/default"}]);
    let mounts = json!([
        {"name": "config", "mountPath": "/etc/app"},
        {"name": "scratch", "mountPath": "/etc/app/conf.d"},
        {"name": "scratch", "mountPath": "/etc/app/sites/own"},
    ]);
    let container = json!({"name": "main", "image": "busybox", "imagePullPolicy": "Never",
        "command": ["sleep", "infinity"], "volumeMounts": mounts});
    let volumes = json!([{"name": "config", "configMap": {"name": "app", "items": items}},
        {"name": "scratch", "emptyDir": {}}]);
    start(&fixture, "p", json!({"containers": [container], "volumes": volumes}));
    shell(&fixture, "p", "echo kept > /etc/app/conf.d/row");
    fixture.patch::<ConfigMap>("app", &json!({"data": {"main": "new"}}));
    until("the old files are removed", || shell(&fixture, "p", "cat /etc/app/..2*/main; true") == "new");
    let output = shell(&fixture, "p", "cd /etc/app; cat conf.d/row sites/own/row sites/default");
    assert_eq!(output, "kept\nkept\nnew");
}
