//! Adds log excerpts to failed containers that left no termination message.

use std::cmp::Reverse;

use apimachinery::meta::ObjectExt;
use explain::RECENT_CRASH_PERIOD;
use explain::crash_logs::{excerpt, tail_lines};
use jiff::Timestamp;
use serde_json::Value;

use crate::session::Session;

/// The maximum number of container logs to read.
const MAX_LOGS: usize = 8;

/// Adds a log excerpt to the status of each container that failed without a termination message. Unreadable logs are
/// skipped. Covers the pods of `namespace`, or of all namespaces, starting with those of `target`.
pub(super) async fn add(session: &Session, namespace: Option<&str>, target: &Value, pods: &mut [Value]) {
    let Ok(resource) = session.resource("pods").await else { return };
    // The target's pods come first, because the number of logs is limited.
    let is_target = |pod: &Value| {
        pod.uid() == target.uid() || pod.owner_references().iter().any(|owner| owner["uid"] == *target.uid())
    };
    let is_near = |pod: &Value| namespace.is_none_or(|namespace| pod.namespace() == namespace);
    let mut runs: Vec<(usize, FailedRun)> = Vec::new();
    for (index, pod) in pods.iter().enumerate().filter(|(_, pod)| is_near(pod)) {
        runs.extend(failed_runs(pod).into_iter().map(|run| (index, run)));
    }
    // Current failures come before past ones, of which the newest are reported.
    runs.sort_by_key(|(index, run)| {
        (!is_target(&pods[*index]), run.has_recovered.then_some(Reverse(run.exited)))
    });
    for (index, run) in runs.into_iter().take(MAX_LOGS) {
        let pod = &mut pods[index];
        let url = resource
            .subresource_url(pod.namespace(), pod.name(), "log")
            .with("container", run.container.as_str());
        let Some(end) = pod.pointer_mut(&run.pointer) else { continue };
        let lines = tail_lines(end["exitCode"].as_i64().unwrap_or_default()).to_string();
        let url =
            url.with("tailLines", lines.as_str()).flag("timestamps", true).flag("previous", run.is_previous);
        let Ok(log) = session.api.get_text(&url).await else { continue };
        // With FallbackToLogsOnError, the message is either the program's own or the end of the log.
        let last_line = end["message"].as_str().and_then(|message| message.trim_end().lines().next_back());
        if last_line.is_none_or(|line| log.trim_end().ends_with(line)) {
            end["message"] = excerpt(&log, run.exited).into();
        }
    }
}

/// A container's last run, whose log may explain its failure.
struct FailedRun {
    container: String,
    /// The JSON pointer to its `terminated` state in the pod.
    pointer: String,
    /// While a container waits for its restart, its last run already counts as the previous one.
    is_previous: bool,
    has_recovered: bool,
    exited: Option<Timestamp>,
}

fn failed_runs(pod: &Value) -> Vec<FailedRun> {
    let mut runs = Vec::new();
    for (specs, list) in [("initContainers", "initContainerStatuses"), ("containers", "containerStatuses")] {
        for (index, status) in pod["status"][list].as_array().into_iter().flatten().enumerate() {
            let is_previous = status["state"]["terminated"].is_null();
            let state = if is_previous { "lastState" } else { "state" };
            let end = &status[state]["terminated"];
            let falls_back = pod["spec"][specs].as_array().into_iter().flatten().any(|spec| {
                spec["name"] == status["name"] && spec["terminationMessagePolicy"] == "FallbackToLogsOnError"
            });
            let needs_log = falls_back || end["message"].as_str().is_none_or(str::is_empty);
            let exited: Option<Timestamp> = end["finishedAt"].as_str().and_then(|time| time.parse().ok());
            let is_recent =
                exited.is_some_and(|time| Timestamp::now().duration_since(time) <= RECENT_CRASH_PERIOD);
            let has_recovered = status["ready"] == true;
            if end.is_object() && end["exitCode"] != 0 && needs_log && (is_recent || !has_recovered) {
                let container = status["name"].as_str().unwrap_or_default().to_owned();
                let pointer = format!("/status/{list}/{index}/{state}/terminated");
                runs.push(FailedRun { container, pointer, is_previous, has_recovered, exited });
            }
        }
    }
    runs
}
