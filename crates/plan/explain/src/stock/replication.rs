//! Finds the workloads whose stock servers look like the replicas of one database, but share no data.

use std::collections::BTreeSet;

use apimachinery::annotations::REPLICATION;
use plan_core::World;
use plan_core::configuration::{SECRET, all_references, entries};
use plan_core::objects::{annotation, is_terminating};
use plan_core::workload::Workload;

use super::Server;
use crate::{Cause, Fix, Remedy, namespace_flag};

/// Several stock servers for which nothing in the manifest sets up replication.
pub struct Unreplicated<'w> {
    world: &'w World,
    server: Server<'w>,
}

impl<'w> Unreplicated<'w> {
    /// Examines a workload. Returns `None` also if the world lacks a file of its pods, which may set up replication.
    pub fn find(world: &'w World, workload: Workload<'w>) -> Option<Self> {
        let server = undeclared_server(workload)?;
        let text = manifest_text(world, workload)?;
        let replicates = server.image.replication_words.iter().any(|word| text.contains(word));
        (!replicates).then_some(Self { world, server })
    }

    /// Returns the resource and the name of each ConfigMap and Secret that [`Self::find`] reads.
    pub fn inputs(workload: Workload<'w>) -> BTreeSet<(&'static str, &'w str)> {
        let spec = undeclared_server(workload).and(workload.pod_spec());
        spec.into_iter().flat_map(all_references).map(|(object, _)| object).collect()
    }

    /// Describes the problem, without naming the workload.
    pub fn message(&self) -> String {
        format!(
            "its {} {} servers are separate databases, because nothing in the manifest sets up replication",
            self.server.workload.replicas(),
            self.server.image.product
        )
    }

    /// Advises the replacement by a replicated database.
    pub fn replacement(&self) -> Fix {
        let text = match self.server.image.can_import {
            true => "copy the server that has your data into a replicated database",
            false => "create a replicated database, and copy your data into it",
        };
        self.server.replacement(self.world, text)
    }

    /// Returns the problem with its fixes. It raises no alert, because every server works.
    pub fn cause(&self) -> Cause {
        let workload = self.server.workload;
        let (reference, flag) = (workload.reference(), namespace_flag(workload.namespace()));
        let declare = Fix::run(
            Remedy::DeclareSeparate,
            "or, if they are separate on purpose, declare that",
            format!("stead annotate {} {REPLICATION}=none{flag}", reference.argument()),
        );
        Cause::expected(format!("{reference}: {}", self.message())).fix(self.replacement().then(declare))
    }
}

/// Returns the server of a workload that has several, unless it declares how they replicate.
fn undeclared_server(workload: Workload<'_>) -> Option<Server<'_>> {
    let meta = workload.metadata();
    if workload.replicas() < 2 || annotation(meta, REPLICATION).is_some() || is_terminating(meta) {
        return None;
    }
    // Servers on one PVC are not separate, and a server beside another container may be its private cache.
    let has_volume_for_each = match workload {
        Workload::StatefulSet(set) => {
            set.spec.iter().flat_map(|spec| &spec.volume_claim_templates).flatten().next().is_some()
        }
        Workload::Deployment(_) => false,
    };
    let is_alone = workload.pod_spec()?.containers.len() == 1 && workload.shared_claims().next().is_none();
    Server::all(workload).find(|_| has_volume_for_each || is_alone)
}

/// Returns the containers and their configuration without comment lines, in the form of `replication_words`.
fn manifest_text(world: &World, workload: Workload<'_>) -> Option<String> {
    let spec = workload.pod_spec()?;
    let mut text = serde_json::to_string(&(&spec.init_containers, &spec.containers)).ok()?;
    let mounts_secrets =
        spec.volumes.iter().flatten().any(|volume| volume.secret.is_some() || volume.projected.is_some());
    for object in Unreplicated::inputs(workload) {
        let entries = match entries(world, workload.namespace(), object) {
            Some(entries) => entries,
            // Viewers cannot read the Secret with the password.
            None if object.0 == SECRET && !mounts_secrets => continue,
            None => return None,
        };
        for (key, value) in entries {
            let value = String::from_utf8_lossy(value);
            let lines = value.lines().filter(|line| !line.trim_start().starts_with('#'));
            text.extend([key].into_iter().chain(lines).flat_map(|line| ["\n", line]));
        }
    }
    Some(text.to_lowercase().replace('-', "_"))
}
