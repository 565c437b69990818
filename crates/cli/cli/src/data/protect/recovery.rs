//! Describes everything that a recovery needs besides the password and the storage's keys.
//!
//! **Invariant: a setting's value is printed only if it is known to be no secret.** The others are only named.

use std::fmt::Write;

use restic_location::settings::{
    self, CA_BUNDLE, KNOWN_HOSTS, REST_PASSWORD, REST_USERNAME, SSH_KEY, Settings,
};
use restic_location::{Location, Server, http_url};
use stead_console::advice::quoted;
use storage_plan::backup::{BackupRepository, SYSTEM_NAMESPACE};

use crate::data::backup::storage::certificates;

/// The S3 options that hold no secret, besides the endpoint.
const PUBLIC_VARIABLES: [&str; 13] = [
    "AWS_ALLOW_HTTP",
    "AWS_CHECKSUM_ALGORITHM",
    "AWS_DEFAULT_REGION",
    "AWS_IMDSV1_FALLBACK",
    "AWS_REGION",
    "AWS_REQUEST_PAYER",
    "AWS_ROLE_ARN",
    "AWS_S3_EXPRESS",
    "AWS_SERVER_SIDE_ENCRYPTION",
    "AWS_SKIP_SIGNATURE",
    "AWS_SSE_KMS_KEY_ID",
    "AWS_UNSIGNED_PAYLOAD",
    "AWS_VIRTUAL_HOSTED_STYLE_REQUEST",
];

/// The parts of the instructions that depend on the kind of storage.
#[derive(Default)]
struct Needs {
    /// The variables that the user has to keep secret.
    secret_variables: Vec<String>,
    /// The shell commands that set up the rest.
    commands: Vec<String>,
    /// The flags of the restore, each after a space.
    flags: String,
}

/// The objects that the backups have.
#[derive(Clone, Copy)]
pub(super) enum Subject<'a> {
    /// The cluster, with its ID unless the user may not read that.
    Cluster(Option<&'a str>),
    Namespace(&'a str),
}

/// Returns the instructions. `settings` is `None` if the user may not read the repository's Secret.
pub(super) fn describe(
    repository: &BackupRepository,
    settings: Option<&Settings>,
    subject: Subject<'_>,
    program: &str,
) -> String {
    let url = &repository.spec.url;
    let secret = &repository.spec.secret_name;
    let mut lines = vec![
        "For a recovery, keep these away from this cluster:".to_owned(),
        format!(
            "  the password: {program} get secret {secret} -n {SYSTEM_NAMESPACE} -o jsonpath='{{.data.password}}' | base64 -d"
        ),
    ];
    let Some(settings) = settings else {
        lines.push(format!(
            "  the location {url}, and the settings and keys of its storage, from the same Secret"
        ));
        return lines.join("\n") + "\n";
    };
    let Needs { secret_variables, commands, flags } = Needs::of(url, settings);
    if !secret_variables.is_empty() {
        lines.push(format!("  the variables {}, from the same Secret", secret_variables.join(", ")));
    }
    if settings::ssh_host(url).is_some() {
        lines.push(format!("  the file {SSH_KEY}, from the same Secret"));
    }
    let (place, selection) = match subject {
        Subject::Cluster(id) => {
            ("an empty host", id.map(|id| format!(" --cluster-id {id}")).unwrap_or_default())
        }
        Subject::Namespace(namespace) => ("a new cluster", format!(" --only ns/{namespace}")),
    };
    lines.push(format!(
        "  these commands, to run on {place} with the above, and the password in the file `password`:"
    ));
    let restore = format!("stead backup restore {} --password-file password{flags}{selection}", quoted(url));
    let commands = commands.iter().chain([&restore]).flat_map(|command| command.lines());
    lines.extend(commands.map(|line| format!("    {line}")));
    lines.join("\n") + "\n"
}

impl Needs {
    /// A Secret may serve several repositories, so only the settings that apply to the location count.
    fn of(url: &str, settings: &Settings) -> Self {
        let mut needs = Self::default();
        match Location::parse(url) {
            Ok(Location::Bucket { server, .. }) => {
                for (name, value) in settings.iter().filter(|(name, _)| settings::config_key(name).is_some())
                {
                    needs.add_s3_variable(&server, name, settings::trim(value));
                }
                needs.add_ca(settings);
            }
            Ok(Location::Rest(_)) => {
                if let Some(user) = settings.get(REST_USERNAME) {
                    needs.export(REST_USERNAME, user);
                }
                if settings.contains_key(REST_PASSWORD) {
                    needs.secret_variables.push(REST_PASSWORD.to_owned());
                }
                needs.add_ca(settings);
            }
            Ok(Location::Sftp(server, _)) => {
                let _ = write!(needs.flags, " --ssh-key {SSH_KEY}");
                let keys = settings.get(KNOWN_HOSTS).into_iter().flat_map(|keys| keys.lines());
                needs.add_file(
                    "--known-hosts",
                    KNOWN_HOSTS,
                    keys.filter(|line| may_match(line, &server.host)),
                );
            }
            Ok(Location::Directory(_)) | Err(_) => {}
        }
        needs
    }

    fn add_s3_variable(&mut self, server: &Server<'_>, name: &str, value: &str) {
        let is_endpoint = ["AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"].contains(&name);
        if is_endpoint && *server != Server::FromEnvironment {
            // The server in the location overrides it.
            return;
        }
        // `http_url` rejects a URL with a password.
        if PUBLIC_VARIABLES.contains(&name) || (is_endpoint && http_url(value).is_some()) {
            self.export(name, value);
        } else {
            self.secret_variables.push(name.to_owned());
        }
    }

    fn export(&mut self, name: &str, value: &str) {
        self.commands.push(format!("export {name}={}", quoted(value)));
    }

    /// A Secret's `ca.crt` may also hold a private key.
    fn add_ca(&mut self, settings: &Settings) {
        if let Some(Ok(pem)) = settings.get(CA_BUNDLE).map(|pem| certificates(pem)) {
            self.add_file("--ca-file", CA_BUNDLE, pem.lines());
        }
    }

    /// Adds a command that writes a file. Unlike a here-document, it still works when it is indented.
    fn add_file<'l>(&mut self, flag: &str, file: &str, lines: impl Iterator<Item = &'l str>) {
        let mut command = "printf '%s\\n' \\\n".to_owned();
        for line in lines.map(str::trim).filter(|line| !line.is_empty()) {
            let _ = writeln!(command, "  {} \\", quoted(line));
        }
        self.commands.push(format!("{command}  >{file}"));
        let _ = write!(self.flags, " {flag} {file}");
    }
}

/// Returns whether a line of a `known_hosts` file may be about `host`. Hashed names and patterns may be about any.
fn may_match(line: &str, host: &str) -> bool {
    let mut fields = line.split_whitespace().skip_while(|field| field.starts_with('@'));
    fields.next().is_some_and(|names| names.contains(['|', '*', '?']) || names.to_lowercase().contains(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instructions(url: &str, subject: Subject<'_>) -> String {
        let pem =
            "-----BEGIN CERTIFICATE-----\nAB+c\n-----END CERTIFICATE-----\n-----BEGIN PRIVATE KEY-----\nhush";
        let settings = [
            ("password", "hush"),
            ("AWS_ACCESS_KEY_ID", "hush"),
            ("AWS_SECRET_ACCESS_KEY", "hush"),
            ("AWS_PROXY_URL", "http://me:hush@proxy"),
            ("AWS_ENDPOINT_URL", "https://nas:9000"),
            ("AWS_REGION", "auto"),
            (REST_USERNAME, "me"),
            (REST_PASSWORD, "hush"),
            (SSH_KEY, "hush"),
            (KNOWN_HOSTS, "other ssh-ed25519 hush\n[nas]:23 ssh-ed25519 AAAA"),
            (CA_BUNDLE, pem),
        ];
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let mut repository = BackupRepository::default();
        url.clone_into(&mut repository.spec.url);
        describe(&repository, Some(&settings), subject, "stead")
    }

    #[test]
    fn instructions_have_the_settings_of_their_storage_and_no_secret() {
        for (url, expected, absent) in [
            ("s3://b/x", "export AWS_ENDPOINT_URL=https://nas:9000\n    export AWS_REGION=auto\n", "RESTIC"),
            ("s3:nas/b", "variables AWS_ACCESS_KEY_ID, AWS_PROXY_URL, AWS_SECRET_ACCESS_KEY,", "ENDPOINT"),
            ("rest:https://nas/x", "--password-file password --ca-file ca.crt\n", "AWS"),
            ("sftp://me@nas:23/x", "'[nas]:23 ssh-ed25519 AAAA' \\\n      >known_hosts\n", "ca.crt"),
            ("/mnt/my disk", "    stead backup restore '/mnt/my disk' --password-file password\n", "export"),
        ] {
            let text = instructions(url, Subject::Cluster(None));
            assert!(text.contains(expected) && !text.contains(absent) && !text.contains("hush"), "{text}");
        }
        assert!(instructions("/mnt", Subject::Namespace("shop")).ends_with(" --only ns/shop\n"));
        assert!(instructions("/mnt", Subject::Cluster(Some("1f"))).ends_with(" password --cluster-id 1f\n"));
    }
}
