//! Keeps `logs -f --since` running across replacements of a StatefulSet's pod.

use apimachinery::meta::ObjectExt;
use bytes::BytesMut;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::{
    Follower, IDLE_RETRY_DELAY, LogPosition, LogState, RECONNECT_TIMEOUT, RETRY_INTERVAL, is_transient,
    log_state,
};
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::selection::{Filters, ObjectQuery};

impl Follower<'_> {
    /// Prints the history, and then new lines until the container has finished and no replacement is expected.
    pub(in crate::verbs::logs) async fn run_with_history(self, has_tail: bool) -> Result<(), Error> {
        let mut position = LogPosition { timestamp: self.start_time, count: 0 };
        let mut lines = self.session.api.stream(&self.initial_url).await?;
        self.print_new_lines(&mut lines, LogPosition::default(), &mut position).await?;
        if has_tail && position.count > 0 {
            // The tail may begin among lines that share the last timestamp, so their number is unknown.
            position.count = usize::MAX;
        }
        let mut unavailable_since: Option<Instant> = None;
        loop {
            match self.follow_run(&mut position).await {
                Ok(true) => return Ok(()),
                Ok(false) => unavailable_since = None,
                Err(error) if is_transient(&error) => {
                    if unavailable_since.is_none() {
                        self.session
                            .eprintln("stead is not responding; the log will resume when it is back")?;
                    }
                    if unavailable_since.get_or_insert_with(Instant::now).elapsed() > RECONNECT_TIMEOUT {
                        return Err(error);
                    }
                    sleep(RETRY_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Prints the missed lines and the rest of the current run. Returns whether the log is complete.
    async fn follow_run(&self, position: &mut LogPosition) -> Result<bool, Error> {
        let api = self.session.api.quiet();
        let pod = api.find(&self.pod.url(&Filters::default())).await?.unwrap_or_default();
        let state = log_state(&pod, &self.container);
        let (is_running, url) = (matches!(state, LogState::Running(_)), self.resume_url(*position));
        // The current run is opened before the history is read, so that no run can fall between them.
        let live =
            if is_running { if_started(api.stream(&url.clone().flag("follow", true)).await)? } else { None };
        let history = if_started(api.stream(&url.flag("history", true)).await)?;
        let mut rest = BytesMut::new();
        for mut lines in history.into_iter().chain(live) {
            rest = self.print_new_lines(&mut lines, *position, position).await?;
        }
        loop {
            if state == LogState::Finished && !self.expects_replacement(&pod).await? {
                return self.write(&rest).map(|()| true);
            }
            match timeout(IDLE_RETRY_DELAY, self.wait_for_change(&pod)).await {
                Err(_) if !is_running => {}
                changed => return changed.unwrap_or(Ok(())).map(|()| false),
            }
        }
    }

    async fn wait_for_change(&self, seen: &Value) -> Result<(), Error> {
        let url = self.pod.watch_url(&Filters::default());
        let changed = follow(&self.session.api, &url, false, |update| {
            let is_same = matches!(update, WatchUpdateRef::List(list) if list["items"][0]["metadata"] == seen["metadata"]);
            Ok((!is_same).then_some(()))
        });
        changed.await
    }

    /// Returns whether the pod has ended and its ordinal is still part of a StatefulSet.
    async fn expects_replacement(&self, pod: &Value) -> Result<bool, Error> {
        let has_ended = pod.is_null()
            || pod.is_terminating()
            || matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        let (name, ordinal) =
            self.pod.name.as_deref().and_then(|name| name.rsplit_once('-')).unwrap_or_default();
        let Some(ordinal) = ordinal.parse::<i64>().ok().filter(|_| has_ended) else { return Ok(false) };
        let set = ObjectQuery::named(self.session.resource("statefulsets").await?, &self.pod.namespace, name);
        let set = match self.session.api.get(&set.url(&Filters::default())).await {
            Err(error) if error.is_not_found() || error.is_forbidden() => return Ok(false),
            other => other?,
        };
        let start = set["spec"]["ordinals"]["start"].as_i64().unwrap_or(0);
        let ordinals = start..start + set["spec"]["replicas"].as_i64().unwrap_or(0);
        Ok(!set.is_terminating() && ordinals.contains(&ordinal))
    }
}

/// Returns `None` if the pod is gone or its container has not started.
fn if_started<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Server(status)) if matches!(status.code, 400 | 404) => Ok(None),
        other => other.map(Some),
    }
}
