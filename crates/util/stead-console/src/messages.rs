//! Prints results, warnings and errors.

/// Prints a line and ignores write errors, so that a command completes even if stdout is closed.
#[macro_export]
macro_rules! outln {
    ($($args:tt)*) => {{
        writeln!($crate::Out::stdout(), $($args)*);
    }};
}

/// The prefix of warnings that the background process prints before it is ready.
pub const WARNING_PREFIX: &str = "warning: ";

/// Sends a warning to the `--detach` parent process.
pub fn warn(message: &str) {
    outln!("{}{message}", WARNING_PREFIX);
}

/// Warns the user: through the `--detach` parent in the background, or in the log otherwise.
pub fn warn_user(in_background: bool, message: &str) {
    if in_background { warn(message) } else { tracing::warn!("{message}") }
}

/// Formats an error and its causes on one line. For an API error only the message is used, as the rest repeats it.
pub fn format_error(error: &anyhow::Error) -> String {
    let mut messages = Vec::new();
    for cause in error.chain() {
        if let Some(kube::Error::Api(status)) = cause.downcast_ref() {
            messages.push(status.message.clone());
            break;
        }
        messages.push(cause.to_string());
    }
    messages.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_error_is_formatted_as_its_message() {
        let status = kube::core::Status::failure("volumesnapshots \"s\" already exists", "AlreadyExists");
        let error =
            anyhow::Error::new(kube::Error::Api(status.boxed())).context("cannot create volumesnapshot/s");
        assert_eq!(
            format_error(&error),
            "cannot create volumesnapshot/s: volumesnapshots \"s\" already exists"
        );
    }
}
