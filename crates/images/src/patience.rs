//! Servers that ask for a pause: too many requests, or a restart.

use std::time::Duration;

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use reqwest::header::RETRY_AFTER;
use reqwest::{RequestBuilder, Response, StatusCode};

use crate::answer::{message, no_answer, proxy_fault, words};
use crate::fault::Fault;

/// How long a request waits in all for a registry that asks for pauses.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
/// How often a request is made, whatever pauses are asked for.
const MAX_TRIES: u32 = 5;
/// The first pause where the server names none; it doubles.
const FIRST_PAUSE: Duration = Duration::from_millis(250);

/// Sends a request until it gets an answer other than "later", or `patience` is used up.
///
/// # Errors
///
/// When there is no answer, or none but "later". `server` is named then: "it", "its token server HOST".
pub(crate) async fn send(
    request: impl Fn() -> RequestBuilder,
    patience: Duration,
    server: &str,
) -> Result<Response, Fault> {
    let (mut left, mut tries) = (patience, 0);
    loop {
        tries += 1;
        let response = request().send().await.map_err(|error| no_answer(&error))?;
        // Without a TLS tunnel, a proxy reports its own failures as responses.
        if response.url().scheme() == "http"
            && matches!(response.status().as_u16(), 407 | 502..=504)
            && let Some(fault) =
                proxy_fault(response.url(), &format!("it responded with HTTP status {}", response.status()))
        {
            return Err(fault);
        }
        if !is_later(response.status()) {
            return Ok(response);
        }
        let asked = retry_after(&response, Timestamp::now());
        let pause = asked.unwrap_or(FIRST_PAUSE * (1 << (tries - 1).min(8)));
        if tries >= MAX_TRIES || pause > left {
            return Err(busy(response, asked, server).await);
        }
        tracing::debug!(status = response.status().as_u16(), ?pause, "the server asks for a pause");
        left -= pause;
        tokio::time::sleep(pause).await;
    }
}

fn is_later(status: StatusCode) -> bool {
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

/// What its last answer was, in one sentence.
async fn busy(response: Response, asked: Option<Duration>, server: &str) -> Fault {
    let status = response.status();
    let pause = asked.map(|pause| format!(", and asks for a pause of {} s", pause.as_secs()));
    let said = words(&message(response).await);
    let said = if said.is_empty() { said } else { format!(" ({said})") };
    Fault::Busy(format!("{server} answers HTTP status {status}{said}{}", pause.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_asked_for_in_seconds_or_until_a_date() {
        let now: Timestamp = "2026-12-22T06:00:00Z".parse().unwrap();
        for (text, seconds) in [
            ("120", Some(120)),
            ("Tue, 22 Dec 2026 06:01:00 GMT", Some(60)),
            ("Tue, 22 Dec 2026 05:00:00 GMT", Some(0)),
            ("soon", None),
        ] {
            assert_eq!(parse_retry_after(text, now).map(|pause| pause.as_secs()), seconds, "{text}");
        }
    }
}
