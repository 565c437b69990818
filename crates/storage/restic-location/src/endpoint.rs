//! The server to which the requests for a repository are sent.

use object_store::aws::AmazonS3ConfigKey as Key;
use reqwest::Url;

use crate::settings::{self, Settings, config_key};
use crate::{Location, Server, http_url};

/// The address of an S3, SFTP or REST server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// A host name in lower case, or an address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The path that starts each HTTP request. It is empty for SFTP.
    pub path: String,
}

impl Endpoint {
    /// Returns the server of a location. A directory has none, and Amazon's default endpoints are omitted.
    pub fn of(location: &str, settings: &Settings) -> Option<Self> {
        match Location::parse(location).ok()? {
            Location::Directory(_) => None,
            Location::Sftp(server, _) => {
                Some(Self { host: server.host, port: server.port, path: String::new() })
            }
            Location::Rest(url) => Self::of_url(&url, ""),
            Location::Bucket { server: Server::Named { scheme, host }, name, .. } => {
                Self::of_url(&http_url(&format!("{scheme}://{host}"))?, name)
            }
            Location::Bucket { server: Server::FromEnvironment, name, .. } => {
                let find = |key| settings.iter().rfind(|(variable, _)| config_key(variable) == Some(key));
                let (_, url) = find(Key::S3Endpoint).or_else(|| find(Key::Endpoint))?;
                Self::of_url(&http_url(settings::trim(url))?, name)
            }
        }
    }

    fn of_url(url: &Url, bucket: &str) -> Option<Self> {
        Some(Self {
            host: url.host_str()?.trim_matches(['[', ']']).trim_end_matches('.').to_owned(),
            port: url.port_or_known_default()?,
            path: format!("{}/{bucket}", url.path().trim_end_matches('/')),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_remote_location_has_an_endpoint() {
        let settings = [("AWS_ENDPOINT_URL".to_owned(), "http://MinIO.store.svc:9000/s3/".to_owned())].into();
        for (location, expected) in [
            ("s3://b/x", "minio.store.svc 9000 /s3/b"),
            ("s3:s3.example.com./b/x", "s3.example.com 443 /b"),
            ("s3:http://[fd00::1]:9000/b", "fd00::1 9000 /b"),
            ("rest:http://10.0.0.1/db1", "10.0.0.1 80 /db1/"),
            ("sftp:me@nas:/backups", "nas 22 "),
        ] {
            let Endpoint { host, port, path } = Endpoint::of(location, &settings).unwrap();
            assert_eq!(format!("{host} {port} {path}"), expected);
        }
        assert_eq!(Endpoint::of("/mnt/backups", &settings), None);
        assert_eq!(Endpoint::of("s3://b", &Settings::new()), None);
    }
}
