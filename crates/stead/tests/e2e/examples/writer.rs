//! A client that writes continuously and records which writes were acknowledged.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use jiff::Timestamp;

use crate::harness::{Stead, StreamingCommand, TIMEOUT_SECS};

/// A pod that writes 1, 2, 3 and so on, retries each until it is acknowledged, and logs the result. Like any pod, it
/// keeps running while stead is stopped.
pub(crate) struct Writer<'a> {
    stead: &'a Stead,
    pod: String,
}

impl<'a> Writer<'a> {
    /// Starts the writer. `write` is a repeatable shell command that writes `$n` and fails unless the write is
    /// acknowledged. It must not contain single quotes.
    pub(crate) fn start(stead: &'a Stead, pod: &str, image: &str, write: &str) -> Self {
        Self::start_with_overrides(stead, pod, image, write, "{}")
    }

    /// Like `start`, but pins the pod to `node`.
    pub(crate) fn start_on(node: &str, stead: &'a Stead, pod: &str, image: &str, write: &str) -> Self {
        let overrides = format!(r#"{{"spec":{{"nodeName":"{node}"}}}}"#);
        Self::start_with_overrides(stead, pod, image, write, &overrides)
    }

    fn start_with_overrides(stead: &'a Stead, pod: &str, image: &str, write: &str, overrides: &str) -> Self {
        // Without a delay, the writer and its server would each use a whole CPU.
        let script = format!(
            "trap exit TERM; n=1; while :; do if {write} >/dev/null; then echo $n; n=$((n+1)); sleep 0.03; else echo again $n; sleep 0.1; fi; done"
        );
        stead.run(&format!(
            "run {pod} --image={image} --restart=Never --overrides '{overrides}' --command -- sh -c '{script}'"
        ));
        stead.wait("condition=Ready", &format!("pod/{pod}"));
        let this = Self { stead, pod: pod.to_owned() };
        this.wait_for_ack_after(0);
        this
    }

    /// Returns a handle to a writer that is already running.
    pub(crate) fn existing(stead: &'a Stead, pod: &str) -> Self {
        Self { stead, pod: pod.to_owned() }
    }

    fn log(&self, flags: &str) -> StreamingCommand {
        self.stead.follow(&format!("logs {} -f {flags}", self.pod))
    }

    /// Waits until a write after `number` is acknowledged, and returns its number.
    pub(crate) fn wait_for_ack_after(&self, number: u64) -> u64 {
        let log = self.log("--tail=1");
        let start = Instant::now();
        loop {
            assert!(
                start.elapsed().as_secs() < TIMEOUT_SECS,
                "{}: nothing is acknowledged after {number}",
                self.pod
            );
            if let Some(acknowledged) = log.line().parse().ok().filter(|next| *next > number) {
                return acknowledged;
            }
        }
    }

    /// Returns the number of failed write attempts so far.
    pub(crate) fn failed_attempts(&self) -> usize {
        self.stead.run(&format!("logs {}", self.pod)).lines().filter(|line| line.starts_with("again")).count()
    }

    /// The longest time between two acknowledgements until now.
    pub(crate) fn longest_ack_gap(&self) -> Duration {
        let log = self.stead.run(&format!("logs {} --timestamps", self.pod));
        let acknowledged = |line: &str| {
            let (time, number) = line.split_once(' ')?;
            number.parse::<u64>().ok()?;
            time.parse::<Timestamp>().ok()
        };
        let times: Vec<Timestamp> = log.lines().filter_map(acknowledged).collect();
        let gaps = times.windows(2).map(|pair| pair[1].duration_since(pair[0]).unsigned_abs());
        gaps.max().expect("at least two acknowledgements")
    }

    /// Stops the writer and returns the last acknowledged number. All earlier ones were acknowledged too.
    pub(crate) fn finish(self) -> u64 {
        let last = self.wait_for_ack_after(0);
        self.stead.run(&format!("delete pod {} --grace-period=0 --force", self.pod));
        last
    }
}

/// Returns the writes from 1 to `last` that are absent from `stored`, where they appear as `w1`, `w2` and so on.
pub(crate) fn missing(last: u64, stored: &str) -> Vec<u64> {
    let words = stored.split(|letter: char| !letter.is_alphanumeric());
    let known: BTreeSet<u64> = words.filter_map(|word| word.strip_prefix('w')?.parse().ok()).collect();
    (1..=last).filter(|number| !known.contains(number)).collect()
}

/// Asserts that `stored` contains the writes from 1 to `last`.
#[track_caller]
pub(crate) fn assert_no_lost_writes(last: u64, stored: &str) {
    let missing = missing(last, stored);
    assert!(missing.is_empty(), "acknowledged, and not there: {missing:?}; there is {stored:?}");
}
