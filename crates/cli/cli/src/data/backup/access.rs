//! Runs a maintenance operation in the cluster, or in this process if no running cluster has the repository.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use http::Method;
use plan_core::objects::name;
use restic_location::is_folder;
use serde_json::{Value, json};
use storage_plan::backup::ancestry::Ancestry;
use storage_plan::backup::maintenance::{
    BackupMaintenance, BackupMaintenanceSpec, BackupMaintenanceStatus, ListSpec, ListedBackup, REFUSED,
    reasons,
};
use storage_plan::backup::{API_VERSION, BackupRepository, Phase, Progress, SYSTEM_NAMESPACE};

use super::password::Password;
use super::registration::find;
use super::{DirectRepository, Env, Host, RepositoryArgs};
use crate::session::Session;

/// The time after which a cluster counts as down, if the repository can be opened without it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A way to reach a repository.
pub(super) enum Access {
    Direct { repository: Box<dyn DirectRepository>, ancestry: Ancestry, namespace: String },
    Leader { session: Box<Session>, reference: String, location: String },
}

impl Access {
    /// Returns the specified repository. The default is all configured ones, or for a prune the only one.
    pub(super) async fn select(
        args: &RepositoryArgs,
        env: &Env<'_>,
        spec: &BackupMaintenanceSpec,
    ) -> Result<Vec<Self>> {
        let connect = async {
            let session = env.connect().await?;
            anyhow::Ok((session.repositories().await?, session))
        };
        let (Some(text), Some(host)) = (&args.repository, env.host) else {
            let (known, session) = connect.await?;
            if let (Some(text), Some(known)) = (&args.repository, &known)
                && !is_known(known, text)?
            {
                bail!(
                    "{text} is not a repository of this cluster: name one from `stead get backuprepositories`, or \
                     run this command on a server"
                );
            }
            return Self::configured(&session, &known.unwrap_or_default(), args, env, spec).await;
        };
        let has_password = args.credentials.password_file.is_some() || Password::provided(None)?.is_some();
        let is_reachable = match is_folder(text)? {
            true => Path::new(text).join("config").exists(),
            false => restic_location::settings::has_credentials(&args.settings(text)?),
        };
        let is_self_sufficient = has_password && is_reachable;
        // A listing leaves no record in the cluster, so it need not wait for one.
        if is_self_sufficient && spec.list.is_some() && env.namespace().is_none() {
            return Self::direct(host, None, args, env, spec).await;
        }
        let Ok(Ok((known, session))) = tokio::time::timeout(CONNECT_TIMEOUT, connect).await else {
            return Self::direct(host, None, args, env, spec).await;
        };
        if known.as_ref().map_or(Ok(!is_self_sufficient), |known| is_known(known, text))? {
            return Self::configured(&session, &known.unwrap_or_default(), args, env, spec).await;
        }
        Self::direct(host, Some(&session), args, env, spec).await
    }

    async fn configured(
        session: &Session,
        known: &[BackupRepository],
        args: &RepositoryArgs,
        env: &Env<'_>,
        spec: &BackupMaintenanceSpec,
    ) -> Result<Vec<Self>> {
        let namespace = session.scope().await?.namespace;
        let allowed = known.iter().filter(|each| each.allows(&namespace));
        let mut references: Vec<String> = allowed.map(|each| name(&each.metadata).to_owned()).collect();
        if args.repository.is_some() || spec.prune.is_some() || references.len() < 2 {
            references = vec![session.repository(args, env, false).await?];
        }
        if spec.prune.is_some() && args.repository.is_none() {
            let world = session.in_namespace(&namespace).world(&["BackupSchedule"]).await?;
            if let Some(second) = world.backup_schedules.iter().find_map(|one| one.spec.also_to.as_ref()) {
                writeln!(
                    env.err,
                    "repository {second} keeps its copies: to prune it too, repeat this with its name"
                );
            }
        }
        let access = |reference: String| {
            let found = known.iter().find(|each| each.matches(&reference));
            let location = found.map_or(&reference, |found| &found.spec.url).clone();
            Self::Leader { session: Box::new(session.in_namespace(&namespace)), reference, location }
        };
        Ok(references.into_iter().map(access).collect())
    }

    async fn direct(
        host: &dyn Host,
        session: Option<&Session>,
        args: &RepositoryArgs,
        env: &Env<'_>,
        spec: &BackupMaintenanceSpec,
    ) -> Result<Vec<Self>> {
        let repository = host.open(args)?;
        let mut ancestry = Ancestry::default();
        let mut namespace = SYSTEM_NAMESPACE.to_owned();
        if let Some(prune) = &spec.prune {
            namespace = env.namespace().map_or(namespace, str::to_owned);
            if let Some(id) = &prune.cluster {
                ancestry = Ancestry::named(id);
            } else if !prune.retention.is_empty() || !prune.remove.is_empty() {
                let session = session.context(
                    "stead is not running, so it is unknown whose backups to prune: add --cluster-id with an ID from \
                     `stead backup ls -o json`",
                )?;
                let path = format!("/api/v1/namespaces/{SYSTEM_NAMESPACE}");
                let mut system = session.send(Method::GET, &path, &Value::Null).await?;
                ancestry = Ancestry::read(&serde_json::from_value(system["metadata"].take())?);
            }
        }
        Ok(vec![Self::Direct { repository, ancestry, namespace }])
    }

    pub(super) fn location(&self) -> &str {
        match self {
            Self::Direct { repository, .. } => repository.location(),
            Self::Leader { location, .. } => location,
        }
    }

    /// Runs an operation, and returns its status if it has completed.
    pub(super) async fn run(
        &self,
        spec: &BackupMaintenanceSpec,
        env: &Env<'_>,
    ) -> Result<BackupMaintenanceStatus> {
        let status = match self {
            Self::Direct { repository, ancestry, namespace } => {
                let line = stead_console::ProgressLine::new(&env.err);
                let started = Instant::now();
                let observer = |done, total| {
                    if total > 0 {
                        line.show(&Progress::new(done, total, started.elapsed()).to_string());
                    }
                };
                repository.maintain(spec, (ancestry, namespace), &observer)?
            }
            Self::Leader { session, reference, .. } => {
                let spec = BackupMaintenanceSpec { repository: reference.clone(), ..spec.clone() };
                submit(session, &spec, &json!({})).await?
            }
        };
        if status.phase != Phase::Completed {
            bail!("{}", status.message);
        }
        Ok(status)
    }
}

fn is_known(known: &[BackupRepository], text: &str) -> Result<bool> {
    Ok(find(known, text)?.is_some())
}

/// Has the leader check a repository now, as it does daily. Returns the backups that the session's namespace may see.
pub(crate) async fn check(session: &Session, repository: &str) -> Result<Vec<ListedBackup>> {
    let spec = BackupMaintenanceSpec {
        repository: repository.to_owned(),
        list: Some(ListSpec::default()),
        ..BackupMaintenanceSpec::default()
    };
    let status = submit(session, &spec, &json!({storage_plan::backup::check::ANNOTATION: "true"})).await?;
    if status.phase != Phase::Completed {
        bail!("{}", status.message);
    }
    Ok(status.backups)
}

/// Has the leader run an operation, and returns its status if it has completed.
pub(super) async fn complete(
    session: &Session,
    spec: &BackupMaintenanceSpec,
) -> Result<BackupMaintenanceStatus> {
    let status = submit(session, spec, &json!({})).await?;
    if status.phase != Phase::Completed {
        bail!("{}", status.message);
    }
    Ok(status)
}

pub(crate) async fn submit(
    session: &Session,
    spec: &BackupMaintenanceSpec,
    annotations: &Value,
) -> Result<BackupMaintenanceStatus> {
    let prefix = match (&spec.prune, &spec.verify) {
        (Some(_), _) => "prune-",
        (_, Some(_)) => "verify-",
        _ if spec.copy.is_some() => "copy-",
        _ if spec.password.is_some() => "password-",
        _ => "list-",
    };
    let metadata =
        json!({"generateName": prefix, "namespace": session.namespace, "annotations": annotations});
    let object =
        json!({"apiVersion": API_VERSION, "kind": "BackupMaintenance", "metadata": metadata, "spec": spec});
    let created = session.create(object).await?;
    let status = follow(session, &created).await?;
    let reason = status.reason.as_deref();
    // The user has seen the error, and no schedule repeats the operation.
    let has_failed = status.phase == Phase::Failed && (spec.copy.is_some() || spec.password.is_some());
    if spec.is_query() || reason == Some(REFUSED) || (has_failed && reason != Some(reasons::DAMAGED)) {
        // The object records no change, and expires if the user may not delete it.
        let _ = session.delete(&created).await;
    }
    Ok(status)
}

/// Shows the progress of a BackupMaintenance, and returns its final status.
pub(crate) async fn follow(session: &Session, run: &Value) -> Result<BackupMaintenanceStatus> {
    let check = |object: &Value| match serde_json::from_value::<BackupMaintenance>(object.clone()) {
        Ok(BackupMaintenance { status, .. }) if !status.phase.is_finished() => {
            ControlFlow::Continue(status.progress.map_or(status.message, |progress| progress.to_string()))
        }
        finished => ControlFlow::Break(finished),
    };
    Ok(session.follow(run, check).await??.status)
}
