//! Every row that PostgreSQL acknowledged before a backup began is there after each kind of restore.

use super::undo_command;
use crate::backups::{Bucket, OffsiteStorage};
use crate::harness::{Hosts, Stead, example, until};

/// Inserts rows in commit order, so that the highest ID is also their count.
const LOAD: &str = "echo \"insert into t select max(id) + 1 from t\" > /tmp/insert; \
                    setsid pgbench -U postgres -n -f /tmp/insert -R 100 -T 600 postgres > /dev/null 2>&1 &";

fn sql(stead: &Stead, pod: &str, query: &str) -> String {
    stead.wait_for_pod_ready(pod);
    stead.shell(pod, &format!("psql -qtA -U postgres -c \"{query}\"")).trim().to_owned()
}

/// Asserts that the primary has the first `rows` rows, and that both replicas follow its new writes.
fn assert_replicated(stead: &Stead, namespace: &str, rows: &str) {
    let query = |ordinal: u8, query: &str| sql(stead, &format!("postgres-{ordinal} -n {namespace}"), query);
    assert_eq!(query(0, &format!("select count(*) from t where id between 1 and {rows}")), rows);
    query(0, "insert into t select min(id) - 1 from t");
    let summary = "select count(*), min(id), sum(id) from t";
    let expected = query(0, summary);
    for replica in [1, 2] {
        // The replica may not have replayed the creation or renaming of the table yet.
        let has_table =
            || query(replica, "select count(*) from pg_tables where tablename = \\$\\$t\\$\\$") == "1";
        until("the replica has the primary's rows", || has_table() && query(replica, summary) == expected);
    }
}

/// Starts three servers, with one row.
fn deploy(stead: &Stead) {
    stead.run(&format!("apply -f '{}'", example("postgres-replicated").display()));
    sql(stead, "postgres-0", "create table t (id int primary key); insert into t values (1)");
    assert_replicated(stead, "default", "1");
}

/// Returns the number of committed rows.
fn acknowledged(stead: &Stead) -> String {
    sql(stead, "postgres-0", "select max(id) from t")
}

/// Creates a backup while a client writes. Returns the number of rows that were acknowledged before it began.
fn back_up_under_load(stead: &Stead, offsite: &OffsiteStorage, flags: &str) -> String {
    stead.shell("postgres-0", LOAD);
    until("the load has written 100 rows", || acknowledged(stead).len() > 2);
    let rows = acknowledged(stead);
    stead.run(&offsite.backup_command("create", flags));
    assert_ne!(acknowledged(stead), rows, "the load continued during the backup");
    sql(
        stead,
        "postgres-0",
        "select pg_terminate_backend(pid) from pg_stat_activity where application_name = \\$\\$pgbench\\$\\$",
    );
    rows
}

#[test]
#[ignore = "needs root"]
fn acknowledged_rows_survive_a_restore_in_place() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("restore-postgres", &["postgres"]);
    deploy(&stead);
    // Unlike a backup of the cluster, this one omits the large image.
    let rows = back_up_under_load(&stead, &offsite, "--init -n default");
    sql(&stead, "postgres-0", "alter table t rename to lost");
    stead.run("backup restore --only sts/postgres --yes");
    assert_replicated(&stead, "default", &rows);
}

#[test]
#[ignore = "needs root"]
fn acknowledged_rows_survive_each_kind_of_restore_on_three_nodes() {
    let (mut offsite, hosts) = (OffsiteStorage::new(), Hosts::new(3));
    let (host, dir) = (hosts.share(0), offsite.path("s3"));
    let serving = std::thread::spawn(move || {
        host.enter_network();
        Bucket::serve(&dir)
    });
    let bucket = serving.join().expect("a bucket");
    offsite.repository = "s3://backups/db".to_owned();
    let mut stead = hosts.up(0, &["postgres"], &["--links=vxlan"]);
    stead.set_env(bucket.env_vars());
    let mut workers =
        [1, 2].map(|host| hosts.join(host, &stead.run("node token --worker"), &["postgres"], &[]));
    stead.wait("condition=Ready", "node/b node/c");
    deploy(&stead);
    let nodes = stead.field("pods", ".items[*].spec.nodeName");
    assert!(["a", "b", "c"].iter().all(|node| nodes.contains(node)), "{nodes}");
    let rows = back_up_under_load(&stead, &offsite, "--init");
    let count = format!("select count(*) from t where id between 1 and {rows}");

    let output = stead.run(&format!(
        "backup restore --rehearse sts/postgres --rehearse-command 'psql -qtA -U postgres -c \"{count}\"'"
    ));
    assert_eq!(output.lines().next(), Some(rows.as_str()), "{output}");

    // A node that is down delays the restore.
    workers[0].kill();
    stead.apply("{apiVersion: stead.dev/v1, kind: Restore, metadata: {name: copy}, spec: {only: [sts/postgres], toNamespace: copy}}");
    stead.wait("jsonpath={.status.phase}=Provisioning", "restore/copy");
    workers[0].up();
    stead.wait("condition=Complete", "restore/copy");
    assert_replicated(&stead, "copy", &rows);
    stead.run("delete namespace copy --wait=false");

    let later_rows = acknowledged(&stead);
    sql(&stead, "postgres-0", "alter table t rename to lost");
    let undo = undo_command(&stead.run("backup restore --only sts/postgres --yes"));
    assert_replicated(&stead, "default", &rows);
    stead.run(&undo);
    sql(&stead, "postgres-0", "alter table lost rename to t");
    assert_replicated(&stead, "default", &later_rows);

    stead.run("delete sts/postgres secret/postgres-secret configmap/postgres-replication svc/database");
    stead.run("delete pvc --all");
    stead.run("backup restore --only ns/default --yes");
    assert_replicated(&stead, "default", &rows);

    stead.run("backup restore --only pvc/data-postgres-0 --at 0s --to-namespace look");
    stead.apply(VIEWER);
    assert_eq!(sql(&stead, "viewer -n look", &count), rows);
    offsite.check_with_restic(&bucket.dir().join("db"));

    drop((workers, stead));
    recover_from_disaster(&hosts, &offsite, &bucket, &rows);
}

/// Rebuilds the cluster on three empty machines. Even the image comes from the backup.
fn recover_from_disaster(hosts: &Hosts, offsite: &OffsiteStorage, bucket: &Bucket, rows: &str) {
    let mut stead = Stead::connect(&hosts.share(0), "");
    stead.set_env(bucket.env_vars());
    stead.prepare_and_start(&offsite.backup_command("restore", "--keep-nodes"));
    let _workers = [1, 2].map(|host| hosts.join(host, &stead.run("node token --worker"), &[], &[]));
    assert_replicated(&stead, "default", rows);
}

/// A server on the restored PVC.
const VIEWER: &str = "
apiVersion: v1
kind: Pod
metadata: {name: viewer, namespace: look}
spec:
  containers:
  - name: postgres
    image: postgres:17
    args: [--hba_file=/tmp/hba]
    command: [sh, -c, 'echo local all all trust > /tmp/hba; exec gosu postgres postgres -D /data/pgdata $0']
    readinessProbe: {exec: {command: [pg_isready]}, periodSeconds: 1, timeoutSeconds: 5}
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data-postgres-0}}]
";
