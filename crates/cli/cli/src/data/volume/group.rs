//! `stead volume snapshot sts/NAME` and `schedule`.

use std::fmt;
use std::ops::ControlFlow;

use anyhow::{Context, Result, bail};
use apimachinery::meta::ObjectExt;
use http::Method;
use plan_core::workload::{Workload, WorkloadRef};
use serde_json::{Value, json};
use storage_plan::backup::API_VERSION;
use storage_plan::backup::retention::Retention;
use storage_plan::group::AWAITS_RELATED;

use crate::data::backup::{RetentionArgs, parse_cron, parse_time_zone};
use crate::data::restore::{TARGET_KINDS, find_any};
use crate::session::Session;

/// The part of a set's name that fits into a snapshot's name, besides the time and a random suffix.
const MAX_PREFIX_LEN: usize = 41;

/// The volumes that a command acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// The argument of a workload, such as `sts/db`. That of a custom resource lacks its group until it is resolved.
    workload: Option<String>,
    pub(crate) name: String,
    /// Whether the argument had no kind.
    is_bare: bool,
}

impl Target {
    /// Parses `KIND/NAME`. A name alone is that of a PVC, until it is [resolved](Self::resolve).
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (kind, name) = text.split_once('/').unwrap_or(("pvc", text));
        apimachinery::names::dns1123_subdomain(name)?;
        let kind = registry::by_name(kind).map(|kind| kind.kind);
        let workload = match kind.and_then(|kind| WorkloadRef::new(kind, name)) {
            Some(workload) => Some(workload.argument()),
            None if kind == Some("PersistentVolumeClaim") => None,
            None if registry::names_custom_resource(text) => Some(text.to_owned()),
            None => return Err("write sts/NAME, deploy/NAME or pvc/NAME".to_owned()),
        };
        Ok(Self { workload, name: name.to_owned(), is_bare: name == text })
    }

    /// Finds a custom resource. Takes a name alone for that of a workload, if the command needs one, or no PVC has or
    /// should have that name.
    pub(crate) async fn resolve(&self, session: &Session, needs_workload: bool) -> Result<Self> {
        let custom = self.workload.as_deref().filter(|text| registry::names_custom_resource(text));
        if !self.is_bare && custom.is_none() {
            return Ok(self.clone());
        }
        let world = session.world(&TARGET_KINDS).await?;
        let ns = &session.namespace;
        let is_claim = world.is_hidden("PersistentVolumeClaim")
            || world.claims.get(ns, &self.name).is_some()
            || Workload::of_claim(&world, ns, &self.name).next().is_some();
        let workload = match custom {
            Some(text) => Some(find_any(&world, ns, text)?.with_context(|| {
                format!("no PVC in namespace {ns} belongs to {text}: write sts/NAME, deploy/NAME or pvc/NAME")
            })?),
            None if needs_workload || !is_claim => find_any(&world, ns, &self.name)?,
            None => None,
        };
        Ok(Self { workload, ..self.clone() })
    }

    /// Returns whether this is a PVC.
    pub(crate) fn is_claim(&self) -> bool {
        self.workload.is_none()
    }

    /// Returns the workload of a resolved target, unless that is a PVC.
    pub(crate) fn workload(&self) -> Option<WorkloadRef<'_>> {
        WorkloadRef::parse(self.workload.as_deref()?)
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.workload {
            Some(workload) => f.write_str(workload),
            None => write!(f, "pvc/{}", self.name),
        }
    }
}

/// Takes a snapshot of a workload's group, and returns it once it is complete.
pub(crate) async fn snapshot(
    session: &Session,
    workload: WorkloadRef<'_>,
    name: Option<&str>,
    before_update: bool,
) -> Result<Value> {
    let time = jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S");
    let mut metadata = match name {
        Some(name) => json!({"name": name}),
        None => json!({"generateName": format!("{:.MAX_PREFIX_LEN$}-{time}-", workload.name())}),
    };
    metadata["namespace"] = session.namespace.as_str().into();
    let mut spec = workload.to_spec();
    if before_update {
        spec["beforeUpdate"] = true.into();
        metadata["annotations"][AWAITS_RELATED] = "true".into();
    }
    let object =
        json!({"apiVersion": API_VERSION, "kind": "GroupSnapshot", "metadata": metadata, "spec": spec});
    let created = session.create(object).await?;
    let name = created.name();
    let status = session.follow(&created, progress).await?;
    if status["phase"] != "Completed" {
        // A failed snapshot has no data, and would block its name.
        session.delete(&created).await.ok();
        bail!("no snapshot was taken: {}", status["message"].as_str().unwrap_or_default());
    }
    let volumes =
        crate::data::backup::format_volume_count(status["snapshots"].as_array().map_or(0, Vec::len));
    let frozen = status["frozenMilliseconds"].as_u64().unwrap_or(0);
    writeln!(session.out, "groupsnapshot/{name} is ready to use: {volumes}, pods frozen for {frozen} ms");
    Ok(created)
}

fn progress(snapshot: &Value) -> ControlFlow<Value, String> {
    let status = &snapshot["status"];
    let activity = match (status["phase"].as_str(), status["message"].as_str()) {
        // Release 0.4 records no hash, and takes no other snapshots.
        (Some("Completed"), _)
            if snapshot.annotation(AWAITS_RELATED).is_some()
                && status["revision"]["templateHash"].is_string() =>
        {
            "waiting for the snapshots of related databases".to_owned()
        }
        (Some("Completed" | "Failed"), _) => return ControlFlow::Break(status.clone()),
        (_, Some(error)) => format!("retrying: {error}"),
        (Some("Running"), None) => "copying its volumes".to_owned(),
        _ => "starting".to_owned(),
    };
    ControlFlow::Continue(format!("groupsnapshot/{} is {activity}", snapshot.name()))
}

/// Flags of `stead volume schedule`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct ScheduleArgs {
    /// The workload, as NAME, sts/NAME or deploy/NAME
    #[arg(value_parser = Target::parse)]
    target: Target,
    /// Times in cron format
    #[arg(long, value_name = "SCHEDULE", default_value = "*/15 * * * *", value_parser = parse_cron)]
    cron: String,
    /// Time zone of the schedule, like Europe/Berlin (default: UTC)
    #[arg(long, value_name = "ZONE", value_parser = parse_time_zone)]
    time_zone: Option<String>,
    /// Name of the SnapshotSchedule (default: the workload's name)
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    retention: RetentionArgs,
}

/// Creates a SnapshotSchedule or updates it. An update keeps the retention rules that it does not name.
pub(super) async fn schedule(session: &Session, args: &ScheduleArgs) -> Result<()> {
    let target = args.target.resolve(session, true).await?;
    let Some(workload) = target.workload() else {
        bail!("a schedule needs a workload: write sts/NAME or deploy/NAME")
    };
    let namespace = &session.namespace;
    let plural = format!("{}s", workload.kind().to_lowercase());
    if !matches!(workload, WorkloadRef::Custom(_))
        && get(session, "apis/apps/v1", &format!("{plural}/{}", workload.name())).await?.is_none()
    {
        bail!(
            "{workload} not found in namespace {namespace}: `stead get {plural} -n {namespace}` lists them"
        );
    }
    let name = args.name.as_deref().unwrap_or(workload.name());
    let resource = format!("snapshotschedules/{name}");
    let existing = get(session, &format!("apis/{API_VERSION}"), &resource).await?;
    let mut spec = json!({"schedule": args.cron, "timeZone": args.time_zone, "suspend": false});
    apimachinery::patch::merge::apply(&mut spec, &workload.to_spec());
    spec["retention"] = match (args.retention.retention(), &existing) {
        (_, Some(existing)) => {
            let current: Option<Retention> = serde_json::from_value(existing["spec"]["retention"].clone())?;
            json!(args.retention.update(&current.unwrap_or_default()))
        }
        (retention, None) if !retention.is_empty() => json!(retention),
        (_, None) => json!({"keepWithin": "24h"}),
    };
    let verb = if let Some(existing) = existing {
        // A merge patch removes only the rules that it sets to null. A replacement would race with status updates.
        for rule in existing["spec"]["retention"].as_object().into_iter().flat_map(|rules| rules.keys()) {
            if spec["retention"].get(rule).is_none() {
                spec["retention"][rule] = Value::Null;
            }
        }
        let path = format!("/apis/{API_VERSION}/namespaces/{namespace}/{resource}");
        session.send(Method::PATCH, &path, &json!({"spec": spec})).await?;
        "configured"
    } else {
        let metadata = json!({"name": name, "namespace": namespace});
        session
            .create(json!({"apiVersion": API_VERSION, "kind": "SnapshotSchedule", "metadata": metadata, "spec": spec}))
            .await?;
        "created"
    };
    writeln!(
        session.out,
        "snapshotschedule/{name} {verb}; `stead get groupsnapshots -n {namespace}` lists its snapshots"
    );
    Ok(())
}

/// Reads an object or a collection in the command's namespace. Returns `None` if it does not exist.
pub(super) async fn get(session: &Session, api: &str, resource: &str) -> Result<Option<Value>> {
    let path = format!("/{api}/namespaces/{}/{resource}", session.namespace);
    session.find(&path).await
}
