//! Reports a command's exit status to the client.

use apimachinery::status::Status;
use serde_json::{Value, json};
use tunnel::node_streams::{ExecSession, TerminalSize};

use futures::FutureExt;

/// Returns the final `Status` for the error channel (upstream: kubelet's `remotecommand.ServeExec`).
pub(super) fn status(outcome: &Result<i32, Status>) -> Value {
    match outcome {
        Ok(0) => json!({"metadata": {}, "status": "Success"}),
        Ok(code) => json!({"metadata": {}, "status": "Failure", "reason": "NonZeroExitCode",
            "message": format!("command terminated with non-zero exit code: exit status {code}"),
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]}}),
        Err(status) => status.to_json(),
    }
}

/// Returns the plain-text error for protocols before `v4.channel.k8s.io`. Empty on success.
pub(super) fn legacy_message(outcome: &Result<i32, Status>) -> String {
    match outcome {
        Ok(0) => String::new(),
        _ => status(outcome)["message"].as_str().unwrap_or_default().to_owned(),
    }
}

/// Returns a session that fails immediately with `status`.
pub(super) fn failed_session(status: Status) -> ExecSession {
    let exit = std::future::ready(Err(status)).boxed();
    ExecSession { stdin: None, stdout: None, stderr: None, resize: None, exit }
}

/// Parses a terminal resize message.
pub(super) fn terminal_size(json: &[u8]) -> Option<TerminalSize> {
    let size: Value = serde_json::from_slice(json).ok()?;
    let dimension = |name: &str| u16::try_from(size[name].as_u64()?).ok();
    Some(TerminalSize { width: dimension("Width")?, height: dimension("Height")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_is_reported_as_status_cause() {
        assert_eq!(status(&Ok(0))["status"], "Success");
        let failed = status(&Ok(137));
        assert_eq!(failed["reason"], "NonZeroExitCode");
        assert_eq!(failed["details"]["causes"][0], json!({"reason": "ExitCode", "message": "137"}));
        let rejected = status(&Err(Status::internal("no such container")));
        assert_eq!(rejected["status"], "Failure");
        assert_eq!(
            (legacy_message(&Ok(0)).as_str(), legacy_message(&Ok(3)).ends_with("exit status 3")),
            ("", true)
        );
    }

    #[test]
    fn terminal_size_is_parsed() {
        let size = terminal_size(br#"{"Width":80,"Height":24}"#);
        assert_eq!(size, Some(TerminalSize { width: 80, height: 24 }));
        assert_eq!(terminal_size(br#"{"Width":-1,"Height":24}"#), None);
    }
}
