//! `stead backup password`: replaces the password of a repository.
//!
//! **Invariant: the old password works until the new one is tested, saved and printed.** After an interruption, the
//! Secret still has every password that opens the repository, so the next change removes them all.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use apimachinery::meta::ObjectExt;
use http::Method;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use plan_core::objects::name;
use plan_core::world::to_value;
use restic_location::settings;
use serde_json::{Value, json};
use stead_api::change::ChangePlan;
use stead_console::{Consent, gate};
use storage_plan::backup::maintenance::{BackupMaintenanceSpec, PasswordSpec};
use storage_plan::backup::{
    BackupRepository, FORMER_PASSWORD_PREFIX, NEW_PASSWORD_KEY, PASSWORD_KEY, SYSTEM_NAMESPACE,
};

use super::password::Password;
use super::{Env, Host, RepositoryArgs, access};
use crate::data::operations::path_of;
use crate::session::Session;

/// Flags of `stead backup password`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// File containing the new password (default: generate one)
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// Do not ask for confirmation on a terminal
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(args: &Args, env: &Env<'_>) -> Result<()> {
    let session = &env.connect().await?.in_namespace(SYSTEM_NAMESPACE);
    let forbidden = "only an administrator can change the password of a repository";
    let mut all = session.repositories().await?.context(forbidden)?;
    ensure!(session.may_back_up(SYSTEM_NAMESPACE).await?, forbidden);
    let mut provided = args.new_password_file.as_deref().map(Password::from_file).transpose()?;
    let mut named = None;
    if args.repository.repository.is_some() || all.len() < 2 {
        named = Some(session.repository(&args.repository, env, false).await?);
        all = session.repositories().await?.context(forbidden)?;
    }
    ensure!(
        named.is_some() || provided.is_none(),
        "--new-password-file is for one repository: name one from `stead get backuprepositories`"
    );
    let selected = all.iter().filter(|one| named.as_ref().is_none_or(|named| one.matches(named)));
    let mut plan = ChangePlan::default();
    selected.clone().for_each(|one| plan.add_effect(&one.spec.url, "its password is replaced"));
    gate(&session.out, &plan, Consent::from_yes(args.yes || !stead_console::can_ask(&session.out)))?;
    if provided.is_none() {
        session.restrict_stdout()?;
    }
    let local = env.host.map(Host::instance).transpose()?.flatten();
    let saved_file = local.as_ref().map(|instance| instance.password_file.as_path());
    let mut errors = Vec::new();
    for repository in selected {
        let is_shared =
            all.iter().filter(|one| one.spec.secret_name == repository.spec.secret_name).count() > 1;
        let change = Change { session, repository, saved_file };
        errors.extend(change.run(provided.take(), is_shared).await.err().map(|error| format!("{error:#}")));
    }
    if !errors.is_empty() {
        bail!("{}", errors.join("\nstead: "));
    }
    let program = session.flags.program();
    writeln!(
        session.out,
        "The master key is unchanged, and anyone who had the old password may have kept it. After a leak, start a new \
         repository with `{program} protect --backup-to NEW`, then run `{program} backup copy OLD NEW` and \
         `{program} backup retire OLD`."
    );
    Ok(())
}

/// The change of one repository's password.
struct Change<'a> {
    session: &'a Session,
    repository: &'a BackupRepository,
    /// The first of this machine's password files.
    saved_file: Option<&'a Path>,
}

impl Change<'_> {
    async fn run(&self, provided: Option<Password>, is_shared: bool) -> Result<()> {
        let BackupRepository { spec, .. } = self.repository;
        let url = &spec.url;
        let unreadable = || {
            format!("cannot read the password of {url} in the Secret {SYSTEM_NAMESPACE}/{}", spec.secret_name)
        };
        let mut secret = self.session.secret_of(self.repository).await.with_context(unreadable)?;
        let saved = settings::from_secret(&secret, None);
        let current = settings::trim(saved.get(PASSWORD_KEY).with_context(unreadable)?);
        if provided.as_ref().is_some_and(|new| settings::trim(new.text()) == current) {
            // This repeats a change that was interrupted after its switch.
            let has_former = saved.keys().any(|key| key.starts_with(FORMER_PASSWORD_PREFIX));
            ensure!(has_former, "--new-password-file has the current password of {url}: choose another");
            return self.remove_former(secret).await;
        }
        if is_shared || secret.immutable == Some(true) {
            secret = self.separate(&secret).await?;
        }
        let mut new = provided.map_or_else(|| Password::generate(self.saved_file), Ok)?;
        stage(&mut secret, settings::trim(new.text()));
        let added = async {
            let staged = self.save(&secret).await?;
            self.step(false).await.map(|_| staged)
        };
        let mut secret = match added.await {
            Ok(staged) => staged,
            Err(error) => {
                return new.discard().and(Err(error.context(format!("the password of {url} is unchanged"))));
            }
        };
        switch(&mut secret);
        // The resourceVersion proves that the tested password is this one.
        let secret =
            self.save(&secret).await.with_context(|| format!("the old password still opens {url}"))?;
        if let Some(first) = self.saved_file {
            new.take_file_of(current, first)?;
        }
        write!(self.session.out, "{}", new.notice(url));
        self.remove_former(secret).await
    }

    async fn remove_former(&self, mut secret: Secret) -> Result<()> {
        let incomplete = || {
            format!("the new password is in use, but the old one still opens {}", self.repository.spec.url)
        };
        let message = self.step(true).await.with_context(incomplete)?;
        secret.data.get_or_insert_default().retain(|key, _| !key.starts_with(FORMER_PASSWORD_PREFIX));
        self.save(&secret).await?;
        writeln!(self.session.out, "{message}");
        Ok(())
    }

    async fn step(&self, remove_former: bool) -> Result<String> {
        let spec = BackupMaintenanceSpec {
            repository: name(&self.repository.metadata).to_owned(),
            password: Some(PasswordSpec { remove_former }),
            ..BackupMaintenanceSpec::default()
        };
        Ok(access::complete(self.session, &spec).await?.message)
    }

    async fn save(&self, secret: &Secret) -> Result<Secret> {
        let object = to_value(secret);
        Ok(serde_json::from_value(self.session.send(Method::PUT, &path_of(&object)?, &object).await?)?)
    }

    /// Gives the repository a Secret of its own, with the same contents.
    async fn separate(&self, secret: &Secret) -> Result<Secret> {
        let prefix = format!("backup-{}-", name(&self.repository.metadata));
        let metadata = json!({"generateName": prefix, "namespace": SYSTEM_NAMESPACE});
        let own = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": secret.data});
        let own = self.session.create(own).await?;
        let patch = json!({"spec": {"secretName": own.name()}});
        let changed = self.session.send(Method::PATCH, &path_of(&to_value(self.repository))?, &patch).await?;
        let is_seen = |object: &Value| match object["status"]["observedGeneration"]
            == object["metadata"]["generation"]
        {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(format!("opening {}", self.repository.spec.url)),
        };
        self.session.follow(&changed, is_seen).await?;
        writeln!(
            self.session.out,
            "{} now has its own Secret, {SYSTEM_NAMESPACE}/{}",
            self.repository.spec.url,
            own.name()
        );
        Ok(serde_json::from_value(own)?)
    }
}

/// Puts the new password beside the current one. That of an interrupted change may have a key file, and is removed.
fn stage(secret: &mut Secret, new: &str) {
    mark_as_former(secret, NEW_PASSWORD_KEY);
    let data = secret.data.get_or_insert_default();
    let is_new = |value: &ByteString| settings::trim(&String::from_utf8_lossy(&value.0)) == new;
    data.retain(|key, value| !(key.starts_with(FORMER_PASSWORD_PREFIX) && is_new(value)));
    data.insert(NEW_PASSWORD_KEY.to_owned(), ByteString(new.into()));
}

/// Makes the new password the current one.
fn switch(secret: &mut Secret) {
    mark_as_former(secret, PASSWORD_KEY);
    let data = secret.data.get_or_insert_default();
    let new = data.remove(NEW_PASSWORD_KEY);
    data.extend(new.map(|new| (PASSWORD_KEY.to_owned(), new)));
}

fn mark_as_former(secret: &mut Secret, key: &str) {
    let data = secret.data.get_or_insert_default();
    let mut keys = (1..u32::MAX).map(|number| format!("{FORMER_PASSWORD_PREFIX}{number}"));
    let unused = keys.find(|key| !data.contains_key(key));
    let entry = unused.zip(data.remove(key));
    data.extend(entry);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_changes_leave_each_other_password_to_be_removed() {
        let mut secret = Secret::default();
        for (new, is_switched) in [("a", true), ("b", false), ("c", true), ("a", true)] {
            stage(&mut secret, new);
            if is_switched {
                switch(&mut secret);
            }
        }
        let expected = json!({"password": "a", "former-password-1": "b", "former-password-2": "c"});
        assert_eq!(json!(settings::from_secret(&secret, None)), expected);
    }
}
