//! The seed's three servers of MySQL, or of what stands for it.

use super::{Example, is_online};
use crate::harness::Stead;

/// What a server answers, asked by name from the pod of another, once it takes connections. A refusal is an answer.
pub(super) fn sql(stead: &Stead, server: &str, query: &str) -> String {
    let script = format!(
        "export MYSQL_PWD=swordfish; until mysqladmin -h {server} ping >/dev/null 2>&1; do sleep 0.1; done; \
         mysql -h {server} -u root -N -e \"{query}\" 2>&1 || true"
    );
    stead.shell("mysql-0", &script).trim().to_owned()
}

#[test]
fn of_the_seeds_servers_the_first_takes_writes_and_each_has_an_id_of_its_own() {
    if is_online() {
        println!("skipped: upstream's mysql:8.0 has no `hostname` any more, which the seed's manifest calls");
        return;
    }
    let example = Example::start("mysql");
    example.rolled_out("mysql");
    let ids = ["1", "101", "102"];
    for (ordinal, id) in ids.into_iter().enumerate() {
        let server = format!("mysql-{ordinal}.mysql");
        assert_eq!(sql(&example.stead, &server, "select @@server_id"), id);
        let said = sql(&example.stead, &server, "create database shop");
        assert_eq!(said.contains("read-only option"), ordinal != 0, "{server}: {said}");
    }
}
