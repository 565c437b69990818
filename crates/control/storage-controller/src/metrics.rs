//! Metrics of backups. They are computed from the objects on request, so they survive restarts and leader changes.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use jiff::Timestamp;
use plan_core::World;
use plan_core::objects::{name, namespace};
use plan_core::workload::Workload;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use storage_plan::backup::coverage::Catalog;
use storage_plan::backup::{Backup, BackupExt, Phase};
use storage_plan::protection::is_candidate;

type Labels = Vec<(&'static str, String)>;

/// Gauges that are registered when they are first set.
#[derive(Default)]
struct Gauges {
    registry: Registry,
    families: BTreeMap<&'static str, Family<Labels, Gauge<f64, AtomicU64>>>,
}

impl Gauges {
    fn set(&mut self, name: &'static str, help: &str, labels: &Labels, value: f64) {
        let family = self.families.entry(name).or_insert_with(|| {
            let family = Family::default();
            self.registry.register(format!("stead_backup_{name}"), help, family.clone());
            family
        });
        family.get_or_create(labels).set(value);
    }

    /// A later backup with the same scope and repository replaces the values of an earlier one.
    fn add_backup(&mut self, backup: &Backup, catalog: &Catalog<'_>, now: Timestamp) {
        let status = &backup.status;
        let labels = vec![
            ("namespace", backup.scope().unwrap_or_default().to_owned()),
            ("repository", status.repository.clone()),
        ];
        let mut set = |name, help, value| self.set(name, help, &labels, value);
        let Some(end) = backup.finished_at() else {
            if let Some(progress) = status.progress {
                set(
                    "processed_bytes",
                    "Bytes that the running backup has processed",
                    progress.bytes_done as f64,
                );
                set(
                    "expected_bytes",
                    "Bytes that the running backup has to process",
                    progress.bytes_total as f64,
                );
            }
            return;
        };
        set(
            "failed",
            "Whether the latest backup failed or is partial",
            f64::from(status.phase != Phase::Completed),
        );
        if status.phase == Phase::Completed
            && !catalog.is_lost(&status.repository, &status.id)
            && let Some(start) = &status.start_time
        {
            set("age_seconds", "Age of the last complete backup", now.duration_since(start.0).as_secs_f64());
            set(
                "duration_seconds",
                "Duration of the last complete backup",
                end.duration_since(start.0).as_secs_f64(),
            );
            set("size_bytes", "Size of the last complete backup", status.size as f64);
            set("added_bytes", "Bytes that the last complete backup added", status.added as f64);
            set(
                "frozen_seconds",
                "Longest freeze of the last complete backup",
                status.frozen_milliseconds as f64 / 1000.0,
            );
        }
    }

    fn add_workload(&mut self, world: &World, workload: Workload<'_>, catalog: &Catalog<'_>, now: Timestamp) {
        let coverage = catalog.of_workload(workload);
        let reference = workload.reference();
        let namespace = ("namespace", workload.namespace().to_owned());
        if is_candidate(world, workload) {
            let help = "Whether the workload has a backup that can be restored";
            let labels = vec![namespace.clone(), ("workload", reference.to_string())];
            self.set("workload_backed_up", help, &labels, coverage.backup().is_some().into());
        }
        if let (Workload::StatefulSet(_), Some(last)) = (workload, coverage.backup()) {
            let help = "Age of the StatefulSet's last complete backup";
            let labels = vec![namespace, ("statefulset", reference.name().to_owned())];
            self.set("statefulset_age_seconds", help, &labels, now.duration_since(last.time).as_secs_f64());
        }
    }
}

/// Encodes the metrics as OpenMetrics text, without the `# EOF` marker.
pub fn encode_metrics(world: &World, now: Timestamp) -> String {
    let mut gauges = Gauges::default();
    let catalog = Catalog::new(world, now);
    // A backup that never found its repository counts only until a later one finishes.
    let is_relevant =
        |backup: &&Backup| !backup.status.repository.is_empty() || backup.needs_attention(world);
    let mut backups: Vec<&Backup> =
        world.backups.iter().map(|backup| &**backup).filter(is_relevant).collect();
    backups.sort_by_key(|backup| backup.finished_at());
    backups.into_iter().for_each(|backup| gauges.add_backup(backup, &catalog, now));
    let labels =
        |label, meta| vec![("namespace", namespace(meta).to_owned()), (label, name(meta).to_owned())];
    for schedule in world.backup_schedules.iter() {
        let labels = labels("schedule", &schedule.metadata);
        gauges.set("overdue", "Whether the schedule is overdue", &labels, schedule.status.overdue.into());
        gauges.set("suspended", "Whether the schedule is suspended", &labels, schedule.spec.suspend.into());
    }
    for workload in Workload::all(world) {
        gauges.add_workload(world, workload, &catalog, now);
    }
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = encode_registry(&mut text, &gauges.registry);
    text
}
