//! Stories about one Job `import`, and about CronJobs: pods are called by the order in which they came, and a kubelet
//! does what the story tells it.

mod cron_jobs;
mod harness;
mod lifecycle;
mod races;

use serde_json::{Value, json};

use crate::script::format_waits;
use crate::sim::Sim;

/// What the log tells of.
const LOG_FILTERS: &[&str] = &["pod/", "job/"];
/// What events tell that the log does not.
const IGNORED_EVENTS: &[&str] = &["SuccessfulCreate", "SuccessfulDelete", "Scheduled", "Killing"];

/// Tells the story: each line of `script` is done, the planners come to rest, and what they did follows.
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

/// The pod's container has ended with this code.
fn exit_pod(sim: &mut Sim, pod: &str, code: i64) {
    let phase = if code == 0 { "Succeeded" } else { "Failed" };
    let terminated = json!({"exitCode": code, "finishedAt": sim.now.to_string()});
    let status = json!({"phase": phase, "containerStatuses": [{"name": "main", "image": "", "imageID": "",
        "ready": false, "restartCount": 0, "state": {"terminated": terminated}}]});
    sim.pod_status(pod, &status);
}

/// `completions=3 parallelism=2 indexed`, and any other field of the spec with its value as JSON.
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

/// `= 2 active, 1 succeeded (0-2), 1 failed; Complete` from the status that was written.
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
