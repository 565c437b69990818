//! Selects a proxy from the environment, as `golang.org/x/net/http/httpproxy` does.

use std::net::IpAddr;

use http::Uri;
use ipnet::IpNet;

use crate::{InvalidProxy, Proxy};

/// Returns the proxy for a request, or `None` for a direct connection. Loopback addresses are always direct.
///
/// # Errors
/// When the variable that applies is not a proxy URL.
pub fn for_url(url: &str) -> Result<Option<Proxy>, InvalidProxy> {
    select(url, |name| std::env::var(name).ok())
}

fn select(url: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Option<Proxy>, InvalidProxy> {
    let first = |names: [&'static str; 2]| {
        names.into_iter().find_map(|name| Some((name, variable(name).filter(|value| !value.is_empty())?)))
    };
    // The path is irrelevant, and may contain characters that `Uri` rejects.
    let origin = url.split('/').take(3).collect::<Vec<_>>().join("/");
    let Ok(url) = origin.parse::<Uri>() else { return Ok(None) };
    let names = if url.scheme_str() == Some("http") {
        ["HTTP_PROXY", "http_proxy"]
    } else {
        ["HTTPS_PROXY", "https_proxy"]
    };
    let Some((name, value)) = first(names) else { return Ok(None) };
    let host = url.host().unwrap_or_default().to_ascii_lowercase();
    let (_, exceptions) = first(["NO_PROXY", "no_proxy"]).unwrap_or_default();
    let direct = host == "localhost"
        || ip(&host).is_some_and(|ip| ip.is_loopback())
        || exceptions.to_ascii_lowercase().split(',').any(|entry| matches(entry.trim(), &host, port(&url)));
    (!direct).then(|| Proxy::parse(&value, name)).transpose()
}

/// Returns the URL's port, or the default of its scheme.
pub(crate) fn port(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(if url.scheme_str() == Some("http") { 80 } else { 443 })
}

fn ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

/// Returns whether an entry of `NO_PROXY` covers a host and port.
fn matches(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return ip(host).is_some_and(|ip| network.contains(&ip));
    }
    let pattern = match entry.rsplit_once(':').filter(|_| ip(entry).is_none()) {
        Some((_, wanted)) if wanted.parse() != Ok(port) => return false,
        Some((pattern, _)) => pattern,
        None => entry,
    };
    if ip(host).is_some() {
        return ip(host) == ip(pattern);
    }
    let domain = pattern.strip_prefix("*.").or(pattern.strip_prefix('.')).unwrap_or(pattern);
    !domain.is_empty()
        && (host == pattern || host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.')))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(url: &str, variables: &[(&str, &str)]) -> Option<String> {
        let variable =
            |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        select(url, variable).unwrap().map(|proxy| proxy.host)
    }

    #[test]
    fn no_proxy_matches_as_in_go() {
        for (no_proxy, direct, proxied) in [
            ("", "localhost:6443 127.0.0.2 [::1]", "a.test a.test. 10.0.0.1"),
            ("x, A.test", "a.test B.a.test:5000", "ba.test test"),
            (".a.test,*.b.test", "x.a.test x.b.test", "a.test b.test"),
            ("a.test:443,10.0.0.1:6443", "a.test 10.0.0.1:6443", "a.test:5000 10.0.0.1"),
            ("10.0.0.9/24,fd00::/8", "10.0.0.1:6443 [fd00::1]", "10.0.1.1 a.test"),
            ("fd00::1,[fd00::2]:80,0.1", "[fd00:0::1]:1 [fd00::2]:80", "[fd00::2] 10.0.0.1"),
            ("<local>,10.0.0.0/99,*", "a.test 10.0.0.1", ""),
        ] {
            for (hosts, expected) in [(direct, None), (proxied, Some("p"))] {
                for host in hosts.split_whitespace() {
                    let found = selected(
                        &format!("https://{host}/a b"),
                        &[("HTTPS_PROXY", "p"), ("no_proxy", no_proxy)],
                    );
                    assert_eq!(found.as_deref(), expected, "{host} with {no_proxy}");
                }
            }
        }
    }

    #[test]
    fn scheme_selects_the_variable_and_upper_case_wins() {
        let all =
            [("HTTPS_PROXY", "upper"), ("https_proxy", "lower"), ("HTTP_PROXY", ""), ("http_proxy", "plain")];
        assert_eq!(selected("https://a.test", &all).unwrap(), "upper");
        assert_eq!(selected("http://a.test", &all).unwrap(), "plain");
        assert_eq!(selected("http://a.test", &all[..2]), None);
        assert_eq!(selected("https://localhost", &[("HTTPS_PROXY", "not a URL")]), None);
    }
}
