//! The URL of a proxy.

use std::fmt;

use http::Uri;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// The setting of a proxy that a kubeconfig names. `NO_PROXY` does not apply to it.
pub(crate) const KUBECONFIG: &str = "proxy-url of the kubeconfig";

/// A setting is not a proxy URL. The value is omitted because it may contain a password.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "{0} is not a valid proxy URL: use http://, https:// or socks5://, followed by [USER:PASSWORD@]HOST:PORT"
)]
pub struct InvalidProxy(&'static str);

/// A proxy server. Displays as `proxy http://host:3128 (HTTPS_PROXY)`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Proxy {
    pub(crate) scheme: &'static str,
    /// An IPv6 address has brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) credentials: Option<(String, String)>,
    setting: &'static str,
}

impl Proxy {
    /// Parses the value of `setting`. The default scheme is `http`.
    pub(crate) fn parse(text: &str, setting: &'static str) -> Result<Self, InvalidProxy> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or(("http", text.trim()));
        let (scheme, default_port) = match scheme.to_ascii_lowercase().as_str() {
            "http" => ("http", 80),
            "https" => ("https", 443),
            "socks5" | "socks5h" => ("socks5", 1080),
            _ => return Err(InvalidProxy(setting)),
        };
        let (user, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        let uri: Uri = format!("http://{address}").parse().map_err(|_| InvalidProxy(setting))?;
        let authority = uri
            .authority()
            .filter(|a| !a.host().is_empty() && (a.port().is_some() || a.as_str() == a.host()));
        let authority = authority.ok_or(InvalidProxy(setting))?;
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (name, password) = user.split_once(':').unwrap_or((user, ""));
        Ok(Self {
            scheme,
            host: authority.host().to_owned(),
            port: authority.port_u16().unwrap_or(default_port),
            credentials: (!user.is_empty()).then(|| (decode(name), decode(password))),
            setting,
        })
    }

    /// Returns the URL for configuring an HTTP client. As in Go, a SOCKS5 proxy resolves host names.
    pub fn url_with_credentials(&self) -> String {
        let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let user = self
            .credentials
            .as_ref()
            .map(|(name, password)| format!("{}:{}@", encode(name), encode(password)));
        let scheme = if self.scheme == "socks5" { "socks5h" } else { self.scheme };
        format!("{scheme}://{}{}:{}", user.unwrap_or_default(), self.host, self.port)
    }

    /// Describes a failure to reach `host` through this proxy, with advice.
    pub fn failure(&self, host: &str, cause: &str) -> String {
        let bypass =
            if self.setting == KUBECONFIG { String::new() } else { format!(", or add {host} to NO_PROXY") };
        format!("cannot connect through {self}: {cause}; check the proxy{bypass}")
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "proxy {}://{}:{} ({})", self.scheme, self.host, self.port, self.setting)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_normalized_and_displayed_without_credentials() {
        for (text, url, shown) in [
            ("p.test:3128", "http://p.test:3128", "http://p.test:3128"),
            ("HTTPS://me:a%2Fb@c@p.test/", "https://me:a%2Fb%40c@p.test:443", "https://p.test:443"),
            ("socks5://token@[::1]", "socks5h://token:@[::1]:1080", "socks5://[::1]:1080"),
        ] {
            let proxy = Proxy::parse(text, "X").unwrap();
            assert_eq!(proxy.url_with_credentials(), url);
            assert_eq!(format!("{proxy:?}"), format!("proxy {shown} (X)"));
        }
        for text in ["ftp://p.test", "http://", "http://me:sesame", "http://p.test:99999", "two words"] {
            assert!(Proxy::parse(text, "X").is_err(), "{text}");
        }
    }
}
