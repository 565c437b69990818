//! Attaches to a newly created container once it is running.

use std::time::Duration;

use apimachinery::meta::ObjectExt;
use jiff::Timestamp;
use serde_json::Value;

use super::Streams;
use crate::api::Url;
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::log_line;
use crate::pods;
use crate::session::Session;

/// The time to wait for the pod status to report that a container has exited.
const STATUS_UPDATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits for the container to start and attaches to it. Earlier output is read from its log.
///
/// # Errors
///
/// Fails if the container does not start in time or its process fails.
pub(crate) async fn attach_when_started(
    session: &Session,
    pod: &Value,
    container: &str,
    timeout: Duration,
    (stdin, tty): (bool, bool),
) -> Result<(), Error> {
    let has_started = |pod: &Value| {
        let state = &pods::container_status(pod, container)["state"];
        !state["running"].is_null() || !state["terminated"].is_null()
    };
    let pod = wait_for_pod(session, pod, timeout, has_started).await?;
    let resource = session.resource("pods").await?;
    let log = resource.subresource_url(pod.namespace(), pod.name(), "log").with("container", container);
    let state = &pods::container_status(&pod, container)["state"];
    if !state["terminated"].is_null() {
        return print_log(session, &log, 0).await;
    }
    let has_flag = |flag: &str| pods::container_spec(&pod, container).is_some_and(|c| c[flag] == true);
    let tty = has_flag("tty") && super::can_use_tty(session, stdin, tty)?;
    if stdin {
        session.eprintln("If you don't see a command prompt, try pressing enter.")?;
    }
    let streams = Streams { stdin, tty };
    let url = super::url(session, &pod, container, "attach", streams).await?;
    let mut printed_bytes = None;
    let output = async |data: &[u8]| {
        // The first message is empty. Later output arrives on this stream; earlier output is in the log.
        if data.is_empty() && printed_bytes.is_none() {
            printed_bytes = Some(print_log_until(session, &log, Timestamp::now()).await.unwrap_or(0));
        }
        session.out.write(data)
    };
    let attach_error = match super::run_with_output(session, &url, streams, output).await {
        Err(attach_error @ Error::Server(_)) => attach_error,
        other => return other,
    };
    // Attach usually fails because the process has already exited, which the pod status reports shortly afterwards.
    let has_ended = |current: &Value| pods::container_status(current, container)["state"] != *state;
    if wait_for_pod(session, &pod, STATUS_UPDATE_TIMEOUT, has_ended).await.is_err() {
        return Err(attach_error);
    }
    print_log(session, &log, printed_bytes.unwrap_or(0)).await
}

/// Prints the container's log up to `end` and returns the number of bytes printed.
async fn print_log_until(session: &Session, log: &Url, end: Timestamp) -> Result<usize, Error> {
    let mut lines = session.api.stream(&log.clone().flag("timestamps", true)).await?;
    let mut printed_bytes = 0;
    while let Some(line) = lines.next().await? {
        let Some((_, text)) = log_line::split(&line).filter(|(timestamp, _)| *timestamp < end) else { break };
        session.out.write(text)?;
        printed_bytes += text.len();
    }
    Ok(printed_bytes)
}

/// Prints the container's log, skipping the first `printed_bytes` bytes.
async fn print_log(session: &Session, log: &Url, mut printed_bytes: usize) -> Result<(), Error> {
    let mut lines = session.api.stream(log).await?;
    while let Some(line) = lines.next().await? {
        let skipped = printed_bytes.min(line.len());
        printed_bytes -= skipped;
        session.out.write(&line[skipped..])?;
    }
    Ok(())
}

/// Waits until the pod satisfies `condition` and returns it.
///
/// # Errors
///
/// Fails if the pod is deleted or the wait times out.
pub(crate) async fn wait_for_pod(
    session: &Session,
    pod: &Value,
    timeout: Duration,
    condition: impl Fn(&Value) -> bool,
) -> Result<Value, Error> {
    let name = pod.name();
    let collection = session.resource("pods").await?.collection(Some(pod.namespace()));
    let url = collection.with("fieldSelector", format!("metadata.name={name}"));
    let waiting = follow(&session.api, &url, false, |update| {
        let current = match update {
            WatchUpdateRef::List(list) => &list["items"][0],
            WatchUpdateRef::Change("DELETED", _) => &Value::Null,
            WatchUpdateRef::Change(_, object) => object,
        };
        if current.uid() != pod.uid() {
            return Err(Error::plain(format!("pod {name} was deleted")));
        }
        Ok(condition(current).then(|| current.clone()))
    });
    let result = tokio::time::timeout(timeout, waiting).await;
    result.unwrap_or_else(|_| {
        let flag = explain::namespace_flag(pod.namespace());
        let message =
            format!("timed out waiting for the condition: find the cause with `stead why pod/{name}{flag}`");
        Err(Error::plain(session.flags.add_to(&message)))
    })
}
