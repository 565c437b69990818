//! Advice about restores.

use explain::Remedy;
use serde_json::json;

use super::case::{Case, claim, consumer, mounts_data, object, set};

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

pub(super) fn held_update(case: &Case<'_>) {
    case.apply(&set(json!({"volumeClaimTemplates": [claim("data", json!({}))]}), json!({}), mounts_data()));
    case.wait_for_rollout();
    case.run("annotate sts/db stead.dev/snapshot-before-update=true");
    for (remedy, image) in
        [(Remedy::RetrySnapshot, "busybox:latest"), (Remedy::SkipSnapshot, "library/busybox")]
    {
        case.run("annotate pod/db-0 stead.dev/max-freeze-seconds=0");
        case.run(&format!("set image sts/db main={image}"));
        case.wait_for_explanation("sts/db", "max-freeze-seconds");
        assert_ne!(case.field("pod/db-0", ".spec.containers[0].image"), image);
        case.run("annotate pod/db-0 stead.dev/max-freeze-seconds-");
        case.paste("sts/db", remedy);
        case.wait_for_rollout();
        assert_eq!(case.field("pod/db-0", ".spec.containers[0].image"), image);
    }
}

pub(super) fn crashed_deployment(case: &Case<'_>) {
    case.apply(&crate::protection::manifest("deploy/app", "1"));
    case.run("rollout status app");
    case.run("annotate app stead.dev/snapshot-before-update=true");
    case.run("volume snapshot app --before-update");
    case.apply(&crate::protection::manifest("deploy/app", "bad"));
    let mut advice = case.advice("deploy/app", Remedy::UndoWithData);
    advice.command += " --yes";
    advice.paste();
    assert_eq!(case.run("exec app -- uniq /data/log"), "1-1-1\n");
}
