//! What applications have in common that elect who takes writes.

use std::time::Duration;

use super::{Writer, until};
use crate::harness::Stead;

/// Writes may wait for another server so long, on a machine that is busy with other tests. `cargo xtask examples`
/// prints how long they do on a quiet one.
const AT_MOST: Duration = Duration::from_secs(30);

/// Whether new pods find a node.
pub(crate) fn let_pods_start(stead: &Stead, may_start: bool) {
    let node = stead.field("nodes", ".items[0].metadata.name");
    let unschedulable = !may_start;
    stead.run(&format!("patch node {node} -p '{{\"spec\":{{\"unschedulable\":{unschedulable}}}}}'"));
}

/// Kills the pod that takes writes while somebody writes, and keeps it from coming back until another one takes them.
/// Answers with its name.
pub(crate) fn lose_primary(stead: &Stead, writer: &Writer<'_>, primary: impl Fn() -> String) -> String {
    let lost = primary();
    let_pods_start(stead, false);
    stead.run(&format!("delete pod {lost} --grace-period=0 --force"));
    until("another one takes writes", || !["", &lost].contains(&&*primary()));
    writer.acknowledged_past(writer.acknowledged_past(0));
    let_pods_start(stead, true);
    stead.comes_back(&lost);
    let silence = writer.longest_silence();
    println!(
        "measured: {lost} was killed and kept away, and writes waited for {:.1} s",
        silence.as_secs_f64()
    );
    assert!(silence < AT_MOST, "{silence:?}");
    lost
}
