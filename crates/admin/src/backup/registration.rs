//! Finds the BackupRepository for a command's argument, and creates it with its Secret if the location is new.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use anyhow::{Context, Result, bail};
use apimachinery::meta::ObjectExt;
use backup::{Repository, RepositoryLocation};
use backup_controller::Failure;
use datadir::Instance;
use http::Method;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use planner::backup::{API_VERSION, BackupRepository, PASSWORD_KEY, RepositoryError, SYSTEM_NAMESPACE};
use planner::objects::name;
use planner::world::to_value;
use serde_json::{Value, json};

use super::cluster::{Cluster, path_of};
use super::password::{self, Password};
use super::{Env, RepositoryArgs};

/// The maximum length of a derived name, without its numeric suffix.
const MAX_NAME_LEN: usize = 40;

/// The contents of a repository's Secret.
type Credentials = BTreeMap<String, String>;

impl Cluster {
    /// Returns the configured repositories, or `None` if the user may not list them.
    pub(super) async fn repositories(&self) -> Result<Option<Vec<BackupRepository>>> {
        let items = self.list("BackupRepository", "").await?;
        Ok(items.map(|items| serde_json::from_value(items.into())).transpose()?)
    }

    /// Returns the value for an operation's `spec.repository`. With `init`, a new location may have no repository yet.
    pub(super) async fn repository(&self, args: &RepositoryArgs, env: &Env, init: bool) -> Result<String> {
        let Some(all) = self.repositories().await? else {
            return Ok(args.repository.clone().unwrap_or_default());
        };
        let found = match args.repository.as_deref() {
            None => self.default_repository(&all).await?,
            Some(text) => {
                let url = absolute_url(text)?;
                let find = |reference: &str| all.iter().find(|known| known.matches(reference));
                match find(text).or_else(|| find(&url)) {
                    Some(found) => found,
                    None => return self.register(&url, &unused_name(&url, &all), args, env, init).await,
                }
            }
        };
        self.update_credentials(found, args, env).await?;
        Ok(name(&found.metadata).to_owned())
    }

    /// Returns the only repository, or else the only one that has a schedule.
    async fn default_repository<'r>(&self, all: &'r [BackupRepository]) -> Result<&'r BackupRepository> {
        let schedules = match all {
            [] => bail!("no repository is configured: specify a directory or s3://BUCKET/FOLDER"),
            [only] => return Ok(only),
            _ => self.list("BackupSchedule", "").await?.unwrap_or_default(),
        };
        let references = || schedules.iter().filter_map(|schedule| schedule["spec"]["repository"].as_str());
        match all.iter().filter(|known| references().any(|text| known.matches(text))).collect::<Vec<_>>()[..]
        {
            [only] => Ok(only),
            _ => bail!(RepositoryError::Ambiguous(all.iter().map(|known| known.spec.url.clone()).collect())),
        }
    }

    /// Creates the objects for a new location, and deletes them again if the leader cannot open it.
    async fn register(
        &self,
        url: &str,
        name: &str,
        args: &RepositoryArgs,
        env: &Env,
        init: bool,
    ) -> Result<String> {
        let local = env.local_data_dir().ok().and_then(|dir| Instance::find(&dir).ok());
        let local_dir = local.as_ref().map(|instance| instance.dir.as_path());
        let known = match local_dir {
            Some(dir) => Password::find(args.password_file.as_deref(), dir)?,
            None => Password::provided(args.password_file.as_deref())?,
        };
        let is_generated = known.is_none();
        let password = known.map_or_else(|| Password::generate(local_dir.filter(|_| init)), Ok)?;
        let (mut data, mut node) = (Credentials::new(), None);
        if !RepositoryLocation::is_folder(url)? {
            data = RepositoryLocation::settings_from_env();
        } else if let Some(instance) = &local {
            node = instance.node_name()?;
        }
        data.insert(PASSWORD_KEY.to_owned(), password.text().to_owned());
        let metadata = json!({"generateName": format!("backup-{name}-"), "namespace": SYSTEM_NAMESPACE});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
        let secret = self.create(secret).await?;
        let object = json!({"apiVersion": API_VERSION, "kind": "BackupRepository", "metadata": {"name": name},
            "spec": {"url": url, "node": node, "secretName": secret.name(), "init": init}});
        let created = match self.create(object).await {
            Ok(created) => created,
            Err(error) => return self.delete(&secret).await.and(Err(error)),
        };
        let checked = |object: &Value| match object["status"]["observedGeneration"] {
            Value::Null => ControlFlow::Continue(format!("opening {url}")),
            _ => ControlFlow::Break(serde_json::from_value::<BackupRepository>(object.clone())),
        };
        let BackupRepository { spec, status, .. } = self.follow(&created, checked).await??;
        if !status.reason.is_empty() {
            self.delete(&created).await?;
            self.delete(&secret).await?;
            if is_generated && status.reason == Failure::WRONG_PASSWORD {
                bail!("{url} requires a password: {}", password::USAGE_HINT);
            }
            bail!("{}", status.message);
        }
        if let Some(node) = spec.node.filter(|_| local.is_none()) {
            eprintln!("{url} is a directory on node {node}");
        }
        if init {
            print!("{}", password.notice(url));
        }
        Ok(name.to_owned())
    }

    /// Rejects a wrong password. Saves the command's credentials only if they work and the saved ones do not, so that a
    /// typing error or a temporary S3 key cannot break a schedule.
    async fn update_credentials(
        &self,
        repository: &BackupRepository,
        args: &RepositoryArgs,
        env: &Env,
    ) -> Result<()> {
        let (url, secret_name) = (&repository.spec.url, &repository.spec.secret_name);
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), SYSTEM_NAMESPACE);
        // The operation reports a missing Secret, and needs no permission to read it.
        let Ok(secret) = secrets.get(secret_name).await else { return Ok(()) };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end_matches(['\r', '\n']).to_owned();
        let saved: Credentials =
            secret.data.iter().flatten().map(|(key, value)| (key.clone(), text(&value.0))).collect();
        let mut given = RepositoryLocation::settings_from_env();
        if given.is_empty() || args.repository.is_none() || RepositoryLocation::is_folder(url)? {
            given.clone_from(&saved);
        }
        let password =
            Password::provided(args.password_file.as_deref())?.map(|password| password.text().to_owned());
        given.extend(
            password.or_else(|| saved.get(PASSWORD_KEY).cloned()).map(|text| (PASSWORD_KEY.to_owned(), text)),
        );
        let open = |credentials: &Credentials| {
            tokio::task::block_in_place(|| {
                let location = RepositoryLocation::with_settings(url, credentials, env.runtime.handle())?;
                Repository::open(&location, credentials.get(PASSWORD_KEY).map_or("", String::as_str))
            })
        };
        if given == saved {
            return Ok(());
        }
        match open(&given) {
            Ok(_) if open(&saved).is_err() => {
                let secret = to_value(&Secret { data: None, string_data: Some(given), ..secret });
                self.send(Method::PUT, &path_of(&secret)?, &secret).await?;
                eprintln!(
                    "saved the new credentials of {url} in the Secret {SYSTEM_NAMESPACE}/{secret_name}"
                );
            }
            Err(_) if given.get(PASSWORD_KEY) != saved.get(PASSWORD_KEY) => bail!(
                "wrong password for the backups in {url}: it differs from the one in the Secret \
                 {SYSTEM_NAMESPACE}/{secret_name}"
            ),
            _ => {}
        }
        Ok(())
    }

    /// Allows the leader to create a configured repository once more, as on a new disk.
    pub(super) async fn allow_init(&self, repository: &str) -> Result<()> {
        let all =
            self.repositories().await?.context("--init requires permission to manage BackupRepositories")?;
        for object in all.iter().filter(|known| known.matches(repository)) {
            let path = path_of(&to_value(object))?;
            let reset = json!({"status": {"initialized": null, "observedGeneration": null}});
            self.send(Method::PATCH, &path, &json!({"spec": {"init": true}})).await?;
            let reset = self.send(Method::PATCH, &format!("{path}/status"), &reset).await?;
            let checked = |object: &Value| match object["status"]["observedGeneration"] {
                Value::Null => ControlFlow::Continue(String::new()),
                _ => ControlFlow::Break(()),
            };
            self.follow(&reset, checked).await?;
        }
        Ok(())
    }
}

/// Resolves a relative path, because the leader has another working directory.
pub(super) fn absolute_url(text: &str) -> Result<String> {
    Ok(if RepositoryLocation::is_folder(text)? {
        std::path::absolute(text)?.display().to_string()
    } else {
        text.to_owned()
    })
}

/// Derives an object name from the last segment of a URL.
pub(super) fn base_name(url: &str) -> String {
    let last = url.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let valid = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    match last.chars().take(MAX_NAME_LEN).map(valid).collect::<String>().trim_matches('-') {
        "" => "default".to_owned(),
        name => name.to_owned(),
    }
}

fn unused_name(url: &str, all: &[BackupRepository]) -> String {
    let base = base_name(url);
    let mut names = std::iter::once(base.clone()).chain((2..).map(|number| format!("{base}-{number}")));
    names.find(|name| !all.iter().any(|known| known.matches(name))).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_names_are_valid_and_unused() {
        let taken = [serde_json::from_value(json!({"metadata": {"name": "db"}})).unwrap()];
        for (url, name) in [("s3://acme/db/", "db-2"), ("/mnt/My Disk.", "my-disk"), ("/mnt/备份", "default")]
        {
            assert_eq!(unused_name(url, &taken), name);
        }
    }
}
