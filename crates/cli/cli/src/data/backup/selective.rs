//! `stead backup restore --only`: creates a Restore in the running cluster and follows it.

pub(crate) mod flags;

use std::ops::ControlFlow;

use anyhow::{Result, bail};
use apimachinery::meta::ObjectExt;
use http::Method;
use plan_core::objects::{name, namespace};
use serde_json::{Value, json};
use stead_console::{Consent, gate};
use storage_plan::backup::{API_VERSION, SYSTEM_NAMESPACE};
use storage_plan::restore::choice::points::origin;
use storage_plan::restore::hazards;
use storage_plan::restore::{ISOLATION_POLICY, Restore, RestorePhase, RestoreSpec};

use super::{Env, RepositoryArgs};
use crate::data::point_in_time;
use crate::session::Session;
pub(super) use flags::{Flags, RehearsalFlags};

/// Restores the selection of `flags` from `backup`, or from the latest one.
pub(super) async fn run(
    flags: &Flags,
    repository: &RepositoryArgs,
    backup: Option<&str>,
    env: &Env<'_>,
) -> Result<()> {
    let session = env.connect().await?;
    let (source, mut spec) = flags.spec(&session.namespace)?;
    if let Some(undone) = &spec.undo {
        let path = format!("/apis/{API_VERSION}/namespaces/{source}/restores/{undone}");
        let undone = session.send(Method::GET, &path, &Value::Null).await?;
        spec.from_namespace = undone["spec"]["fromNamespace"].as_str().map(str::to_owned);
        return submit(&session, &source, spec, flags.yes).await;
    }
    let mut repository = repository.clone();
    spec.backup =
        backup.map(str::to_owned).or_else(|| repository.repository.take_if(|text| is_backup_id(text)));
    spec.repository = Some(session.repository(&repository, env, false).await?);
    if spec.rehearsal.is_none() {
        let workloads = spec.only.iter().map(String::as_str).collect();
        point_in_time::suggest(&session, workloads, flags.at).await;
    }
    let namespace = home(&session, source, &mut spec).await;
    submit(&session, &namespace, spec, flags.yes).await
}

/// Returns the namespace for the Restore of `source`: that itself, or kube-system if it was deleted.
pub(crate) async fn home(session: &Session, source: String, spec: &mut RestoreSpec) -> String {
    let found = session.find(&format!("/api/v1/namespaces/{source}")).await;
    let is_deleted = found.is_ok_and(|found| found.is_none_or(|namespace| namespace.is_terminating()));
    if is_deleted {
        spec.from_namespace = Some(source);
        return SYSTEM_NAMESPACE.to_owned();
    }
    source
}

/// Returns whether a single argument names a backup in the default repository.
fn is_backup_id(text: &str) -> bool {
    text.len() >= 8
        && text.bytes().all(|byte| byte.is_ascii_hexdigit())
        && !std::path::Path::new(text).exists()
}

/// Runs a restore and prints its result. A restore in place needs confirmation, unless `yes` is set.
pub(crate) async fn submit(
    session: &Session,
    namespace: &str,
    mut spec: RestoreSpec,
    yes: bool,
) -> Result<()> {
    let is_in_place = spec.to_namespace.is_none() && spec.rehearsal.is_none();
    let must_ask = !yes && is_in_place;
    if must_ask || spec.dry_run {
        let preview = execute(session, namespace, &RestoreSpec { dry_run: true, ..spec.clone() }).await?;
        gate_preview(session, &preview, Consent::from_yes(spec.dry_run))?;
        if spec.dry_run {
            return Ok(());
        }
        spec.backup = preview.status.backup;
        spec.at = None;
    }
    let restore = execute(session, namespace, &spec).await?;
    match (must_ask, is_in_place) {
        (true, _) => {}
        (false, true) => print_plan(session, &restore),
        (false, false) => print_warnings(session, &restore),
    }
    print_result(session, &restore);
    Ok(())
}

/// Creates a Restore and returns it once it has completed.
pub(crate) async fn execute(session: &Session, namespace: &str, spec: &RestoreSpec) -> Result<Restore> {
    let restore = attempt(session, namespace, spec).await?;
    let name = name(&restore.metadata);
    match restore.status.phase {
        RestorePhase::Completed => Ok(restore),
        RestorePhase::Failed => bail!("restore/{name} failed: {}", restore.status.message),
        _ => bail!("restore/{name} was cancelled"),
    }
}

/// Creates a Restore and returns it once it has ended. Fails if it is rejected before it changes anything.
pub(crate) async fn attempt(session: &Session, namespace: &str, spec: &RestoreSpec) -> Result<Restore> {
    let restore = run_to_end(session, namespace, spec).await?;
    if !restore.status.output.is_empty() {
        writeln!(session.out, "{}", restore.status.output.trim_end());
    }
    if is_rejected(&restore) {
        gate(&session.out, &hazards::plan(&restore), Consent::Given)?;
        bail!("nothing was changed: {}", restore.status.message);
    }
    Ok(restore)
}

/// Creates a Restore and returns it once it has ended, with any result.
pub(crate) async fn run_to_end(session: &Session, namespace: &str, spec: &RestoreSpec) -> Result<Restore> {
    let object = json!({"apiVersion": API_VERSION, "kind": "Restore",
        "metadata": {"generateName": "restore-", "namespace": namespace}, "spec": spec});
    let created = session.create(object).await?;
    let restore = session.follow(&created, progress).await??;
    if spec.dry_run || is_rejected(&restore) {
        // The object records no change, so it does not matter if the user may not delete it.
        session.delete(&created).await.ok();
    }
    Ok(restore)
}

fn is_rejected(restore: &Restore) -> bool {
    let status = &restore.status;
    status.phase == RestorePhase::Failed && status.volumes.is_empty() && !status.replaced
}

pub(super) fn progress(object: &Value) -> ControlFlow<serde_json::Result<Restore>, String> {
    let status = match serde_json::from_value::<Restore>(object.clone()) {
        Ok(restore) if restore.has_work() => restore.status,
        finished => return ControlFlow::Break(finished),
    };
    let detail = match (status.message.as_str(), status.progress.as_str()) {
        _ if status.phase == RestorePhase::Failed => String::new(),
        ("", "") => String::new(),
        ("", progress) => format!(": {progress}"),
        (error, _) => format!("; retrying: {error}"),
    };
    ControlFlow::Continue(format!("restore/{} is {}{detail}", object.name(), status.phase.activity()))
}

fn print_heading(session: &Session, restore: &Restore) {
    writeln!(
        session.out,
        "this restores from {} into namespace {}:",
        origin(restore),
        restore.target_namespace()
    );
}

/// Prints the plan of a dry run, and returns once the restore may begin.
pub(crate) fn gate_preview(session: &Session, preview: &Restore, consent: Consent) -> Result<()> {
    print_warnings(session, preview);
    print_heading(session, preview);
    gate(&session.out, &hazards::plan(preview), consent)
}

/// Prints the changes that a restore has made.
pub(crate) fn print_plan(session: &Session, restore: &Restore) {
    print_heading(session, restore);
    hazards::plan(restore).effects.iter().for_each(|effect| writeln!(session.out, "  {effect}"));
    print_warnings(session, restore);
}

pub(crate) fn print_warnings(session: &Session, restore: &Restore) {
    restore.status.warnings.iter().for_each(|warning| writeln!(session.err, "warning: {warning}"));
}

pub(crate) fn print_unproven(session: &Session, rehearsal: &Restore) {
    rehearsal.status.unproven.iter().for_each(|limit| writeln!(session.out, "  it could not prove {limit}"));
}

pub(crate) fn print_result(session: &Session, restore: &Restore) {
    let status = &restore.status;
    let target = restore.target_namespace();
    let seconds = status.duration_seconds.unwrap_or(0);
    if restore.spec.rehearsal.is_some() {
        writeln!(session.out, "the rehearsal of {} succeeded in {seconds} s", origin(restore));
        print_unproven(session, restore);
        return;
    }
    let volumes = super::format_volume_count(status.volumes.len());
    writeln!(
        session.out,
        "restored {volumes} from {} into namespace {target} in {seconds} s",
        origin(restore)
    );
    if status.isolated {
        writeln!(
            session.out,
            "the copy cannot connect beyond its namespace; to allow that: stead delete networkpolicy {ISOLATION_POLICY} -n {target}"
        );
    }
    if status.volumes.iter().any(|volume| volume.had_data) || !status.reverted.is_empty() {
        let program = session.flags.program();
        let undo = match &restore.spec.only[..] {
            [workload] if !restore.is_copy() => {
                format!("{program} restore {workload} --undo -n {target}")
            }
            _ => format!(
                "{program} backup restore --undo {} -n {}",
                name(&restore.metadata),
                namespace(&restore.metadata)
            ),
        };
        writeln!(session.out, "the replaced data stays in the trash for up to 30 days; to undo: {undo}");
    }
}
