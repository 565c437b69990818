//! Container start errors, probe failures and kill events.

use jiff::SignedDuration;

/// The reason why a container's command could not be executed.
#[derive(Debug)]
pub enum StartFailure {
    NotFound,
    NotExecutable,
}

/// Classifies the message of a start error.
pub fn start_failure(error: &str) -> Option<StartFailure> {
    if error.contains("executable file not found") || error.contains(": stat /") {
        Some(StartFailure::NotFound)
    } else if error.starts_with("exec: ") && error.ends_with(": permission denied") {
        Some(StartFailure::NotExecutable)
    } else {
        None
    }
}

/// Returns whether `runAsNonRoot` prevents the container's creation.
pub fn violates_run_as_non_root(error: &str) -> bool {
    contains_any(error, &["runAsNonRoot", "runAsUser breaks non-root policy"])
}

/// Splits an error about a missing feature or a failed mount into the problem and the advice.
pub fn unsupported_feature(error: &str) -> Option<(&str, &str)> {
    error.rsplit_once("; ").filter(|_| {
        contains_any(
            error,
            &[
                "cannot enforce ",
                "which stead cannot mount",
                "cannot mount NFS export ",
                "cannot mount device ",
                "does not select node ",
                "the data of hostPath ",
                "a rehearsal cannot isolate ",
            ],
        )
    })
}

/// Parses the delay in `back-off 40s restarting failed …`.
pub fn restart_backoff(message: &str) -> Option<SignedDuration> {
    message.strip_prefix("back-off ")?.split(' ').next()?.parse().ok()
}

/// The reason why a probe failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeFailure {
    UnknownPort,
    Timeout,
    ConnectionRefused,
    Other,
}

/// Classifies a failed probe's output.
pub fn probe_failure(output: &str) -> ProbeFailure {
    let output = output.to_lowercase();
    if output.contains("no port named") {
        ProbeFailure::UnknownPort
    } else if contains_any(&output, &["deadline exceeded", "timed out", "timeout"]) {
        ProbeFailure::Timeout
    } else if output.contains("connection refused") {
        ProbeFailure::ConnectionRefused
    } else {
        ProbeFailure::Other
    }
}

/// Returns whether an `Unhealthy` event is about this probe type, such as `readiness`.
pub fn is_about_probe(message: &str, probe_type: &str) -> bool {
    message.to_lowercase().starts_with(probe_type)
}

/// Strips the probe type prefix from a failure message.
pub fn probe_output(output: &str) -> &str {
    let output = output.split_once(": ").map_or(output, |(_, rest)| rest);
    output.trim_end().trim_end_matches(':')
}

/// The failure for which a node killed a container.
#[derive(Debug)]
pub enum KillReason {
    PostStartHook,
    /// The `startup` or `liveness` probe.
    Probe(&'static str),
    Other,
}

/// Classifies a `Killing` event. Returns `None` unless it reports a failure of this container.
pub fn kill_reason(message: &str, container: &str) -> Option<KillReason> {
    let failed = message.strip_prefix(&format!("Container {container} failed "))?;
    if failed.starts_with("its postStart hook") {
        return Some(KillReason::PostStartHook);
    }
    let probe_type = ["startup", "liveness"].into_iter().find(|probe_type| failed.starts_with(probe_type));
    Some(probe_type.map_or(KillReason::Other, KillReason::Probe))
}

/// Returns the hook's output if a `FailedPostStartHook` event is about this container.
pub fn hook_output<'m>(message: &'m str, container: &str) -> Option<&'m str> {
    message.strip_prefix(&format!("PostStartHook failed: container {container}: "))
}

fn contains_any(text: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| text.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_timeouts_of_nodes_and_kubelets_are_recognized() {
        for output in ["timed out after 1 s", "context deadline exceeded"] {
            assert_eq!(probe_failure(output), ProbeFailure::Timeout, "{output}");
        }
    }
}
