//! `describe job` and `describe cronjob`.

use apimachinery::meta::ObjectExt;
use apimachinery::time::{human_age, parse};
use serde_json::Value;

use super::common::{Lines, controller, items, non_empty_or, text_at, timestamp_at, value_text};
use super::containers;
use super::set::{conditions, selector};

const UNSET: &str = "<unset>";

pub(super) fn write(lines: &mut Lines, job: &Value) {
    write_header(lines, job);
    lines.optional(0, "Controlled By", controller(job));
    lines.field(0, "Parallelism", non_empty_or(text_at(job, "/spec/parallelism"), UNSET));
    lines.field(0, "Completions", non_empty_or(text_at(job, "/spec/completions"), UNSET));
    lines.optional(0, "Completion Mode", text_at(job, "/spec/completionMode"));
    lines.optional(0, "Suspend", text_at(job, "/spec/suspend"));
    lines.optional(0, "Backoff Limit", text_at(job, "/spec/backoffLimit"));
    lines.optional(0, "Backoff Limit Per Index", text_at(job, "/spec/backoffLimitPerIndex"));
    lines.optional(0, "TTL Seconds After Finished", text_at(job, "/spec/ttlSecondsAfterFinished"));
    lines.optional(0, "Start Time", timestamp_at(job, "/status/startTime"));
    lines.optional(0, "Completed At", timestamp_at(job, "/status/completionTime"));
    let time = |pointer: &str| parse(&text_at(job, pointer));
    if let (Some(started), Some(completed)) = (time("/status/startTime"), time("/status/completionTime")) {
        lines.field(0, "Duration", human_age(started, completed));
    }
    let deadline = text_at(job, "/spec/activeDeadlineSeconds");
    if !deadline.is_empty() {
        lines.field(0, "Active Deadline Seconds", format!("{deadline}s"));
    }
    let count = |field: &str| non_empty_or(text_at(job, &format!("/status/{field}")), "0");
    lines.field(
        0,
        "Pods Statuses",
        format!(
            "{} Active ({} Ready) / {} Succeeded / {} Failed",
            count("active"),
            count("ready"),
            count("succeeded"),
            count("failed")
        ),
    );
    if text_at(job, "/spec/completionMode") == "Indexed" {
        lines.field(0, "Completed Indexes", non_empty_or(text_at(job, "/status/completedIndexes"), "<none>"));
        lines.optional(0, "Failed Indexes", text_at(job, "/status/failedIndexes"));
    }
    containers::pod_template(lines, &job["spec"]["template"]);
    conditions(lines, items(job, "/status/conditions"));
}

pub(super) fn write_cron(lines: &mut Lines, cron: &Value) {
    lines.field(0, "Name", cron.name());
    lines.field(0, "Namespace", cron.namespace());
    lines.labels(0, "Labels", cron.meta_map("labels"));
    lines.annotations(0, cron);
    let spec = |field: &str| non_empty_or(text_at(cron, &format!("/spec/{field}")), UNSET);
    lines.field(0, "Schedule", spec("schedule"));
    lines.optional(0, "Time Zone", text_at(cron, "/spec/timeZone"));
    lines.field(0, "Concurrency Policy", spec("concurrencyPolicy"));
    lines.field(0, "Suspend", if cron["spec"]["suspend"] == true { "True" } else { "False" });
    lines.field(0, "Successful Job History Limit", spec("successfulJobsHistoryLimit"));
    lines.field(0, "Failed Job History Limit", spec("failedJobsHistoryLimit"));
    let deadline = text_at(cron, "/spec/startingDeadlineSeconds");
    let deadline = if deadline.is_empty() { UNSET.to_owned() } else { format!("{deadline}s") };
    lines.field(0, "Starting Deadline Seconds", deadline);
    let job = &cron["spec"]["jobTemplate"]["spec"];
    lines.field(0, "Parallelism", non_empty_or(text_at(job, "/parallelism"), UNSET));
    lines.field(0, "Completions", non_empty_or(text_at(job, "/completions"), UNSET));
    containers::pod_template(lines, &job["template"]);
    lines.field(0, "Last Schedule Time", non_empty_or(timestamp_at(cron, "/status/lastScheduleTime"), UNSET));
    let active: Vec<String> =
        items(cron, "/status/active").iter().map(|job| value_text(&job["name"])).collect();
    lines.field(0, "Active Jobs", non_empty_or(active.join(", "), "<none>"));
}

fn write_header(lines: &mut Lines, job: &Value) {
    lines.field(0, "Name", job.name());
    lines.field(0, "Namespace", job.namespace());
    lines.field(0, "Selector", selector(&job["spec"]["selector"]));
    lines.labels(0, "Labels", job.meta_map("labels"));
    lines.annotations(0, job);
}
