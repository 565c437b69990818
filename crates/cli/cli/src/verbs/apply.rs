//! `apply -f`: creates or updates objects from manifests.

use std::path::PathBuf;

use apimachinery::labels::Selector;
use apimachinery::meta::ObjectExt;
use serde_json::Value;

use crate::api::{PatchType, Url};
use crate::apply::{self, LAST_APPLIED};
use crate::csa_upgrade;
use crate::error::Error;
use crate::manifests::{Files, ResolvedObject};
use crate::output::{DryRun, Report};
use crate::session::{Failures, Session};

/// kubectl's field manager for server-side apply. Sharing it lets either tool reapply the other's objects.
const MANAGER: &str = "kubectl";
/// kubectl's field manager for client-side apply.
pub(crate) const CLIENT_SIDE_MANAGER: &str = "kubectl-client-side-apply";
/// The number of attempts to migrate managedFields when updates conflict.
const MAX_ATTEMPTS: usize = 5;

/// Flags of `apply`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Apply {
    /// Files named without -f
    #[arg(hide = true)]
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    report: Report,
    /// Only objects with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Use server-side apply
    #[arg(long)]
    server_side: bool,
    /// Take ownership of fields that other managers own
    #[arg(long, requires = "server_side")]
    force_conflicts: bool,
    /// Name of the field manager
    #[arg(long, value_name = "NAME")]
    field_manager: Option<String>,
}

impl Apply {
    /// `apply -f FILE…`.
    pub(crate) fn from_files(files: &[PathBuf]) -> Self {
        Self { files: Files::from_paths(files), ..Self::default() }
    }

    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        if self.server_side && self.report.dry_run == DryRun::Client {
            return Err(Error::plain(
                "--dry-run=client doesn't work with --server-side (did you mean --dry-run=server instead?)",
            ));
        }
        if !self.words.is_empty() {
            return Err(Error::plain(format!(
                "unexpected args {:?}: files are named by -f, as in apply -f {}",
                self.words, self.words[0]
            )));
        }
        if !self.files.is_given() {
            return Err(Error::plain("must specify -f: a file, a folder, or - for stdin"));
        }
        let selector = self.selector.as_deref().map(Selector::parse).transpose();
        let selector = selector.map_err(|e| Error::plain(e.to_string()))?;
        let is_selected = |manifest: &ResolvedObject| {
            selector.as_ref().is_none_or(|selector| selector.matches(&manifest.object.meta_map("labels")))
        };
        let mut failures = Failures::default();
        let mut found_any = false;
        let mut applied = Vec::new();
        for manifest in self.files.load(session).await? {
            let Some(manifest) = failures.record(session, manifest)?.filter(is_selected) else { continue };
            found_any = true;
            let result = failures.record(session, self.apply_object(session, &manifest).await)?;
            applied.extend(result.map(|()| manifest));
        }
        super::why::stock::warn_after_apply(session, &applied).await?;
        if !found_any && !failures.any() {
            return Err(Error::plain("no objects passed to apply"));
        }
        failures.into_result()
    }

    /// Creates or updates one object, and prints the result.
    pub(crate) async fn apply_object(
        &self,
        session: &Session,
        manifest: &ResolvedObject,
    ) -> Result<(), Error> {
        if manifest.name.is_empty() {
            return Err(Error::plain(format!(
                "{}: apply needs metadata.name; use create for an object with generateName",
                manifest.source
            )));
        }
        if self.server_side {
            return self.apply_server_side(session, manifest).await;
        }
        let desired = apply::with_last_applied(&manifest.object);
        let dry_run = self.report.dry_run;
        let manager = self.field_manager.as_deref().unwrap_or(CLIENT_SIDE_MANAGER);
        let writing = |url: Url| url.with("fieldManager", manager).with("dryRun", dry_run.parameter());
        let failed = |verb: &'static str| move |error: Error| error.with_operation(verb, &manifest.source);
        let Some(current) = session.api.find(&manifest.url()).await.map_err(failed("retrieving"))? else {
            let url = writing(manifest.resource.collection(Some(&manifest.namespace)));
            let created = match dry_run {
                DryRun::Client => desired,
                _ => session.api.create(&url, &desired).await.map_err(failed("creating"))?,
            };
            return self.report.print_result(session, &manifest.resource, &created, "created");
        };
        if current.annotation(LAST_APPLIED).is_none() {
            session.eprintln(format!(
                "Warning: {}/{} was not created by apply and has no annotation {LAST_APPLIED}; it is added \
                 now",
                manifest.resource.plural_name(),
                manifest.name
            ))?;
        }
        let (form, patch) = apply::patch(&desired, &current).map_err(failed("applying"))?;
        if apply::is_empty(&patch) {
            return self.report.print_result(session, &manifest.resource, &current, "unchanged");
        }
        let url = writing(manifest.url());
        let patched = match dry_run {
            DryRun::Client => desired,
            _ => session.api.patch(&url, form, &patch).await.map_err(failed("patching"))?,
        };
        // Atomic lists such as volumeClaimTemplates are in every patch, so compare resourceVersions to detect a change.
        let is_same = dry_run == DryRun::None && patched.resource_version() == current.resource_version();
        let operation = if is_same { "unchanged" } else { "configured" };
        self.report.print_result(session, &manifest.resource, &patched, operation)
    }

    async fn apply_server_side(&self, session: &Session, manifest: &ResolvedObject) -> Result<(), Error> {
        let manager = self.field_manager.as_deref().unwrap_or(MANAGER);
        let dry_run = self.report.dry_run;
        let url = manifest
            .url()
            .with("fieldManager", manager)
            .flag("force", self.force_conflicts)
            .with("dryRun", dry_run.parameter());
        let apply = async || {
            let applied = session.api.apply(&url, &manifest.object).await;
            applied.map_err(|error| error.with_operation("applying", &manifest.source))
        };
        let mut applied = apply().await?;
        if dry_run == DryRun::None {
            match take_over(session, manifest, applied.clone(), manager).await {
                Ok(false) => {}
                // Apply again to prune the fields that the manifest no longer has.
                Ok(true) => applied = apply().await?,
                Err(error) => session.eprintln(format!(
                    "Warning: {} was applied, but keeps fields that only client-side apply had set: {error}",
                    manifest.name
                ))?,
            }
        }
        self.report.print_result(session, &manifest.resource, &applied, "serverside-applied")
    }
}

/// Transfers client-side apply's fields to `manager`. Returns whether there were any.
async fn take_over(
    session: &Session,
    manifest: &ResolvedObject,
    mut object: Value,
    manager: &str,
) -> Result<bool, Error> {
    let url = manifest.url();
    if manager == MANAGER
        && let Some(annotation) = csa_upgrade::last_applied_patch(&object)
    {
        let url = url.clone().with("fieldManager", csa_upgrade::LAST_APPLIED_MANAGER);
        object = session.api.apply(&url, &annotation).await?;
    }
    let mut attempts = 0;
    while let Some(patch) = csa_upgrade::upgrade_managed_fields_patch(&object, manager) {
        attempts += 1;
        let patched =
            session.api.patch(&url.clone().with("fieldManager", manager), PatchType::Json, &patch).await;
        match patched {
            Err(error) if error.is_conflict() && attempts < MAX_ATTEMPTS => {
                object = session.api.get(&url).await?;
            }
            patched => return patched.map(|_| true),
        }
    }
    Ok(false)
}
