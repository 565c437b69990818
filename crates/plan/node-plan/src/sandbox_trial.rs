//! The Node condition that reports a failed trial of a sandbox.

/// The condition of a node on which no pod can start. It affects neither scheduling nor readiness.
pub const CONDITION: &str = "SandboxUnavailable";

/// Returns the condition's message.
pub fn message(error: &str, fix: &str) -> String {
    format!("{error}; {fix}")
}

/// Returns the error and the fix in a [`message`].
pub fn split(message: &str) -> Option<(&str, &str)> {
    message.rsplit_once("; ")
}
