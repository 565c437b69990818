//! Tests the serving certificates of Services with OpenSSL, through renewals, obstacles and restores.

use serde_json::json;

use crate::backups::OffsiteStorage;
use crate::harness::{Hosts, Stead, WallClock, poll, until};

/// A server that requires a client certificate.
const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: db-0, labels: {app: db}}
spec:
  hostname: db-0
  subdomain: db
  terminationGracePeriodSeconds: 0
  volumes: [{name: tls, secret: {secretName: db-tls}}, {name: ca, configMap: {name: stead-service-ca.crt}}]
  containers:
  - name: main
    image: postgres:17
    command: [openssl, s_server, -www, -accept, "443", -cert, /tls/tls.crt, -key, /tls/tls.key, -CAfile, /tls/ca.crt,
      -Verify, "1", -verify_return_error, -x509_strict]
    volumeMounts: [{name: tls, mountPath: /tls}, {name: ca, mountPath: /ca}]
"#;

/// Returns a Service that requests the Secret `db-tls`.
pub(crate) fn service(namespace: &str, name: &str, cluster_ip: &str, extra_names: &str) -> String {
    json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "namespace": namespace, "annotations": {
            "stead.dev/serving-cert-secret-name": "db-tls", "stead.dev/serving-cert-extra-names": extra_names}},
        "spec": {"clusterIP": cluster_ip, "selector": {"app": "db"}, "ports": [{"port": 443}]}})
    .to_string()
}

/// Waits for the Secret, and returns its `ca.crt` or `tls.crt`.
pub(crate) fn issued(stead: &Stead, namespace: &str, file: &str) -> String {
    let secret = format!("secret/db-tls -n {namespace}");
    stead.wait("create", &secret);
    stead.field(&secret, &format!(r".data.{file}\.crt"))
}

fn until_explained(stead: &Stead, object: &str, text: &str) {
    poll(|| {
        let output = String::from_utf8_lossy(&stead.try_run(&format!("why {object}")).stdout).into_owned();
        output.contains(text).then_some(()).ok_or(output)
    });
}

#[test]
#[ignore = "needs root"]
fn certificate_is_issued_after_its_obstacles_and_serves_mutual_tls() {
    let stead = Stead::start("serving-certs", &["postgres"]);
    let error = stead.expect_rejected(&service("default", "db", "None", "db.bank.svc"));
    assert!(error.contains("\"db.bank.svc\" is a name in the cluster"), "{error}");
    assert!(!stead.run("get secrets,configmaps -A -o name").contains("service-ca"));

    stead.run("create secret generic db-tls --from-literal=own=x");
    stead.apply(&service("default", "db", "None", ""));
    stead.apply(&service("default", "rw", "", "db.example.com"));
    until_explained(&stead, "svc/rw", "secret/db-tls already exists, and stead did not create it");
    assert_eq!(stead.field("secret/db-tls", ".data"), r#"{"own":"eA=="}"#);
    stead.run("create quota few --hard=secrets=1");
    stead.run("delete secret db-tls");
    stead.apply(POD);
    until_explained(&stead, "pod/db-0", "quota: few");
    stead.run("delete quota few");
    stead.wait_for_pod_ready("db-0");
    until("the condition is removed", || stead.field("svc/db", ".status.conditions").is_empty());

    let address = stead.field("svc/rw", ".spec.clusterIP");
    let connect = |host: &str| {
        let check = if host == address { "-verify_ip" } else { "-verify_hostname" };
        // With TLS 1.3, the client finishes its handshake before the server has verified it.
        stead.try_run(&format!(
            "exec db-0 -- openssl s_client -tls1_2 -connect 127.0.0.1:443 -CAfile /ca/ca.crt -cert /tls/tls.crt \
             -key /tls/tls.key -verify_return_error -x509_strict {check} {host}"
        ))
    };
    for host in ["db-0.db.default.svc.cluster.local", "db-0.db.default", "rw", "db.example.com", &address] {
        poll(|| {
            let output = connect(host);
            output.status.success().then_some(()).ok_or(format!("{host}: {output:?}"))
        });
    }
    let foreign = connect("db.bank.svc");
    assert!(String::from_utf8_lossy(&foreign.stderr).contains("hostname mismatch"), "{foreign:?}");

    let first = stead.shell("db-0", "cat /tls/tls.key");
    stead.run("delete secret db-tls");
    until("the pod has a new key", || stead.shell("db-0", "cat /tls/tls.key") != first);
    assert!(connect("rw").status.success(), "the old and the new certificate trust each other");
    stead.run("delete svc db rw");
    stead.wait("delete", "secret/db-tls");
}

#[test]
#[ignore = "needs root, dynamic linking"]
fn ca_survives_restores_and_renewals_but_is_not_shared_with_a_copy() {
    let (offsite, clock, hosts) = (OffsiteStorage::new(), WallClock::new(), Hosts::new(2));
    let stead = hosts.up(0, &[], &[]);
    stead.run("create namespace shop");
    stead.apply(&service("shop", "db", "None", ""));
    let ca = issued(&stead, "shop", "ca");
    stead.run("user add ann --role view -n shop");
    stead.run(&offsite.backup_command("create", "--init"));

    stead.run("backup restore --only ns/shop --to-namespace copy");
    assert_ne!(issued(&stead, "copy", "ca"), ca);
    stead.run("delete namespace shop");
    stead.run("backup restore --only ns/shop --yes");
    assert_eq!(issued(&stead, "shop", "ca"), ca);
    assert_eq!(stead.run("user ls -o name"), "");

    stead.run("delete secret stead-service-ca -n shop");
    until("the CA is replaced", || issued(&stead, "shop", "ca") != ca);
    stead.run("backup restore --only ns/shop --yes");
    assert_ne!(stead.field("secret/stead-service-ca -n shop", r".data.tls\.crt"), ca);
    drop(stead);

    let (mut stead, _) = Stead::start_prepared_on(&hosts.share(1), &offsite.backup_command("restore", ""));
    clock.attach(&mut stead);
    let first = issued(&stead, "shop", "tls");
    clock.step(400 * 24 * 3600);
    until("the certificate is renewed", || issued(&stead, "shop", "tls") != first);
    assert_eq!(issued(&stead, "shop", "ca"), ca);
}
