//! Parses the location of a repository.

use std::path::Path;

/// A parsed location.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Location<'a> {
    Directory(&'a Path),
    Bucket { server: Server<'a>, name: &'a str, prefix: &'a str },
}

/// The S3 server of a bucket.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Server<'a> {
    /// `s3://BUCKET`: `$AWS_ENDPOINT_URL`, or Amazon.
    FromEnvironment,
    /// restic's `s3:HOST/BUCKET` and `s3:http://HOST/BUCKET`.
    Named { scheme: &'a str, host: &'a str },
}

impl<'a> Location<'a> {
    /// Parses `text`, or returns why it is not supported. Text that looks remote is never treated as a directory.
    pub(crate) fn parse(text: &'a str) -> Result<Self, &'static str> {
        if let Some(path) = text.strip_prefix("s3://") {
            return Self::bucket(Server::FromEnvironment, path);
        }
        if let Some(url) = text.strip_prefix("s3:") {
            let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
            let (host, path) = split(rest);
            let is_host = host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c));
            if !["http", "https"].contains(&scheme) || host.is_empty() || !is_host {
                return Err("it names no HTTP or HTTPS server");
            }
            return Self::bucket(Server::Named { scheme, host }, path);
        }
        let dir = Path::new(text);
        let is_share = text.starts_with(r"\\") || text.starts_with("//") && !dir.is_dir();
        if text.is_empty() {
            Err("it is empty")
        } else if text.starts_with('~') {
            Err("the shell did not expand the ~")
        } else if split(text).0.contains(':') || text.contains("://") || is_share {
            Err(
                "the only supported remote storage is S3; mount other storage, and start a local name like this with ./",
            )
        } else {
            Ok(Self::Directory(dir))
        }
    }

    fn bucket(server: Server<'a>, path: &'a str) -> Result<Self, &'static str> {
        match split(path) {
            ("", _) => Err("it names no bucket"),
            (name, _) if name.contains([':', '@']) => Err("a bucket's name cannot contain : or @"),
            (name, prefix) => Ok(Self::Bucket { server, name, prefix }),
        }
    }
}

/// Returns the region in a host name like `s3.eu-west-1.amazonaws.com`.
pub(crate) fn amazon_region(host: &str) -> Option<&str> {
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
    fn remote_locations_are_never_directories() {
        let remote = r"sftp:me@nas:/backups b2:bucket:db me@nas:/backups nas:backups rclone:r:x azure:c:/ gs:b:/
            rest:https://host/ [::1]:/x S3:host/b s3:host s3:/b s3:ftp://host/b s3:me:pw@host/b s3://host:9000/b
            \\nas\share //no-such-nas/share ~/backups";
        for text in remote.split_whitespace() {
            assert!(Location::parse(text).is_err(), "{text}");
        }
        for text in ["backups", "/mnt/12:00", "./sftp:me@nas:/backups", "a/b:c"] {
            assert_eq!(Location::parse(text), Ok(Location::Directory(text.as_ref())));
        }
    }
}
