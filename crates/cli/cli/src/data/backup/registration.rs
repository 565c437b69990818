//! Finds the BackupRepository for a command's argument, and creates it with its Secret if the location is new.

use std::ops::ControlFlow;

use anyhow::{Context, Result, bail, ensure};
use apimachinery::meta::ObjectExt;
use http::Method;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use plan_core::objects::name;
use plan_core::world::to_value;
use restic_location::is_folder;
use restic_location::settings::{self, CA_BUNDLE, RETRY_SECONDS, Settings};
use serde_json::{Value, json};
use storage_plan::backup::{API_VERSION, BackupRepository, PASSWORD_KEY, RepositoryError, SYSTEM_NAMESPACE};
use storage_plan::operation::Reason;

use super::password::{Password, missing_password};
use super::{Env, Host, OpenError, RepositoryArgs};
use crate::data::operations::path_of;
use crate::session::Session;

/// The maximum length of a derived name, without its numeric suffix.
const MAX_NAME_LEN: usize = 40;

impl Session {
    /// Returns the configured repositories, or `None` if the user may not list them.
    pub(crate) async fn repositories(&self) -> Result<Option<Vec<BackupRepository>>> {
        let items = self.list("BackupRepository", "").await?;
        Ok(items.map(|items| serde_json::from_value(items.into())).transpose()?)
    }

    /// Returns the value for an operation's `spec.repository`. With `init`, a new location may have no repository yet.
    pub(crate) async fn repository(
        &self,
        args: &RepositoryArgs,
        env: &Env<'_>,
        init: bool,
    ) -> Result<String> {
        let Some(all) = self.repositories().await? else {
            // A location with a password must not end up in an object.
            args.repository.as_deref().map(is_folder).transpose()?;
            return Ok(args.repository.clone().unwrap_or_default());
        };
        // The UI must not send this machine's credentials and files anywhere.
        let is_ui = self.stdin.is_some();
        let found = match args.repository.as_deref() {
            None => self.default_repository(&all).await?,
            Some(text) => {
                let url = absolute_url(text)?;
                match find(&all, text)? {
                    Some(found) => found,
                    None if is_ui => bail!(
                        "the UI uses only configured repositories: add this one in a terminal, with `stead protect --backup-to`"
                    ),
                    None if env.host.is_none() && url != text && !text.starts_with('/') => bail!(
                        "there is no BackupRepository {text:?}: write the name of one, the absolute path of a \
                         directory on the server, or s3://BUCKET/FOLDER"
                    ),
                    None => return self.register(&url, &unused_name(&url, &all), args, env, init).await,
                }
            }
        };
        if !is_ui {
            self.update_credentials(found, args, env).await?;
        }
        Ok(name(&found.metadata).to_owned())
    }

    /// Returns the only repository, or else the only one that is the first of a schedule.
    pub(super) async fn default_repository<'r>(
        &self,
        all: &'r [BackupRepository],
    ) -> Result<&'r BackupRepository> {
        let schedules = match all {
            [] => bail!("no repository is configured: specify a directory or s3://BUCKET/FOLDER"),
            [only] => return Ok(only),
            _ => self.in_namespace("").world(&["BackupSchedule"]).await?.backup_schedules,
        };
        let specs: Vec<_> = schedules.iter().map(|schedule| &schedule.spec).collect();
        match storage_plan::backup::default_repository(&Vec::from_iter(all), &specs) {
            Some(index) => Ok(&all[index]),
            None => {
                bail!(RepositoryError::Ambiguous(all.iter().map(|known| known.spec.url.clone()).collect()))
            }
        }
    }

    /// Creates the objects for a new location, and deletes them again if the leader cannot open it.
    async fn register(
        &self,
        url: &str,
        name: &str,
        args: &RepositoryArgs,
        env: &Env<'_>,
        init: bool,
    ) -> Result<String> {
        let mut data = args.credentials.storage.settings(url)?;
        let local = env.host.map(Host::instance).transpose()?.flatten();
        let saved_file = local.as_ref().map(|instance| instance.password_file.as_path());
        let storage = data.clone();
        let open = |password: &Password| env.host.map(|host| try_password(host, url, &storage, password));
        let mut known = Password::provided(args.credentials.password_file.as_deref())?;
        // A new repository gets a new password, because an old one may have leaked.
        if let (None, Some(first)) = (&known, saved_file) {
            known = Password::saved(first)?.into_iter().find(|saved| matches!(open(saved), Some(Ok(()))));
        }
        if init && known.as_ref().is_none_or(Password::is_generated) {
            self.restrict_stdout()?;
        }
        let is_generated = known.is_none();
        let password = known.map_or_else(|| Password::generate(if init { saved_file } else { None }), Ok)?;
        let node = match &local {
            Some(instance) if is_folder(url)? => instance.node.clone(),
            _ => None,
        };
        let ca_bundle = data.remove(CA_BUNDLE);
        data.insert(PASSWORD_KEY.to_owned(), password.text().to_owned());
        let metadata = json!({"generateName": format!("backup-{name}-"), "namespace": SYSTEM_NAMESPACE});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
        let secret = self.create(secret).await?;
        let object = json!({"apiVersion": API_VERSION, "kind": "BackupRepository", "metadata": {"name": name},
            "spec": {"url": url, "node": node, "secretName": secret.name(), "caBundle": ca_bundle, "init": init}});
        let created = match self.create(object).await {
            Ok(created) => created,
            Err(error) => return self.delete(&secret).await.and(Err(error)),
        };
        let checked = |object: &Value| match object["status"]["observedGeneration"] {
            Value::Null => ControlFlow::Continue(
                object["status"]["message"].as_str().map_or_else(|| format!("opening {url}"), str::to_owned),
            ),
            _ => ControlFlow::Break(serde_json::from_value::<BackupRepository>(object.clone())),
        };
        let BackupRepository { spec, status, .. } = self.follow(&created, checked).await??;
        if !status.reason.is_empty() {
            self.delete(&created).await?;
            self.delete(&secret).await?;
            if is_generated && matches!(open(&password), Some(Err(error)) if !error.is_outage) {
                password.discard()?;
            }
            if is_generated && status.reason == Reason::WrongPassword.as_str() {
                return Err(missing_password(url));
            }
            bail!("{}", status.message);
        }
        if local.is_none()
            && let Some(node) = spec.node
        {
            writeln!(self.err, "{url} is a directory on node {node}");
        }
        if init {
            write!(self.out, "{}", password.notice(url));
        }
        Ok(name.to_owned())
    }

    /// Returns a repository's Secret, if it exists and the user may read it. Operations do not need that permission.
    pub(super) async fn secret_of(&self, repository: &BackupRepository) -> Option<Secret> {
        Api::namespaced(self.api.client().clone(), SYSTEM_NAMESPACE)
            .get(&repository.spec.secret_name)
            .await
            .ok()
    }

    /// Returns a repository's settings with its password and keys, if the user may read them.
    pub(crate) async fn settings_of(&self, repository: &BackupRepository) -> Option<Settings> {
        Some(saved_settings(repository, &self.secret_of(repository).await?))
    }

    /// Warns about saved settings that do not suit a schedule.
    pub(crate) async fn warn_about_settings(&self, reference: &str) -> Result<()> {
        for repository in self.repositories().await?.iter().flatten().filter(|known| known.matches(reference))
        {
            let saved = saved_settings(repository, &self.secret_of(repository).await.unwrap_or_default());
            for warning in settings::warnings(&repository.spec.url, &saved) {
                writeln!(self.err, "warning: {warning}");
            }
        }
        Ok(())
    }

    /// Rejects a wrong password. Saves the command's credentials only if they work, so that a typing error cannot break
    /// a schedule. Those from the environment replace only ones that fail or will expire.
    async fn update_credentials(
        &self,
        repository: &BackupRepository,
        args: &RepositoryArgs,
        env: &Env<'_>,
    ) -> Result<()> {
        let url = &repository.spec.url;
        let secret_name = &repository.spec.secret_name;
        let Some(secret) = self.secret_of(repository).await else { return Ok(()) };
        let saved = saved_settings(repository, &secret);
        let mut given = override_settings(saved.clone(), url, args)?;
        if given == saved {
            return Ok(());
        }
        let password = |all: &Settings| all.get(PASSWORD_KEY).map(|text| settings::trim(text).to_owned());
        let is_other_password = password(&given) != password(&saved);
        let wrong_password = format!(
            "wrong password for the backups in {url}: it differs from the one in the Secret \
             {SYSTEM_NAMESPACE}/{secret_name}"
        );
        let Some(host) = env.host else {
            ensure!(!is_other_password, wrong_password);
            if given.iter().any(|(key, value)| key != PASSWORD_KEY && saved.get(key) != Some(value)) {
                let advice = "to replace them, run this command on a server";
                // Variables in the environment may be meant for another program.
                ensure!(
                    args.credentials.storage.is_empty(),
                    "cannot test the new credentials of {url}: {advice}"
                );
                writeln!(self.err, "warning: keeping the saved credentials of {url}: {advice}");
            }
            return Ok(());
        };
        let open = |credentials: &Settings| check_briefly(host, url, credentials.clone());
        let is_preferred = !settings::is_temporary(&given)
            && (!args.credentials.storage.is_empty()
                || settings::is_temporary(&saved) && settings::has_credentials(&given));
        let is_broken = |error: OpenError| !error.is_outage || !settings::is_temporary(&given);
        match open(&given) {
            Ok(()) if is_preferred || open(&saved).is_err_and(is_broken) => {
                if repository.spec.ca_bundle.is_some() || given.get(CA_BUNDLE) != saved.get(CA_BUNDLE) {
                    let patch = json!({"spec": {"caBundle": given.remove(CA_BUNDLE)}});
                    self.send(Method::PATCH, &path_of(&to_value(repository))?, &patch).await?;
                }
                let secret = to_value(&Secret { data: None, string_data: Some(given), ..secret });
                self.send(Method::PUT, &path_of(&secret)?, &secret).await?;
                writeln!(
                    self.err,
                    "saved the new credentials of {url} in the Secret {SYSTEM_NAMESPACE}/{secret_name}"
                );
            }
            Err(_) if is_other_password => bail!(wrong_password),
            Err(error) if !args.credentials.storage.is_empty() => {
                bail!("nothing was changed: the new credentials do not work: {error}");
            }
            _ => {}
        }
        Ok(())
    }

    /// Allows the leader to create a configured repository once more, as on a new disk.
    pub(crate) async fn allow_init(&self, repository: &str) -> Result<()> {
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

/// Returns the repository with this name or location.
pub(super) fn find<'r>(all: &'r [BackupRepository], text: &str) -> Result<Option<&'r BackupRepository>> {
    let url = absolute_url(text)?;
    Ok([text, &url].into_iter().find_map(|reference| all.iter().find(|known| known.matches(reference))))
}

fn try_password(
    host: &dyn Host,
    url: &str,
    storage: &Settings,
    password: &Password,
) -> Result<(), OpenError> {
    let mut settings = storage.clone();
    settings.insert(PASSWORD_KEY.to_owned(), password.text().to_owned());
    check_briefly(host, url, settings)
}

/// Opens a repository without waiting for the end of an outage, which the operation itself does.
fn check_briefly(host: &dyn Host, url: &str, mut settings: Settings) -> Result<(), OpenError> {
    settings.insert(RETRY_SECONDS.to_owned(), "2".to_owned());
    host.check_credentials(url, &settings)
}

fn saved_settings(repository: &BackupRepository, secret: &Secret) -> Settings {
    settings::from_secret(secret, repository.spec.ca_bundle.clone())
}

/// Applies a command's credentials to the saved ones. The environment counts only if the command refers to the storage.
fn override_settings(mut saved: Settings, url: &str, args: &RepositoryArgs) -> Result<Settings> {
    if args.repository.is_some() || !args.credentials.storage.is_empty() {
        let mut given = args.credentials.storage.settings(url)?;
        given.remove(RETRY_SECONDS);
        if settings::has_credentials(&given) {
            // A token belongs to the key that it was issued with.
            saved.retain(|key, _| !settings::SESSION_TOKENS.contains(&key.as_str()));
        }
        saved.extend(given);
    }
    let password = Password::provided(args.credentials.password_file.as_deref())?;
    saved.extend(password.map(|password| (PASSWORD_KEY.to_owned(), password.text().to_owned())));
    Ok(saved)
}

/// Resolves a relative path, because the leader has another working directory.
///
/// # Errors
///
/// Fails if the location is invalid.
pub fn absolute_url(text: &str) -> Result<String> {
    Ok(if is_folder(text)? { std::path::absolute(text)?.display().to_string() } else { text.to_owned() })
}

/// Derives an object name from the last segment of a URL.
pub(super) fn base_name(url: &str) -> String {
    let separators: &[char] = if url.starts_with("sftp:") { &['/', ':'] } else { &['/'] };
    let last = url.trim_end_matches('/').rsplit(separators).next().unwrap_or_default();
    let valid = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    match last.chars().take(MAX_NAME_LEN).map(valid).collect::<String>().trim_matches('-') {
        "" => "default".to_owned(),
        name => name.to_owned(),
    }
}

pub(crate) fn unused_name(url: &str, all: &[BackupRepository]) -> String {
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
        for (url, name) in [
            ("s3://acme/db/", "db-2"),
            ("/mnt/My Disk.", "my-disk"),
            ("sftp:me@nas:box", "box"),
            ("/mnt/备份", "default"),
        ] {
            assert_eq!(unused_name(url, &taken), name);
        }
    }
}
