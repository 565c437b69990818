//! Progress events for slow image pulls.

use std::time::Duration;

use apimachinery::size::format_bytes;
use images::Progress;

/// The interval between progress checks. A faster pull only gets a completion event.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The number of progress steps, which bounds the events per pull.
const PROGRESS_STEPS: u64 = 4;

/// The last reported progress step of a pull.
#[derive(Default)]
pub(super) struct ProgressReporter(u64);

impl ProgressReporter {
    /// Returns a progress message if the pull has reached a new quarter.
    pub(super) fn next_message(&mut self, image: &str, progress: Progress) -> Option<String> {
        let Progress { layers, layers_done, bytes, bytes_done } = progress;
        let step = (bytes_done * PROGRESS_STEPS).checked_div(bytes).unwrap_or(0);
        if step <= self.0 || step >= PROGRESS_STEPS {
            return None;
        }
        self.0 = step;
        Some(format!(
            "Pulling image \"{image}\": {} of {}, {layers_done} of {layers} layers",
            format_bytes(bytes_done),
            format_bytes(bytes)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_reported_once_per_quarter() {
        let mut reporter = ProgressReporter::default();
        let progress_at = |bytes_done| Progress { layers: 3, layers_done: 1, bytes: 10_000_000, bytes_done };
        let messages: Vec<_> =
            (0..=10_000).filter_map(|n| reporter.next_message("db:1", progress_at(n * 1000))).collect();
        assert_eq!(
            messages,
            ["2.4Mi", "4.8Mi", "7.2Mi"]
                .map(|n| format!("Pulling image \"db:1\": {n} of 9.5Mi, 1 of 3 layers"))
        );
        assert_eq!(
            ProgressReporter::default().next_message("db:1", Progress::default()),
            None,
            "nothing is known yet"
        );
    }
}
