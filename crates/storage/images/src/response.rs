//! Classifies failed registry responses by what the user can do about them.

use futures::StreamExt;
use reqwest::header::WWW_AUTHENTICATE;
use reqwest::{Response, StatusCode, Url};
use serde_json::Value;

use crate::challenge::{Challenge, challenges};
use crate::credentials::Auth;
use crate::fault::Fault;

/// The maximum length of a quoted server message, in characters.
const MAX_MESSAGE_CHARS: usize = 200;
/// The maximum number of bytes read from an error body.
const MAX_BODY_BYTES: usize = 64 << 10;

/// Classifies an error response. `auth` holds the credentials that were sent.
pub(crate) async fn classify(response: Response, auth: &Auth) -> Fault {
    let status = response.status();
    let body = read_prefix(response).await;
    let response: Value = serde_json::from_slice(&body).unwrap_or_default();
    let codes =
        || response["errors"].as_array().into_iter().flatten().filter_map(|error| error["code"].as_str());
    if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
        || codes().any(|code| matches!(code, "UNAUTHORIZED" | "DENIED"))
    {
        return no_access(auth);
    }
    if status == StatusCode::NOT_FOUND
        || codes().any(|code| code.ends_with("_UNKNOWN") || code == "NOT_FOUND")
    {
        return Fault::NotFound;
    }
    let cause = format!("HTTP status {status} {}", single_line(&parse_message(&body)));
    mark_outage(status, Fault::Refused(cause.trim_end().to_owned()))
}

/// Marks a fault as an outage if a server or its gateway responds with this status while it is down. Cloudflare uses
/// 520 to 524 for that.
pub(crate) fn mark_outage(status: StatusCode, fault: Fault) -> Fault {
    let is_outage = matches!(status.as_u16(), 408 | 500 | 502..=504 | 520..=524);
    if is_outage { Fault::Outage(Box::new(fault)) } else { fault }
}

/// Returns the challenges of a response.
pub(crate) fn challenges_in(response: &Response) -> Vec<Challenge> {
    let fields = response.headers().get_all(WWW_AUTHENTICATE);
    challenges(fields.iter().filter_map(|field| field.to_str().ok()))
}

/// Returns the fault for denied access, with or without credentials.
pub(crate) fn no_access(auth: &Auth) -> Fault {
    if *auth == Auth::Anonymous { Fault::Unauthorized } else { Fault::Denied }
}

/// Returns the error message in a response.
pub(crate) async fn message(response: Response) -> String {
    parse_message(&read_prefix(response).await)
}

/// Extracts the messages of a JSON error, or returns plain text unchanged. HTML is ignored.
fn parse_message(body: &[u8]) -> String {
    let Ok(response) = serde_json::from_slice::<Value>(body) else {
        let text = String::from_utf8_lossy(body);
        return if text.trim_start().starts_with('<') { String::new() } else { text.into_owned() };
    };
    let errors = response["errors"].as_array().into_iter().flatten();
    let own = ["error_description", "details", "message", "error"]
        .iter()
        .find_map(|field| response[*field].as_str());
    let messages: Vec<&str> = errors.filter_map(|error| error["message"].as_str()).chain(own).collect();
    messages.join("; ")
}

async fn read_prefix(response: Response) -> Vec<u8> {
    let mut body = Vec::new();
    let mut stream = response.bytes_stream();
    // A read error only truncates the message.
    while let Some(Ok(piece)) = stream.next().await {
        body.extend_from_slice(&piece);
        if body.len() >= MAX_BODY_BYTES {
            break;
        }
    }
    body
}

/// Classifies a request that got no complete response.
pub(crate) fn transport_fault(error: &reqwest::Error) -> Fault {
    let cause = if error.is_timeout() {
        "it does not answer".to_owned()
    } else {
        single_line(&outbound::root_cause(error))
    };
    let fault = error.url().and_then(|url| proxy_fault(url, &cause)).unwrap_or(Fault::Unreachable(cause));
    let is_certificate = matches!(
        outbound::tls_error(error),
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented)
    );
    if is_certificate { Fault::Certificate(Box::new(fault)) } else { fault }
}

/// Returns a fault that names the proxy, if requests for this URL use one.
pub(crate) fn proxy_fault(url: &Url, cause: &str) -> Option<Fault> {
    let proxy = outbound::for_url(url.as_str()).ok()??;
    Some(Fault::Proxy(format!("{proxy}: {cause}")))
}

/// Shortens untrusted text to one line.
pub(crate) fn single_line(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.chars().filter(|letter| !letter.is_control()).take(MAX_MESSAGE_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_quoted_in_one_line() {
        for (body, text) in [
            (r#"{"errors":[{"code":"X","message":"a\n b"},{"message":"c"}]}"#, "a b; c"),
            (r#"{"details":"incorrect username or password"}"#, "incorrect username or password"),
            (r#"{"error":"invalid_grant","error_description":"expired"}"#, "expired"),
            ("<html><body>Bad Gateway</body></html>", ""),
            ("overloaded\u{1b}[31m\r\n", "overloaded[31m"),
            ("{}", ""),
        ] {
            assert_eq!(single_line(&parse_message(body.as_bytes())), text, "{body}");
        }
    }
}
