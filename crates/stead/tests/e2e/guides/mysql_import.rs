//! Imports a stock MySQL or MariaDB server under a writer. `mysql_import.sh` has the steps.

use super::Guide;
use crate::examples::{Writer, assert_no_lost_writes};
use crate::harness::Hosts;

#[test]
#[ignore = "needs root, image mysql"]
fn nightly_an_interrupted_import_into_a_mysql_group_keeps_every_write() {
    check("mysql", "mysql:8.0", 1);
}

#[test]
#[ignore = "needs root"]
fn nightly_an_interrupted_import_into_mariadb_keeps_every_write() {
    check("mariadb", "mariadb:10.11", 2);
}

fn check(app: &str, image: &str, nodes: u8) {
    let hosts = Hosts::new(nodes);
    let (stead, _workers) = &super::start_cluster(&hosts, &[app]);
    let guide = Guide::open(&format!("databases/{app}.md"));
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/guides");
    let step = |command: &str| {
        guide.shell(
            stead,
            &format!("source '{dir}/mysql.sh' {app} 3; source '{dir}/mysql_import.sh'; {command}"),
        )
    };
    step(&format!("create_source {image} < '{dir}/mysql_import.sql'"));
    let write = format!(
        "sleep 0.2; MYSQL_PWD=swordfish {app} -h old -u root store -e \"replace into written values ($n)\""
    );
    let writer = Writer::start(stead, "writer", image, &write);

    step("check_refusals; check_first_copy");
    assert_eq!(writer.failed_attempts(), 0, "{}", stead.run("logs writer"));
    step("check_refused_finish; interrupt_finish; check_cancel");
    writer.wait_for_ack_after(writer.wait_for_ack_after(0) + 1);

    step("check_occupied_target; check_lost_record");
    step("import; change_source; accept_rounded_json; interrupt_finish; new --finish-import");
    step("check_source_is_retired");
    assert_no_lost_writes(writer.finish(), &step("sql 'select concat(\"w\", n) from written'"));
    step("check_rows; check_accounts; check_programs");
}
