//! The credentials and options of a repository, named like the keys of its Secret.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use object_store::aws::AmazonS3ConfigKey;

use crate::Location;

/// Values by key. S3 also has the `AWS_*` variables.
pub type Settings = BTreeMap<String, String>;

/// The PEM certificates to trust for an HTTPS server.
pub const CA_BUNDLE: &str = "ca.crt";
/// The private key for an SFTP server.
pub const SSH_KEY: &str = "ssh-privatekey";
/// The host keys of an SFTP server, in OpenSSH's format.
pub const KNOWN_HOSTS: &str = "known_hosts";
/// The user of a REST server.
pub const REST_USERNAME: &str = "RESTIC_REST_USERNAME";
/// That user's password.
pub const REST_PASSWORD: &str = "RESTIC_REST_PASSWORD";
/// The names of the token that accompanies a temporary S3 key.
pub const SESSION_TOKENS: [&str; 2] = ["AWS_SESSION_TOKEN", "AWS_TOKEN"];
/// The time for which a failed request is retried.
pub const RETRY_SECONDS: &str = "STEAD_BACKUP_RETRY_SECONDS";

/// Returns the environment variables that apply to a location.
pub fn from_env(location: &str) -> Settings {
    let location = Location::parse(location);
    let applies = |name: &str| match location {
        Ok(Location::Bucket { .. }) => config_key(name).is_some(),
        Ok(Location::Rest(_)) => [REST_USERNAME, REST_PASSWORD].contains(&name),
        _ => false,
    };
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    variables.filter(|(name, value)| !value.is_empty() && (name == RETRY_SECONDS || applies(name))).collect()
}

/// Returns the settings in a repository's Secret, including the password, and its object's `caBundle`.
pub fn from_secret(secret: &Secret, ca_bundle: Option<String>) -> Settings {
    // Earlier releases accepted binary passwords in this form.
    let lossy = |bytes| String::from_utf8_lossy(bytes).trim_end_matches(['\r', '\n']).to_owned();
    let text = |bytes| decode(bytes).unwrap_or_else(|| lossy(bytes));
    let values = secret.data.iter().flatten().map(|(key, value)| (key.clone(), text(value.0.as_slice())));
    let ca_bundle = ca_bundle.map(|pem| (CA_BUNDLE.to_owned(), pem));
    values.chain(ca_bundle).filter(|(_, value)| !value.is_empty()).collect()
}

/// Returns the option that an `AWS_*` variable sets.
pub fn config_key(name: &str) -> Option<AmazonS3ConfigKey> {
    name.to_ascii_lowercase().parse().ok().filter(|_| name.starts_with("AWS_"))
}

/// Returns the name of an SFTP location's server in a `known_hosts` file.
pub fn ssh_host(location: &str) -> Option<String> {
    match Location::parse(location) {
        Ok(Location::Sftp(server, _)) => Some(server.known_hosts_name()),
        _ => None,
    }
}

/// Returns whether the settings identify a user of remote storage.
pub fn has_credentials(settings: &Settings) -> bool {
    ["AWS_ACCESS_KEY_ID", SSH_KEY, REST_USERNAME].into_iter().any(|key| settings.contains_key(key))
}

/// Returns whether the credentials expire.
pub fn is_temporary(settings: &Settings) -> bool {
    SESSION_TOKENS.into_iter().any(|key| settings.contains_key(key))
}

/// Returns the problems that scheduled backups to a location will have later.
pub fn warnings(location: &str, settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::new();
    if is_temporary(settings) {
        warnings.push(format!(
            "backups to {location} will fail when the saved AWS_SESSION_TOKEN expires: run `stead backup schedule` \
             with this location and a permanent key, or remove the keys from its Secret to use an instance role"
        ));
    }
    let endpoints =
        settings.iter().filter(|(key, _)| key.starts_with("AWS_ENDPOINT")).map(|(_, url)| url.as_str());
    if endpoints.chain([location]).any(|url| url.contains(".backblazeb2.com")) {
        warnings.push(format!(
            "pruning {location} frees no space unless the bucket's lifecycle setting at Backblaze is \"Keep only the \
             last version of the file\""
        ));
    }
    warnings
}

/// Decodes a file or a Secret's value, without its final line break. Like restic, it accepts UTF-8, and UTF-16 with a
/// byte order mark. Other input returns `None`.
pub fn decode(bytes: &[u8]) -> Option<String> {
    // UTF-8 keeps its byte order mark, because earlier releases made that a part of the password.
    let text = String::from_utf8(bytes.to_vec()).or_else(|_| apimachinery::text::decode(bytes)).ok()?;
    Some(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Removes a byte order mark and surrounding white space, as restic does with a password file.
pub fn trim(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text).trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_loses_only_its_line_break() {
        assert_eq!(decode("\u{feff} sécret\t \r\n".as_bytes()).as_deref(), Some("\u{feff} sécret\t "));
        assert_eq!(decode(b"\xff\xfe \0a\0\n\0").as_deref(), Some(" a"));
        assert_eq!([decode(b"s\xe9cret"), decode(b"\xff\xfea")], [None, None]);
    }

    #[test]
    fn backblaze_gets_a_warning_in_both_spellings() {
        let endpoint = [("AWS_ENDPOINT_URL".to_owned(), "https://s3.us-west-004.backblazeb2.com".to_owned())];
        assert!(warnings("s3://b", &endpoint.into())[0].contains("lifecycle"));
        assert!(warnings("s3:s3.us-west-004.backblazeb2.com/b", &Settings::new())[0].contains("lifecycle"));
        assert!(warnings("s3://b", &Settings::new()).is_empty());
    }
}
