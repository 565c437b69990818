//! Command-line durations in kubectl's format: `30s`, `1m30s`, `0`.

use jiff::SignedDuration;

/// The timeout used when a negative duration requests an indefinite wait.
const WEEK: SignedDuration = SignedDuration::from_hours(7 * 24);

/// Parses a duration.
///
/// # Errors
///
/// Returns a user-facing message if `text` is not a valid duration.
pub fn parse(text: &str) -> Result<SignedDuration, String> {
    let invalid = || format!("{text:?} is not a valid duration: use a value such as 30s, 5m or 1h30m");
    apimachinery::duration::parse(text).ok_or_else(invalid)
}

/// Returns the timeout to apply. As in kubectl, a negative value means one week.
pub(crate) fn effective_timeout(timeout: SignedDuration) -> std::time::Duration {
    let duration = if timeout.is_negative() { WEEK } else { timeout };
    duration.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_duration_is_rejected_with_hint() {
        assert_eq!(parse("1m30s"), Ok(SignedDuration::from_secs(90)));
        assert_eq!(
            parse("30"),
            Err("\"30\" is not a valid duration: use a value such as 30s, 5m or 1h30m".to_owned())
        );
        assert_eq!(effective_timeout(SignedDuration::from_secs(-1)).as_secs(), 7 * 24 * 3600);
    }
}
