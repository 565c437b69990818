//! Merges the steps of current objects and events with the recorded ones, so that each appears once.

use std::collections::HashMap;

use jiff::Timestamp;

use super::Step;
use super::history::Entry;

/// The recorded entries that no live step has matched, with their indexes, by subject.
#[derive(Default)]
pub(crate) struct Unmatched(HashMap<String, Vec<(usize, Entry)>>);

impl Unmatched {
    /// Removes the closest entry that describes `step`, and returns its index.
    pub(crate) fn take(&mut self, step: &Step) -> Option<usize> {
        let entries = self.0.get_mut(&step.subject)?;
        let candidates = entries.iter().map(|(_, entry)| entry).enumerate();
        let (closest, _) = candidates
            .filter(|(_, entry)| step.matches(&entry.step) && step.time.may_coincide(entry.reported))
            .min_by_key(|(_, entry)| {
                (entry.reported.second() != step.time.second(), step.time.min_distance(entry.step.time))
            })?;
        Some(entries.remove(closest).0)
    }
}

/// Returns all steps in order, and the entries that are newer than the `live` steps. Both inputs are in order.
pub(crate) fn merge(live: Vec<Step>, recorded: Vec<Entry>) -> (Vec<Step>, Unmatched) {
    let mut unmatched = Unmatched::default();
    if recorded.is_empty() {
        return (live, unmatched);
    }
    let mut all: Vec<(Timestamp, Step)> = Vec::new();
    for (index, entry) in recorded.into_iter().enumerate() {
        all.push((entry.position, entry.step.clone()));
        unmatched.0.entry(entry.step.subject.clone()).or_default().push((index, entry));
    }
    let (mut previous, mut last_match) = (Timestamp::MIN, None);
    for step in live {
        let time = step.time;
        if let Some(index) = unmatched.take(&step) {
            let (position, known) = &mut all[index];
            // The earlier report is closer to the step itself.
            if time.is_exact && time.at < *position {
                (*position, known.time) = (time.at, time);
            }
            (previous, last_match) = (*position, last_match.max(Some(index)));
        } else {
            // A step with second precision stays after its predecessor.
            previous = if time.is_exact { time.at } else { time.at.max(previous) };
            all.push((previous, step));
        }
    }
    for entries in unmatched.0.values_mut() {
        entries.retain(|(index, _)| Some(*index) > last_match);
    }
    all.sort_by_key(|(position, _)| *position);
    (all.into_iter().map(|(_, step)| step).collect(), unmatched)
}

#[cfg(test)]
mod tests {
    use explain::timeline::object_steps;
    use serde_json::json;

    use super::*;

    #[test]
    fn each_step_appears_once_with_its_recorded_details() {
        let at = |seconds: &str| format!("2026-01-02T03:04:{seconds}Z");
        let pod = json!({"kind": "Pod", "metadata": {"name": "db-0", "creationTimestamp": at("05")},
            "status": {"conditions": [
                {"type": "Gate", "status": "True", "lastTransitionTime": at("05")},
                {"type": "Ready", "status": "False", "message": "new", "lastTransitionTime": at("50")}]}});
        // The node's clock is ahead of the server's.
        let recorded = [
            ("04.5", "04", "created", ""),
            ("05.2", "05", "created", "ann"),
            ("09.1", "50", "not Ready: old", ""),
        ];
        let recorded = recorded.map(|(time, reported, what, user)| {
            let item = json!({"kind": "Pod", "name": "db-0", "time": at(time), "reportedTime": at(reported),
                "what": what, "user": user});
            Entry::read(&item, false).unwrap()
        });
        let (steps, _) = merge(object_steps(&pod), recorded.into());
        let sentences: Vec<String> = steps.iter().map(Step::sentence).collect();
        assert_eq!(sentences, ["created", "created (by ann)", "Gate", "not Ready: old"]);
    }
}
