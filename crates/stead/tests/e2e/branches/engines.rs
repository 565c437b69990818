//! The other generated databases and stock servers, each with its own way to get new passwords.

use std::fs;

use super::{assert_fails, eventually, secret_key};
use crate::harness::Stead;

/// Returns the files of a generated database's volume that contain a value.
fn files_with(stead: &Stead, pod: &str, directory: &str, value: &str) -> String {
    stead.run(&format!("exec {pod} -- sh -c 'grep -rlsF {value} {directory} || true'"))
}

fn check_scrub(app: &str) {
    let stead = Stead::start(&format!("branch-{app}"), &[app]);
    stead.run(&format!("new {app} shop --replicas 1 --memory 512Mi --size 1Gi --apply"));
    stead.run(
        r#"connect shop --admin -- -e 'create table users (id int primary key, email text);
        insert into users values (1, "ann@real.example"); create database other;
        create table other.users (id int primary key, email text); insert into other.users values (1, "bob@real.example");
        create user legacy identified by "legacy-password"; grant select on app.users to legacy'"#,
    );
    let files = tempfile::tempdir().unwrap();
    let script = files.path().join("scrub.sql");
    fs::write(&script, "\u{feff}BEGIN;\r\nUPDATE users SET email = 'scrubbed' -- no end").unwrap();
    stead.run(&format!("branch create scrubbed --from sts/shop --scrub '{}' --yes", script.display()));
    assert_eq!(stead.run("connect shop -n scrubbed -- -NBe 'select email from users'"), "scrubbed\n");
    assert_eq!(files_with(&stead, "shop-0 -n scrubbed", "/var/lib/mysql", "real.example"), "");
    assert_legacy_has_the_new_password(&stead, app, "scrubbed", "scrubbed");
    stead.run("branch rm scrubbed --yes");

    stead.run("branch create plain --from ns/default --yes");
    assert_legacy_has_the_new_password(&stead, app, "plain", "ann@real.example");
}

fn assert_legacy_has_the_new_password(stead: &Stead, client: &str, ns: &str, email: &str) {
    let login = |password: &str| {
        let query =
            format!("{client} -h shop --ssl-ca /tls/ca.crt -u legacy -NBe 'select email from app.users'");
        format!("exec shop-0 -n {ns} -- env MYSQL_PWD={password} {query}")
    };
    let password = secret_key(stead, &format!("shop-credentials -n {ns}"), "password");
    assert_ne!(password, secret_key(stead, "shop-credentials", "password"));
    assert_eq!(stead.run(&login(&password)).trim_end(), email);
    assert_fails(stead, &login("legacy-password"), "Access denied");
}

#[test]
#[ignore = "needs root, image mysql"]
fn nightly_mysql_is_scrubbed_and_its_accounts_get_new_passwords() {
    check_scrub("mysql");
}

#[test]
#[ignore = "needs root, image mariadb"]
fn nightly_mariadb_is_scrubbed_and_its_accounts_get_new_passwords() {
    check_scrub("mariadb");
}

#[test]
#[ignore = "needs root, image curl, image redis, image timescaledb-ha"]
fn nightly_postgres_and_redis_are_copied_without_their_passwords() {
    let stead = Stead::start("branch-generated", &["curl", "redis", "timescaledb-ha"]);
    stead.run("new postgres shop --replicas 2 --memory 256Mi --size 1Gi --apply");
    stead.run("new redis cache --replicas 1 --memory 256Mi --size 1Gi --apply");
    stead.run("connect shop -- -c 'create table rows as select 1'");
    stead.run("connect cache -- set key 1");
    stead.run("branch create staging --from ns/default --yes");
    // The primary changes, and the volume of the former one lacks the next row.
    stead.run("delete pod shop-0");
    eventually(&stead, "connect shop -- -c 'insert into rows values (2)'");
    stead.run("connect cache -- set key 2");
    stead.run("branch refresh staging --yes");
    assert_eq!(stead.run("connect shop -n staging -- -Atc 'table rows'"), "1\n2\n");
    assert_eq!(eventually(&stead, "connect cache -n staging -- get key"), "2");

    stead.run("restore sts/shop --to-namespace copy");
    assert_eq!(eventually(&stead, "connect shop -n copy -- -Atc 'table rows'"), "1\n2");
    assert_eq!(stead.run("get statefulsets -n copy -o name"), "statefulset.apps/shop\n");
    let production = secret_key(&stead, "shop-credentials", "admin-password");
    for ns in ["staging", "copy"] {
        let login = format!(
            "exec shop-0 -n {ns} -c postgres -- env PGPASSWORD={production} psql -h shop -U postgres"
        );
        assert_fails(&stead, &login, "password authentication failed");
    }
    stead.run("user add ann --role edit -n copy");
}

#[test]
#[ignore = "needs root, image mariadb, image mongo, image mysql"]
fn nightly_stock_servers_get_new_passwords() {
    let stead = Stead::start("branch-stock", &["mariadb", "mongo", "mysql"]);
    let mongo = "mongosh --quiet -u root -p $PASSWORD --host mongo --eval \"db.runCommand({ping: 1}).ok\"";
    let servers = [
        (
            "mariadb:10.11",
            "MARIADB_ROOT_PASSWORD",
            "/var/lib/mysql",
            3306,
            "mariadb -h mariadb -uroot -p$PASSWORD -NBe \"select 1\"",
        ),
        (
            "mysql:8.4",
            "MYSQL_ROOT_PASSWORD",
            "/var/lib/mysql",
            3306,
            "mysql -h mysql -uroot -p$PASSWORD -NBe \"select 1\"",
        ),
        ("mongo:7", "MONGO_INITDB_ROOT_PASSWORD", "/data/db", 27017, mongo),
    ];
    let login = |image: &str, ns: &str, password: &str, client: &str| {
        let name = image.split(':').next().unwrap();
        format!("exec {name}-0 -n {ns} -c server -- env PASSWORD={password} sh -c '{client}'")
    };
    for (image, variable, directory, port, _) in servers {
        let name = image.split(':').next().unwrap();
        stead.apply(&format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{selector: {{app: {name}}}, ports: [{{port: {port}}}]}}}}
---
{{apiVersion: apps/v1, kind: StatefulSet, metadata: {{name: {name}}}, spec: {{selector: {{matchLabels: {{app: {name}}}}},
  template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{enableServiceLinks: false, containers: [{{name: server, image: '{image}',
    env: [{{name: {variable}, value: secret}}, {{name: MONGO_INITDB_ROOT_USERNAME, value: root}}],
    volumeMounts: [{{name: data, mountPath: {directory}}}]}}]}}}},
  volumeClaimTemplates: [{{metadata: {{name: data}}, spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}}}]}}}}"
        ));
    }
    for (image, .., client) in servers {
        assert_eq!(eventually(&stead, &login(image, "default", "secret", client)), "1");
    }
    stead.run("branch create staging --from ns/default --yes");
    for (image, variable, .., client) in servers {
        let name = image.split(':').next().unwrap();
        let own = eventually(&stead, &format!("exec {name}-0 -n staging -c server -- printenv {variable}"));
        assert_eq!(eventually(&stead, &login(image, "staging", &own, client)), "1");
        stead.expect_failure(&login(image, "staging", "secret", client));
    }
}
