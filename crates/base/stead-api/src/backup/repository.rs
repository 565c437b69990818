//! The BackupRepository kind.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::SYSTEM_NAMESPACE;
use crate::meta::name;

/// The key of the password in a repository's Secret.
pub const PASSWORD_KEY: &str = "password";
/// The key of a password that is being added to the repository.
pub const NEW_PASSWORD_KEY: &str = "new-password";
/// The start of the keys of the passwords that are being removed from the repository.
pub const FORMER_PASSWORD_PREFIX: &str = "former-password-";

/// A restic repository in a directory, an S3 bucket, or on an SFTP or REST server. Deleting the object deletes no
/// backups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupRepository {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The location and credentials.
    pub spec: BackupRepositorySpec,
    /// The results of the last attempt to open the repository, and of its daily check.
    pub status: BackupRepositoryStatus,
}

/// The location and credentials of a repository.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupRepositorySpec {
    /// An absolute path, `s3://BUCKET/PREFIX`, `s3:HOST/BUCKET/PREFIX`, `sftp:USER@HOST:PATH`,
    /// `sftp://USER@HOST:PORT/PATH` or `rest:https://HOST/PATH`.
    pub url: String,
    /// The node that has the directory. If unset, it is set to the leader on first use.
    pub node: Option<String>,
    /// The Secret in kube-system with the key `password`. S3 also needs keys named like the `AWS_*` variables, SFTP
    /// `ssh-privatekey` and `known_hosts`, and a REST server `RESTIC_REST_USERNAME` and `RESTIC_REST_PASSWORD`.
    pub secret_name: String,
    /// The PEM certificates to trust for an S3 or REST server, in place of the system's. They are not base64-encoded.
    pub ca_bundle: Option<String>,
    /// Whether to create the repository if it does not exist. It has no effect once the repository has been opened.
    pub init: bool,
    /// The namespaces that may use the repository besides kube-system. If empty, all may.
    pub namespaces: Vec<String>,
}

/// The observed state of a repository.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupRepositoryStatus {
    /// The generation that was last checked.
    pub observed_generation: Option<i64>,
    /// Whether the repository has ever been opened.
    pub initialized: bool,
    /// The cause of the last failure to open it; empty after a success.
    pub reason: String,
    /// A description of that failure.
    pub message: String,
    /// Whether the leader is to check the repository's backups. It is set once a day.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub check_requested: bool,
    /// The time of the last check.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub last_check_time: Option<Time>,
    /// The IDs of the backups that objects refer to, and that the repository no longer has.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_backups: Vec<String>,
    /// The IDs of the backups that objects refer to, and that cannot be restored completely.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged_backups: Vec<String>,
    /// The IDs of the backups that objects record in another repository, and of which this one has a copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copied_backups: Vec<String>,
    /// The server of a remote repository. It is unset for Amazon's default endpoints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<RepositoryServer>,
}

/// The address of an S3, SFTP or REST server, which tells whether it runs in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RepositoryServer {
    /// The host name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u32,
    /// The path that starts each HTTP request. It is empty for SFTP.
    pub path: String,
    /// The IP addresses to which the leader resolved the host name.
    pub addresses: Vec<String>,
}

crate::resource!(BackupRepository, ClusterResourceScope, "backuprepositories");

impl BackupRepository {
    /// Returns whether objects in `namespace` may use the repository.
    pub fn allows(&self, namespace: &str) -> bool {
        let allowed = &self.spec.namespaces;
        namespace == SYSTEM_NAMESPACE || allowed.is_empty() || allowed.iter().any(|other| other == namespace)
    }

    /// Returns whether `reference` is the repository's name or URL.
    pub fn matches(&self, reference: &str) -> bool {
        name(&self.metadata) == reference
            || self.spec.url.trim_end_matches('/') == reference.trim_end_matches('/')
    }
}
