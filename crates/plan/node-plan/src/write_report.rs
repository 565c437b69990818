//! A database member's report on writes: a line in the output of its readiness probe, which the node publishes as a
//! condition of the pod. `templates/README.md` has the contract.
//!
//! **Invariant: a report lasts until the next probe, or until its container ends.** It never affects readiness.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use plan_core::numbers::time;
use plan_core::pods::condition;

/// The type of the pod's condition.
pub const CONDITION: &str = "stead.dev/WritesAccepted";
/// The start of the line.
const PREFIX: &str = "stead.dev/writes:";
/// The maximum number of characters in a message.
const MAX_MESSAGE_CHARS: usize = 240;

/// The state of writes, as one member observes it. It is the reason of the condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteState {
    /// This member accepts writes.
    Accepted,
    /// This member follows a primary, whose own report decides.
    Replica,
    /// This member has data, and waits for absent members. They may return with empty volumes.
    MembersMissing,
    /// Too few members run, and empty ones could not replace the others.
    NoQuorum,
    /// No member is the primary, and empty ones would not change that.
    NoPrimary,
    /// This member would accept writes, but is full or read-only.
    Refused,
    /// The line names no known state.
    Invalid,
}

impl WriteState {
    const VALID: [Self; 6] =
        [Self::Accepted, Self::Replica, Self::MembersMissing, Self::NoQuorum, Self::NoPrimary, Self::Refused];

    fn parse(text: &str) -> Option<Self> {
        Self::VALID.into_iter().find(|state| state.as_str() == text)
    }

    /// Returns the name in the probe's output and in the condition.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Accepted => "Accepted",
            Self::Replica => "Replica",
            Self::MembersMissing => "MembersMissing",
            Self::NoQuorum => "NoQuorum",
            Self::NoPrimary => "NoPrimary",
            Self::Refused => "Refused",
            Self::Invalid => "Invalid",
        }
    }

    /// Returns whether the member observes something that prevents writes.
    pub fn is_obstacle(self) -> bool {
        matches!(self, Self::MembersMissing | Self::NoQuorum | Self::NoPrimary | Self::Refused)
    }
}

/// One member's report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteReport {
    /// The typed cause.
    pub state: WriteState,
    /// The pod's own words, as one short line of printable ASCII.
    pub message: String,
}

impl WriteReport {
    fn new(state: WriteState, message: &str) -> Self {
        let printable = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
        Self { state, message: message.trim().chars().take(MAX_MESSAGE_CHARS).map(printable).collect() }
    }

    /// Removes the reports from a probe's output, and returns the last one.
    pub fn take_from(output: &mut String) -> Option<Self> {
        let line = output.lines().rev().find_map(|line| line.strip_prefix(PREFIX))?.trim();
        let (word, message) = line.split_once(' ').unwrap_or((line, ""));
        let report = if let Some(state) = WriteState::parse(word) {
            Self::new(state, message)
        } else {
            let valid = WriteState::VALID.map(WriteState::as_str).join(", ");
            let message = format!("the readiness probe prints \"{PREFIX} {word:.40}\": use one of {valid}");
            Self::new(WriteState::Invalid, &message)
        };
        *output = Vec::from_iter(output.lines().filter(|line| !line.starts_with(PREFIX))).join("\n");
        Some(report)
    }

    /// Reads a pod's condition, unless that is absent or invalid.
    pub fn of_pod(pod: &Pod) -> Option<Self> {
        let found = condition(pod, CONDITION)?;
        let state = WriteState::parse(found.reason.as_deref()?)?;
        Some(Self::new(state, found.message.as_deref().unwrap_or_default()))
    }
}

/// Sets the condition, or removes it if there is no report. Its time is kept from one obstacle to the next.
pub(crate) fn set_condition(
    conditions: &mut Vec<PodCondition>,
    report: Option<&WriteReport>,
    now: Timestamp,
) {
    let Some(WriteReport { state, message }) = report else {
        return conditions.retain(|existing| existing.type_ != CONDITION);
    };
    let status = match state {
        WriteState::Accepted => "True",
        state if state.is_obstacle() => "False",
        _ => "Unknown",
    };
    let mut new = PodCondition {
        type_: CONDITION.to_owned(),
        status: status.to_owned(),
        reason: Some(state.as_str().to_owned()),
        message: (!message.is_empty()).then(|| message.clone()),
        last_transition_time: Some(time(now)),
        ..PodCondition::default()
    };
    let Some(existing) = conditions.iter_mut().find(|existing| existing.type_ == CONDITION) else {
        return conditions.push(new);
    };
    if existing.status == status {
        new.last_transition_time = existing.last_transition_time.take();
    }
    *existing = new;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(output: &str) -> Option<WriteReport> {
        WriteReport::take_from(&mut output.to_owned())
    }

    #[test]
    fn last_report_counts_and_the_other_output_remains() {
        let mut output =
            "stead.dev/writes: Replica\nslow\nstead.dev/writes: NoQuorum 1 of 3\r\nfailed\n".to_owned();
        let report = WriteReport::take_from(&mut output).unwrap();
        assert_eq!(report, WriteReport { state: WriteState::NoQuorum, message: "1 of 3".to_owned() });
        assert_eq!(output, "slow\nfailed");
        assert_eq!(parse("a row with stead.dev/writes: Accepted"), None);
    }

    #[test]
    fn message_is_short_and_printable() {
        let report =
            parse(&format!("stead.dev/writes: Refused \x1b[2J\r\u{202e}{}", "é".repeat(500))).unwrap();
        assert!(report.message.starts_with("?[2J???"), "{report:?}");
        assert_eq!(report.message.len(), MAX_MESSAGE_CHARS);
    }

    #[test]
    fn unknown_state_lists_the_valid_ones() {
        let report = parse("stead.dev/writes: yes").unwrap();
        assert_eq!(report.state, WriteState::Invalid);
        assert!(report.message.contains("\"stead.dev/writes: yes\": use one of Accepted, "), "{report:?}");
    }

    #[test]
    fn condition_changes_only_with_the_report() {
        let mut conditions = Vec::new();
        let mut step = |second, state: &str| {
            let report = parse(&format!("{PREFIX} {state}"));
            set_condition(&mut conditions, report.as_ref(), Timestamp::from_second(second).unwrap());
            conditions.clone()
        };
        assert_eq!(step(1, "Accepted"), step(2, "Accepted"));
        let first = step(3, "NoPrimary").remove(0);
        let second = step(4, "MembersMissing").remove(0);
        assert_eq!(first.last_transition_time.as_ref().unwrap().0.as_second(), 3);
        assert_eq!(second, PodCondition { reason: Some("MembersMissing".to_owned()), ..first });
        set_condition(&mut conditions, None, Timestamp::UNIX_EPOCH);
        assert_eq!(conditions, []);
    }
}
