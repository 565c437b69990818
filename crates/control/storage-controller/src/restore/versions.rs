//! Checks that a deleted workload was not updated between the backup that has its objects and the end of its data.

use apimachinery::meta::ObjectExt;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use storage_plan::backup::API_VERSION;
use storage_plan::restore::adapt::{id, kind};
use storage_plan::restore::choice::Members;
use storage_plan::restore::{EMPTY_COPY, hazards, selection};
use storage_plan::update::record::{find_live, is_workload};

use super::Job;
use super::source::Source;

/// The time for which the timeline keeps its entries.
const TIMELINE_PERIOD: SignedDuration = SignedDuration::from_hours(7 * 24);

impl Job {
    /// Adds a hazard for each workload that would return in an older version than the one that wrote its volumes, or
    /// scales it to 0 if the user has chosen that.
    pub(super) async fn check_versions(&self, source: &mut Source) {
        let since = source.backup.as_ref().map(|(backup, _)| backup.started_at);
        let Some(since) = since.filter(|_| !self.restore.is_copy()) else { return };
        let world = self.cx.informers.snapshot();
        let saved = selection::world_of(&source.objects);
        let spec = &self.restore.spec;
        // A snapshot has its own record of the objects.
        let is_whole_volume = |claim: &String| {
            spec.copies.get(claim).is_some_and(|copy| copy != EMPTY_COPY && !copy.contains("/snapshot-"))
        };
        for workload in &mut source.objects {
            if !is_workload(workload) || find_live(&world, &self.namespace, workload).is_some() {
                continue;
            }
            let members = Members::find(&saved, &self.namespace, &id(workload)).unwrap_or_default();
            if !members.claims.iter().any(is_whole_volume) {
                continue;
            }
            let is_recent = self.cx.now().duration_since(since) <= TIMELINE_PERIOD;
            let timeline = self.timeline(workload, since).await.filter(|_| is_recent);
            let Some(hazard) = hazards::outdated_objects(workload, timeline.as_ref()) else { continue };
            match hazards::stop_if_chosen(spec, workload) {
                Some(warning) => source.warnings.push(warning),
                None => source.hazards.push(hazard),
            }
        }
    }

    /// Returns the entries of an object since a time, unless they cannot be read completely.
    pub(super) async fn timeline(&self, object: &Value, since: Timestamp) -> Option<Value> {
        let name = percent_encoding::utf8_percent_encode(object.name(), percent_encoding::NON_ALPHANUMERIC);
        let query = format!("kind={}&name={name}&since={since}&limit=10000", kind(object));
        let path =
            format!("/apis/{API_VERSION}/namespaces/{}/timelines?{query}", self.restore.source_namespace());
        self.get_if_served(path).await.ok().filter(|timeline| timeline["truncated"] == false)
    }
}
