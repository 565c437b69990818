//! Explains a further user of a generated database that its Secret lists, but its server does not apply.

use node_plan::write_report::{WriteReport, WriteState};
use plan_core::World;
use plan_core::objects::{label, name};
use plan_core::workload::Workload;

use crate::{Cause, namespace_flag};

/// The start of the message in a member's report on writes. `USER: REASON` follows.
const PREFIX: &str = "cannot apply the user ";

/// Returns the first user that a member which accepts writes has refused.
pub(crate) fn refused_user(world: &World, workload: Workload<'_>) -> Option<Cause> {
    let app = label(workload.metadata(), "app.kubernetes.io/name")?;
    let reports = workload.pods(world).into_iter().filter_map(WriteReport::of_pod);
    let mut accepting = reports.filter(|report| report.state == WriteState::Accepted);
    let report = accepting.find(|report| report.message.starts_with(PREFIX))?;
    let (user, reason) = report.message.strip_prefix(PREFIX)?.split_once(": ")?;
    // The name is the pod's own text, and becomes part of a command.
    if !user.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter)) {
        return None;
    }
    let (set, flag) = (name(workload.metadata()), namespace_flag(workload.namespace()));
    let advice = format!(
        "remove the cause, or take the user out of the manifest: stead new {app} {set}{flag} --remove-user {user} --apply"
    );
    Some(
        Cause::new(format!("{} cannot apply the user {user}", workload.reference()))
            .output(reason)
            .fix(advice),
    )
}
