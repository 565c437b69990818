//! Collects the settings of remote storage from flags, files and the environment.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result, ensure};
use restic_location::settings::{self, CA_BUNDLE, KNOWN_HOSTS, SSH_KEY, Settings};

/// The files that give access to a repository's server.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct StorageArgs {
    /// CA certificate of an S3 or REST server (default: `$AWS_CA_BUNDLE` or `$RESTIC_CACERT`)
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Private key for an SFTP server, without a passphrase
    #[arg(long, value_name = "FILE")]
    ssh_key: Option<PathBuf>,
    /// Host keys of an SFTP server (default: its entries in `~/.ssh/known_hosts`)
    #[arg(long, value_name = "FILE")]
    known_hosts: Option<PathBuf>,
    /// The files are read only once, because they may be pipes.
    #[arg(skip)]
    loaded: OnceLock<Settings>,
}

impl StorageArgs {
    pub(super) fn is_empty(&self) -> bool {
        self.ca_file.is_none() && self.ssh_key.is_none() && self.known_hosts.is_none()
    }

    /// Returns the flags for one of two locations, without those that apply only to the `other`.
    pub(super) fn shared(&self, url: &str, other: &str) -> Self {
        let pick = |file: &Option<PathBuf>, schemes: &[&str]| {
            let applies = |location: &str| schemes.iter().any(|scheme| location.starts_with(scheme));
            file.clone().filter(|_| applies(url) || !applies(other))
        };
        Self {
            ca_file: pick(&self.ca_file, &["s3:", "rest:"]),
            ssh_key: pick(&self.ssh_key, &["sftp:"]),
            known_hosts: pick(&self.known_hosts, &["sftp:"]),
            loaded: OnceLock::new(),
        }
    }

    /// Returns the settings for the command's repository, which is at `url`.
    pub(super) fn settings(&self, url: &str) -> Result<Settings> {
        if let Some(loaded) = self.loaded.get() {
            return Ok(loaded.clone());
        }
        // An invalid location is reported first, and without any password in it.
        restic_location::is_folder(url)?;
        let mut loaded = settings::from_env(url);
        let ssh_host = settings::ssh_host(url);
        let ca_variables: &[&str] = match url.split_once(':') {
            Some(("s3", _)) => &["AWS_CA_BUNDLE", "RESTIC_CACERT"],
            Some(("rest", _)) => &["RESTIC_CACERT"],
            _ => &[],
        };
        ensure!(
            self.ca_file.is_none() || !ca_variables.is_empty(),
            "--ca-file does not apply to {url}: it is for s3: and rest: locations"
        );
        ensure!(
            ssh_host.is_some() || self.ssh_key.is_none() && self.known_hosts.is_none(),
            "--ssh-key and --known-hosts do not apply to {url}: they are for sftp: locations"
        );
        let default_ca = ca_variables.iter().filter_map(std::env::var_os).find(|path| !path.is_empty());
        if let Some(file) = self.ca_file.clone().or(default_ca.map(PathBuf::from)) {
            let pem = certificates(&read_text(&file, "the CA certificate")?)
                .with_context(|| format!("{} is not a valid PEM file", file.display()))?;
            ensure!(!pem.is_empty(), "{} contains no certificate: specify a PEM file", file.display());
            loaded.insert(CA_BUNDLE.to_owned(), pem);
        }
        if let Some(file) = &self.ssh_key {
            loaded.insert(SSH_KEY.to_owned(), read_text(file, "the SSH key")?);
        }
        if let Some(file) = &self.known_hosts {
            loaded.insert(KNOWN_HOSTS.to_owned(), read_text(file, "the host keys")?);
        } else if self.ssh_key.is_some()
            && let Some(host) = ssh_host
        {
            loaded.extend(known_host_keys(&host)?.map(|keys| (KNOWN_HOSTS.to_owned(), keys)));
        }
        Ok(self.loaded.get_or_init(|| loaded).clone())
    }
}

/// Reads a text file as restic does. `content` describes it for errors.
pub(super) fn read_text(file: &Path, content: &str) -> Result<String> {
    let bytes = std::fs::read(file).map_err(anyhow::Error::from);
    let text = bytes.and_then(|bytes| settings::decode(&bytes).context("it is not UTF-8 or UTF-16 text"));
    text.with_context(|| format!("cannot read {content} in {}", file.display()))
}

/// Returns only the certificates of a PEM file, which may also hold the server's private key.
pub(crate) fn certificates(pem: &str) -> Result<String> {
    let blocks = tls::certificates_in(pem)?.into_iter().map(|der| tls::to_pem("CERTIFICATE", &der));
    Ok(blocks.collect::<String>().trim_end().to_owned())
}

/// Returns the entries for `host` that this user's ssh trusts.
fn known_host_keys(host: &str) -> Result<Option<String>> {
    let own = std::env::home_dir().map(|home| home.join(".ssh/known_hosts"));
    let mut keys = String::new();
    for file in own.into_iter().chain(["/etc/ssh/ssh_known_hosts".into()]).filter(|file| file.exists()) {
        let found = Command::new("ssh-keygen").args(["-q", "-F", host, "-f"]).arg(file).output();
        let found = found.context("cannot run ssh-keygen to find the host keys: add --known-hosts FILE")?;
        keys += &String::from_utf8_lossy(&found.stdout);
    }
    Ok((!keys.is_empty()).then(|| keys.trim_end().to_owned()))
}
