//! Opens the repository that a BackupRepository describes, and records the result in its status.

mod check;
mod password;

use std::sync::Arc;

use futures::FutureExt;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use plan_core::identity::object_ref;
use plan_core::objects::name;
use plan_core::{Action, EventType, Plan};
use restic_repo::settings::{self, Settings};
use restic_repo::{Repository, RepositoryLocation, folder};
use serde_json::json;
use storage_plan::backup::{
    BackupRepository, BackupRepositoryStatus, PASSWORD_KEY, SYSTEM_NAMESPACE, resolve_repository,
};
use storage_plan::operation::{Check, HasStatus, Reason};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::driver::Execute;
use crate::layout::OBJECTS_PATH;
use crate::{Context, Error, Result, blocking};

impl Execute for BackupRepository {
    type Cache = ();

    async fn execute(
        self: &Arc<Self>,
        cx: &Arc<Context>,
        _: &Check,
        (): &mut (),
        _: &CancellationToken,
    ) -> Result<Plan> {
        let opened = cx.open_unrecorded(self).await;
        // A command that adds a repository waits only until it is open. An earlier failure, however, stays in the
        // status until the whole check has passed, because it may have been that of the later part.
        if opened.is_err() || self.status.reason.is_empty() {
            cx.record_opening(self, opened.as_ref().err()).await?;
        }
        if let Err(error) = cx.check_backups(self, &opened?).await {
            cx.record_opening(self, Some(&error)).await?;
            return Err(error);
        }
        if !self.status.reason.is_empty() {
            cx.record_opening(self, None).await?;
        }
        Ok(cx.latest(self).update(|status| status.check_requested = false))
    }
}

fn misconfigured(message: String) -> Error {
    Error::Classified(Reason::Misconfigured, message)
}

impl Context {
    /// Opens the repository that an object in `namespace` refers to.
    pub(crate) async fn open_repository(&self, namespace: &str, reference: &str) -> Result<Repository> {
        self.open(&*self.find_repository(namespace, reference)?).await
    }

    pub(crate) fn find_repository(&self, namespace: &str, reference: &str) -> Result<Arc<BackupRepository>> {
        let found = resolve_repository(&self.informers.world(), namespace, reference).cloned();
        found.map_err(|error| misconfigured(error.to_string()))
    }

    /// Waits until a repository is known to have an outage.
    pub(crate) async fn wait_for_outage(&self, repository: &str) {
        self.wait_for(|world| {
            let found = world.backup_repositories.get("", repository)?;
            (found.status.reason == Reason::Unavailable.as_str()).then_some(())
        })
        .await;
    }

    async fn open(&self, object: &BackupRepository) -> Result<Repository> {
        let opened = self.open_unrecorded(object).await;
        self.record_opening(object, opened.as_ref().err()).await?;
        opened
    }

    async fn open_unrecorded(&self, object: &BackupRepository) -> Result<Repository> {
        let target = object_ref(object);
        if object.spec.node.is_none() && RepositoryLocation::is_folder(&object.spec.url).unwrap_or(false) {
            // The next leader must use the same directory.
            let patch = json!({"metadata": {"uid": target.uid}, "spec": {"node": self.host}});
            let action = Action::Patch { target, patch };
            self.executor.execute_action(&action).await?;
        }
        let repository = self.open_or_create(object).await?.own_only(OBJECTS_PATH);
        Ok(repository.owned_by(&self.cluster_id()).with_local_dir(&self.data_dir.join("volumes")))
    }

    async fn record_opening(&self, object: &BackupRepository, error: Option<&Error>) -> Result<()> {
        let record = |status: &mut BackupRepositoryStatus| {
            // The location may be new, or may have lost backups while it was unavailable.
            status.check_requested |=
                status.observed_generation != object.metadata.generation || !status.reason.is_empty();
            status.observed_generation = object.metadata.generation;
            status.initialized |= error.is_none();
            (status.reason, status.message) = error
                .map(|error| (error.reason().as_str().to_owned(), error.to_string()))
                .unwrap_or_default();
        };
        // An unchanged result must not answer a request for a new check that has arrived meanwhile.
        if !object.update(record).actions.is_empty() {
            self.update_status(object, record).await?;
        }
        Ok(())
    }

    /// A repository is created only once: an unmounted disk looks like an empty directory, and backups would then fill
    /// the very disk that they should protect.
    async fn open_or_create(&self, object: &BackupRepository) -> Result<Repository> {
        let (password, settings) = self.credentials(object).await?;
        let has_changed = object.status.observed_generation != object.metadata.generation;
        if has_changed {
            for warning in settings::warnings(&object.spec.url, &settings) {
                self.event(&object_ref(object), EventType::Warning, "RepositorySettings", &warning);
            }
        }
        let needs_probe = has_changed || !object.status.initialized;
        let report_outage = self.outage_reporter(object);
        let may_create = object.spec.init && !object.status.initialized;
        let guard = if may_create { Some(Arc::clone(&self.initializing).lock_owned().await) } else { None };
        let remote =
            object.spec.node.clone().filter(|node| *node != self.host).map(|node| self.connector(node));
        let url = object.spec.url.clone();
        let runtime = Handle::current();
        let open = move || {
            let _guard = guard;
            let location = match remote {
                Some(connect) => RepositoryLocation::remote_folder(&url, may_create, connect, &runtime)?,
                None if may_create && RepositoryLocation::is_folder(&url)? => {
                    RepositoryLocation::prepare(&url, &runtime)?
                }
                None => RepositoryLocation::with_settings(&url, &settings, &runtime)?,
            };
            location.on_outage(report_outage);
            if may_create && !Repository::exists(&location)? {
                return Repository::create(&location, &password);
            }
            let repository = Repository::open(&location, &password)?;
            if needs_probe {
                repository.probe()?;
            }
            Ok(repository)
        };
        blocking(open).await.map_err(|error| match error {
            restic_repo::Error::Missing { .. } => Error::Classified(
                Reason::Missing,
                format!("{error}: mount its disk, or add --init if this is to be the first backup there"),
            ),
            error => error.into(),
        })
    }

    /// Returns a function that records an outage in the status. That starts a [`Check`], which clears it afterwards.
    fn outage_reporter(&self, object: &BackupRepository) -> impl Fn(String) + use<> {
        let executor = self.executor.clone();
        let runtime = Handle::current();
        // The status may have changed by then, so both fields are always written.
        let blank = BackupRepository { metadata: object.metadata.clone(), ..BackupRepository::default() };
        move |message| {
            let executor = executor.clone();
            let reason = Reason::Unavailable.as_str().to_owned();
            let plan = blank.update(|status| {
                status.reason = reason;
                status.message = message;
            });
            runtime.spawn(async move { executor.execute(&plan).await });
        }
    }

    /// Returns the password and the other settings. The cache may not have a Secret that was just written.
    async fn credentials(&self, object: &BackupRepository) -> Result<(String, Settings)> {
        let secret_name = &object.spec.secret_name;
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), SYSTEM_NAMESPACE);
        let secret = secrets.get_opt(secret_name).await?;
        let mut settings = settings::from_secret(&secret.unwrap_or_default(), object.spec.ca_bundle.clone());
        match settings.remove(PASSWORD_KEY) {
            Some(password) => Ok((password, settings)),
            None => Err(misconfigured(format!(
                "repository {} has no password: create the Secret {SYSTEM_NAMESPACE}/{secret_name} with the key \
                 {PASSWORD_KEY:?}",
                name(&object.metadata)
            ))),
        }
    }

    fn connector(&self, node: String) -> folder::Connect {
        let nodes = Arc::clone(&self.nodes);
        Arc::new(move || {
            let nodes = Arc::clone(&nodes);
            let node = node.clone();
            async move {
                Ok(Box::new(nodes.open(&node, node_rpc::services::BACKUP_FOLDER).await?)
                    as Box<dyn folder::Stream>)
            }
            .boxed()
        })
    }
}
