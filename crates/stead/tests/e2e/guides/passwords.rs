//! `databases/overview.md`: a restore keeps the passwords that have replaced leaked ones.

use crate::backups::OffsiteStorage;
use crate::harness::{Stead, poll, until};

const LEAKED: &str = "the-leaked-password";
const REDIS_LOGIN: &str = "connect db -- --user USER --pass PASSWORD dbsize";

struct Database {
    stead: Stead,
    /// The arguments of `stead` that log in as `USER` with `PASSWORD`.
    login: &'static str,
    /// The arguments of the administrator's client that need a login.
    query: &'static str,
}

impl Database {
    fn create(app: &str, images: &[&str], flags: &str, login: &'static str, query: &'static str) -> Self {
        let stead = Stead::start(&format!("passwords-{app}"), images);
        stead.run(&format!("new {app} db --replicas 1 {flags} --apply"));
        Self { stead, login, query }
    }

    fn accepts(&self, user: &str, password: &str) -> bool {
        self.stead.try_run(&self.login.replace("USER", user).replace("PASSWORD", password)).status.success()
    }

    fn wait_for_logins(&self, user: &str, password: &str) {
        until("the current password works", || self.accepts(user, password));
        poll(|| {
            let output = self.stead.try_run(&format!("connect db --admin -- {}", self.query));
            if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
        });
    }

    fn change_logins(&self, user: &str, password: &str) {
        let values = serde_json::json!({"username": user, "password": password, "admin-password": format!("admin-{password}")});
        self.stead.run(&format!("patch secret db-credentials -p '{{\"stringData\": {values}}}'"));
        self.wait_for_logins(user, password);
    }

    fn leak_password(&self) {
        self.change_logins("app", LEAKED);
        self.stead.run("rollout status sts/db --timeout=5m");
        self.stead.run("volume snapshot sts/db --name leaked");
    }

    fn replace_login_and_restore(&self, user: &str, password: &str) {
        self.change_logins(user, password);
        self.stead.run("restore db --from leaked --yes");
        self.wait_for_logins(user, password);
        // A server that is down would reject it too.
        until("the leaked password is rejected", || {
            !self.accepts("app", LEAKED) && self.accepts(user, password)
        });
    }

    fn check(&self) {
        self.leak_password();
        self.replace_login_and_restore("app", "the-second-password");
        self.replace_login_and_restore("app2", "the-third-password");
    }
}

#[test]
#[ignore = "needs root"]
fn redis_keeps_its_passwords_and_gets_the_options_of_its_data() {
    let database = Database::create("redis", &["redis", "curl"], "--memory 128Mi", REDIS_LOGIN, "dbsize");
    let stead = &database.stead;
    database.leak_password();
    stead.run("new redis db --memory 192Mi --apply");
    database.replace_login_and_restore("app", "the-second-password");
    assert_eq!(stead.field("sts/db", ".spec.template.spec.containers[0].resources.limits.memory"), "128Mi");
    let manifest = stead.run("new redis db");
    assert!(manifest.contains("memory: 128Mi") && !manifest.contains("192Mi"), "{manifest}");
}

#[test]
#[ignore = "needs root"]
fn deleted_namespace_returns_with_the_password_that_replaced_the_one_in_its_backup() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("passwords-deleted", &["redis", "curl"]);
    let accepts = |password: &str| {
        let login = format!("connect db -n shop -- --user app --pass {password} dbsize");
        stead.try_run(&login).status.success()
    };
    let set_password = |password: &str| {
        stead.run(&format!(
            r#"patch secret db-credentials -n shop -p '{{"stringData": {{"password": "{password}"}}}}'"#
        ));
        until("the password works", || accepts(password));
    };
    stead.run("create namespace shop");
    stead.run("new redis db -n shop --replicas 1 --memory 128Mi --apply");
    set_password(LEAKED);
    stead.run(&offsite.backup_command("create", "--init"));
    set_password("the-second-password");
    stead.run("delete namespace shop");
    stead.run("restore ns/shop --yes");
    until("the current password works", || accepts("the-second-password"));
    assert!(!accepts(LEAKED));
}

#[test]
#[ignore = "needs root"]
fn nightly_undo_of_an_update_keeps_the_password_and_reverts_the_options() {
    let database = Database::create("redis", &["redis", "curl"], "--memory 128Mi", REDIS_LOGIN, "dbsize");
    let stead = &database.stead;
    database.change_logins("app", LEAKED);
    stead.run("annotate sts/db stead.dev/snapshot-before-update=true");
    until("the configuration is recorded", || stead.run("get secrets -o name").contains("-baseline"));
    stead.run("new redis db --memory 192Mi --apply");
    database.change_logins("app", "the-second-password");
    for (command, memory) in [("rollout undo sts/db --with-data", "128Mi"), ("restore db --undo", "192Mi")] {
        stead.run(&format!("{command} --yes"));
        database.wait_for_logins("app", "the-second-password");
        assert!(!database.accepts("app", LEAKED));
        assert!(stead.run("new redis db").contains(&format!("\n      memory: {memory}\n")), "{command}");
    }
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_postgres_keeps_its_passwords() {
    let login = "connect db -- 'user=USER password=PASSWORD' -c 'select 1'";
    let flags = "--memory 256Mi --set archive=off";
    Database::create("postgres", &["timescaledb-ha"], flags, login, "-c 'select 1'").check();
}

const MYSQL_LOGIN: &str = "connect db -- --user=USER --password=PASSWORD -e 'do 1'";

#[test]
#[ignore = "needs root, image mysql"]
fn nightly_mysql_keeps_its_passwords() {
    Database::create("mysql", &["mysql"], "--memory 512Mi", MYSQL_LOGIN, "-e 'do 1'").check();
}

#[test]
#[ignore = "needs root"]
fn nightly_mariadb_keeps_its_passwords() {
    Database::create("mariadb", &["mariadb"], "--memory 512Mi", MYSQL_LOGIN, "-e 'do 1'").check();
}

#[test]
#[ignore = "needs root, image mongo"]
fn nightly_mongodb_keeps_its_passwords() {
    let login = r#"connect db -- --eval 'db.getSiblingDB("app").auth("USER", "PASSWORD")'"#;
    Database::create("mongodb", &["mongo"], "--memory 768Mi", login, "--eval 'db.getUsers()'").check();
}

#[test]
#[ignore = "needs root"]
fn nightly_etcd_keeps_its_passwords() {
    let login =
        "exec db-0 -- etcdctl --cacert /tls/ca.crt --endpoints https://db:2379 --user USER:PASSWORD get key";
    let flags = "--memory 256Mi --set busybox-image=busybox:latest";
    Database::create("etcd", &["etcd", "busybox"], flags, login, "user list").check();
}

#[test]
#[ignore = "needs root, image kafka"]
fn nightly_kafka_keeps_its_passwords() {
    let login = r#"exec db-0 -- bash -c 'bash <(sed "s/username=.*/username=USER password=PASSWORD;/" /scripts/connect.sh) app db'"#;
    Database::create("kafka", &["kafka"], "--memory 768Mi", login, "topics --list").check();
}
