//! The replicas, the group and the point-in-time recovery of MySQL. `mysql_lifecycle.sh` has the steps.

use super::Guide;
use super::scaling::Scaling;
use crate::examples::{Writer, assert_no_lost_writes};
use crate::harness::Stead;

fn step(guide: &Guide, stead: &Stead, command: &str) -> String {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/guides");
    guide.shell(
        stead,
        &format!("source '{dir}/mysql.sh' mysql 3; source '{dir}/mysql_lifecycle.sh'; {command}"),
    )
}

#[test]
#[ignore = "needs root, image mysql"]
fn nightly_replicas_are_ready_only_with_current_data() {
    let stead = &Stead::start("mysql-replicas", &["mysql"]);
    let guide = Guide::open("databases/mysql.md");
    let step = |command| step(&guide, stead, command);
    step("create --memory 512Mi --set max-lag-seconds=5; check_concurrent_copies");
    step("check_lag; check_expired_log; check_damage");
    step("check_isolation");
    step("check_slow_start; check_invalid_setting");
    guide.run(stead, "Change a setting");
}

#[test]
#[ignore = "needs root, image mysql"]
fn nightly_a_converted_group_keeps_every_write() {
    let stead = &Stead::start("mysql-group", &["mysql"]);
    let guide = Guide::open("databases/mysql.md");
    let step = |command| step(&guide, stead, command);
    step("create --replicas 3");
    let password = stead.field("secret/shop-credentials", ".data.password");
    let write = format!(
        "sleep 0.3; MYSQL_PWD=`echo {password} | base64 -d` timeout 60 mysql -h shop -u app app \
         -e \"replace into written values ($n)\""
    );
    let writer =
        Writer::start(stead, "writer", &stead.field("pod/shop-0", ".spec.containers[0].image"), &write);
    step("check_refused_conversion");
    assert_eq!(writer.failed_attempts(), 0, "{}", stead.run("logs writer"));
    guide.run(stead, "1. Create or convert the database");
    step("wait_for_members 3; open_session");
    assert_eq!(guide.run(stead, "2. Verify the members").matches("ONLINE").count(), 3);
    guide.run(stead, "Switch over");
    step("check_switchover; check_memory; check_no_way_back");
    let scaling = Scaling { stead, writer: &writer, app: "mysql", name: "shop" };
    scaling.grow(4, || ());
    step("wait_for_members 4; elect shop-3");
    // The primary leaves, so the writes fail until the Service follows its successor.
    scaling.shrink(3);
    step("wait_for_members 3");
    step("check_full_outage");
    step("check_rotation_while_alone");
    step("check_lost_majority");
    writer.wait_for_ack_after(writer.wait_for_ack_after(0) + 1);
    let last = writer.finish();
    assert_no_lost_writes(last, &step("sql 'select concat(\"w\", n) from written'"));
    step("check_copy_of_group");
}

#[test]
#[ignore = "needs root, image mysql"]
fn nightly_a_dropped_table_is_recovered() {
    let stead = &Stead::start("mysql-recovery", &["mysql"]);
    let guide = Guide::open("databases/mysql-recovery.md")
        .replace("SNAPSHOT", "$(< snapshot)")
        .replace("2026-12-20T14:30:00Z", "$(< time)");
    let step = |command| step(&guide, stead, command);
    step("create --memory 512Mi; check_recovery_without_snapshot; drop_orders");
    guide.run_all(stead);
    step("check_recovered_orders; check_printed_recovery; check_refused_recoveries");
}
