//! How far cargo is, and how long it still takes.

use std::io::{IsTerminal, Write};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Where no terminal can be written over, one line follows the other this slowly.
const PRINT_INTERVAL: Duration = Duration::from_secs(15);
/// How much of the time has gone when that much of the crates is done, in percent: the large ones come last.
/// (By the times at which `cargo xtask demo` says its lines, on two processors.)
const TIME_CURVE: [(f64, f64); 8] = [
    (0.0, 0.0),
    (20.0, 10.0),
    (40.0, 25.0),
    (60.0, 37.0),
    (80.0, 54.0),
    (98.0, 76.0),
    (99.8, 84.0),
    (100.0, 100.0),
];
/// Before that, the past says little about the future, in percent of the time.
const MIN_PERCENT_FOR_ESTIMATE: f64 = 4.0;

/// How many crates are done, and how many there are.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Count {
    done: u32,
    total: u32,
}

/// What cargo says, taken apart: its progress bar, and words that somebody may want to read.
#[derive(Default)]
pub(super) struct CargoOutput {
    partial_line: String,
    diagnostics: Vec<String>,
}

impl CargoOutput {
    /// Takes in what was said next; answers with the newest count in it.
    pub(super) fn feed(&mut self, bytes: &[u8]) -> Option<Count> {
        self.partial_line.push_str(&String::from_utf8_lossy(bytes));
        let mut newest = None;
        while let Some(end) = self.partial_line.find(['\r', '\n']) {
            let line: String = self.partial_line.drain(..=end).collect();
            // What clears the bar stands before the next line.
            let line = line.trim_end().trim_start_matches("\u{1b}[K");
            match parse_count(line) {
                Some(count) => newest = Some(count),
                None if is_diagnostic(line) => self.diagnostics.push(line.to_owned()),
                None => {}
            }
        }
        newest
    }

    /// Warnings and errors.
    pub(super) fn diagnostics(&self) -> String {
        self.diagnostics.join("\n")
    }
}

/// `    Building [====>   ] 12/345: tokio, ring`
fn parse_count(line: &str) -> Option<Count> {
    let rest = line.trim_start().strip_prefix("Building [")?;
    let (_, rest) = rest.split_once("] ")?;
    let (done, total) = rest.split([':', ' ']).next()?.split_once('/')?;
    Some(Count { done: done.parse().ok()?, total: total.parse().ok()? })
}

/// Whether a line is more than the name of what is being done.
fn is_diagnostic(line: &str) -> bool {
    const STEPS: [&str; 9] = [
        "Blocking",
        "Building",
        "Compiling",
        "Downloaded",
        "Downloading",
        "Finished",
        "Fresh",
        "Locking",
        "Updating",
    ];
    !line.trim().is_empty() && !STEPS.iter().any(|step| line.trim_start().starts_with(step))
}

/// The time since it began, and what it says about the time to come.
pub(super) struct Progress {
    start: Instant,
}

impl Progress {
    pub(super) fn start() -> Self {
        Self { start: Instant::now() }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// A line about a count.
    pub(super) fn status(&mut self, count: Count) -> String {
        describe(count, self.elapsed())
    }
}

fn describe(Count { done, total }: Count, elapsed: Duration) -> String {
    let percent = percent_elapsed(100.0 * f64::from(done) / f64::from(total.max(1)));
    let remaining = match percent > MIN_PERCENT_FOR_ESTIMATE {
        true => {
            format!("about {} left", format_duration(elapsed.mul_f64((100.0 - percent) / percent)))
        }
        false => "a few minutes on two processors".to_owned(),
    };
    format!("building stead: {done} of {total} parts, {remaining}")
}

/// By [`TIME_CURVE`], with straight lines between its points.
fn percent_elapsed(crates: f64) -> f64 {
    let segment = TIME_CURVE.windows(2).find(|pair| crates <= pair[1].0);
    let Some(&[(from, before), (to, after)]) = segment else { return 100.0 };
    before + (after - before) * (crates - from) / (to - from)
}

/// `2 min 10 s`, to ten seconds above a minute.
pub(super) fn format_duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..60 => format!("{} s", seconds.max(1)),
        seconds => format!("{} min {} s", seconds / 60, seconds % 60 / 10 * 10),
    }
}

/// One line that changes, and others that go by above it.
pub(crate) struct StatusLine {
    is_terminal: bool,
    last: Mutex<Option<Instant>>,
}

impl StatusLine {
    /// On standard output.
    pub(crate) fn new() -> Self {
        Self { is_terminal: std::io::stdout().is_terminal(), last: Mutex::new(None) }
    }

    /// Says it in place of what was shown before.
    pub(super) fn show(&self, text: &str) {
        let mut last = self.last.lock().expect("nobody panics while writing");
        if self.is_terminal {
            print!("\r{text}\u{1b}[K");
        } else if last.is_none_or(|last| last.elapsed() >= PRINT_INTERVAL) {
            println!("{text}");
        } else {
            return;
        }
        *last = Some(Instant::now());
        // Who does not want to read it any more does not keep the demo from going on.
        let _ = std::io::stdout().flush();
    }

    pub(super) fn clear(&self) {
        if self.is_terminal {
            print!("\r\u{1b}[K");
        }
    }

    /// Says something that stays.
    pub(crate) fn print(&self, text: &str) {
        let _guard = self.last.lock().expect("nobody panics while writing");
        self.clear();
        println!("{text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_bar_is_parsed_across_chunk_boundaries() {
        let text = "   Compiling libc v0.2\n    Building [=>    ] 12/345: tokio, ring\r\u{1b}[K\
                    warning: odd\n    Building [==>   ] 13/345: ring\r";
        let mut output = CargoOutput::default();
        let counts: Vec<_> = text.as_bytes().chunks(7).filter_map(|bytes| output.feed(bytes)).collect();
        assert_eq!(counts, [Count { done: 12, total: 345 }, Count { done: 13, total: 345 }]);
        assert_eq!(output.diagnostics(), "warning: odd");
    }

    #[test]
    fn remaining_time_is_estimated_from_elapsed_time() {
        let at = |done, seconds| describe(Count { done, total: 100 }, Duration::from_secs(seconds));
        assert_eq!(at(2, 1), "building stead: 2 of 100 parts, a few minutes on two processors");
        assert_eq!(at(80, 110), "building stead: 80 of 100 parts, about 1 min 30 s left");
        assert_eq!(at(98, 165), "building stead: 98 of 100 parts, about 52 s left");
        let last = describe(Count { done: 348, total: 349 }, Duration::from_secs(170));
        assert_eq!(last, "building stead: 348 of 349 parts, about 33 s left");
        assert_eq!(at(100, 200), "building stead: 100 of 100 parts, about 1 s left");
    }
}
