//! Prints the result of a disaster recovery and the remaining steps.

use std::collections::BTreeMap;

use apimachinery::time::format_seconds;
use cli::data::backup::{describe_purpose, format_volume_count};
use datadir::Instance;
use plan_core::recovery::Purpose;
use stead_console::outln;
use storage_plan::backup::gaps::{self, Gap};
use storage_plan::backup::recovery::Recovered;
use volumes::VolumeSpec;

use super::select::Selected;

/// The volumes that could not be restored, with the reasons.
pub(super) type Failed = BTreeMap<String, anyhow::Error>;

pub(super) struct Report {
    pub(super) failed: Failed,
    pub(super) recovered: Recovered,
    pub(super) gaps: Vec<Gap>,
    /// A line for each volume that comes from another backup.
    pub(super) sources: Vec<String>,
    /// The old flags that were applied, and those that were not.
    pub(super) flags: [Vec<String>; 2],
}

/// Names the volumes that do not come from the last backup of the whole cluster.
pub(super) fn describe_sources(selected: &Selected, specs: &[VolumeSpec]) -> Vec<String> {
    let others = specs.iter().filter(|spec| selected.assembly.sources.contains_key(&spec.name));
    let describe = |spec: &VolumeSpec| {
        let backup = &selected.volumes[&spec.name].backup;
        let kind = if spec.snapshot.is_some() { "a snapshot of PVC" } else { "PVC" };
        let time = format_seconds(backup.started_at);
        format!("{kind} {}/{} comes from backup {} of {time}", spec.namespace, spec.claim, backup.id)
    };
    others.map(describe).collect()
}

impl Report {
    pub(super) fn print(&self, backup: &str, instance: &Instance, purpose: Purpose) {
        let Self { recovered, gaps, flags: [applied, omitted], .. } = self;
        outln!(
            "{}backup {backup} is restored to {}, with {} and {} objects: start it with `{}`",
            if gaps::is_partial(gaps) { "partial " } else { "" },
            instance.dir.display(),
            format_volume_count(recovered.local_volumes.len()),
            recovered.objects.len(),
            instance.command("up --detach")
        );
        self.sources.iter().for_each(|line| outln!("{line}"));
        for (label, items, separator) in [
            ("saved flags", applied, " "),
            ("old flags to add if they fit this machine and the original is gone", omitted, " "),
            ("merged nodes (--keep-nodes restores onto several machines)", &recovered.merged_nodes, ", "),
            (
                "workloads whose node selection or anti-affinity was adapted",
                &recovered.adapted_workloads,
                ", ",
            ),
            (
                "CSI, local and hostPath PVs whose data is now in the data directory",
                &recovered.adopted_volumes,
                ", ",
            ),
        ] {
            if !items.is_empty() {
                outln!("{label}: {}", items.join(separator));
            }
        }
        self.print_joins(instance);
        if !gaps.is_empty() {
            outln!(
                "this data is not restored; pods wait for a missing volume or hostPath, and excluded PVCs start empty:{}",
                gaps::lines(gaps)
            );
        }
        outln!("{}", describe_purpose(purpose));
        if purpose == Purpose::Unconfirmed {
            outln!("  {}  # the original is gone for good", instance.command("backup confirm --replacement"));
            outln!("  {}  # this is a test", instance.command("backup confirm --rehearsal"));
        }
    }

    /// Fails with the names of the volumes that could not be restored.
    pub(super) fn check_complete(&self) -> anyhow::Result<()> {
        let lines: Vec<String> =
            self.failed.iter().map(|(volume, error)| format!("{volume}: {error:#}")).collect();
        anyhow::ensure!(
            lines.is_empty(),
            "{} could not be restored, and no pod starts without its data: start the cluster, then restore each PVC \
             with --only pvc/NAME, from another backup if this one is damaged\n  {}",
            format_volume_count(lines.len()),
            lines.join("\n  ")
        );
        Ok(())
    }

    fn print_joins(&self, instance: &Instance) {
        let Recovered { awaited_nodes, servers, .. } = &self.recovered;
        if awaited_nodes.keys().any(|node| servers.contains(node)) {
            outln!("before other servers join, run `{} etcd`", instance.command("store move"));
        }
        if !awaited_nodes.is_empty() {
            outln!(
                "pods with volumes wait for the other nodes, which may have newer data; if one will not return, run `{} NAME`",
                instance.command("node off")
            );
        }
        for (node, volumes) in awaited_nodes {
            outln!(
                "node {node} ({}) is restored when it joins: run the command from `{}` there, with --node-name {node}{}",
                format_volume_count(volumes.len()),
                instance.command(if servers.contains(node) { "node token" } else { "node token --worker" }),
                if servers.contains(node) { " --control-plane" } else { "" },
            );
        }
    }
}
