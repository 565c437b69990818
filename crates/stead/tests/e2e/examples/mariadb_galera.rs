//! MariaDB with Galera: all members take writes.

use super::failover::let_pods_start;
use super::{Example, Writer, none_is_missing, until};

const WRITE: &str = "MYSQL_PWD=swordfish timeout 2 mariadb -h mariadb -u root \
    -e \"insert ignore into shop.written values ($n)\"";

#[test]
fn writes_go_on_without_a_member_and_the_one_with_the_newest_data_begins_after_all_were_lost() {
    let example = Example::start("mariadb-galera");
    example.rolled_out("mariadb");
    let stead = &example.stead;
    let ask = |pod: &str, query: &str| stead.run(&format!("exec {pod} -- mariadb -NBe '{query}'"));
    ask("mariadb-0", "create database shop; create table shop.written (n int primary key)");
    let writer = Writer::start(stead, "writer", "mariadb:10.11", WRITE);

    let_pods_start(stead, false);
    stead.run("delete pod mariadb-0 --grace-period=0 --force");
    let before = writer.acknowledged_past(0);
    writer.acknowledged_past(before + 20);
    // Nobody is left, and the first has missed what was written since.
    stead.run("delete pod mariadb-1 mariadb-2 --grace-period=0 --force");
    let refusals = writer.refusals();
    until("writes are refused", || writer.refusals() > refusals);
    let_pods_start(stead, true);
    example.rolled_out("mariadb");
    writer.acknowledged_past(writer.acknowledged_past(0));
    let last = writer.finish();
    for member in ["mariadb-0", "mariadb-1", "mariadb-2"] {
        none_is_missing(last, &ask(member, "select concat(\"w\", n) from shop.written"));
    }

    // Galera clears the UUID in grastate.dat during a schema change. After a crash at that moment, the members with
    // data must still outrank an empty one.
    let_pods_start(stead, false);
    stead.run("delete pvc data-mariadb-0 --wait=false");
    stead.run("delete pod mariadb-0");
    for member in ["mariadb-1", "mariadb-2"] {
        // sed replaces the file, so the server's later writes do not reach it.
        stead.shell(member, "sed -i /^uuid/s/[0-9a-f]/0/2g /var/lib/mysql/data/grastate.dat");
    }
    stead.run("delete pod mariadb-1 mariadb-2");
    let_pods_start(stead, true);
    for member in ["mariadb-0", "mariadb-1", "mariadb-2"] {
        stead.comes_back(member);
        none_is_missing(last, &super::answer(stead, member, READ));
    }
}

const READ: &str = r#"mariadb -NBe "select concat(\"w\", n) from shop.written""#;

#[test]
fn the_image_creates_the_accounts_that_its_variables_name() {
    let stead =
        crate::harness::Stead::start("mariadb-image", if super::is_online() { &[] } else { &["mariadb"] });
    stead.run(
        "run db --image=mariadb:10.11 --env=MYSQL_ROOT_PASSWORD=a --env=MARIADB_DATABASE=shop \
         --env=MARIADB_USER=clerk --env=MARIADB_PASSWORD=b",
    );
    let user =
        super::answer(&stead, "db", "mariadb -h 127.0.0.1 -u clerk -pb shop -NBe \"select current_user\"");
    assert_eq!(user, "clerk@%\n");
    stead.run("exec db -- mariadb -pa -e 'do 1'");
    assert!(stead.fails("exec db -- mariadb -e 'do 1'").contains("Access denied"));
}
