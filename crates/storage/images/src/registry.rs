//! The endpoints for pulling an image: its registry and that registry's mirrors.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use crate::Reference;
use crate::certs;
use crate::credentials::Auth;
use crate::pull::PullOptions;
use crate::retry::RETRY_TIMEOUT;

/// Docker Hub's registry, which no image names.
const DOCKER_HUB: &str = "registry-1.docker.io";

/// A registry mirror: `docker.io=http://127.0.0.1:5000`. Images that it lacks are pulled from the registry. Credentials
/// go into the URL: `https://USER:PASSWORD@HOST`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Mirror {
    /// The registry's host, as in image references.
    host: String,
    /// Host and port of the mirror.
    authority: String,
    plain_http: bool,
    /// Put before the repository: `proxy/docker.io/` for a URL that ends so; mostly empty.
    prefix: String,
    auth: Auth,
}

impl FromStr for Mirror {
    type Err = String;

    /// Parses `HOST=URL`; the error is a sentence.
    fn from_str(text: &str) -> Result<Self, String> {
        let cause = || format!("mirror {text:?} is not HOST=URL, such as docker.io=http://127.0.0.1:5000");
        let (host, url) = text.split_once('=').ok_or_else(cause)?;
        let (plain_http, rest) = match (url.strip_prefix("http://"), url.strip_prefix("https://")) {
            (Some(rest), _) => (true, rest),
            (_, Some(rest)) => (false, rest),
            _ => return Err(cause()),
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, authority) = authority.rsplit_once('@').unwrap_or(("", authority));
        let path = path.trim_matches('/');
        let prefix = if path.is_empty() { String::new() } else { format!("{path}/") };
        // Validate the parts by parsing a reference that is built from them.
        let probe = |host: &str, prefix: &str| Reference::parse(&format!("{host}/{prefix}x")).ok();
        let registry = |host: &str, prefix: &str| {
            probe(host, prefix).is_some_and(|name| name.registry() == host || host == "index.docker.io")
        };
        let authority_good = authority.contains(['.', ':']) || authority == "localhost";
        if host.is_empty() || !registry(host, "") || !registry(authority, &prefix) || !authority_good {
            return Err(cause());
        }
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let auth = match user.split_once(':') {
            Some((user, password)) => Auth::Basic { username: decoded(user), password: decoded(password) },
            None if user.is_empty() => Auth::Anonymous,
            None => return Err(cause()),
        };
        Ok(Self { host: host.to_owned(), authority: authority.to_owned(), plain_http, prefix, auth })
    }
}

/// A registry or mirror to pull from.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    /// The name for messages, as the user wrote it.
    pub(crate) display_name: String,
    /// The host and port, used to look up the registry's certificates.
    pub(crate) authority: String,
    pub(crate) plain_http: bool,
    /// The prefix of the repository path.
    pub(crate) prefix: String,
    pub(crate) auth: Auth,
    /// The directory with per-registry certificates.
    pub(crate) certs: Option<PathBuf>,
    /// The time to wait while the endpoint is busy. It is zero for mirrors, which have a fallback.
    pub(crate) retry_budget: Duration,
}

impl Endpoint {
    /// Host and port to connect to.
    pub(crate) fn server(&self) -> &str {
        if self.authority == "docker.io" { DOCKER_HUB } else { &self.authority }
    }
}

/// Returns the registry's mirrors in order, then the registry. Only the registry receives the image's credentials.
pub(crate) fn endpoints(name: &Reference, options: &PullOptions) -> Vec<Endpoint> {
    let mirrors =
        options.mirrors.iter().filter(|mirror| mirror.host == name.registry()).map(|mirror| Endpoint {
            display_name: format!("mirror {}/{}", mirror.authority, mirror.prefix)
                .trim_end_matches('/')
                .to_owned(),
            authority: mirror.authority.clone(),
            plain_http: mirror.plain_http,
            prefix: mirror.prefix.clone(),
            auth: mirror.auth.clone(),
            certs: options.certs.clone(),
            retry_budget: Duration::ZERO,
        });
    let own = Endpoint {
        display_name: name.registry().to_owned(),
        authority: name.registry().to_owned(),
        plain_http: is_loopback(name.registry())
            && !certs::is_configured(options.certs.as_deref(), name.registry()),
        prefix: String::new(),
        auth: options.auth.clone(),
        certs: options.certs.clone(),
        retry_budget: RETRY_TIMEOUT,
    };
    mirrors.chain([own]).collect()
}

/// As in Docker and containerd, a loopback registry needs no TLS unless certificates are configured for it.
fn is_loopback(authority: &str) -> bool {
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => authority.split(':').next().unwrap_or_default(),
    };
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_come_first_and_get_their_own_credentials_alone() {
        let mirrors = ["docker.io=http://127.0.0.1:5000", "quay.io=https://us%40er:p%2F:q@m.example/a/b/"];
        let mirrors: Vec<Mirror> = mirrors.map(|text| text.parse().unwrap()).into();
        let own = Auth::Basic { username: "us@er".into(), password: "p/:q".into() };
        assert_eq!(mirrors[1].auth, own);
        let auth = Auth::Basic { username: "u".into(), password: "p".into() };
        let options = PullOptions { mirrors, auth, ..PullOptions::default() };
        let name = Reference::parse("postgres:14").unwrap();
        let shown = |name: &Reference| {
            endpoints(name, &options)
                .iter()
                .map(|e| format!("{} http={} auth={:?}", e.display_name, e.plain_http, e.auth))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            shown(&name),
            [
                "mirror 127.0.0.1:5000 http=true auth=Anonymous",
                "docker.io http=false auth=Basic { username: \"u\", .. }"
            ]
        );
        let name = Reference::parse("quay.io/x/y").unwrap();
        assert_eq!(shown(&name)[0], "mirror m.example/a/b http=false auth=Basic { username: \"us@er\", .. }");
        let name = Reference::parse("localhost:5000/x").unwrap();
        assert_eq!(shown(&name), ["localhost:5000 http=true auth=Basic { username: \"u\", .. }"]);
    }

    #[test]
    fn a_bad_mirror_is_refused() {
        for text in [
            "docker.io",
            "docker.io=ftp://x.y",
            "=http://x.y",
            "docker.io=http://",
            "docker.io=x.y",
            "docker.io=http://user@x.y",
        ] {
            let error = text.parse::<Mirror>().unwrap_err();
            let start = format!("mirror {text:?} is not HOST=URL");
            assert!(error.starts_with(&start), "{error}");
        }
    }
}
