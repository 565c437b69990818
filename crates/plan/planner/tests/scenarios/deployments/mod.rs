//! Scripted scenarios for the Deployment `web`. Pods are numbered in creation order (`web-r1-1` is the first pod, from
//! the first template), and the script drives the kubelet.

mod properties;
mod replacements;
mod rollouts;

use serde_json::{Value, json};

use crate::script::format_waits;
use crate::sim::Sim;

/// Only log lines that contain one of these strings appear in the transcript.
const LOG_FILTERS: &[&str] = &["pod/", "replicaset/"];

/// Runs each line of `script`, lets the planners settle, and returns a transcript of their actions. Lines that start
/// with `~` are omitted from the transcript.
fn run_script(script: &str) -> String {
    let mut sim = Sim::new();
    let mut output = String::new();
    let mut replica_set_names: Vec<String> = Vec::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        sim.log.clear();
        sim.events.clear();
        let (is_printed, line) = line.strip_prefix("~ ").map_or((true, line), |line| (false, line));
        perform(&mut sim, line);
        sim.settle();
        replica_set_names.extend(
            sim.names("ReplicaSet")
                .into_iter()
                .filter(|name| !replica_set_names.contains(name))
                .collect::<Vec<_>>(),
        );
        if !is_printed {
            continue;
        }
        let mut lines = vec![format!("> {line}")];
        lines.extend(
            sim.log.iter().filter(|line| LOG_FILTERS.iter().any(|word| line.contains(word))).cloned(),
        );
        let scaled = sim.events.iter().filter_map(|event| event.strip_prefix("ScalingReplicaSet "));
        lines.extend(scaled.map(|event| format!("! {event}")));
        lines.extend(format_waits(&sim, "deployment-controller").lines().map(str::to_owned));
        lines.push(status(&sim));
        output += &(lines.join("\n") + "\n");
    }
    // Replace template hashes with numbers in creation order.
    for (index, name) in replica_set_names.iter().enumerate() {
        output = output.replace(name.as_str(), &format!("web-r{}", index + 1));
    }
    output
}

/// Returns the name of the nth pod created, or `None` if it no longer exists.
fn pod(sim: &Sim, number: &str) -> Option<String> {
    sim.names("Pod").into_iter().find(|name| name.rsplit('-').next() == Some(number))
}

fn perform(sim: &mut Sim, line: &str) {
    let args: Vec<&str> = line.split_whitespace().collect();
    let word = args.get(1).copied().unwrap_or_default();
    let pods = |sim: &Sim| -> Vec<String> {
        let numbers = args[1..].iter();
        numbers.map(|number| pod(sim, number).unwrap_or_else(|| panic!("no pod {number}"))).collect()
    };
    let number = || word.parse::<i64>().unwrap_or_else(|_| panic!("{word} is no number"));
    match args[0] {
        "deployment" => {
            sim.create_object(deployment(&args[1..]));
        }
        "replicas" => sim.edit("Deployment", "web", |d| d["spec"]["replicas"] = number().into()),
        "image" => sim.edit("Deployment", "web", |d| {
            d["spec"]["template"]["spec"]["containers"][0]["image"] = word.into();
        }),
        "pause" => sim.edit("Deployment", "web", |d| d["spec"]["paused"] = true.into()),
        "resume" => sim.edit("Deployment", "web", |d| d["spec"]["paused"] = false.into()),
        "ready" => pods(sim).iter().for_each(|pod| sim.ready(pod)),
        "crash" => pods(sim).iter().for_each(|pod| {
            sim.pod_status(
                pod,
                &json!({"phase": "Running", "podIP": "10.42.0.9",
                "conditions": [{"type": "Ready", "status": "False"}],
                "containerStatuses": [{"name": "web", "image": "web:1", "imageID": "", "ready": false,
                    "restartCount": 3, "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]}),
            );
        }),
        "delete" => pods(sim).iter().for_each(|pod| sim.remove("Pod", pod, &[])),
        "finish" => pods(sim).iter().for_each(|pod| sim.finish(pod)),
        "finish-all" => {
            for pod in sim.names("Pod") {
                if is_terminating(sim.pod(&pod).expect("a pod")) {
                    sim.finish(&pod);
                }
            }
        }
        "delete-deployment" => sim.remove("Deployment", "web", &[]),
        "tick" => sim.tick(number()),
        other => panic!("no such verb: {other}"),
    }
}

/// Builds a Deployment from options: `replicas=3 surge=1 unavailable=0 recreate min-ready=10 history=1 deadline=60`.
pub(crate) fn deployment(options: &[&str]) -> Value {
    let mut deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "default", "annotations": {"team": "a"}},
        "spec": {
            "replicas": 3, "revisionHistoryLimit": 10, "progressDeadlineSeconds": 600,
            "selector": {"matchLabels": {"app": "web"}},
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}},
            "template": {"metadata": {"labels": {"app": "web"}},
                         "spec": {"containers": [{"name": "web", "image": "web:1"}]}},
        },
    });
    for option in options {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let amount = || value.parse::<i64>().map_or(Value::from(value), Value::from);
        let spec = &mut deployment["spec"];
        match name {
            "replicas" => spec["replicas"] = amount(),
            "surge" => spec["strategy"]["rollingUpdate"]["maxSurge"] = amount(),
            "unavailable" => spec["strategy"]["rollingUpdate"]["maxUnavailable"] = amount(),
            "recreate" => spec["strategy"] = json!({"type": "Recreate"}),
            "min-ready" => spec["minReadySeconds"] = amount(),
            "history" => spec["revisionHistoryLimit"] = amount(),
            "deadline" => spec["progressDeadlineSeconds"] = amount(),
            other => panic!("no such option: {other}"),
        }
    }
    deployment
}

/// Summarizes the stored status, for example `= 3 pods, 1 updated, 2 available; Progressing True ReplicaSetUpdated`.
fn status(sim: &Sim) -> String {
    let Some(deployment) = sim.get("Deployment", "default", "web") else { return "= none".to_owned() };
    let status = &deployment["status"];
    assert_eq!(status["observedGeneration"], deployment["metadata"]["generation"]);
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    let conditions = status["conditions"].as_array().cloned().unwrap_or_default();
    let condition = |kind: &str| {
        let stored =
            conditions.iter().find(|condition| condition["type"] == kind).cloned().unwrap_or_default();
        let word = |field: &str| stored[field].as_str().unwrap_or_default().to_owned();
        format!("{kind} {} {}", word("status"), word("reason"))
    };
    let available = match condition("Available").contains("True") {
        true => "",
        false => ", not enough",
    };
    format!(
        "= {} pods, {} updated, {} available{available}; {}",
        count("replicas"),
        count("updatedReplicas"),
        count("availableReplicas"),
        condition("Progressing")
    )
}

fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array().cloned().unwrap_or_default();
    conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

fn annotation<'v>(object: &'v Value, key: &str) -> &'v str {
    object["metadata"]["annotations"][key].as_str().unwrap_or_default()
}
