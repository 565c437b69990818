//! Where a repository is.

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

/// A folder, or a part of an S3 bucket.
#[derive(Clone, Debug)]
pub struct RepositoryLocation {
    pub(crate) store: Arc<dyn ObjectStore>,
    /// What every name begins with.
    pub(crate) prefix: Path,
    /// Where requests are carried out.
    pub(crate) runtime: Handle,
    /// As it was given.
    pub(crate) display_name: String,
}

impl RepositoryLocation {
    /// Understands `/mnt/backups` and `s3://bucket/folder`. Who may use the bucket, its region and, for servers other
    /// than Amazon's, its endpoint are in the environment: `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`, `AWS_REGION`,
    /// `AWS_ENDPOINT_URL`. restic's `s3:host/bucket/folder` names the endpoint itself. `runtime` has threads
    /// of its own.
    ///
    /// # Errors
    ///
    /// When the text names no place, or there is no such folder.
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
                // Amazon's machines have a role. Elsewhere there is nobody to ask for one.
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
                // What is told to be stored survives a power cut.
                (Arc::new(store.with_fsync(true)), Path::default())
            }
        };
        Ok(Self { store, prefix: key_prefix, runtime: runtime.clone(), display_name: text.to_owned() })
    }

    /// The same, for who begins a repository: a folder is made when it is missing.
    ///
    /// # Errors
    ///
    /// When the text names no place, or the folder cannot be made.
    pub fn prepare(text: &str, runtime: &Handle) -> Result<Self, Error> {
        if let Ok(Location::Directory(path)) = Location::parse(text) {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
            created.map_err(Error::file("make the folder", path))?;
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

/// What is said of buckets in the environment.
fn builder_from_env() -> AmazonS3Builder {
    let is_http = |key: &str| std::env::var(key).is_ok_and(|url| url.starts_with("http://"));
    // Whoever writes http:// means it; what is sent is encrypted already.
    let allow_http = ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT"].into_iter().any(is_http);
    AmazonS3Builder::from_env().with_allow_http(allow_http)
}
