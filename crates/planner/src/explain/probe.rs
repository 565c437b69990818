//! Containers that run and are not Ready: a probe has failed, or has not succeeded yet.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Event, ExecAction, Pod, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::fix::shell_quote;
use super::{Cause, Fix, Remedy, Walk, container, flag, message};
use crate::objects::{name, namespace};
use crate::pods::container_of;

/// How long a probe waits for an answer when it does not say (`SetDefaults_Probe`).
const DEFAULT_TIMEOUT: i32 = 1;
/// How often a probe is made when it does not say.
const DEFAULT_PERIOD: i32 = 10;
/// How many failures in a row count when the probe does not say.
const DEFAULT_THRESHOLD: i32 = 3;

/// Why a running container is not Ready.
pub(super) fn problem(walk: &Walk<'_>, pod: &Pod, status: &ContainerStatus) -> Cause {
    let held = container::of(pod, &status.name);
    let startup = held.and_then(|held| held.startup_probe.as_ref()).filter(|_| status.started == Some(false));
    let (which, probe) = match startup {
        Some(probe) => ("startup", Some(probe)),
        None => ("readiness", held.and_then(|held| held.readiness_probe.as_ref())),
    };
    // What an earlier run was told is not said of this one.
    let since = status.state.as_ref().and_then(|state| state.running.as_ref()?.started_at.clone());
    let cause = match (failure(walk, pod, &status.name, which, since.map(|time| time.0)), probe) {
        (Some(event), probe) => failed(pod, status, which, probe, event),
        (None, Some(probe)) => {
            let text = match not_before(walk, status, probe) {
                Some(rest) => format!("its {which} probe begins in {rest} s (initialDelaySeconds)"),
                None => format!("its {which} probe ({}) has not succeeded yet", spoken(probe)),
            };
            Cause::new(format!("container {} runs; {text}", status.name))
        }
        (None, None) => probeless(walk, status, held),
    };
    let cause = cause.because(startup.and_then(|probe| patience(walk, status, probe)));
    cause.because(restarted(walk, pod, status))
}

/// A probe that has failed, as its node told it.
fn failed(pod: &Pod, status: &ContainerStatus, which: &str, probe: Option<&Probe>, event: &Event) -> Cause {
    let times = match event.count.unwrap_or(1) {
        1 => "once".to_owned(),
        count => format!("{count} times"),
    };
    let container = &status.name;
    let said = finding(message(event));
    let how = probe.map_or(String::new(), |probe| format!(" ({})", spoken(probe)));
    let cause =
        Cause::new(format!("container {container} has failed its {which} probe {times}{how}")).words(said);
    match probe {
        Some(probe) => cause.fix(remedy(pod, container, probe, said)),
        None => cause,
    }
}

/// What helps against a probe's failure, or shows what would.
fn remedy(pod: &Pod, container: &str, probe: &Probe, said: &str) -> Fix {
    let (pod_name, flag) = (name(&pod.metadata), flag(namespace(&pod.metadata)));
    let logs = |text: &str| container::logs(text, pod, container, "");
    let said = said.to_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| said.contains(word));
    if has(&["no port named"]) {
        return "name one of the container's ports in the probe, or give its number".into();
    }
    if has(&["no answer within", "deadline exceeded", "timed out", "timeout"]) {
        let now = probe.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT);
        return logs("see why it is slow").then(format!("or raise the probe's timeoutSeconds (now {now})"));
    }
    if let Some(exec) = &probe.exec {
        let command = format!("stead exec {pod_name}{flag} -c {container} -- {}", command(exec));
        return Fix::run(Remedy::RunProbe, "try it yourself", command);
    }
    if has(&["connection refused"]) {
        return logs("nothing listens there; read its log").then("or correct the probe's port");
    }
    logs("read its log")
}

/// What a probe does: `tcpSocket 5432`.
fn spoken(probe: &Probe) -> String {
    let number = |port: &IntOrString| match port {
        IntOrString::Int(number) => number.to_string(),
        IntOrString::String(name) => name.clone(),
    };
    if let Some(exec) = &probe.exec {
        format!("exec {}", command(exec))
    } else if let Some(http) = &probe.http_get {
        format!("httpGet {} on port {}", http.path.as_deref().unwrap_or("/"), number(&http.port))
    } else if let Some(tcp) = &probe.tcp_socket {
        format!("tcpSocket {}", number(&tcp.port))
    } else if let Some(grpc) = &probe.grpc {
        let service = grpc.service.as_deref().filter(|service| !service.is_empty());
        format!("grpc {}{}", grpc.port, service.map_or(String::new(), |service| format!(" {service}")))
    } else {
        "of no kind".to_owned()
    }
}

/// A command as somebody types it.
fn command(exec: &ExecAction) -> String {
    exec.command.iter().flatten().map(|word| shell_quote(word)).collect::<Vec<_>>().join(" ")
}

/// In how many seconds the first probe is made, if it was not yet.
fn not_before(walk: &Walk<'_>, status: &ContainerStatus, probe: &Probe) -> Option<i64> {
    let delay = SignedDuration::from_secs(probe.initial_delay_seconds?.into());
    let rest = delay - run_time(walk, status)?;
    rest.is_positive().then(|| rest.as_secs().max(1))
}

/// How long the container runs.
fn run_time(walk: &Walk<'_>, status: &ContainerStatus) -> Option<SignedDuration> {
    let started = status.state.as_ref()?.running.as_ref()?.started_at.as_ref()?;
    Some(walk.now.duration_since(started.0))
}

/// How long a container may take to start before it is started again.
fn patience(walk: &Walk<'_>, status: &ContainerStatus, probe: &Probe) -> Option<Cause> {
    let of = |value: Option<i32>, default: i32| i64::from(value.unwrap_or(default));
    let failures = of(probe.failure_threshold, DEFAULT_THRESHOLD);
    let all = of(probe.initial_delay_seconds, 0) + failures * of(probe.period_seconds, DEFAULT_PERIOD);
    let so_far = run_time(walk, status)?.as_secs();
    (so_far < all).then(|| {
        Cause::new(format!(
            "it has run for {so_far} s; if the probe does not succeed within {all} s, it is restarted"
        ))
    })
}

/// A container that nothing asks whether it is ready.
fn probeless(walk: &Walk<'_>, status: &ContainerStatus, held: Option<&Container>) -> Cause {
    let container = &status.name;
    let hook = held.and_then(|held| held.lifecycle.as_ref()?.post_start.as_ref());
    match run_time(walk, status).filter(|time| time.as_secs() > 0) {
        _ if hook.is_some() => {
            Cause::new(format!("container {container} runs; it is ready once its postStart hook has ended"))
        }
        Some(time) => Cause::new(format!(
            "container {container} has run for {} s, but its node has not reported it ready yet",
            time.as_secs()
        )),
        None => Cause::new(format!("container {container} has only just been started")),
    }
}

/// How the run before this one ended, where there was one.
fn restarted(walk: &Walk<'_>, pod: &Pod, status: &ContainerStatus) -> Option<Cause> {
    let end = container::last_run(walk, pod, status).filter(|_| status.restart_count > 0)?;
    let killed = killed(walk, pod, status);
    let times = match status.restart_count {
        1 => "was restarted".to_owned(),
        count => format!("was restarted {count} times"),
    };
    Some(Cause::new(format!("it {times}")).because([end.because(killed)]))
}

/// That the container's last run was stopped because a probe or its postStart hook failed, with what they told.
pub(super) fn killed(walk: &Walk<'_>, pod: &Pod, status: &ContainerStatus) -> Option<Cause> {
    let (container, ns) = (status.name.as_str(), namespace(&pod.metadata));
    let began = container::end(status).and_then(|end| end.started_at.as_ref()).map(|time| time.0);
    let begin = format!("Container {container} failed ");
    let is_kill = |event: &Event| message(event).starts_with(&begin);
    let event = walk.event_that("Pod", ns, name(&pod.metadata), &["Killing"], is_kill);
    let event = event.filter(|event| !is_before(event, began))?;
    let failed = event.message.as_deref()?.strip_prefix(&begin)?;
    if failed.starts_with("its postStart hook") {
        return Some(hook_failed(walk, pod, container, began));
    }
    let which = ["startup", "liveness"].into_iter().find(|which| failed.starts_with(which))?;
    let held = container::of(pod, container);
    let probe = held
        .and_then(|c| if which == "startup" { c.startup_probe.as_ref() } else { c.liveness_probe.as_ref() });
    let how = probe.map_or(String::new(), |probe| format!(" ({})", spoken(probe)));
    let found = failure(walk, pod, container, which, began);
    let cause = Cause::new(format!("it was stopped because it failed its {which} probe{how}"));
    Some(cause.words(found.map_or("", |event| finding(message(event)))))
}

/// That a container was stopped because its postStart hook failed.
fn hook_failed(walk: &Walk<'_>, pod: &Pod, container: &str, since: Option<Timestamp>) -> Cause {
    let begin = format!("PostStartHook failed: container {container}: ");
    let (ns, pod_name, reasons) = (namespace(&pod.metadata), name(&pod.metadata), &["FailedPostStartHook"]);
    let event = walk.event_that("Pod", ns, pod_name, reasons, |event| message(event).starts_with(&begin));
    let event = event.filter(|event| !is_before(event, since));
    let found = event.and_then(|event| event.message.as_deref()?.strip_prefix(&begin));
    Cause::new("it was stopped because its postStart hook failed").words(found.unwrap_or_default())
}

/// What the node told last, and not before `since`, of such a probe of the container. An event that names no
/// container may be about any.
fn failure<'w>(
    walk: &Walk<'w>,
    pod: &Pod,
    container: &str,
    probe: &str,
    since: Option<Timestamp>,
) -> Option<&'w Event> {
    let is_about = |event: &Event| {
        let named = event.involved_object.field_path.as_deref().and_then(container_of);
        message(event).to_lowercase().starts_with(probe) && named.is_none_or(|named| named == container)
    };
    let ns = namespace(&pod.metadata);
    let event = walk.event_that("Pod", ns, name(&pod.metadata), &["Unhealthy"], is_about);
    event.filter(|event| !is_before(event, since))
}

/// Whether an event is older than a moment. Of one without a time nobody knows.
pub(super) fn is_before(event: &Event, moment: Option<Timestamp>) -> bool {
    let told = super::moment(event).map(Timestamp::as_second);
    told.is_some_and(|told| moment.is_some_and(|moment| told < moment.as_second()))
}

/// What a probe found, without saying again which probe it was.
fn finding(said: &str) -> &str {
    let said = said.split_once(": ").map_or(said, |(_, rest)| rest);
    said.trim_end().trim_end_matches(':')
}
