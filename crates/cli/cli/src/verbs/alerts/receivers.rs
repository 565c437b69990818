//! Lists, tests and removes receivers.

use std::time::Duration;

use apimachinery::meta::ObjectExt;
use base64::prelude::{BASE64_STANDARD, Engine};
use planner::alert::{AlertReceiver, TEST_ANNOTATION, URL_KEY};
use serde_json::{Value, json};

use super::{Context, RECEIVERS, collection, coverage, typed, url_of};
use crate::api::{PatchType, Url, segment};
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::output::table::align;
use crate::session::{Failures, Session};

/// The time to wait for the result of a test. The server first finishes a running delivery.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn secret_url(receiver: &Value) -> Url {
    let name = receiver["spec"]["secretName"].as_str().unwrap_or_default();
    Url::new(format!("/api/v1/namespaces/{}/secrets/{}", segment(receiver.namespace()), segment(name)))
}

/// Returns a value of the receiver's Secret, if it exists and the user may read it.
pub(super) async fn secret_value(session: &Session, receiver: &Value, key: &str) -> Option<String> {
    let secret = session.api.get(&secret_url(receiver)).await.ok()?;
    let bytes = BASE64_STANDARD.decode(secret["data"][key].as_str()?).ok()?;
    Some(String::from_utf8(bytes).ok()?.trim().to_owned())
}

/// Returns a new value for the annotation that requests a test.
pub(super) fn test_annotation() -> Value {
    json!({TEST_ANNOTATION: format!("{:016x}", rand::random::<u64>())})
}

/// Requests a test message, and waits for the result.
pub(super) async fn test(session: &Session, receiver: &Value) -> Result<(), Error> {
    let patch = json!({"metadata": {"annotations": test_annotation()}});
    wait_for_test(session, &session.api.patch(&url_of(RECEIVERS, receiver), PatchType::Merge, &patch).await?)
        .await
}

/// Waits for the result of the receiver's latest test.
pub(super) async fn wait_for_test(session: &Session, receiver: &Value) -> Result<(), Error> {
    let name = receiver.name();
    let url =
        collection(RECEIVERS, receiver.namespace()).with("fieldSelector", format!("metadata.name={name}"));
    let result = follow(&session.api, &url, false, |update| {
        let current = match update {
            WatchUpdateRef::List(list) => &list["items"][0],
            WatchUpdateRef::Change("DELETED", _) => &Value::Null,
            WatchUpdateRef::Change(_, object) => object,
        };
        if current.is_null() {
            return Ok(Some("the receiver was removed".to_owned()));
        }
        let status = typed::<AlertReceiver>(current).status;
        Ok((current.annotation(TEST_ANNOTATION) == Some(status.observed_test.as_str()))
            .then_some(status.test_error))
    });
    let error = tokio::time::timeout(TEST_TIMEOUT, result).await;
    match error.unwrap_or_else(|_| Ok("the server reported no result: check its log".to_owned()))?.as_str() {
        "" => Ok(()),
        error => Err(Error::plain(format!("the test message to receiver {name} failed: {error}"))),
    }
}

/// Returns the receivers with this name or URL, or all. Fails if there is none.
async fn select(cx: &Context<'_>, reference: Option<&str>) -> Result<Vec<Value>, Error> {
    let (home, mut found) = (cx.home(RECEIVERS).await?, Vec::new());
    let is_url = reference.is_some_and(|reference| reference.contains("://"));
    for receiver in cx.list(RECEIVERS, home).await? {
        let is_match = match reference {
            _ if is_url => secret_value(cx.session, &receiver, URL_KEY).await.as_deref() == reference,
            Some(name) => name.rsplit('/').next() == Some(receiver.name()),
            None => true,
        };
        found.extend(is_match.then_some(receiver));
    }
    let problem = match reference {
        _ if !found.is_empty() => return Ok(found),
        _ if is_url => "no receiver with this URL".to_owned(),
        Some(name) => format!("no receiver {name:?}"),
        None => "no receivers".to_owned(),
    };
    let program = cx.session.flags.program();
    Err(Error::plain(format!(
        "{} has {problem}: list them with `{program} alerts receivers`, and select a namespace's with -n",
        coverage(home)
    )))
}

pub(super) async fn test_all(cx: &Context<'_>, reference: Option<&str>) -> Result<(), Error> {
    let (mut failures, mut passed, mut text) = (Failures::default(), Vec::new(), String::new());
    for receiver in select(cx, reference).await? {
        if failures.record(cx.session, test(cx.session, &receiver).await)?.is_some() {
            text += &format!("receiver {} accepted a test message\n", receiver.name());
            passed.push(receiver);
        }
    }
    cx.print(passed, &text).and(failures.into_result())
}

/// Deletes receivers. The garbage collector deletes the Secrets that `add` created for them.
pub(super) async fn remove(cx: &Context<'_>, reference: &str) -> Result<(), Error> {
    let (receivers, mut text) = (select(cx, Some(reference)).await?, String::new());
    for receiver in &receivers {
        cx.session.api.delete(&url_of(RECEIVERS, receiver), &json!({})).await?;
        text += &format!("receiver {} removed\n", receiver.name());
    }
    cx.print(receivers, &text)
}

pub(super) async fn list(cx: &Context<'_>) -> Result<(), Error> {
    let receivers = cx.list(RECEIVERS, cx.scope("", "list", RECEIVERS).await?).await?;
    if receivers.is_empty() {
        let program = cx.session.flags.program();
        return cx
            .print(receivers, &format!("there are no receivers; to add one: {program} alerts add URL\n"));
    }
    let mut rows = vec![["NAME", "COVERS", "FORMAT", "HOST", "STATUS"].map(str::to_owned).to_vec()];
    for object in &receivers {
        let AlertReceiver { spec, status, .. } = typed(object);
        let url =
            secret_value(cx.session, object, URL_KEY).await.and_then(|url| url.parse::<http::Uri>().ok());
        let host = url.as_ref().and_then(http::Uri::host).unwrap_or("<unknown>");
        let state = match status.since {
            None => "Untested".to_owned(),
            Some(_) if status.error.is_empty() => "Ready".to_owned(),
            Some(since) => format!("Failing since {}: {}", since.0, status.error),
        };
        let covers = coverage(object.namespace());
        rows.push([object.name(), &covers, spec.format.as_str(), host, &state].map(str::to_owned).to_vec());
    }
    cx.print(receivers, &align(&rows))
}
