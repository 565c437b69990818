//! Advice about restores.

use explain::Remedy;
use serde_json::json;

use super::case::{Case, claim, consumer, object};

pub(super) fn failed_restore(case: &Case<'_>) {
    case.apply(&object("stead.dev/v1", "Restore", "r", json!({"spec": {"snapshots": ["missing"]}})));
    let mut held = claim("p", json!({}));
    held["metadata"]["annotations"]["stead.dev/restoring"] = format!("{}/r", case.namespace).into();
    case.apply(&held);
    case.apply(&consumer("p"));
    case.wait_for_explanation("pod/p", "has failed: volumesnapshot/missing does not exist");
    case.paste("restore/r", Remedy::DeleteRestore);
    case.wait_for_explanation("pod/p", "was deleted before it completed");
    case.paste("pod/p", Remedy::UseUnrestoredClaim);
    case.ready("p");
}
