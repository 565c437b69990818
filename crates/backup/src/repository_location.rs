//! Opens the object store at a repository's location.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use tokio::runtime::Handle;

use crate::backend::{Backend, Objects};
use crate::bucket;
use crate::error::Error;
use crate::folder::{Connect, RemoteFolder};
use crate::location::{Location, Server, amazon_region};
use crate::storage::describe;

/// The `AWS_*` variables, by name.
type Settings = BTreeMap<String, String>;

const ENDPOINT_SETTINGS: [&str; 3] = ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT"];

/// A directory on this or another node, or a prefix in an S3 bucket.
#[derive(Clone, Debug)]
pub struct RepositoryLocation {
    pub(crate) backend: Arc<dyn Backend>,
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
        Self::with_settings(text, &Self::settings_from_env(), runtime)
    }

    /// Returns the `AWS_*` environment variables that configure S3.
    pub fn settings_from_env() -> BTreeMap<String, String> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        variables.filter(|(name, _)| config_key(name).is_some()).collect()
    }

    /// Returns whether a location is a directory.
    ///
    /// # Errors
    ///
    /// Fails if the location is invalid.
    pub fn is_folder(text: &str) -> Result<bool, Error> {
        let invalid =
            |reason: &str| Error::InvalidLocation { text: text.to_owned(), reason: reason.to_owned() };
        Ok(matches!(Location::parse(text).map_err(invalid)?, Location::Directory(_)))
    }

    /// Opens a directory on another node, and creates it first if `create` is set.
    ///
    /// # Errors
    ///
    /// Fails if the node cannot be reached or the directory does not exist.
    pub fn remote_folder(
        path: &str,
        create: bool,
        connect: Connect,
        runtime: &Handle,
    ) -> Result<Self, Error> {
        let location = path.to_owned();
        match runtime.block_on(RemoteFolder::open(path.into(), create, connect)) {
            Ok(folder) => {
                Ok(Self { backend: Arc::new(folder), runtime: runtime.clone(), display_name: location })
            }
            Err(object_store::Error::NotFound { .. }) => Err(Error::Missing { location }),
            Err(error) => Err(Error::Repository { location, reason: describe(&error) }),
        }
    }

    /// Like [`RepositoryLocation::parse`], with `settings` in place of the environment.
    ///
    /// # Errors
    ///
    /// As [`RepositoryLocation::parse`].
    pub fn with_settings(
        text: &str,
        settings: &BTreeMap<String, String>,
        runtime: &Handle,
    ) -> Result<Self, Error> {
        let is_set = |name: &str| settings.contains_key(name);
        let invalid = |reason: String| Error::InvalidLocation { text: text.to_owned(), reason };
        let location = Location::parse(text).map_err(|reason| invalid(reason.to_owned()))?;
        let objects = match location {
            Location::Bucket { server, name, prefix: key_prefix } => {
                let (builder, is_amazon) = match server {
                    Server::FromEnvironment => {
                        (builder_from(settings), !ENDPOINT_SETTINGS.into_iter().any(is_set))
                    }
                    Server::Named { scheme, host } => {
                        (builder_for_host(settings, scheme, host), host.ends_with(".amazonaws.com"))
                    }
                };
                // On AWS, an instance role can provide credentials. Other servers need explicit ones.
                if !is_amazon && !is_set("AWS_ACCESS_KEY_ID") {
                    return Err(Error::NoCredentials { location: text.to_owned() });
                }
                let store = bucket::open(builder, name).map_err(|error| invalid(error.to_string()))?;
                Objects::bucket(store, Path::parse(key_prefix).map_err(|error| invalid(error.to_string()))?)
            }
            Location::Directory(path) => {
                if !path.is_dir() {
                    return Err(Error::Missing { location: text.to_owned() });
                }
                Objects::folder(path).map_err(|error| invalid(error.to_string()))?
            }
        };
        Ok(Self { backend: Arc::new(objects), runtime: runtime.clone(), display_name: text.to_owned() })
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

fn config_key(name: &str) -> Option<AmazonS3ConfigKey> {
    name.to_ascii_lowercase().parse().ok().filter(|_| name.starts_with("AWS_"))
}

/// Configures a server that the location names. It overrides the endpoint in the environment.
fn builder_for_host(settings: &Settings, scheme: &str, host: &str) -> AmazonS3Builder {
    let mut builder = builder_from(settings).with_allow_http(scheme == "http");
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

fn builder_from(settings: &Settings) -> AmazonS3Builder {
    let is_http = |name: &str| settings.get(name).is_some_and(|url| url.starts_with("http://"));
    // A Secret that was created from a file often ends with a newline.
    let config = settings.iter().filter_map(|(name, value)| Some((config_key(name)?, value.trim())));
    let builder =
        config.fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value));
    // Allow plain HTTP if the endpoint explicitly uses it. The data is already encrypted.
    builder.with_allow_http(ENDPOINT_SETTINGS.into_iter().any(is_http))
}
