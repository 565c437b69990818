//! `branch create` and `branch refresh`: shows the plan of a Branch, and follows its refresh to the end.

use std::ops::ControlFlow;

use anyhow::{Result, bail};
use apimachinery::meta::ObjectExt;
use apimachinery::names::{dns1123_label, parse_selection};
use apimachinery::patch::merge;
use plan_core::objects::name;
use plan_core::world::to_value;
use serde_json::{Value, json};
use stead_api::API_VERSION;
use stead_api::branch::{Branch, BranchPhase, BranchSpec};
use stead_api::change::ChangePlan;
use stead_console::{Consent, gate};

use super::flags::{Create, Refresh};
use crate::api::{PatchType, Url};
use crate::data::operations::{describe, path_of};
use crate::session::Session;

pub(super) async fn create(flags: &Create, session: &Session) -> Result<()> {
    let target = &flags.name;
    if dns1123_label(target).is_err() {
        bail!("invalid name {target:?}: use at most 63 lowercase letters, digits and inner dashes");
    }
    crate::time::echo(&session.err, "--at", flags.shared.at);
    let (source, only) = parse_source(&flags.from, &session.namespace)?;
    let mut spec = BranchSpec { only, dry_run: true, ..BranchSpec::default() };
    flags.shared.apply(session, &source, &mut spec).await?;
    let object = json!({"apiVersion": API_VERSION, "kind": "Branch",
        "metadata": {"name": target, "namespace": source}, "spec": spec});
    match session.find(&path_of(&object)?).await? {
        // An interrupted command has left it.
        Some(earlier) if earlier["spec"]["dryRun"] == true => session.delete(&earlier).await?,
        Some(_) => {
            let program = session.flags.program();
            bail!("branch {target} exists: run `{program} branch refresh {target}`, or choose another name");
        }
        None => {}
    }
    let created = session.create(object).await?;
    let planned = follow(session, &created, |_| true).await?;
    let confirmed = confirm(session, &planned, Consent::from_yes(flags.shared.yes || flags.dry_run));
    if confirmed.is_err() || flags.dry_run {
        session.delete(&created).await.ok();
        return confirmed;
    }
    patch(session, &created, &json!({"spec": {"dryRun": null}})).await?;
    let branch = follow(session, &created, |branch| branch.status.phase != BranchPhase::Planned).await?;
    if branch.status.phase == BranchPhase::Failed && branch.status.namespace_uid.is_none() {
        session.delete(&created).await.ok();
        bail!("nothing was changed: {}", branch.status.message);
    }
    print_result(session, &branch, &planned.status.warnings)?;
    let program = session.flags.program();
    writeln!(session.out, "to give it to a developer: {program} user add NAME --role edit -n {target}");
    Ok(())
}

pub(super) async fn refresh(flags: &Refresh, session: &Session) -> Result<()> {
    crate::time::echo(&session.err, "--at", flags.shared.at);
    let object = super::find(session, &flags.name).await?;
    let branch: Branch = serde_json::from_value(object.clone())?;
    let mut spec = branch.spec.clone();
    flags.shared.apply(session, object.namespace(), &mut spec).await?;
    if let Some(added) = spec.scrub.keys().find(|database| !branch.spec.scrub.contains_key(*database)) {
        bail!(
            "--scrub: the users of this branch have had the data of {added} without it: create a new branch"
        );
    }
    let mut plan = ChangePlan::default();
    plan.add_effect(
        format!("namespace/{}", object.name()),
        "each PVC that the source also has loses its data without an undo, and its pods are restarted",
    );
    gate(&session.out, &plan, Consent::from_yes(flags.shared.yes))?;
    spec.refresh = Some(spec.refresh.unwrap_or(0).wrapping_add(1));
    let wanted = spec.refresh;
    let change = merge::diff(&to_value(&branch), &to_value(&Branch { spec, ..branch.clone() }));
    patch(session, &object, &change).await?;
    let refreshed = follow(session, &object, |latest| latest.status.observed_refresh >= wanted).await?;
    gate(
        &session.out,
        &ChangePlan { hazards: refreshed.status.hazards.clone(), ..ChangePlan::default() },
        Consent::Given,
    )?;
    print_result(session, &refreshed, &[])
}

/// Returns the namespace of the source, and its workloads.
fn parse_source(text: &str, current: &str) -> Result<(String, Vec<String>)> {
    match (text.to_lowercase().split_once('/'), parse_selection(text)) {
        (Some(("ns" | "namespace" | "namespaces", ns)), _) if dns1123_label(ns).is_ok() => {
            Ok((ns.to_owned(), Vec::new()))
        }
        (_, Some(("StatefulSet" | "Deployment", _))) => Ok((current.to_owned(), vec![text.to_owned()])),
        _ => bail!("invalid --from {text:?}: write ns/NAME, sts/NAME or deploy/NAME"),
    }
}

async fn patch(session: &Session, branch: &Value, change: &Value) -> Result<()> {
    session.api.patch(&Url::new(path_of(branch)?), PatchType::Merge, change).await.map(drop).map_err(describe)
}

/// Returns the Branch once it has no work left, and `is_current` accepts it.
async fn follow(session: &Session, object: &Value, is_current: impl Fn(&Branch) -> bool) -> Result<Branch> {
    let progress = |object: &Value| match serde_json::from_value::<Branch>(object.clone()) {
        Ok(branch) if branch.has_work() || !is_current(&branch) => {
            let status = &branch.status;
            let details = [&status.progress, &status.message].into_iter().filter(|text| !text.is_empty());
            let details =
                String::from_iter(details.filter(|_| branch.is_running()).map(|text| format!(": {text}")));
            let activity =
                if branch.has_work() { status.phase.activity() } else { BranchPhase::Pending.activity() };
            ControlFlow::Continue(format!("branch/{} is {activity}{details}", object.name()))
        }
        finished => ControlFlow::Break(finished),
    };
    Ok(session.follow(object, progress).await??)
}

/// Prints the plan of a new branch, and returns once it may be created.
fn confirm(session: &Session, planned: &Branch, consent: Consent) -> Result<()> {
    let status = &planned.status;
    if status.phase == BranchPhase::Failed && status.hazards.is_empty() {
        bail!("nothing was changed: {}", status.message);
    }
    let mut plan = ChangePlan { hazards: status.hazards.clone(), ..ChangePlan::default() };
    status.warnings.iter().for_each(|warning| writeln!(session.err, "warning: {warning}"));
    writeln!(
        session.out,
        "this copies {} into the new namespace {}:",
        planned.source(),
        name(&planned.metadata)
    );
    for (claim, origin) in &status.volumes {
        plan.add_effect(format!("pvc/{claim}"), origin);
    }
    for (database, _) in planned.spec.scrub.iter().filter(|_| status.hazards.is_empty()) {
        plan.add_effect(
            format!("statefulset/{database}"),
            "scrubbed first; only the databases that the SQL runs in are copied",
        );
    }
    for secret in &planned.spec.copy_secrets {
        plan.add_effect(format!("secret/{secret}"), "copied, so the branch's users can read it");
    }
    for (secret, keys) in &status.missing_secrets {
        let change = format!(
            "missing, so its pods wait: create it with the keys {keys}, or add --copy-secret {secret}"
        );
        plan.add_effect(format!("secret/{secret}"), change);
    }
    plan.add_effect(
        "passwords",
        "new for the databases; other credentials in files, rows and ConfigMaps are copied",
    );
    gate(&session.out, &plan, consent)
}

fn print_result(session: &Session, branch: &Branch, known: &[String]) -> Result<()> {
    let (status, target) = (&branch.status, name(&branch.metadata));
    let program = session.flags.program();
    if status.phase != BranchPhase::Ready {
        bail!("branch {target} failed: {}; to try again: {program} branch refresh {target}", status.message);
    }
    for warning in status.warnings.iter().filter(|warning| !known.contains(warning)) {
        writeln!(session.err, "warning: {warning}");
    }
    writeln!(session.out, "branch {target} has the data of {}", branch.source());
    if let Some(end) = &branch.spec.expires_at {
        writeln!(session.out, "it is removed with its data at {}", end.0.strftime("%Y-%m-%d %H:%M:%S UTC"));
    }
    for (secret, keys) in &status.missing_secrets {
        writeln!(
            session.out,
            "its pods wait for secret/{secret} with the keys {keys}: create it in namespace {target}, or run `{program} \
             branch refresh {target} --copy-secret {secret}`"
        );
    }
    Ok(())
}
