//! Copies a text that stead wrote, with earlier times and other uids.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use regex::Regex;

/// A uid, an RFC 3339 time up to its seconds, the time in a name, or a time in microseconds or nanoseconds.
const VARIABLES: &str = r"(?x-u) [0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}
    | \d{4}-\d\d-\d\dT\d\d:\d\d:\d\d | \d{8}-\d{6} | \b\d{16}(?:\d{3})?\b";
const TIME_FORMATS: [&str; 2] = ["%Y-%m-%dT%H:%M:%S", "%Y%m%d-%H%M%S"];
/// The digits of the seconds since 1970.
const SECONDS_DIGITS: usize = 10;
/// The digits of a uid that differ between copies.
const UID_DIGITS: usize = 8;

/// The uids of the objects that are copied. Other uids stay the same in each copy.
pub(crate) type Uids = BTreeSet<String>;

/// A part of a text that differs between its copies.
#[derive(PartialEq)]
enum Variable {
    /// The first digits of a uid.
    Uid(u32),
    Time(Timestamp, &'static str),
    /// The first digits of a numeric time.
    Seconds(i64),
}

impl Variable {
    fn render(&self, age: SignedDuration) -> String {
        match self {
            Self::Uid(digits) => vary(*digits, age),
            Self::Time(time, format) => (*time - age).strftime(format).to_string(),
            Self::Seconds(seconds) => (seconds - age.as_secs()).to_string(),
        }
    }
}

/// A text, split at its times and uids.
#[derive(Default)]
pub(crate) struct Template {
    /// The distinct variables. Most occur many times, and formatting a time is slow in a debug build.
    variables: Vec<Variable>,
    /// Each literal text, with the index of the variable after it.
    parts: Vec<(String, usize)>,
    rest: String,
}

impl Template {
    pub(crate) fn new(text: &str, uids: &Uids) -> Self {
        static PATTERN: LazyLock<Regex> = LazyLock::new(|| Regex::new(VARIABLES).expect("a valid pattern"));
        let mut template = Self::default();
        let mut end = 0;
        for found in PATTERN.find_iter(text) {
            if let Some((variable, length)) = variable(found.as_str(), uids) {
                template.push(&text[end..found.start()], variable);
                end = found.start() + length;
            }
        }
        template.rest = text[end..].to_owned();
        template
    }

    fn push(&mut self, literal: &str, variable: Variable) {
        let known = self.variables.iter().position(|known| *known == variable);
        self.parts.push((literal.to_owned(), known.unwrap_or(self.variables.len())));
        if known.is_none() {
            self.variables.push(variable);
        }
    }

    /// Returns the text as stead would have written it earlier, by whole seconds. All copies of the same `age` agree on
    /// the uids.
    pub(crate) fn render(&self, age: SignedDuration) -> String {
        let values: Vec<String> = self.variables.iter().map(|variable| variable.render(age)).collect();
        let mut text = String::new();
        for (literal, variable) in &self.parts {
            text += literal;
            text += &values[*variable];
        }
        text + &self.rest
    }
}

/// Returns eight hexadecimal digits that differ for each `age`, and are spread like random ones.
pub(crate) fn vary(digits: u32, age: SignedDuration) -> String {
    const ODD_MULTIPLIER: u32 = 0x9e37_79b1;
    let seconds = age.as_secs().unsigned_abs() as u32;
    format!("{:08x}", digits ^ seconds.wrapping_mul(ODD_MULTIPLIER))
}

/// Returns the variable that replaces the start of a match, and the length that it replaces.
fn variable(found: &str, uids: &Uids) -> Option<(Variable, usize)> {
    if uids.contains(found) {
        return Some((Variable::Uid(u32::from_str_radix(&found[..UID_DIGITS], 16).ok()?), UID_DIGITS));
    }
    if found.bytes().all(|byte| byte.is_ascii_digit()) {
        let seconds: i64 = found[..SECONDS_DIGITS].parse().ok()?;
        // The suffix of an event's name can consist of as many digits.
        let is_time = (Timestamp::now().as_second() - seconds).abs() < crate::DAY.as_secs();
        return is_time.then_some((Variable::Seconds(seconds), SECONDS_DIGITS));
    }
    TIME_FORMATS.into_iter().find_map(|format| {
        let time = Offset::UTC.to_timestamp(DateTime::strptime(format, found).ok()?).ok()?;
        Some((Variable::Time(time, format), found.len()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_has_earlier_times_and_its_own_uids() {
        let own = "00000000-1111-2222-3333-444444444444";
        let other = "55555555-1111-2222-3333-444444444444";
        let now = Timestamp::now().as_second();
        let text =
            format!("db-20270101-000000 2027-01-01T00:00:00.5Z {now}123456789 snapshot-{own} pvc-{other}");
        let template = Template::new(&text, &Uids::from([own.to_owned()]));
        assert_eq!(template.render(SignedDuration::ZERO), text);
        let expected = format!(
            "db-20261231-235959 2026-12-31T23:59:59.5Z {}123456789 snapshot-9e3779b1{} pvc-{other}",
            now - 1,
            &own[UID_DIGITS..]
        );
        assert_eq!(template.render(SignedDuration::from_secs(1)), expected);
    }
}
