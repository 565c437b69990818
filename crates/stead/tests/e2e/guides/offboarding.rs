//! `security/offboarding.md`: the credentials that a person has copied stop working.

use super::Guide;
use crate::harness::{Stead, until};

/// Keeps the key and the certificate where a restart of the pod does not replace them.
const COPY_KEY: &str = "cp -L /tls/tls.crt /tls/tls.key /data && chmod 600 /data/tls.key";
const WITH_KEY: &str =
    "host=shop user=replicator dbname=postgres sslmode=require sslcert=/data/tls.crt sslkey=/data/tls.key";

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn copied_kubeconfigs_passwords_and_tls_key_are_refused_after_the_checklist() {
    let stead = Stead::start("guide-offboarding", &["timescaledb-ha"]);
    let on_server = format!("stead --data-dir '{}' certificate", stead.dir().display());
    let guide = Guide::open("security/offboarding.md").replace("stead certificate", &on_server);
    stead.run("new postgres shop --replicas 2 --memory 256Mi --apply");
    stead.run("rollout status sts/shop --timeout=5m");
    guide.shell(&stead, "stead user add ann --role admin -n default > ann; cp \"$KUBECONFIG\" admin");
    stead.run(&format!("exec shop-0 -c postgres -- sh -c '{COPY_KEY}'"));
    let app = stead.run("connect shop --url --internal");
    let password = stead.run("exec shop-0 -c postgres -- cat /credentials/admin-password");
    let admin = format!("host=shop user=postgres sslmode=require password={password}");
    let login = |target: &str| {
        let output = stead
            .try_run(&format!("exec shop-0 -c postgres -- psql '{}' -wAtc 'select user'", target.trim()));
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    assert_eq!([&app, &admin, WITH_KEY].map(login), ["app\n", "postgres\n", "replicator\n"]);

    guide.run_all(&stead);
    for kubeconfig in ["ann", "admin"] {
        let output = guide.shell(&stead, &format!("! stead --kubeconfig {kubeconfig} get pods"));
        assert!(output.contains("Unauthorized"), "{output}");
    }
    for url in [&app, &admin] {
        until("the old password is refused", || login(url).contains("password authentication failed"));
    }
    let refused = login(WITH_KEY);
    assert!(refused.contains("SSL"), "{refused}");
    let query = |sql: &str| stead.run(&format!("connect shop --admin -- -Atc '{sql}'"));
    assert_eq!(query("select state from pg_stat_replication"), "streaming\n");
    let archived = || query("select archived_count from pg_stat_archiver");
    let before = archived();
    query("create table t (); select pg_switch_wal()");
    until("the WAL is archived with the new key", || archived() != before);
}
