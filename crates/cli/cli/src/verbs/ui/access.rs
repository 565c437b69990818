//! Authenticates the browser that opened the token URL, and rejects cross-site requests.

use std::cell::Cell;
use std::net::IpAddr;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::header::{COOKIE, HOST, HeaderMap, ORIGIN, UPGRADE};
use http::{HeaderValue, Method, Request, Uri};

use crate::gateway::without_port;

/// The cookie's name, before the port: browsers send cookies to all ports of a host.
const COOKIE_NAME: &str = "stead-ui";

/// The reason why a request is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccessDenied {
    /// The `Host` header is not local, as in a DNS rebinding attack.
    Host,
    /// The request comes from another site's page.
    Origin,
    /// The request has no valid session cookie.
    NoSession,
    /// The token was already redeemed.
    TokenUsed,
}

/// The one-time token and the session secret.
pub(super) struct Authenticator {
    token: String,
    is_used: Cell<bool>,
    /// The cookie's value, issued when the token is redeemed.
    secret: String,
}

impl Authenticator {
    pub(super) fn new() -> Self {
        Self { token: secret(), is_used: Cell::new(false), secret: secret() }
    }

    /// Returns the one-time token for the URL.
    pub(super) fn token(&self) -> &str {
        &self.token
    }

    /// Authenticates a request that arrived on the address `local`.
    pub(super) fn check<B>(&self, request: &Request<B>, local: IpAddr) -> Result<(), AccessDenied> {
        let headers = request.headers();
        let host = text(headers, HOST.as_str());
        if !is_local_host(host, local) {
            return Err(AccessDenied::Host);
        }
        // Newer browsers send fetch metadata. Top-level navigation is allowed from any site.
        let from = text(headers, "sec-fetch-site");
        let is_others = !matches!(from, "" | "none" | "same-origin") && request.uri().path() != "/";
        let is_same_origin = text(headers, ORIGIN.as_str()) == format!("http://{host}");
        if is_others || (requires_origin(request) && !is_same_origin) {
            return Err(AccessDenied::Origin);
        }
        let cookie = format!("{}={}", cookie_name(host), self.secret);
        let cookies = headers.get_all(COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
        match cookies
            .flat_map(|cookies| cookies.split("; "))
            .any(|expected| constant_time_eq(expected, &cookie))
        {
            true => Ok(()),
            false => Err(AccessDenied::NoSession),
        }
    }

    /// Exchanges the token for the session cookie, once.
    pub(super) fn redeem<B>(&self, request: &Request<B>) -> Result<HeaderValue, AccessDenied> {
        let token = token_of(request.uri()).filter(|_| request.method() == Method::GET);
        if !token.is_some_and(|token| constant_time_eq(token, &self.token)) {
            return Err(AccessDenied::NoSession);
        }
        if self.is_used.replace(true) {
            return Err(AccessDenied::TokenUsed);
        }
        let name = cookie_name(text(request.headers(), HOST.as_str()));
        let cookie = format!("{name}={}; Path=/; HttpOnly; SameSite=Strict", self.secret);
        HeaderValue::try_from(cookie).map_err(|_| AccessDenied::NoSession)
    }
}

/// Generates a random 256-bit secret.
fn secret() -> String {
    BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns whether the host is a local IP address or `localhost`, which DNS cannot rebind. The port may differ, as
/// behind `ssh -L`.
fn is_local_host(host: &str, local: IpAddr) -> bool {
    let name = without_port(host);
    let name = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    let is_address = name.parse().is_ok_and(|ip: IpAddr| ip.to_canonical() == local.to_canonical());
    is_address || name.eq_ignore_ascii_case("localhost")
}

/// Returns whether a request writes or opens a WebSocket. Browsers always send `Origin` with those.
fn requires_origin<B>(request: &Request<B>) -> bool {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
    !reads || request.headers().contains_key(UPGRADE)
}

fn cookie_name(host: &str) -> String {
    let port = host[without_port(host).len()..].trim_start_matches(':');
    if port.is_empty() { COOKIE_NAME.to_owned() } else { format!("{COOKIE_NAME}-{port}") }
}

/// Extracts the token from a URL.
pub(super) fn token_of(uri: &Uri) -> Option<&str> {
    if uri.path() != "/" {
        return None;
    }
    uri.query()?.split('&').find_map(|pair| pair.strip_prefix("token="))
}

/// Compares secrets in constant time.
fn constant_time_eq(given: &str, expected: &str) -> bool {
    let differences = given.bytes().zip(expected.bytes()).fold(0, |sum, (a, b)| sum | (a ^ b));
    given.len() == expected.len() && differences == 0
}
