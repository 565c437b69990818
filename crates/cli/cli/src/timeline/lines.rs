//! Steps as lines: `2026-01-02T03:04:05Z  +0.012 s   0.002 s  pod/db-0  created`.

use apimachinery::time::format_seconds;
use jiff::{SignedDuration, Timestamp};

use super::{Step, StepTime};

/// The minimum width of the time columns.
const MIN_TIME_WIDTH: usize = 9;

/// Renders steps in one or more batches. Columns never shrink, and offsets continue across batches.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    origin: Option<Timestamp>,
    /// The offset of the previous step from the first one.
    previous: Option<Span>,
    widths: [usize; 3],
}

/// A duration and its precision.
#[derive(Clone, Copy, Debug)]
struct Span {
    length: SignedDuration,
    /// Whether the duration has sub-second precision.
    is_exact: bool,
}

impl Lines {
    /// Renders each step's time, offset, gap to the previous step if known and non-zero, subject and description.
    pub(crate) fn render(&mut self, steps: &[Step]) -> String {
        let mut out = String::new();
        let origin = match (self.origin, origin(steps)) {
            (Some(origin), _) => origin,
            (None, Some(origin)) => {
                out += &format!("since {}\n", format_timestamp(origin));
                *self.origin.insert(origin.at)
            }
            (None, None) => return out,
        };
        let mut rows = Vec::new();
        for step in steps {
            let elapsed = step.time.at.duration_since(origin).max(SignedDuration::ZERO);
            let length = match self.previous {
                // An imprecise step cannot precede the previous line.
                Some(before) if !step.time.is_exact => elapsed.max(before.length),
                _ => elapsed,
            };
            let now = Span { length, is_exact: step.time.is_exact };
            let gap = self.previous.map(|before| gap(before, now)).unwrap_or_default();
            let subject = format!("{} {}", step.details.namespace, step.subject).trim_start().to_owned();
            rows.push([format!("+{}", format_span(now)), gap, subject]);
            self.previous = Some(now);
        }
        for row in &rows {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count());
            }
        }
        let [first, second, third] = self.widths;
        let (first, second) = (first.max(MIN_TIME_WIDTH), second.max(MIN_TIME_WIDTH));
        for ([elapsed, gap, who], step) in rows.iter().zip(steps) {
            let (time, sentence) =
                (stead_console::local_times(&format_seconds(step.time.at)), step.sentence());
            out += &format!("{time}  {elapsed:>first$}  {gap:>second$}  {who:<third$}  {sentence}\n");
            for line in step.details.output.lines() {
                out += &format!("{:indent$}  | {line}\n", "", indent = time.len());
            }
        }
        out
    }
}

/// Returns the origin of the offsets: the first step's time or, if that has second precision, the first precise time in
/// the same second.
fn origin(steps: &[Step]) -> Option<StepTime> {
    let first = steps.first()?.time;
    let exact = steps.iter().map(|step| step.time).find(|step_time| step_time.is_exact);
    Some(exact.filter(|exact| exact.second() == first.second()).unwrap_or(first))
}

fn format_timestamp(step_time: StepTime) -> String {
    let form = if step_time.is_exact { "%Y-%m-%dT%H:%M:%S.%3fZ" } else { "%Y-%m-%dT%H:%M:%SZ" };
    step_time.at.strftime(form).to_string()
}

/// Formats the gap between two steps; empty if it is zero or below their precision.
fn gap(before: Span, now: Span) -> String {
    let length = now.length.saturating_sub(before.length);
    let is_exact = before.is_exact && now.is_exact;
    let minimum = if is_exact { SignedDuration::from_millis(1) } else { SignedDuration::from_secs(1) };
    if length < minimum { String::new() } else { format_span(Span { length, is_exact }) }
}

/// `0.012 s`, `12 s`, `2 min 5 s`, `3 h 2 min`, `2 d 7 h`.
fn format_span(Span { length, is_exact }: Span) -> String {
    let (seconds, minutes, hours) = (length.as_secs(), length.as_mins(), length.as_hours());
    if seconds < 100 && is_exact {
        format!("{seconds}.{:03} s", length.subsec_millis())
    } else if seconds < 100 {
        format!("{seconds} s")
    } else if hours < 1 {
        format!("{minutes} min {} s", seconds % 60)
    } else if hours < 48 {
        format!("{hours} h {} min", minutes % 60)
    } else {
        format!("{} d {} h", hours / 24, hours % 24)
    }
}
