//! Prints the plan of `stead protect`, and the copies that each workload gets.

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt;
use apimachinery::size::format_bytes;
use explain::status::{self, Finding};
use http::Method;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::identity::display_name;
use plan_core::nodes::workload_nodes;
use plan_core::objects::namespace;
use plan_core::storage::matching::requested_storage;
use plan_core::workload::Workload;
use plan_core::{Key, World, inventory};
use restic_location::is_folder;
use serde_json::Value;
use storage_plan::backup::retention::Retention;
use storage_plan::backup::selection::skip_reason;
use storage_plan::backup::{API_VERSION, BackupSchedule, bandwidth_limit, pace};
use storage_plan::group::{self, SnapshotSchedule};
use storage_plan::protection::{
    OPERATOR_LIMIT, SNAPSHOT_MINUTES, SNAPSHOT_RETENTION, STANDBY_INTERVAL, has_own_replication, selects,
};
use storage_plan::restore::rehearsals::budget::Budget;

use crate::data::backup::schedule::format_retention;
use crate::output::table::align;
use crate::session::Session;

/// Returns the bytes in each PVC that the leader has measured.
async fn measured_sizes(scope: &Session) -> BTreeMap<Key, u64> {
    let namespace =
        if scope.namespace.is_empty() { String::new() } else { format!("/namespaces/{}", scope.namespace) };
    let path = format!("/apis/{API_VERSION}{namespace}/usagehistories?kind=PersistentVolumeClaim&limit=0");
    let list = scope.send(Method::GET, &path, &Value::Null).await.unwrap_or_default();
    let items = list["items"].as_array().into_iter().flatten();
    items
        .filter_map(|item| Some((Key::new(item.namespace(), item.name()), item["current"]["used"].as_u64()?)))
        .collect()
}

/// Formats the size of a workload's data. A volume that has not been measured may be as large as it requests.
fn format_size<'c>(
    claims: impl Iterator<Item = &'c PersistentVolumeClaim>,
    sizes: &BTreeMap<Key, u64>,
) -> String {
    let mut prefix = "";
    let mut total = 0_u64;
    for claim in claims {
        let measured = sizes.get(&Key::from_meta(&claim.metadata)).copied();
        prefix = if measured.is_some() { prefix } else { "up to " };
        total =
            total.saturating_add(measured.unwrap_or_else(|| requested_storage(claim).value().unsigned_abs()));
    }
    format!("{prefix}{}", format_bytes(total))
}

/// Describes the rehearsals with their monthly budget, unless there are none.
fn describe_rehearsals(
    schedule: &BackupSchedule,
    sizes: &BTreeMap<Key, u64>,
    is_remote: bool,
) -> Option<String> {
    let rate = bandwidth_limit(schedule).map(|limit| format!(" at up to {}/s", format_bytes(limit)));
    let rate = rate.unwrap_or_default();
    if let Some(named) = &schedule.spec.rehearsal {
        return Some(format!(
            "a rehearsal of {} after each backup, on a temporary copy{rate}",
            named.workload().argument()
        ));
    }
    let protection =
        schedule.spec.protection.as_ref().filter(|protection| protection.rehearse != Some(false))?;
    let data_size = sizes.values().copied().fold(0, u64::saturating_add);
    let budget = format_bytes(Budget::new(protection, data_size, is_remote).monthly);
    let growth = match (&protection.rehearsal_budget, is_remote) {
        (Some(_), _) => "",
        (None, false) => ", or all volumes once if they are larger",
        (None, true) => ", or all volumes once in two months if that is more",
    };
    Some(format!(
        "rehearsals after backups, on a temporary copy, downloading at most {budget} a month{rate}{growth}"
    ))
}

/// Returns the snapshot schedule of a workload's group, if the user has created or edited it.
fn custom_schedule<'w>(world: &'w World, workload: Workload<'w>) -> Option<&'w SnapshotSchedule> {
    let group = group::of_workload(world, workload.namespace(), workload.reference())?;
    let retention = Retention { keep_within: Some(SNAPSHOT_RETENTION.to_owned()), ..Retention::default() };
    let is_default = |SnapshotSchedule { spec, .. }: &SnapshotSchedule| {
        spec.schedule == format!("*/{SNAPSHOT_MINUTES} * * * *")
            && spec.retention == retention
            && !spec.suspend
    };
    let mut schedules = world.snapshot_schedules.in_namespace(workload.namespace()).map(|one| &**one);
    schedules.find(|schedule| group.contains(schedule.workload()) && !is_default(schedule))
}

/// Describes the snapshots, with one more line for each workload that does not get the default.
fn describe_snapshots(world: &World, workloads: &[Workload<'_>]) -> Vec<String> {
    let mut exceptions = Vec::new();
    for &workload in workloads {
        let Some(SnapshotSchedule { spec, .. }) = custom_schedule(world, workload) else { continue };
        let subject = format!("{} in namespace {}", workload.reference().argument(), workload.namespace());
        exceptions.push(if spec.suspend {
            format!("no periodic snapshots of {subject}: its schedule is suspended")
        } else {
            let zone = spec.time_zone.as_deref().unwrap_or("UTC");
            let kept = format_retention(&spec.retention);
            format!("snapshots of {subject} at '{}' in time zone {zone}, keeping {kept}", spec.schedule)
        });
    }
    let mut first = "snapshots before updates".to_owned();
    if workloads.is_empty() || exceptions.len() < workloads.len() {
        first += &format!(", and every {SNAPSHOT_MINUTES} minutes for {SNAPSHOT_RETENTION}");
    }
    [first].into_iter().chain(exceptions).collect()
}

pub(super) async fn print_plan(
    scope: &Session,
    world: &World,
    schedule: &BackupSchedule,
    workloads: &[Workload<'_>],
) {
    let out = &scope.out;
    let spec = &schedule.spec;
    let contents = if spec.all_namespaces {
        "the cluster".to_owned()
    } else {
        format!("namespace {}", namespace(&schedule.metadata))
    };
    let repository = if spec.repository.is_empty() { "the configured repository" } else { &spec.repository };
    let note = if pace::is_paced(schedule) { " (every hour, or less often if they are slow)" } else { "" };
    let second = spec.also_to.as_ref().map(|second| format!(" and to {second}")).unwrap_or_default();
    writeln!(out, "Plan:");
    writeln!(
        out,
        "  backups of {contents} to {repository}{second} at '{}' in time zone {}{note}, keeping {}",
        spec.schedule,
        spec.time_zone.as_deref().unwrap_or("UTC"),
        format_retention(&schedule.retention())
    );
    let sizes = measured_sizes(scope).await;
    let known = scope.repositories().await.ok().flatten().unwrap_or_default();
    let found = known.iter().find(|one| spec.repository.is_empty() || one.matches(&spec.repository));
    let is_remote =
        is_folder(found.map_or(&spec.repository, |found| &found.spec.url)).is_ok_and(|is_folder| !is_folder);
    if let Some(rehearsals) = describe_rehearsals(schedule, &sizes, is_remote) {
        writeln!(out, "  {rehearsals}");
    }
    for line in describe_snapshots(world, workloads) {
        writeln!(out, "  {line}");
    }
    let condition = if workload_nodes(world).nth(1).is_some() { "" } else { ", once there is a second node" };
    writeln!(out, "  standby copies every {} s{condition}", STANDBY_INTERVAL.as_secs());
    print_disk_needs(scope, world, schedule, workloads, &sizes);
    for (owner, paths) in inventory::survey(world) {
        let paths = inventory::list(&paths);
        writeln!(
            scope.err,
            "warning: {} in namespace {} has data outside PVCs, which stays unprotected: {paths}",
            display_name(&owner),
            owner.namespace
        );
    }
}

/// Prints the disk space that each workload needs, and the data that gets less than full protection.
fn print_disk_needs(
    scope: &Session,
    world: &World,
    schedule: &BackupSchedule,
    workloads: &[Workload<'_>],
    sizes: &BTreeMap<Key, u64>,
) {
    let out = &scope.out;
    let mut rows = vec![
        ["NAMESPACE", "WORKLOAD", "DISK FOR SNAPSHOTS", "DISK ON ANOTHER NODE"].map(str::to_owned).to_vec(),
    ];
    for &workload in workloads {
        let size = format_size(workload.claims(world), sizes);
        let standby = if has_own_replication(workload) {
            "none: it replicates itself".to_owned()
        } else {
            size.clone()
        };
        rows.push(vec![
            workload.namespace().to_owned(),
            workload.reference().argument(),
            format!("{size} plus changes"),
            standby,
        ]);
    }
    let mut notes = Vec::new();
    for data in super::other_data(world, schedule) {
        let subject = data.subject();
        let ns = data.namespace();
        match data.workload() {
            Some(resource) if selects(schedule, ns, resource) => {
                let size = format!("{} plus changes", format_size(data.claims(), sizes));
                notes.push(format!("{subject} in namespace {ns} gets {OPERATOR_LIMIT}"));
                rows.push(vec![ns.to_owned(), subject, size, "none".to_owned()]);
            }
            Some(_) => {}
            None => notes.push(match data.claims().find_map(|claim| skip_reason(world, claim)) {
                Some(reason) => format!("{subject} in namespace {ns} gets no backups: {reason}"),
                None => format!("{subject} in namespace {ns} gets only backups, because no workload has it"),
            }),
        }
    }
    if rows.len() > 1 {
        write!(out, "{}", align(&rows));
    }
    notes.iter().for_each(|note| writeln!(out, "{note}"));
}

/// Prints the advice of `stead status` about the applications of these workloads.
pub(super) fn print_advice(session: &Session, world: &World, workloads: &[Workload<'_>]) {
    for Finding { namespace, object, message, command, .. } in
        status::applications::findings(world, workloads)
    {
        let command = session.flags.add_to(&command);
        writeln!(session.out, "advice: {object} in namespace {namespace} {message}:\n  {command}");
    }
}

pub(super) fn print_copies(session: &Session, schedule: &BackupSchedule) {
    let out = &session.out;
    for entry in &schedule.status.protected {
        let parts = [
            (!entry.lacks_backups, "backups"),
            (entry.rehearsal, "rehearsals"),
            (entry.snapshots, "snapshots"),
            (entry.standby, "standby copies"),
        ];
        let parts = Vec::from_iter(parts.into_iter().filter(|(is_on, _)| *is_on).map(|(_, part)| part));
        let copies = if parts.is_empty() { "no copies".to_owned() } else { parts.join(", ") };
        writeln!(out, "{} in namespace {} gets {copies}", entry.workload, entry.namespace);
        entry.skipped.iter().for_each(|reason| writeln!(out, "  skipped, {reason}"));
        entry.limits.iter().for_each(|limit| writeln!(out, "  {limit}"));
    }
    if !schedule.status.protection_error.is_empty() {
        writeln!(session.err, "warning: some copies are not set up: {}", schedule.status.protection_error);
    }
}
