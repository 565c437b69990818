//! What applications have in common that elect who takes writes.

use std::time::Duration;

use super::{Writer, until};
use crate::harness::Stead;

/// Writes may wait for another server so long, on a machine that is busy with other tests. `cargo xtask examples`
/// prints how long they do on a quiet one.
const MAX_FAILOVER_TIME: Duration = Duration::from_secs(30);

/// Whether new pods find a node.
pub(crate) fn set_schedulable(stead: &Stead, is_schedulable: bool) {
    let node = stead.field("nodes", ".items[0].metadata.name");
    let unschedulable = !is_schedulable;
    stead.run(&format!("patch node {node} -p '{{\"spec\":{{\"unschedulable\":{unschedulable}}}}}'"));
}

/// Kills the pod that takes writes while somebody writes, and keeps it from coming back until another one takes them.
/// Answers with its name.
pub(crate) fn fail_over(stead: &Stead, writer: &Writer<'_>, primary: impl Fn() -> String) -> String {
    let old_primary = primary();
    set_schedulable(stead, false);
    stead.run(&format!("delete pod {old_primary} --grace-period=0 --force"));
    until("another one takes writes", || !["", &old_primary].contains(&&*primary()));
    writer.wait_for_ack_after(writer.wait_for_ack_after(0));
    set_schedulable(stead, true);
    stead.wait_for_pod_ready(&old_primary);
    let outage = writer.longest_ack_gap();
    println!(
        "measured: {old_primary} was killed and kept away, and writes waited for {:.1} s",
        outage.as_secs_f64()
    );
    assert!(outage < MAX_FAILOVER_TIME, "{outage:?}");
    old_primary
}
