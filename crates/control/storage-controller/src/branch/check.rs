//! Checks that a refresh can succeed before it copies anything, and records its plan in the status.

use std::collections::{BTreeMap, BTreeSet};

use copy_plan::{Contents, Origin, Request};
use http::Method;
use plan_core::namespaces::is_disposable;
use plan_core::objects::{name, namespace};
use plan_core::storage::matching::volume_of;
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{Plan, World, related};
use serde_json::Value;
use storage_plan::backup::SYSTEM_NAMESPACE;
use storage_plan::branch::{self, Branch, BranchPhase, BranchStatus, Part};
use storage_plan::group::{self, Group};
use storage_plan::manifests::id;
use storage_plan::operation::HasStatus;
use storage_plan::operation::branch::set_phase;
use storage_plan::protection::branches::check_room;
use tokio_util::sync::CancellationToken;

use super::Job;
use crate::restore::{current_objects, plan_branch};
use crate::{Error, Result};

impl Job<'_> {
    pub(super) async fn check(&self, cancel: &CancellationToken) -> Result<Plan> {
        let (cx, branch) = (self.cx, &**self.branch);
        if branch.status.needs_cleanup {
            self.clean_up().await?;
        }
        let is_admin = self.check_namespace().await?;
        let (objects, mut warnings) = current_objects(cx, branch, cancel).await?;
        let world = cx.informers.snapshot();
        let groups = capturable(&world, namespace(&branch.metadata));
        warnings.extend(unselected_databases(&world, branch, &objects));
        let mut contents = plan_branch(&world, &request(&world, branch, &groups), objects)?;
        warnings.append(&mut contents.warnings);
        let needed =
            Vec::from_iter(groups.iter().filter(|group| !group.claims.is_disjoint(&contents.needed)));
        let copies = self.find_copies(&world, &needed, is_admin).await?;
        let captured = Vec::from_iter(
            needed.iter().filter_map(|group| group.workloads().next()).filter(|_| branch.at().is_none()),
        );
        cx.update_status(branch, |status| {
            record(status, &contents, &copies);
            status.warnings = warnings;
            status.captured = captured.iter().map(|workload| workload.argument()).collect();
            // Later refreshes record the request that they serve when they begin.
            if status.run == 0 {
                status.observed_refresh = branch.spec.refresh;
            }
        })
        .await?;
        if !contents.hazards.is_empty() {
            let messages = Vec::from_iter(contents.hazards.iter().map(|hazard| hazard.message.as_str()));
            return Err(Error::Rejected(format!(
                "{}: add it to spec.empty or spec.copyVolumes",
                messages.join("; ")
            )));
        }
        let new_volumes = new_volumes(&world, branch, &contents, &captured);
        check_room(&world, &cx.usage.lock(), &new_volumes).map_err(Error::Rejected)?;
        if !branch.spec.dry_run {
            self.create_namespaces(&contents.databases, is_admin).await?;
        }
        let phase = if branch.spec.dry_run { BranchPhase::Planned } else { BranchPhase::Snapshotting };
        Ok(cx.latest(self.branch).update(|status| set_phase(status, phase, cx.now())))
    }

    /// Checks that the branch may have its namespace. Returns whether the requester could create any namespace.
    async fn check_namespace(&self) -> Result<bool> {
        let (source, target) = (namespace(&self.branch.metadata), name(&self.branch.metadata));
        let is_admin = self.requester.may("create", "namespaces", "").await?;
        let world = self.cx.informers.snapshot();
        let refusal = match world.namespaces.get("", target) {
            Some(found) if branch::owns(self.branch, found) => return Ok(is_admin),
            Some(_) => format!("namespace {target} exists: choose another name for the branch"),
            None if is_disposable(&world, source) || source == SYSTEM_NAMESPACE => {
                format!("namespace {source} cannot have branches: choose the namespace of an application")
            }
            None if is_admin => return Ok(true),
            None if !target.starts_with(&format!("{source}-")) => {
                format!("you may not create namespaces, so the branch's name must begin with \"{source}-\"")
            }
            None if world.resource_quotas.in_namespace(source).next().is_some() => {
                format!(
                    "a branch would escape the ResourceQuota of namespace {source}: have an administrator create it"
                )
            }
            None if self.has_bindings(target).await? => {
                format!(
                    "the name {target} has permissions in other namespaces: choose another name for the branch"
                )
            }
            None => return Ok(false),
        };
        Err(Error::Rejected(refusal))
    }

    /// Returns whether a role is bound to the ServiceAccounts of a namespace, as after its deletion.
    async fn has_bindings(&self, ns: &str) -> Result<bool> {
        let is_own = |subject: &Value| {
            let mut parts = subject["name"].as_str().unwrap_or_default().split(':');
            subject["namespace"] == ns || (parts.next() == Some("system") && parts.nth(1) == Some(ns))
        };
        for resource in ["clusterrolebindings", "rolebindings"] {
            let path = format!("/apis/rbac.authorization.k8s.io/v1/{resource}");
            let list = informers::send_json(&self.cx.client, Method::GET, &path, &Value::Null).await?;
            let bindings = apimachinery::value::items(&list["items"]);
            if bindings
                .iter()
                .flat_map(|binding| apimachinery::value::items(&binding["subjects"]))
                .any(is_own)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the groups of which a GroupSnapshot can be taken.
fn capturable(world: &World, source: &str) -> Vec<Group> {
    let mut groups = group::groups(world, source);
    groups.retain(|group| group.workloads().next().is_some());
    groups
}

fn request<'a>(world: &World, branch: &'a Branch, groups: &[Group]) -> Request<'a> {
    let source = namespace(&branch.metadata);
    let bound = world.claims.in_namespace(source).filter(|claim| volume_of(world, claim).is_some());
    let is_available =
        |claim: &String| branch.at().is_some() || groups.iter().any(|group| group.claims.contains(claim));
    let (available, uncaptured) = bound.map(|claim| name(&claim.metadata).to_owned()).partition(is_available);
    Request { branch, part: Part::Main, available, uncaptured, primaries: branch::primaries(world, source) }
}

fn record(status: &mut BranchStatus, contents: &Contents, copies: &BTreeMap<String, String>) {
    let describe = |origin: &Origin| match origin {
        Origin::Source(claim) => format!("a copy of pvc/{claim}"),
        Origin::Hidden(Part::Load) => "loaded from the dump of a hidden copy".to_owned(),
        Origin::Hidden(_) => "a copy without the source's passwords".to_owned(),
        Origin::Empty => "empty".to_owned(),
    };
    let describe_with_copy = |(claim, origin): (&String, &Origin)| {
        let copy = copies.get(claim).filter(|_| !matches!(origin, Origin::Empty));
        (claim.clone(), describe(origin) + &copy.map(|copy| format!(", from {copy}")).unwrap_or_default())
    };
    status.volumes = contents.volumes.iter().map(describe_with_copy).collect();
    status.databases.clone_from(&contents.databases);
    status.missing_secrets.clone_from(&contents.missing_secrets);
    status.hazards.clone_from(&contents.hazards);
}

/// Returns a warning for each workload with data that a selected one uses, and that the branch lacks.
fn unselected_databases(world: &World, branch: &Branch, objects: &[Value]) -> BTreeSet<String> {
    let source = namespace(&branch.metadata);
    let selected =
        branch.spec.only.iter().filter_map(|entry| Workload::find(world, source, WorkloadRef::parse(entry)?));
    let used = selected.flat_map(|workload| related::databases(world, workload));
    let used = used
        .filter(|other| !related::is_archive(world, other.workload))
        .map(|other| other.workload.reference());
    used.filter(|other| objects.iter().all(|object| id(object) != other.to_string()))
        .map(|other| {
            format!("{other} is not copied, although the branch may need it: use --from ns/{source}")
        })
        .collect()
}

/// Returns the source's volumes, once for each copy of them that the refresh adds to their disk.
fn new_volumes<'w>(
    world: &'w World,
    branch: &Branch,
    contents: &Contents,
    captured: &[WorkloadRef<'_>],
) -> Vec<&'w k8s_openapi::api::core::v1::PersistentVolume> {
    let source = namespace(&branch.metadata);
    let is_empty = !branch.status.populated || branch.status.last_refresh_time.is_none();
    let mut claims = Vec::from_iter(contents.needed.iter().filter(|_| is_empty).cloned());
    for database in contents.databases.iter().filter(|database| database.prepared) {
        let found = Workload::find(world, source, WorkloadRef::StatefulSet(&database.name));
        let own = contents.needed.iter().filter(|claim| found.is_some_and(|found| found.has_claim(claim)));
        // The hidden copy, the loaded dump, and the data that is staged beside the branch's.
        claims.extend(own.flat_map(|claim| {
            std::iter::repeat_n(claim.clone(), 2 + usize::from(database.dumped && !is_empty))
        }));
    }
    // Later snapshots store only the changes.
    for workload in
        captured.iter().filter(|one| world.group_snapshots.of_workload(source, **one).next().is_none())
    {
        claims.extend(group::of_workload(world, source, *workload).unwrap_or_default().claims);
    }
    claims.iter().filter_map(|claim| volume_of(world, world.claims.get(source, claim)?)).collect()
}
