//! Checks that a deleted workload was not updated between the backup that has its objects and the end of its data.

use apimachinery::meta::ObjectExt;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use storage_plan::backup::API_VERSION;
use storage_plan::restore::EMPTY_COPY;
use storage_plan::restore::adapt::{id, kind};
use storage_plan::restore::choice::Members;
use storage_plan::restore::hazards::{self, Hazard};
use storage_plan::restore::selection;
use storage_plan::update::record::{find_live, is_workload};

use super::Job;
use super::source::Source;

/// The time for which the timeline keeps its entries.
const TIMELINE_PERIOD: SignedDuration = SignedDuration::from_hours(7 * 24);

impl Job {
    /// Returns a hazard for each workload that would return in an older version than the one that wrote its volumes.
    pub(super) async fn check_versions(&self, source: &Source) -> Vec<Hazard> {
        let mut found = Vec::new();
        let Some((backup, _)) = source.backup.as_ref().filter(|_| !self.restore.is_copy()) else {
            return found;
        };
        let world = self.cx.informers.snapshot();
        let saved = selection::world_of(&source.objects);
        // A snapshot has its own record of the objects.
        let is_whole_volume = |claim: &String| {
            self.restore
                .spec
                .copies
                .get(claim)
                .is_some_and(|copy| copy != EMPTY_COPY && !copy.contains("/snapshot-"))
        };
        for workload in source.objects.iter().filter(|object| is_workload(object)) {
            let members = Members::find(&saved, &self.namespace, &id(workload)).unwrap_or_default();
            if members.claims.iter().any(is_whole_volume)
                && find_live(&world, &self.namespace, workload).is_none()
            {
                let timeline = self.timeline(workload, backup.started_at).await;
                found.extend(hazards::outdated_objects(workload, timeline.as_ref()));
            }
        }
        found
    }

    /// Returns the entries of a workload since a time, unless some have expired or cannot be read.
    async fn timeline(&self, workload: &Value, since: Timestamp) -> Option<Value> {
        if self.cx.now().duration_since(since) > TIMELINE_PERIOD {
            return None;
        }
        let query = format!("kind={}&name={}&since={since}&limit=10000", kind(workload), workload.name());
        let path = format!("/apis/{API_VERSION}/namespaces/{}/timelines?{query}", self.namespace);
        self.get_if_served(path).await.ok().filter(|timeline| timeline["truncated"] == false)
    }
}
