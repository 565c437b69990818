//! Retries requests that a registry rate-limits or cannot serve temporarily.

use std::time::Duration;

use backoff::Backoff;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use reqwest::header::RETRY_AFTER;
use reqwest::{RequestBuilder, Response, StatusCode};

use crate::fault::Fault;
use crate::location;
use crate::response::{mark_outage, message, proxy_fault, single_line};

/// The maximum total time that a request waits for a busy registry.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of attempts.
const MAX_TRIES: u32 = 5;
/// The backoff for responses without a `Retry-After`.
const BACKOFF: Backoff = Backoff::uncapped(Duration::from_millis(250));

/// Sends a request, retrying retryable statuses until `retry_budget` is used up.
///
/// # Errors
///
/// Fails if there is no response, or the server stays busy. `server` names it in the message: "it", "its token server
/// HOST".
pub(crate) async fn send(
    request: impl Fn() -> RequestBuilder,
    retry_budget: Duration,
    server: &str,
) -> Result<Response, Fault> {
    let mut left = retry_budget;
    let mut tries = 0;
    loop {
        tries += 1;
        let response = location::follow(request()).await?;
        // Without a TLS tunnel, a proxy reports its own failures as responses.
        if response.url().scheme() == "http"
            && matches!(response.status().as_u16(), 407 | 502..=504)
            && let Some(fault) =
                proxy_fault(response.url(), &format!("it responded with HTTP status {}", response.status()))
        {
            return Err(fault);
        }
        if !is_retryable(response.status()) {
            return Ok(response);
        }
        let requested = retry_after(&response, Timestamp::now());
        let delay = requested.unwrap_or(BACKOFF.delay(tries - 1));
        if tries >= MAX_TRIES || delay > left {
            return Err(busy(response, requested, server).await);
        }
        tracing::debug!(status = response.status().as_u16(), ?delay, "the server is busy; retrying");
        left -= delay;
        tokio::time::sleep(delay).await;
    }
}

fn is_retryable(status: StatusCode) -> bool {
    matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)
}

/// `Retry-After`: seconds or a date (RFC 9110, 10.2.3).
fn retry_after(response: &Response, now: Timestamp) -> Option<Duration> {
    let text = response.headers().get(RETRY_AFTER)?.to_str().ok()?;
    parse_retry_after(text, now)
}

fn parse_retry_after(text: &str, now: Timestamp) -> Option<Duration> {
    let text = text.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let at = DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(Duration::try_from(at.duration_since(now)).unwrap_or_default())
}

/// Describes the last response of a busy server.
async fn busy(response: Response, requested: Option<Duration>, server: &str) -> Fault {
    let status = response.status();
    let delay = requested.map(|delay| format!(", and requests a delay of {} s", delay.as_secs()));
    let output = single_line(&message(response).await);
    let output = if output.is_empty() { output } else { format!(" ({output})") };
    let cause = format!("{server} returned HTTP status {status}{output}{}", delay.unwrap_or_default());
    // A server that has requested a delay must not get further requests.
    if requested.is_some() { Fault::Busy(cause) } else { mark_outage(status, Fault::Busy(cause)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now: Timestamp = "2026-12-22T06:00:00Z".parse().unwrap();
        for (text, seconds) in [
            ("120", Some(120)),
            ("Tue, 22 Dec 2026 06:01:00 GMT", Some(60)),
            ("Tue, 22 Dec 2026 05:00:00 GMT", Some(0)),
            ("soon", None),
        ] {
            assert_eq!(parse_retry_after(text, now).map(|delay| delay.as_secs()), seconds, "{text}");
        }
    }
}
