//! Explains containers that are waiting, terminated, or running but not Ready.

use k8s_openapi::api::core::v1::{
    Container, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus, Event, Pod,
};
use node_plan::pod_actions::{SHUTDOWN_MESSAGE, START_ERROR};
use plan_core::objects::{name, namespace};
use plan_core::pods::{self, spec};

use super::api_text::container::{
    StartFailure, restart_backoff, start_failure, unsupported_feature, violates_run_as_non_root,
};
use super::{Cause, Explainer, Fix, Remedy, is_current_pull, last_observed, namespace_flag, probe};

/// The event reasons for a pod that its node cannot start.
const START_FAILURE_REASONS: &[&str] = &["FailedMount", "FailedCreatePodSandBox"];

/// Returns whether the node has tried to create the container, which implies that its references once existed.
pub(crate) fn has_run(status: &ContainerStatus) -> bool {
    let state = status.state.clone().unwrap_or_default();
    let reason = state.waiting.and_then(|waiting| waiting.reason).unwrap_or_default();
    let before = status.last_state.as_ref().is_some_and(|last| last.terminated.is_some());
    let was_created = state.running.is_some() || state.terminated.is_some() || before;
    was_created || matches!(reason.as_str(), "CreateContainerError" | "RunContainerError")
}

/// Whether the container is still to be started, for the first time or again.
pub(crate) fn needs_start(pod: &Pod, status: &ContainerStatus) -> bool {
    let state = status.state.clone().unwrap_or_default();
    let init_succeeded =
        state.terminated.is_some_and(|termination| termination.exit_code == 0) && is_init(pod, &status.name);
    state.running.is_none() && !init_succeeded
}

/// Returns the reason why the container is not Ready, if any.
pub(crate) fn problem(explainer: &Explainer<'_>, pod: &Pod, status: &ContainerStatus) -> Option<Cause> {
    let state = status.state.as_ref()?;
    if let Some(waiting) = &state.waiting {
        return waiting_problem(explainer, pod, status, waiting);
    }
    if let Some(termination) = &state.terminated {
        let init_succeeded = is_init(pod, &status.name) && termination.exit_code == 0;
        return if init_succeeded { None } else { terminated_problem(explainer, pod, status, termination) };
    }
    let running = state.running.as_ref().filter(|_| !status.ready)?;
    if is_init(pod, &status.name) && !is_sidecar(pod, &status.name) {
        let since = running.started_at.as_ref();
        let since = since.map_or(String::new(), |at| format!("; it has run for {}", explainer.age(at.0)));
        let fix = logs_fix("read its log", pod, &status.name, "");
        let text = format!("init container {} has not finished yet{since}", status.name);
        return Some(Cause::new(text).fix(fix).starting_if(explainer.is_starting(pod)));
    }
    Some(probe::problem(explainer, pod, status).starting_if(explainer.is_starting(pod)))
}

/// Explains a terminated container, including any later node error that prevents its restart.
fn terminated_problem(
    explainer: &Explainer<'_>,
    pod: &Pod,
    status: &ContainerStatus,
    termination: &ContainerStateTerminated,
) -> Option<Cause> {
    let last_run = last_run(explainer, pod, status);
    let warning =
        explainer.latest_event("Pod", namespace(&pod.metadata), name(&pod.metadata), START_FAILURE_REASONS);
    let warning =
        warning.filter(|event| last_observed(event) > termination.finished_at.as_ref().map(|at| at.0));
    let Some(warning) = warning else { return last_run };
    let reason = warning.reason.as_deref().unwrap_or_default();
    let text = format!("container {} cannot start again; its node reports {reason}", status.name);
    Some(Cause::new(text).output(warning.message.as_deref().unwrap_or_default()).because(last_run))
}

fn waiting_problem(
    explainer: &Explainer<'_>,
    pod: &Pod,
    status: &ContainerStatus,
    waiting: &ContainerStateWaiting,
) -> Option<Cause> {
    let container = &status.name;
    let detail = waiting.message.as_deref().unwrap_or_default();
    let reason = waiting.reason.as_deref().unwrap_or_default();
    let cause = match reason {
        "CrashLoopBackOff" => crash_loop(explainer, pod, status, detail),
        "ImagePullBackOff" | "ErrImagePull" | "ErrImageNeverPull" | "InvalidImageName"
        | "ImageInspectError" => crate::image::problem(explainer, pod, container, reason, detail),
        "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" => {
            let cause = node_error(format!("container {container} cannot be created ({reason})"), detail);
            if violates_run_as_non_root(detail) {
                return Some(
                    cause.fix("set securityContext.runAsUser to a non-root user, or remove runAsNonRoot"),
                );
            }
            cause
        }
        "ContainerCreating" | "PodInitializing" | "" if is_blocked_by_init(pod, container) => return None,
        // The container is starting. Report only an image pull or a warning event.
        "ContainerCreating" | "PodInitializing" | "" => {
            let (ns, pod_name) = (namespace(&pod.metadata), name(&pod.metadata));
            let is_current = |event: &Event| is_current_pull(event, explainer.events);
            if let Some(pull) = explainer.latest_event_matching("Pod", ns, pod_name, &["Pulling"], is_current)
            {
                let text = format!("container {container} is being created; its node is pulling an image");
                let cause = Cause::new(text).output(super::message(pull));
                return Some(cause.starting_if(explainer.is_starting(pod)));
            }
            let event = explainer.latest_event("Pod", ns, pod_name, &[])?;
            let warning = event.reason.as_deref().unwrap_or_default();
            node_error(
                format!("container {container} is being created; its node reports {warning}"),
                super::message(event),
            )
        }
        other => Cause::new(format!("container {container} is waiting ({other})")).output(detail),
    };
    Some(cause)
}

/// Quotes a node's error. For a feature that the node lacks, the part after the last semicolon is its advice.
fn node_error(text: String, error: &str) -> Cause {
    match unsupported_feature(error) {
        Some((error, advice)) => Cause::new(text).output(error).fix(advice),
        None => Cause::new(text).output(error),
    }
}

/// Explains a container in `CrashLoopBackOff` and why it exits.
fn crash_loop(explainer: &Explainer<'_>, pod: &Pod, status: &ContainerStatus, detail: &str) -> Cause {
    let container = &status.name;
    let restarts = match status.restart_count {
        1 => "1 restart".to_owned(),
        count => format!("{count} restarts"),
    };
    let next = next_start(explainer, status, detail).map_or(String::new(), |next| format!(", next {next}"));
    let killed = probe::kill_cause(explainer, pod, status);
    let termination = last_run(explainer, pod, status).map(|termination| termination.because(killed));
    let has_fix = termination.as_ref().is_some_and(|termination| {
        termination.because.iter().chain([termination]).any(|cause| cause.fix.is_some())
    });
    let text = format!("container {container} is in CrashLoopBackOff ({restarts}{next})");
    let cause = Cause::new(text).because(termination);
    // A container that never started has no log.
    if has_fix || self::last_termination(status).is_some_and(is_start_error) {
        return cause;
    }
    cause.fix(logs_fix("read its log", pod, container, " --previous"))
}

/// Advises reading a container's log; `flags` is appended to the command.
pub(crate) fn logs_fix(text: &str, pod: &Pod, container: &str, flags: &str) -> Fix {
    let (pod, flag) = (name(&pod.metadata), namespace_flag(namespace(&pod.metadata)));
    Fix::run(Remedy::Logs, text, format!("stead logs {pod}{flag} -c {container}{flags}"))
}

/// Returns the time until the next restart, from the backoff in the node's message (`back-off 40s restarting failed
/// …`).
fn next_start(explainer: &Explainer<'_>, status: &ContainerStatus, detail: &str) -> Option<String> {
    let backoff = restart_backoff(detail)?;
    let ended = status.last_state.as_ref()?.terminated.as_ref()?.finished_at.as_ref()?.0;
    let remaining = ended.checked_add(backoff).ok()?.duration_since(explainer.now).as_secs();
    Some(if remaining > 0 { format!("in {remaining} s") } else { "now".to_owned() })
}

/// Returns the container's most recent terminated state.
pub(crate) fn last_termination(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let current = status.state.as_ref().and_then(|state| state.terminated.as_ref());
    current.or_else(|| status.last_state.as_ref()?.terminated.as_ref())
}

/// Explains how the container last terminated, with its termination message.
pub(crate) fn last_run(explainer: &Explainer<'_>, pod: &Pod, status: &ContainerStatus) -> Option<Cause> {
    let termination = last_termination(status)?;
    let ago =
        termination.finished_at.as_ref().map_or(String::new(), |at| format!(" {} ago", explainer.age(at.0)));
    let message = termination.message.as_deref().filter(|message| !message.is_empty());
    let output = message.or_else(|| explainer.logs?.excerpt(pod, &status.name)).unwrap_or_default();
    let mut cause =
        Cause::new(exit_summary(&status.name, termination.exit_code, termination.reason.as_deref()) + &ago)
            .output(output);
    if termination.exit_code != 0 {
        cause = cause
            .because(explainer.full_volumes(pod, &status.name, termination, output))
            .because(explainer.illegal_instruction(pod, &status.name, termination.exit_code, output))
            .because(explainer.version_mismatch(pod, &status.name, output));
    } else if probe::kill_cause(explainer, pod, status).is_some() {
        // The container exited cleanly because the node stopped it.
        return Some(cause);
    }
    Some(match exit_fix(pod, status, termination) {
        Some(fix) => cause.fix(fix),
        None => cause,
    })
}

/// Returns, for example, `container db ended with exit code 137 (SIGKILL)`.
pub(crate) fn exit_summary(container: &str, exit_code: i32, reason: Option<&str>) -> String {
    let reason = match (reason, signal(exit_code)) {
        (None | Some("Error"), Some(signal)) => format!(" ({signal})"),
        (Some(reason), _) => format!(" ({reason})"),
        (None, None) => String::new(),
    };
    format!("container {container} ended with exit code {exit_code}{reason}")
}

/// Returns whether the restart policy restarts a regular container after this exit code.
pub(crate) fn should_restart(pod: &Pod, container: &str, exit_code: i32) -> bool {
    let container_policy = find(pod, container).and_then(|container| container.restart_policy.as_deref());
    match container_policy.or_else(|| spec(pod)?.restart_policy.as_deref()) {
        Some("Never") => false,
        Some("OnFailure") => exit_code != 0,
        _ => true,
    }
}

/// Returns the name of a common signal for an exit code of 128 plus the signal number.
fn signal(exit_code: i32) -> Option<&'static str> {
    Some(match exit_code {
        131 => "SIGQUIT",
        132 => "SIGILL",
        134 => "SIGABRT",
        135 => "SIGBUS",
        136 => "SIGFPE",
        137 => "SIGKILL",
        139 => "SIGSEGV",
        143 => "SIGTERM",
        _ => return None,
    })
}

fn exit_fix(pod: &Pod, status: &ContainerStatus, termination: &ContainerStateTerminated) -> Option<String> {
    let detail = termination.message.as_deref().unwrap_or_default();
    match (termination.reason.as_deref(), termination.exit_code) {
        (Some("OOMKilled"), _) => {
            let declared = find(pod, &status.name).and_then(|container| container.resources.as_ref());
            let limits = status.resources.as_ref().or(declared).and_then(|r| r.limits.as_ref());
            let limit = limits.and_then(|limits| limits.get("memory"));
            let current = limit.map_or(String::new(), |limit| format!(" (now {})", limit.0));
            Some(format!("it needs more memory: raise resources.limits.memory{current}"))
        }
        _ if ended_in_shutdown(termination) => None,
        _ if is_start_error(termination) => start_fix(detail).map(str::to_owned),
        // Shells use these exit codes, and usually print the failing command.
        (_, 126 | 127) if detail.is_empty() => Some(
            "a command was not found or is not executable: correct the container's command or args"
                .to_owned(),
        ),
        (_, 0) if !is_init(pod, &status.name) && should_restart(pod, &status.name, 0) => {
            Some("it exited successfully: give it a command that keeps running".to_owned())
        }
        _ => None,
    }
}

/// Returns whether the run ended in a shutdown of its node, which is no crash whatever its exit code.
pub(crate) fn ended_in_shutdown(termination: &ContainerStateTerminated) -> bool {
    termination.message.as_deref() == Some(SHUTDOWN_MESSAGE)
}

/// Returns whether the process never started. dockershim and containerd report this as `ContainerCannotRun`.
fn is_start_error(termination: &ContainerStateTerminated) -> bool {
    matches!(termination.reason.as_deref(), Some(START_ERROR | "ContainerCannotRun"))
}

/// Returns advice for a start error.
fn start_fix(detail: &str) -> Option<&str> {
    if let Some((_, advice)) = unsupported_feature(detail) {
        return Some(advice);
    }
    Some(match start_failure(detail)? {
        StartFailure::NotFound => {
            "set the container's command to an executable in the image, or use another image"
        }
        StartFailure::NotExecutable => {
            "make the file executable (for a ConfigMap or Secret, set defaultMode: 0755 on its volume), or \
             run it with its interpreter: command: [sh, FILE]"
        }
    })
}

/// Returns whether the named container is an init container.
pub(crate) fn is_init(pod: &Pod, container: &str) -> bool {
    spec(pod).is_some_and(|spec| spec.init_containers.iter().flatten().any(|c| c.name == container))
}

/// Returns whether an earlier init container has not yet succeeded or, for a sidecar, started.
fn is_blocked_by_init(pod: &Pod, container: &str) -> bool {
    let statuses = pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
    let mut before = statuses.take_while(|status| status.name != container);
    before.any(|status| {
        let termination = status.state.as_ref().and_then(|state| state.terminated.as_ref());
        let is_up = is_sidecar(pod, &status.name) && status.started == Some(true);
        !is_up && termination.is_none_or(|termination| termination.exit_code != 0)
    })
}

/// Returns whether the init container is a sidecar.
fn is_sidecar(pod: &Pod, container: &str) -> bool {
    find(pod, container).is_some_and(pods::is_sidecar)
}

/// Returns the regular or init container with this name.
pub(crate) fn find<'p>(pod: &'p Pod, container: &str) -> Option<&'p Container> {
    let spec = spec(pod)?;
    spec.containers.iter().chain(spec.init_containers.iter().flatten()).find(|c| c.name == container)
}

/// Returns the image in the container's spec.
pub(crate) fn image(pod: &Pod, container: &str) -> String {
    find(pod, container).and_then(|c| c.image.clone()).unwrap_or_default()
}
