//! Scripted scenarios for the Job `import`, and tests of CronJobs. Pods are numbered in creation order, and the script
//! drives the kubelet.

mod cron_jobs;
mod harness;
mod lifecycle;
mod races;

use serde_json::{Value, json};

use crate::script::format_waits;
use crate::sim::Sim;

/// Only log lines that contain one of these strings appear in the transcript.
const LOG_FILTERS: &[&str] = &["pod/", "job/"];
/// Reasons of routine events that are omitted from the transcript.
const IGNORED_EVENTS: &[&str] = &["SuccessfulCreate", "SuccessfulDelete", "Scheduled", "Killing"];

/// Runs each line of `script`, lets the planners settle, and returns a transcript of their actions.
fn run_script(script: &str) -> String {
    let mut sim = Sim::new();
    let mut output = String::new();
    let mut pod_names: Vec<String> = Vec::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        sim.log.clear();
        sim.events.clear();
        run_line(&mut sim, &pod_names, line);
        sim.settle();
        let created = sim.log.iter().filter_map(|line| line.strip_prefix("create pod/"));
        pod_names.extend(created.map(str::to_owned).collect::<Vec<_>>());
        output += &format!("> {line}\n");
        for line in sim.log.iter().filter(|line| LOG_FILTERS.iter().any(|word| line.contains(word))) {
            output += &format!("{line}\n");
        }
        for event in
            sim.events.iter().filter(|event| !IGNORED_EVENTS.iter().any(|word| event.starts_with(word)))
        {
            output += &format!("! {event}\n");
        }
        output += &format_waits(&sim, "job-controller");
        output += &format!("{}\n", status(&sim));
    }
    for (number, name) in pod_names.iter().enumerate() {
        output = output.replace(name.as_str(), &format!("p{}", number + 1));
    }
    output
}

fn run_line(sim: &mut Sim, pod_names: &[String], line: &str) {
    let args: Vec<&str> = line.split_whitespace().collect();
    let word = args.get(1).copied().unwrap_or_default();
    let pods = || -> Vec<&String> {
        let numbers = args[1..].iter().map_while(|word| word.parse::<usize>().ok());
        numbers.map(|number| &pod_names[number - 1]).collect()
    };
    match args[0] {
        "job" => drop(sim.create_object(job(&args[1..]))),
        "run" => pods().iter().for_each(|pod| sim.ready(pod)),
        "succeed" => pods().iter().for_each(|pod| exit_pod(sim, pod, 0)),
        "fail" => pods().iter().for_each(|pod| exit_pod(sim, pod, 1)),
        "exit" => {
            let pod: usize = word.parse().expect("a pod's number");
            exit_pod(sim, &pod_names[pod - 1], args[2].parse().expect("an exit code"));
        }
        "delete" => pods().iter().for_each(|pod| sim.remove("Pod", pod, &[])),
        "unlabel" => {
            pods().iter().for_each(|pod| sim.edit("Pod", pod, |pod| pod["metadata"]["labels"] = json!({})));
        }
        "suspend" => sim.edit("Job", "import", |job| job["spec"]["suspend"] = true.into()),
        "resume" => sim.edit("Job", "import", |job| job["spec"]["suspend"] = false.into()),
        "parallelism" => sim.edit("Job", "import", |job| {
            job["spec"]["parallelism"] = word.parse::<i64>().expect("a number").into();
        }),
        "delete-job" => sim.remove("Job", "import", &[]),
        "tick" => sim.tick(word.parse().expect("seconds")),
        other => panic!("no such verb: {other}"),
    }
}

/// Marks the pod's container as terminated with this exit code.
fn exit_pod(sim: &mut Sim, pod: &str, code: i64) {
    let phase = if code == 0 { "Succeeded" } else { "Failed" };
    let terminated = json!({"exitCode": code, "finishedAt": sim.now.to_string()});
    let status = json!({"phase": phase, "containerStatuses": [{"name": "main", "image": "", "imageID": "",
        "ready": false, "restartCount": 0, "state": {"terminated": terminated}}]});
    sim.pod_status(pod, &status);
}

/// Builds a Job from options such as `completions=3 parallelism=2 indexed`. Any spec field can be set to a JSON value.
fn job(options: &[&str]) -> Value {
    let mut job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "import", "namespace": "default"},
        "spec": {"completions": 1, "parallelism": 1, "backoffLimit": 6, "completionMode": "NonIndexed",
            "podReplacementPolicy": "TerminatingOrFailed", "selector": {"matchLabels": {"job": "import"}},
            "template": {"metadata": {"labels": {"job": "import"}},
                "spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "import:1"}]}}},
    });
    for option in options {
        match option.split_once('=') {
            Some((field, value)) => {
                job["spec"][field] = serde_json::from_str(value).unwrap_or_else(|_| value.into());
            }
            None => job["spec"]["completionMode"] = "Indexed".into(),
        }
    }
    job
}

/// Summarizes the stored status, for example `= 2 active, 1 succeeded, 1 failed; Complete`.
fn status(sim: &Sim) -> String {
    let Some(job) = sim.get("Job", "default", "import") else { return "= none".to_owned() };
    let status = &job["status"];
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    let mut output = format!("= {} active, {} succeeded", count("active"), count("succeeded"));
    for (field, name) in [("completedIndexes", "done"), ("failedIndexes", "lost")] {
        if let Some(indexes) = status[field].as_str().filter(|text| !text.is_empty()) {
            output += &format!(" ({name}: {indexes})");
        }
    }
    output += &format!(", {} failed", count("failed"));
    if count("terminating") > 0 {
        output += &format!(", {} terminating", count("terminating"));
    }
    let conditions = status["conditions"].as_array().cloned().unwrap_or_default();
    let true_conditions = conditions
        .iter()
        .filter(|true_conditions| true_conditions["status"] == "True")
        .filter_map(|true_conditions| true_conditions["type"].as_str());
    let true_conditions: Vec<&str> = true_conditions.collect();
    if true_conditions.is_empty() { output } else { format!("{output}; {}", true_conditions.join(", ")) }
}
