//! Learns from the server's responses whether the node was removed, and whether their clocks differ.

use apimachinery::time::format_seconds;
use http::header::DATE;
use http::{Request, Response};
use jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::connector::unwrap_body_errors;
use crate::clock::Skew;

/// Returns a client that keeps `skew` current, and cancels `removed` when the server states that the node was removed.
/// No other 401 counts: it may come from a wrong clock or a rotated CA.
pub(super) fn observe(
    client: Client,
    removed: CancellationToken,
    skew: watch::Sender<Option<Skew>>,
) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let client = client.clone();
        let removed = removed.clone();
        let skew = skew.clone();
        async move {
            let response = client.send(request).await?;
            if let Some(date) = response.headers().get(DATE).and_then(|date| date.to_str().ok()) {
                skew.send_if_modified(|known| update_skew(known, date));
            }
            if response.status() != 401 {
                return Ok(unwrap_body_errors(response));
            }
            let (parts, body) = response.into_parts();
            let body = body.collect_bytes().await?;
            let status: Value = serde_json::from_slice(&body).unwrap_or_default();
            if status["details"]["causes"][0]["reason"] == apiserver::NODE_REMOVED {
                removed.cancel();
            }
            Ok::<_, kube::Error>(unwrap_body_errors(Response::from_parts(parts, Body::from(body))))
        }
    });
    Client::new(service, "default")
}

/// Logs a change of the skew, and returns whether there was one.
fn update_skew(known: &mut Option<Skew>, date: &str) -> bool {
    let now = Timestamp::now();
    let current = Skew::from_date(now, date);
    match (*known, current) {
        (None, None) => return false,
        (Some(known), Some(current)) if known.is_close_to(current) => return false,
        (_, Some(skew)) => tracing::warn!(
            "the clock of this machine ({}) is {skew} the server's ({date}): set both by NTP",
            format_seconds(now)
        ),
        (Some(_), None) => tracing::info!("the clock of this machine matches the server's again"),
    }
    *known = current;
    true
}

#[cfg(test)]
mod tests {
    use http::Method;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn only_a_stated_removal_is_a_removal() {
        for (reason, is_removal) in
            [(None, false), (Some("CertificateExpired"), false), (Some("NodeRemoved"), true)]
        {
            let server = tower::service_fn(move |_: Request<Body>| async move {
                let status = json!({"code": 401, "details": {"causes": [{"reason": reason}]}});
                let response = Response::builder().status(401).header(DATE, "Thu, 01 Jan 1970 00:00:00 GMT");
                response.body(Body::from(status.to_string().into_bytes()))
            });
            let removed = CancellationToken::new();
            let skew = watch::Sender::default();
            let client = observe(Client::new(server, "default"), removed.clone(), skew.clone());
            informers::send_json(&client, Method::GET, "/version", &Value::Null).await.unwrap_err();
            assert_eq!(removed.is_cancelled(), is_removal, "{reason:?}");
            assert!(skew.borrow().unwrap().to_string().ends_with("ahead of"));
        }
    }
}
