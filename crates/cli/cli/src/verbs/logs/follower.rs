//! Keeps `logs -f` running across restarts of the container and of stead, without losing or repeating lines.
//!
//! The log is requested with timestamps, and resumed from the last one.

mod replacements;

use std::time::Duration;

use apimachinery::meta::ObjectExt;
use bytes::BytesMut;
use jiff::Timestamp;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::api::Url;
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::log_line;
use crate::pods;
use crate::selection::{Filters, ObjectQuery};
use crate::session::Session;

/// The maximum time to wait for an unavailable server.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval between reconnection attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The delay before reopening a running container's log that ended without new lines.
const IDLE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// One container to follow.
pub(super) struct Follower<'a> {
    pub(super) session: &'a Session,
    /// The pod, whose uid is `uid`.
    pub(super) pod: ObjectQuery,
    pub(super) uid: String,
    pub(super) container: String,
    /// The log URL without line selection parameters.
    pub(super) base_url: Url,
    /// The URL of the first request.
    pub(super) initial_url: Url,
    /// The prefix of each printed line.
    pub(super) prefix: String,
    /// Whether to print timestamps.
    pub(super) timestamps: bool,
    /// The time to resume from if no line was printed yet; `None` for the start of the log.
    pub(super) start_time: Option<Timestamp>,
}

/// The position of the last printed line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct LogPosition {
    /// The line's timestamp.
    timestamp: Option<Timestamp>,
    /// The number of printed lines with this timestamp.
    count: usize,
}

impl LogPosition {
    fn advance(&mut self, at: Timestamp) {
        let count = if self.timestamp == Some(at) { self.count + 1 } else { 1 };
        *self = Self { timestamp: Some(at), count };
    }

    /// Returns whether a line of a resumed log was already printed. Must be called for each line in order.
    fn skip_printed(&mut self, at: Timestamp) -> bool {
        let printed = self.timestamp.is_some_and(|last| at < last || (at == last && self.count > 0));
        if !printed {
            // All later lines are new, even if the clock steps back.
            *self = Self::default();
        } else if self.timestamp == Some(at) {
            self.count -= 1;
        }
        printed
    }
}

/// Whether a container's log can still grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogState {
    /// The container will not run again.
    Finished,
    /// The container is waiting to start or restart.
    Waiting,
    /// The container is running, with this restart count.
    Running(i64),
}

impl Follower<'_> {
    /// Prints the log until the container has finished for good.
    pub(super) async fn run(self, pod: &Value) -> Result<(), Error> {
        let mut run = match log_state(pod, &self.container) {
            LogState::Running(run) => run,
            _ => pods::container_status(pod, &self.container)["restartCount"].as_i64().unwrap_or(0),
        };
        let mut position = LogPosition { timestamp: self.start_time, count: 0 };
        // Report an error of the first request. Later errors may only mean that the server is restarting.
        let mut lines = Some(self.session.api.stream(&self.initial_url).await?);
        let mut printed = LogPosition::default();
        loop {
            let before = position;
            let mut rest = BytesMut::new();
            if let Some(lines) = &mut lines {
                rest = self.print_new_lines(lines, printed, &mut position).await?;
            }
            let is_quiet = position == before;
            match self.wait_for_more(run, is_quiet).await? {
                None => return self.write(&rest),
                Some(next) if next > run => {
                    // Print the missed final lines of the previous run.
                    let url = self.resume_url(position).flag("previous", true);
                    if let Ok(mut lines) = self.session.api.stream(&url).await {
                        let printed = position;
                        let last = self.print_new_lines(&mut lines, printed, &mut position).await?;
                        if position != printed || !last.is_empty() {
                            rest = last;
                        }
                    }
                    if !rest.is_empty() {
                        rest.extend_from_slice(b"\n");
                        self.write(&rest)?;
                    }
                    run = next;
                }
                Some(_) => {}
            }
            printed = position;
            let url = self.resume_url(position).flag("follow", true);
            lines = match self.session.api.stream(&url).await {
                Err(error @ Error::Exit(_)) => return Err(error),
                // The next wait diagnoses the error.
                other => other.ok(),
            };
        }
    }

    fn resume_url(&self, position: LogPosition) -> Url {
        // Use whole seconds, because servers may not support fractions.
        let since = position.timestamp.and_then(|at| Timestamp::from_second(at.as_second()).ok());
        self.base_url.clone().with("sinceTime", since.map(|at| at.to_string()).unwrap_or_default())
    }

    /// Prints a log stream, skipping lines that were already printed. Returns any incomplete last line.
    async fn print_new_lines(
        &self,
        lines: &mut crate::api::Lines<'_>,
        mut printed: LogPosition,
        position: &mut LogPosition,
    ) -> Result<BytesMut, Error> {
        loop {
            let line = match lines.next().await {
                Ok(Some(line)) if line.ends_with(b"\n") => line,
                Ok(Some(rest)) => return Ok(rest),
                // Treat a broken connection as the end of the stream.
                Ok(None) | Err(Error::Unreachable(_) | Error::NotRunning { .. }) => {
                    return Ok(BytesMut::new());
                }
                Err(error) => return Err(error),
            };
            if let Some((at, _)) = log_line::split(&line) {
                if printed.skip_printed(at) {
                    continue;
                }
                position.advance(at);
            }
            self.write(&line)?;
        }
    }

    fn write(&self, line: &[u8]) -> Result<(), Error> {
        let text = match log_line::split(line) {
            Some((_, text)) if !self.timestamps => text,
            _ => line,
        };
        if text.is_empty() {
            return Ok(());
        }
        Ok(self.session.out.write(&[self.prefix.as_bytes(), text].concat())?)
    }

    /// Waits until there is more to read, and returns the restart count, or `None` if the log is finished. If the last
    /// request returned nothing new, first waits for a restart or a delay.
    async fn wait_for_more(&self, run: i64, is_quiet: bool) -> Result<Option<i64>, Error> {
        let url = self.pod.watch_url(&Filters::default());
        let mut unavailable_since: Option<Instant> = None;
        loop {
            let started = Instant::now();
            let event = follow(&self.session.api, &url, false, |event| {
                let pod = match event {
                    WatchUpdateRef::List(list) => &list["items"][0],
                    WatchUpdateRef::Change("DELETED", _) => &Value::Null,
                    WatchUpdateRef::Change(_, pod) => pod,
                };
                Ok(match log_state(pod, &self.container) {
                    _ if pod.uid() != self.uid => Some(None),
                    LogState::Finished => Some(None),
                    LogState::Running(now) if now > run || !is_quiet => Some(Some(now)),
                    _ => None,
                })
            });
            let looked = if is_quiet {
                timeout(IDLE_RETRY_DELAY, event).await.unwrap_or(Ok(Some(run)))
            } else {
                event.await
            };
            let error = match looked {
                Err(error) if is_transient(&error) => error,
                other => return other,
            };
            // Restart the timeout if the server was available in between.
            let before = unavailable_since.filter(|_| started.elapsed() < IDLE_RETRY_DELAY);
            if before.is_none() {
                self.session.eprintln("stead is not responding; the log will resume when it is back")?;
            }
            let since = before.unwrap_or_else(Instant::now);
            if since.elapsed() > RECONNECT_TIMEOUT {
                return Err(error);
            }
            unavailable_since = Some(since);
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Returns whether the error may be a temporary server outage.
fn is_transient(error: &Error) -> bool {
    match error {
        Error::NotRunning { .. } | Error::Unreachable(_) => true,
        Error::Server(refusal) => refusal.code >= 500,
        _ => false,
    }
}

/// Derives the state of a container's log from its pod.
fn log_state(pod: &Value, container: &str) -> LogState {
    let status = pods::container_status(pod, container);
    if !status["state"]["running"].is_null() {
        return LogState::Running(status["restartCount"].as_i64().unwrap_or(0));
    }
    let is_finished = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    if is_finished || pod.is_null() || !pod["metadata"]["deletionTimestamp"].is_null() {
        return LogState::Finished;
    }
    let terminated = &status["state"]["terminated"];
    let is_in =
        |list: &str| pod["spec"][list].as_array().and_then(|all| all.iter().find(|c| c["name"] == container));
    let init = is_in("initContainers");
    let own = init.or_else(|| is_in("containers")).and_then(|container| container["restartPolicy"].as_str());
    let policy = own.or_else(|| pod["spec"]["restartPolicy"].as_str()).unwrap_or("Always");
    let succeeded = terminated["exitCode"] == 0;
    let is_last = match policy {
        _ if !is_in("ephemeralContainers").unwrap_or(&Value::Null).is_null() => true,
        "Never" => true,
        "OnFailure" => succeeded,
        _ => succeeded && init.is_some() && own.is_none(),
    };
    if !terminated.is_null() && is_last { LogState::Finished } else { LogState::Waiting }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn timestamp(second: i64) -> Timestamp {
        Timestamp::from_second(second).expect("a time")
    }

    #[test]
    fn deduplicates_lines_by_timestamp_and_count() {
        let mut position = LogPosition::default();
        for second in [1, 2, 2] {
            position.advance(timestamp(second));
        }
        let mut again = position;
        let printed: Vec<_> = [1, 2, 2, 2, 3, 1].map(|second| again.skip_printed(timestamp(second))).into();
        assert_eq!(
            printed,
            [true, true, true, false, false, false],
            "a clock that went back hides nothing new"
        );
        assert!(!LogPosition::default().skip_printed(timestamp(0)));
    }

    #[test]
    fn log_ends_if_container_will_not_restart() {
        let pod = |policy: &str, state: Value| {
            json!({"metadata": {"name": "p"}, "spec": {"restartPolicy": policy, "containers": [{"name": "c"}]},
                "status": {"phase": "Running", "containerStatuses": [{"name": "c", "restartCount": 2, "state": state}]}})
        };
        let terminated = |code: i64| json!({"terminated": {"exitCode": code}});
        let state_of = |pod: Value| log_state(&pod, "c");
        assert_eq!(state_of(pod("Always", json!({"running": {}}))), LogState::Running(2));
        assert_eq!(state_of(pod("Always", terminated(0))), LogState::Waiting);
        assert_eq!(state_of(pod("OnFailure", terminated(1))), LogState::Waiting);
        assert_eq!(state_of(pod("OnFailure", terminated(0))), LogState::Finished);
        assert_eq!(state_of(pod("Never", terminated(1))), LogState::Finished);
        assert_eq!(state_of(pod("Always", json!({"waiting": {}}))), LogState::Waiting);
        let mut going = pod("Always", terminated(0));
        going["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert_eq!(state_of(going), LogState::Finished);
        let mut init = pod("Always", terminated(0));
        init["spec"] = json!({"initContainers": [{"name": "c"}]});
        assert_eq!(state_of(init), LogState::Finished);
    }
}
