//! Opens the object store at a repository's location.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use tokio::runtime::Handle;

use crate::bucket;
use crate::error::Error;
use crate::location::{Location, Server, amazon_region};

/// A local directory or a prefix in an S3 bucket.
#[derive(Clone, Debug)]
pub struct RepositoryLocation {
    pub(crate) store: Arc<dyn ObjectStore>,
    /// The prefix of all object names.
    pub(crate) prefix: Path,
    /// The runtime that executes store requests.
    pub(crate) runtime: Handle,
    /// The location as the user specified it.
    pub(crate) display_name: String,
}

impl RepositoryLocation {
    /// Parses a location such as `/mnt/backups` or `s3://bucket/prefix`. Credentials, region and any non-Amazon
    /// endpoint come from `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`, `AWS_REGION` and `AWS_ENDPOINT_URL`. restic's
    /// `s3:host/bucket/prefix` form includes the endpoint. `runtime` must have its own worker threads.
    ///
    /// # Errors
    ///
    /// Fails if the location is invalid or the directory does not exist.
    pub fn parse(text: &str, runtime: &Handle) -> Result<Self, Error> {
        let invalid = |reason: String| Error::InvalidLocation { text: text.to_owned(), reason };
        let location = Location::parse(text).map_err(|reason| invalid(reason.to_owned()))?;
        let (store, key_prefix): (Arc<dyn ObjectStore>, Path) = match location {
            Location::Bucket { server, name, prefix: key_prefix } => {
                let (builder, is_amazon) = match server {
                    Server::FromEnvironment => (builder_from_env(), !is_set("AWS_ENDPOINT_URL")),
                    Server::Named { scheme, host } => {
                        (builder_for_host(scheme, host), host.ends_with(".amazonaws.com"))
                    }
                };
                // On AWS, an instance role can provide credentials. Other servers need explicit ones.
                if !is_amazon && !is_set("AWS_ACCESS_KEY_ID") {
                    return Err(Error::NoCredentials { location: text.to_owned() });
                }
                let store = bucket::open(builder, name).map_err(|error| invalid(error.to_string()))?;
                (Arc::new(store), Path::parse(key_prefix).map_err(|error| invalid(error.to_string()))?)
            }
            Location::Directory(path) => {
                if !path.is_dir() {
                    return Err(Error::Missing { location: text.to_owned() });
                }
                let store =
                    LocalFileSystem::new_with_prefix(path).map_err(|error| invalid(error.to_string()))?;
                // Acknowledged writes must survive a power failure.
                (Arc::new(store.with_fsync(true)), Path::default())
            }
        };
        Ok(Self { store, prefix: key_prefix, runtime: runtime.clone(), display_name: text.to_owned() })
    }

    /// Parses the location for a new repository, creating the directory if it is missing.
    ///
    /// # Errors
    ///
    /// Fails if the location is invalid or the directory cannot be created.
    pub fn prepare(text: &str, runtime: &Handle) -> Result<Self, Error> {
        if let Ok(Location::Directory(path)) = Location::parse(text) {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
            created.map_err(Error::file("create directory", path))?;
        }
        Self::parse(text, runtime)
    }
}

fn is_set(name: &str) -> bool {
    std::env::var_os(name).is_some()
}

/// Configures a server that the location names. It overrides the endpoint in the environment.
fn builder_for_host(scheme: &str, host: &str) -> AmazonS3Builder {
    let mut builder = builder_from_env().with_allow_http(scheme == "http");
    if let Some(region) = amazon_region(host) {
        builder = builder.with_region(region);
    }
    let endpoint = match builder.get_config_value(&AmazonS3ConfigKey::Region) {
        // The global endpoint serves only the buckets of us-east-1.
        Some(region) if host == "s3.amazonaws.com" => format!("{scheme}://s3.{region}.amazonaws.com"),
        _ => format!("{scheme}://{host}"),
    };
    builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint).with_virtual_hosted_style_request(false)
}

/// Returns an S3 builder configured from the environment.
fn builder_from_env() -> AmazonS3Builder {
    let is_http = |key: &str| std::env::var(key).is_ok_and(|url| url.starts_with("http://"));
    // Allow plain HTTP if the endpoint explicitly uses it. The data is already encrypted.
    let allow_http = ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT"].into_iter().any(is_http);
    AmazonS3Builder::from_env().with_allow_http(allow_http)
}
