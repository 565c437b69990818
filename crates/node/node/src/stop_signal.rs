//! The signal and the grace period with which a container is stopped.

use std::time::Duration;

use nix::sys::signal::Signal;
use runtime::{ContainerConfig, SandboxConfig};

use crate::records::{DEFAULT_GRACE_SECONDS, annotation_keys};

/// The minimum time between the stop signal and SIGKILL, even if the preStop hook used up the grace period
/// (`minimumGracePeriodInSeconds`).
pub(crate) const MIN_GRACE_PERIOD: Duration = Duration::from_secs(2);

pub(crate) fn seconds(grace: i64) -> Duration {
    Duration::from_secs(apimachinery::resource_list::bounded_grace_seconds(grace).unsigned_abs())
}

/// Returns a container's stop signal: from its spec, then its image, then SIGTERM.
pub(crate) fn stop_signal(config: &ContainerConfig) -> i32 {
    let signal_name = config.annotations.get(annotation_keys::STOP_SIGNAL);
    signal_name.and_then(|name| parse_signal(name)).unwrap_or(Signal::SIGTERM as i32)
}

/// Returns the grace period stored with a sandbox, for use when the Pod object is unavailable.
pub(crate) fn termination_grace_period(config: &SandboxConfig) -> Duration {
    let stored =
        config.annotations.get(annotation_keys::GRACE_SECONDS).and_then(|seconds| seconds.parse().ok());
    seconds(stored.unwrap_or(DEFAULT_GRACE_SECONDS).try_into().unwrap_or(i64::MAX))
}

/// `SIGRTMIN` and `SIGRTMAX`, as the C library defines them.
const REAL_TIME_SIGNALS: (i32, i32) = (34, 64);

/// Parses a signal such as `SIGINT`, `int`, `2` or `SIGRTMIN+3`.
fn parse_signal(name: &str) -> Option<i32> {
    let (first, last) = REAL_TIME_SIGNALS;
    if let Ok(number) = name.parse::<i32>() {
        return (1..=last).contains(&number).then_some(number);
    }
    let offset = |text: &str, sign: char| match text {
        "" => Some(0),
        _ => {
            text.strip_prefix(sign)?.parse::<i32>().ok().filter(|offset| (0..=last - first).contains(offset))
        }
    };
    let name = name.to_ascii_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    if let Some(rest) = name.strip_prefix("RTMIN") {
        return offset(rest, '+').map(|offset| first + offset);
    }
    if let Some(rest) = name.strip_prefix("RTMAX") {
        return offset(rest, '-').map(|offset| last - offset);
    }
    let name = match name {
        "CLD" => "CHLD",
        "IOT" => "ABRT",
        "POLL" => "IO",
        name => name,
    };
    format!("SIG{name}").parse::<Signal>().ok().map(|signal| signal as i32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_signals_come_by_name_or_number() {
        for (name, expected) in [
            ("SIGINT", Some(2)),
            ("QUIT", Some(3)),
            ("sigquit", Some(3)),
            ("15", Some(15)),
            ("SIGRTMIN+3", Some(37)),
            ("RTMAX-1", Some(63)),
            ("SIGPOLL", Some(29)),
            ("SIGRTMIN+99", None),
            ("0", None),
            ("", None),
        ] {
            assert_eq!(parse_signal(name), expected, "{name}");
        }
    }
}
