//! `databases/applications.md`: several applications on one server.

use super::Guide;
use crate::harness::Hosts;

/// Runs the guide between the functions of `applications.sh`. `own_steps` are those of only this engine.
fn check(app: &str, image: &str, nodes: u8, flags: &str, own_steps: &str) {
    let hosts = Hosts::new(nodes);
    let (stead, _workers) = &super::start_cluster(&hosts, &[image]);
    let guide = Guide::open("databases/applications.md").replace("new postgres", &format!("new {app}"));
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/guides/applications.sh");
    let step = |name: &str| guide.shell(stead, &format!("app={app}; source '{script}'; {name}"));
    step(&format!("create_server {flags}"));
    guide.run(stead, "Add a database or a user");
    step("check_isolation; check_refusals; check_namespace_user; start_clients; check_clients");
    step(own_steps);
    guide.run(stead, "Change a user's password");
    step("check_new_password; check_exposed_reads; take_snapshot; open_sessions");
    guide.run(stead, "Remove a user or a database");
    step("check_removal; check_restore");
    guide.run(stead, "Delete a database's data");
    step("check_drop; check_manifest; check_deletion");
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_postgres_keeps_applications_apart() {
    let flags = "--replicas 2 --memory 256Mi --set pooler=transaction";
    check(
        "postgres",
        "timescaledb-ha",
        2,
        flags,
        "check_postgres_owners; check_owner_password; check_reader_cannot_write; check_recreated_namespace; \
         check_pooler; check_copy --set archive=off",
    );
}

#[test]
#[ignore = "needs root, image mysql"]
fn nightly_mysql_keeps_applications_apart() {
    check("mysql", "mysql", 1, "--replicas 2 --memory 512Mi", "check_connection_reserve; check_copy");
}

#[test]
#[ignore = "needs root"]
fn nightly_mariadb_keeps_applications_apart() {
    check(
        "mariadb",
        "mariadb",
        1,
        "--replicas 3 --memory 512Mi",
        "check_connection_reserve; check_new_writer",
    );
}
