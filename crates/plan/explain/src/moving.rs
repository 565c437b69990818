//! Explains StatefulSets that `stead move` is moving to or from another cluster.

use k8s_openapi::api::apps::v1::StatefulSet;
use plan_core::objects::{annotation, name};
use serde_json::Value;

use super::Cause;

/// The annotation in which `stead move` records its progress.
pub const MOVE_ANNOTATION: &str = apimachinery::annotations::MOVE;

/// The advice for an interrupted move.
const RESUME_ADVICE: &str = "if the move command has exited, run it again to resume; with --undo, the StatefulSet restarts at the \
     source";

/// Returns the progress of the StatefulSet's move, if any.
pub(crate) fn move_progress(set: &StatefulSet) -> Option<Cause> {
    let state: Value = serde_json::from_str(annotation(&set.metadata, MOVE_ANNOTATION)?).ok()?;
    let (set, peer) = (format!("statefulset/{}", name(&set.metadata)), state["other"].as_str()?);
    Some(match state["phase"].as_str()? {
        "Copying" => {
            Cause::healthy(format!("{set} is being moved to {peer}: it runs while its data is copied"))
        }
        "Stopped" => {
            Cause::new(format!("{set} is stopped until its final changes have been copied to {peer}"))
                .fix(RESUME_ADVICE)
        }
        "Receiving" => {
            Cause::expected(format!("{set} has no pods until its data has been copied from {peer}"))
                .fix(RESUME_ADVICE)
        }
        "Leaving" => {
            let activity = state["doing"].as_str().unwrap_or_default();
            Cause::expected(format!("{set} is being moved to {peer}, one replica at a time: {activity}"))
                .fix(RESUME_ADVICE)
        }
        "Joining" => Cause::expected(format!("{set} is being moved from {peer}, one replica at a time"))
            .fix(RESUME_ADVICE),
        "Moved" if state["back"] == true => {
            Cause::new(format!("{set} is stopped until its data has returned from {peer}"))
                .fix("if the command has exited, run `stead move` with --undo again")
        }
        "Moved" => Cause::healthy(format!(
            "{set} has been moved to {peer}; it stays here without pods until you run `stead move` with \
             --done or --undo"
        )),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stateful_set_reports_move_progress() {
        let cause_for = |phase: &str| {
            let state = json!({"phase": phase, "other": "namespace shop at https://there"}).to_string();
            let set = json!({"metadata": {"name": "db", "annotations": {MOVE_ANNOTATION: state}}});
            move_progress(&serde_json::from_value(set).expect("a set"))
        };
        let stopped = cause_for("Stopped").expect("it waits");
        assert_eq!(
            stopped.text,
            "statefulset/db is stopped until its final changes have been copied to namespace shop at \
             https://there"
        );
        assert!(stopped.fix.is_some() && !stopped.is_healthy());
        assert!(cause_for("Copying").is_some_and(|cause| cause.is_healthy()));
        assert!(cause_for("Receiving").is_some_and(|cause| !cause.is_healthy()));
        assert!(cause_for("Leaving").is_some_and(|cause| cause.text.contains("one replica at a time")));
        assert_eq!(cause_for("Arrived"), None);
    }

    #[test]
    fn interrupted_undo_is_not_healthy() {
        let state = json!({"phase": "Moved", "back": true, "other": "prod"}).to_string();
        let set = json!({"metadata": {"name": "db", "annotations": {MOVE_ANNOTATION: state}}});
        let cause = move_progress(&serde_json::from_value(set).expect("a set")).expect("it waits");
        assert_eq!(cause.text, "statefulset/db is stopped until its data has returned from prod");
        assert!(cause.fix.is_some() && !cause.is_healthy());
    }
}
