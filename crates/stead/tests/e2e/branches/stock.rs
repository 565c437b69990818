//! A stock PostgreSQL with an application, branched by a user of its namespace.

use super::{assert_fails, assert_removed, eventually, readable_objects, secret_key};
use crate::harness::{Hosts, Stead, until};

const PASSWORD: &str = "Production+password/1=";
const TOKEN: &str = "production-token";
const APPLICATION: &str = r#"
{apiVersion: v1, kind: Secret, metadata: {name: db, namespace: shop}, stringData: {password: "Production+password/1="}}
---
{apiVersion: v1, kind: Secret, metadata: {name: web, namespace: shop}, stringData: {ini: "PASSWD = `Production+password/1=`"}}
---
{apiVersion: v1, kind: Secret, metadata: {name: stripe, namespace: shop}, stringData: {token: production-token}}
---
{apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop}, spec: {selector: {app: db}, ports: [{port: 5432}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
      - name: postgres
        image: postgres:17
        env: [{name: POSTGRES_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}]
        readinessProbe: {exec: {command: [pg_isready, -h, 127.0.0.1]}, periodSeconds: 1, timeoutSeconds: 10}
        volumeMounts: [{name: data, mountPath: /var/lib/postgresql/data}]
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: uploads, namespace: shop},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: web
        image: web:1
        command: [sleep, "1000000"]
        envFrom: [{secretRef: {name: stripe}}]
        volumeMounts: [{name: uploads, mountPath: /uploads}, {name: config, mountPath: /config}]
      volumes:
      - {name: uploads, persistentVolumeClaim: {claimName: uploads}}
      - {name: config, secret: {secretName: web}}
"#;

/// Returns the command that logs in over TCP, where the password is checked.
fn query(password: &str, sql: &str) -> String {
    format!("exec db-0 -c postgres -- env PGPASSWORD={password} psql -h db -U postgres -Atc '{sql}'")
}

fn written_bytes(stead: &Stead) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{}/io", stead.pid())).unwrap();
    io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap().parse().unwrap()
}

fn start(hosts: &Hosts) -> (Stead, Stead) {
    let stead = hosts.up(0, &["postgres"], &[]);
    stead.run("create namespace shop");
    let archive = crate::harness::images::archive("busybox");
    stead.run(&format!("image import '{}' --name web:1 -n shop", archive.display()));
    stead.apply(APPLICATION);
    let ci = hosts.connect(1, &stead.run("user add ci --role edit -n shop"));
    eventually(&ci, &query(PASSWORD, "create table rows as select 1 as id"));
    eventually(&ci, "exec deploy/web -- dd if=/dev/urandom of=/uploads/large bs=1M count=100");
    (stead, ci)
}

fn assert_isolated(stead: &Stead, developer: &Stead) {
    let readable = readable_objects(developer);
    assert!(!readable.contains(PASSWORD) && !readable.contains(TOKEN), "{readable}");
    assert_fails(developer, &query(PASSWORD, "select 1"), "password authentication failed");
    let production = stead.field("service/db -n shop", ".spec.clusterIP");
    assert_fails(developer, &format!("exec deploy/web -- nc -z -w 1 {production} 5432"), "exit code 1");
    for (line, refusal) in [
        ("delete networkpolicy stead-isolation", "changes the isolation"),
        ("delete networkpolicy --all", "changes the isolation"),
        ("annotate networkpolicy stead-isolation stead.dev/exclusive-", "changes the isolation"),
        (r#"run host --image web:1 --overrides '{"spec": {"hostNetwork": true}}'"#, "PodSecurity"),
        ("branch create shop-pr-copy --from ns/shop-pr --yes", "cannot have branches"),
        ("branch refresh shop-pr --yes", "there is no branch"),
    ] {
        assert_fails(developer, line, refusal);
    }
    let open =
        "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, spec: {podSelector: {}, egress: [{}]},
        metadata: {name: open, annotations: {stead.dev/exclusive: 'true'}}}";
    assert!(developer.expect_rejected(open).contains("changes the isolation"));
    assert_fails(stead, "label namespace shop stead.dev/branch=x", "only stead sets");
}

#[test]
#[ignore = "needs root"]
fn branch_has_its_own_passwords_keeps_its_edits_and_leaves_nothing() {
    let hosts = Hosts::new(3);
    let (mut stead, ci) = start(&hosts);
    assert_fails(&ci, "branch create staging --from ns/shop --yes", "must begin with \"shop-\"");
    assert_fails(&stead, "branch create default --from ns/shop --yes", "namespace default exists");
    assert_fails(&ci, "branch create shop-pr --from sts/dbb --yes", "sts/dbb does not exist");
    assert_eq!(stead.run("get branches -A -o name"), "");

    let before = written_bytes(&stead);
    let created = ci.run("branch create shop-pr --from ns/shop --copy-secret web --yes");
    let first_copy = written_bytes(&stead) - before;
    assert!(created.contains("secret/stripe: missing, so its pods wait"), "{created}");
    let developer = hosts.connect(2, &ci.run("user add ann --role edit -n shop-pr"));
    developer.run("create secret generic stripe --from-literal token=test");
    let password = secret_key(&developer, "db", "password");
    assert_eq!(eventually(&developer, &query(&password, "table rows")), "1");
    assert_eq!(
        eventually(&developer, "exec deploy/web -- cat /config/ini"),
        format!("PASSWD = `{password}`")
    );
    assert_isolated(&stead, &developer);

    let edit = r#"{"spec": {"template": {"spec": {"containers": [{"name": "web", "env": [{"name": "EDITED", "value": "yes"}]}]}}}}"#;
    developer.run(&format!("patch deploy/web -p '{edit}'"));
    developer.run(&query(&password, "insert into rows values (9)"));
    ci.run(&query(PASSWORD, "insert into rows values (2)"));
    ci.run("exec deploy/web -- dd if=/dev/urandom of=/uploads/large bs=1M count=1 conv=notrunc");
    let before = written_bytes(&stead);
    ci.run("branch refresh shop-pr --yes");
    let refresh = written_bytes(&stead) - before;
    assert!(refresh < first_copy / 5, "the refresh wrote {refresh} bytes, and the first copy {first_copy}");
    assert_eq!(eventually(&developer, &query(&password, "table rows")), "1\n2");
    let checksum = "exec deploy/web -- md5sum /uploads/large";
    assert_eq!(eventually(&developer, checksum), ci.run(checksum).trim_end());
    assert_eq!(developer.run("exec deploy/web -- sh -c 'echo $EDITED $token'"), "yes test\n");

    ci.run(&query(PASSWORD, "insert into rows values (3)"));
    ci.run(r#"patch branch shop-pr --type merge -p '{"spec": {"refresh": 7}}'"#);
    // An interrupted snapshot of the source may go to the trash, which must be empty at the end.
    until("the refresh has its snapshots", || {
        let state = ci.run("get branch/shop-pr -o jsonpath={.status.observedRefresh}{.status.phase}");
        state.starts_with('7') && !["7Pending", "7Snapshotting"].contains(&&*state)
    });
    stead.kill();
    stead.up();
    ci.wait("condition=Complete", "branch/shop-pr");
    assert_eq!(eventually(&developer, &query(&password, "table rows")), "1\n2\n3");

    let backups = tempfile::tempdir().unwrap();
    stead.run(&format!("protect --backup-to '{}' --rehearse=false --yes", backups.path().display()));
    assert!(!stead.run("get backups,backupschedules,snapshotschedules -A -o yaml").contains("shop-pr"));
    let status = String::from_utf8(stead.try_run("status --all").stdout).unwrap();
    assert!(status.contains("Workloads with data: 2,") && status.contains("Broken: nothing"), "{status}");
    assert!(status.contains("\n  shop-pr is a copy of ns/shop, "), "{status}");
    assert!(ci.run("why").contains("branch/shop-pr is a copy of ns/shop, "));

    assert_fails(&developer, "backup create", "is a branch, which gets no backups");
    let status = String::from_utf8(developer.try_run("status").stdout).unwrap();
    assert!(status.contains("Broken: nothing") && !status.contains("stead protect"), "{status}");

    assert_fails(&ci, "branch refresh shop-pr --at 3d --yes", "has no snapshot or backup up to that time");
    assert_eq!(developer.run(&query(&password, "table rows")), "1\n2\n3\n");
    ci.run(&query(PASSWORD, "insert into rows values (4)"));
    ci.run("branch refresh shop-pr --at 0s --yes");
    assert_eq!(eventually(&developer, &query(&password, "table rows")), "1\n2\n3");

    ci.run(r#"patch branch shop-pr --type merge -p '{"spec": {"expiresAt": "2020-01-01T00:00:00Z"}}'"#);
    assert_removed(&stead, "shop-pr");
    assert_eq!(ci.run(&query(PASSWORD, "table rows")), "1\n2\n3\n4\n");

    stead.run("create namespace copy");
    stead.run("restore sts/db -n shop --to-namespace copy");
    assert_fails(&stead, "user add bob --role edit -n copy", "has Secrets of namespace shop");
}
