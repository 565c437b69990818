//! The copies that are older than a ceiling, and the buckets that keep what it deletes.

use jiff::Timestamp;
use plan_core::World;
use plan_core::objects::{name, namespace};
use storage_plan::backup::ceiling::{Exceeded, exceeded, versioned_repositories};

use super::Category::{Advice, Broken};
use super::Finding;

/// Adds a finding for each such copy. They replace the schedule's general one, which names only the first.
pub(super) fn add_findings(
    world: &World,
    selected: Option<&str>,
    now: Timestamp,
    findings: &mut Vec<Finding>,
) {
    let schedules = world.backup_schedules.iter().filter(|schedule| schedule.spec.keep_at_most.is_some());
    for schedule in schedules.filter(|one| selected.is_none_or(|ns| ns == namespace(&one.metadata))) {
        let ns = namespace(&schedule.metadata);
        let object = format!("backupschedule/{}", name(&schedule.metadata));
        for Exceeded { message, command } in exceeded(world, schedule, now) {
            findings.retain(|other| other.object != object || !other.message.contains(&message));
            findings.push(Finding::new(Broken, message, &command).about(ns, &object));
        }
        for repository in versioned_repositories(world, schedule) {
            let message = format!(
                "the bucket of repository {repository} has versioning, so the data that the ceiling deletes stays \
                 until a lifecycle rule expires noncurrent versions"
            );
            findings
                .push(Finding::new(Advice, message, &format!("backup ls {repository}")).about(ns, &object));
        }
    }
}
