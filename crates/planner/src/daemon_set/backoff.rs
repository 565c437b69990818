//! How long a node waits for the pod after one that has failed: nothing, then 1 s, and twice as long each time, 15 min
//! at the most (`failedPodsBackoff`).
//!
//! What there is to know stands in the pods themselves, so that a restart of stead forgets nothing.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;

use super::DaemonSetView;
use super::revisions::Revision;
use crate::objects::annotation;
use crate::pods::phase;

/// The annotation of a pod that says how many before it have failed on its node, one after the other.
pub(super) const FAILED_BEFORE: &str = "stead.dev/failed-before";

const MAX_BACKOFF: SignedDuration = SignedDuration::from_mins(15);

/// How many have failed in a row with this one, and how much longer its successor has to wait.
pub(super) fn next_backoff(
    view: &DaemonSetView<'_>,
    revision: &Revision<'_>,
    pod: &Pod,
) -> (u32, SignedDuration) {
    // A new template is tried at once, and one that has ended well has not failed.
    if phase(pod) != "Failed" || !revision.is_pod_updated(pod) {
        return (0, SignedDuration::ZERO);
    }
    let prior_failures =
        annotation(&pod.metadata, FAILED_BEFORE).and_then(|count| count.parse::<u32>().ok()).unwrap_or(0);
    let created = pod.metadata.creation_timestamp.as_ref().map_or(view.now, |time| time.0);
    let age = view.now.duration_since(created);
    if prior_failures == 0 || age > MAX_BACKOFF * 2 {
        return (1, SignedDuration::ZERO);
    }
    let backoff = SignedDuration::from_secs(1_i64 << (prior_failures - 1).min(10)).min(MAX_BACKOFF);
    (prior_failures.saturating_add(1), (backoff - age).max(SignedDuration::ZERO))
}
