//! Parses the location of a backup repository, and names its [`settings`].
//!
//! `restic-repo` opens repositories, and builds only for Linux. This crate is portable, so that every client can
//! configure one.
//!
//! **Invariant: text that looks remote is never a directory, and an error never repeats a password.**

pub mod endpoint;
pub mod settings;

use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;
use reqwest::Url;

const SSH_PORT: u16 = 22;

/// A location that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid backup location {text:?} ({reason}): use a directory, s3://BUCKET/PREFIX, s3:HOST/BUCKET/PREFIX, \
     sftp:USER@HOST:PATH or rest:https://HOST/PATH"
)]
pub struct InvalidLocation {
    text: String,
    reason: String,
}

impl InvalidLocation {
    /// Creates the error, without any password in `text`.
    pub fn new(text: &str, reason: &str) -> Self {
        // The part before an @ may be a password.
        let text = match text.rsplit_once('@').and_then(|(start, host)| Some((start.split_once(':')?, host)))
        {
            Some(((scheme, user), host)) if user.contains(':') => format!("{scheme}:***@{host}"),
            _ => text.to_owned(),
        };
        Self { text, reason: reason.to_owned() }
    }
}

/// Returns whether a location is a directory.
///
/// # Errors
///
/// Fails if the location is invalid.
pub fn is_folder(text: &str) -> Result<bool, InvalidLocation> {
    let location = Location::parse(text).map_err(|reason| InvalidLocation::new(text, reason))?;
    Ok(matches!(location, Location::Directory(_)))
}

/// A parsed location.
#[derive(Debug, PartialEq, Eq)]
pub enum Location<'a> {
    /// A directory on a node.
    Directory(&'a Path),
    /// A prefix in an S3 bucket.
    Bucket {
        /// The bucket's server.
        server: Server<'a>,
        /// The bucket's name.
        name: &'a str,
        /// The prefix, which may be empty.
        prefix: &'a str,
    },
    /// A directory on an SFTP server.
    Sftp(SshServer, PathBuf),
    /// A repository of a REST server.
    Rest(Url),
}

/// An account on an SSH server.
#[derive(Debug, PartialEq, Eq)]
pub struct SshServer {
    /// The login name.
    pub user: String,
    /// A host name, or an address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl SshServer {
    /// Returns the server's name in a `known_hosts` file.
    pub fn known_hosts_name(&self) -> String {
        if self.port == SSH_PORT { self.host.clone() } else { format!("[{}]:{}", self.host, self.port) }
    }
}

/// The S3 server of a bucket.
#[derive(Debug, PartialEq, Eq)]
pub enum Server<'a> {
    /// `s3://BUCKET`: `$AWS_ENDPOINT_URL`, or Amazon.
    FromEnvironment,
    /// restic's `s3:HOST/BUCKET` and `s3:http://HOST/BUCKET`.
    Named {
        /// `http` or `https`.
        scheme: &'a str,
        /// The host, with an optional port.
        host: &'a str,
    },
}

impl<'a> Location<'a> {
    /// Parses `text`, or returns why it is not supported. Text that looks remote is never treated as a directory.
    pub fn parse(text: &'a str) -> Result<Self, &'static str> {
        if let Some(path) = text.strip_prefix("s3://") {
            return Self::bucket(Server::FromEnvironment, path);
        }
        if let Some(url) = text.strip_prefix("s3:") {
            let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
            let (host, path) = split(rest);
            let is_host = host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c));
            if !is_host || http_url(&format!("{scheme}://{host}")).is_none() {
                return Err("it names no HTTP or HTTPS server");
            }
            return Self::bucket(Server::Named { scheme, host }, path);
        }
        if let Some(url) = text.strip_prefix("rest:") {
            if url.split('/').nth(2).is_some_and(|authority| authority.contains('@')) {
                return Err(
                    "other users can see it, so set RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD instead",
                );
            }
            return http_url(url).map(Self::Rest).ok_or("it names no HTTP or HTTPS server");
        }
        if let Some(address) = text.strip_prefix("sftp:") {
            return Self::sftp(address);
        }
        let dir = Path::new(text);
        let is_share = text.starts_with(r"\\") || text.starts_with("//") && !dir.is_dir();
        if text.is_empty() {
            Err("it is empty")
        } else if text.starts_with('~') {
            Err("the shell did not expand the ~")
        } else if split(text).0.contains(':') || text.contains("://") || is_share {
            Err("this kind of remote storage is not supported; start a local name like this with ./")
        } else {
            Ok(Self::Directory(dir))
        }
    }

    /// Parses restic's `USER@HOST:PATH` and `//USER@HOST:PORT/PATH`. A relative path starts at the home directory.
    fn sftp(address: &str) -> Result<Self, &'static str> {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (user, host, port, path) = if let Some(rest) = address.strip_prefix("//") {
            let (authority, path) = split(rest);
            let url =
                Url::parse(&format!("sftp://{authority}")).map_err(|_| "its host or port is invalid")?;
            if url.password().is_some() {
                return Err("SFTP needs --ssh-key instead of a password");
            }
            let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_lowercase();
            (decode(url.username()), host, url.port().unwrap_or(SSH_PORT), decode(path))
        } else {
            let (account, path) = address.split_once(':').ok_or("it names no directory")?;
            if path.split_once([':', '/']).is_some_and(|(first, _)| first.parse::<u16>().is_ok()) {
                return Err("write a port as sftp://USER@HOST:PORT/PATH, or start the path with ./");
            }
            let (user, host) = account.rsplit_once('@').unwrap_or(("", account));
            (user.to_owned(), host.to_lowercase(), SSH_PORT, path.to_owned())
        };
        if !is_name(&user, r"@+\") {
            Err("it names no valid user")
        } else if !is_name(&host, "") && host.parse::<Ipv6Addr>().is_err() {
            Err("it names no valid host")
        } else if path.is_empty() {
            Err("it names no directory")
        } else if path.starts_with('~') {
            Err("SFTP does not expand ~, and a relative path starts at the home directory")
        } else {
            Ok(Self::Sftp(SshServer { user, host, port }, path.into()))
        }
    }

    fn bucket(server: Server<'a>, path: &'a str) -> Result<Self, &'static str> {
        match split(path) {
            ("", _) => Err("it names no bucket"),
            (name, _) if !is_name(name, "") => {
                Err("a bucket's name has only letters, digits, dots and hyphens")
            }
            (name, prefix) => Ok(Self::Bucket { server, name, prefix }),
        }
    }
}

/// Returns whether `text` is a plain name, which a program cannot mistake for an option.
fn is_name(text: &str, also_allowed: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c) || also_allowed.contains(c);
    !text.is_empty() && !text.starts_with('-') && text.chars().all(is_allowed)
}

/// Parses an HTTP or HTTPS URL without credentials, query or fragment.
pub fn http_url(text: &str) -> Option<Url> {
    let uri = text.parse::<http::Uri>().ok()?;
    let is_plain = !text.contains(['?', '#']) && !uri.authority()?.as_str().contains('@');
    if is_plain && matches!(uri.scheme_str(), Some("http" | "https")) { Url::parse(text).ok() } else { None }
}

/// Returns the region in a host name like `s3.eu-west-1.amazonaws.com`.
pub fn amazon_region(host: &str) -> Option<&str> {
    let service = host.strip_suffix(".amazonaws.com")?.strip_prefix("s3")?.strip_prefix(['.', '-'])?;
    service.rsplit('.').next()
}

fn split(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or((path, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_spellings_of_s3_are_buckets() {
        let named = |scheme, host| Server::Named { scheme, host };
        for (text, server, prefix) in [
            ("s3://b/x/y", Server::FromEnvironment, "x/y"),
            ("s3:host/b", named("https", "host"), ""),
            ("s3:host:9000/b/x", named("https", "host:9000"), "x"),
            ("s3:https://host/b/", named("https", "host"), ""),
            ("s3:http://[::1]:9000/b/x/y", named("http", "[::1]:9000"), "x/y"),
        ] {
            assert_eq!(Location::parse(text), Ok(Location::Bucket { server, name: "b", prefix }));
        }
        for service in ["s3.", "s3-", "s3.dualstack."] {
            assert_eq!(amazon_region(&format!("{service}eu-west-1.amazonaws.com")), Some("eu-west-1"));
        }
        assert_eq!(amazon_region("s3.amazonaws.com"), None);
    }

    #[test]
    fn sftp_locations_mean_the_same_as_in_restic() {
        for (text, expected) in [
            ("sftp:me@NAS:/a b", ["me", "nas", "/a b"]),
            ("sftp:me@corp@nas:a", ["me@corp", "nas", "a"]),
            ("sftp://me@nas:23/a%20b", ["me", "[nas]:23", "a b"]),
            ("sftp://me@[::1]//a", ["me", "::1", "/a"]),
        ] {
            let Ok(Location::Sftp(server, path)) = Location::parse(text) else { panic!("{text}") };
            assert_eq!([&*server.user, &*server.known_hosts_name(), path.to_str().unwrap()], expected);
        }
    }

    #[test]
    fn password_in_a_location_is_refused_and_not_repeated() {
        for text in ["rest:https://me:sesame@host/", "sftp://me:sesame@host/b", "sftp:me:sesame@host:b"] {
            let error = is_folder(text).unwrap_err().to_string();
            assert!(error.contains(":***@host") && !error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn remote_locations_are_never_directories() {
        let remote = r"sftp:nas:/backups b2:bucket:db me@nas:/backups nas:backups rclone:r:x azure:c:/ gs:b:/
            sftp:me@nas sftp:me@nas: sftp:me@nas:~/b sftp:me@nas:23/b sftp:me@-v:b sftp:-v@nas:b sftp://me@nas:b/c
            rest:host rest:ftp://host/ rest:https://host/?a s3:host:port/b
            [::1]:/x S3:host/b s3:host s3:/b s3:ftp://host/b s3:me:pw@host/b s3://host:9000/b
            \\nas\share //no-such-nas/share ~/backups";
        for text in remote.split_whitespace() {
            assert!(Location::parse(text).is_err(), "{text}");
        }
        for text in ["backups", "/mnt/12:00", "./sftp:me@nas:/backups", "a/b:c"] {
            assert_eq!(Location::parse(text), Ok(Location::Directory(text.as_ref())));
        }
    }
}
