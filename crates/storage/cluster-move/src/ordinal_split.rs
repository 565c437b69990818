//! A StatefulSet split between the source (lower ordinals) and the destination (higher ordinals), using `replicas` and
//! `ordinals.start` as in KEP-3335.

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};

use crate::state::{State, annotation_patch, replicas};

/// The direction in which a replica moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// To the destination.
    Forward,
    /// Back to the source.
    Back,
}

/// The division of a StatefulSet's replicas between source and destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrdinalSplit {
    /// The StatefulSet's first ordinal.
    pub start: i64,
    /// The total number of replicas.
    pub total: i64,
    /// The number of replicas at the source.
    pub old: i64,
    /// The number of replicas at the destination.
    pub new: i64,
}

impl OrdinalSplit {
    /// Reads the split from both StatefulSets. A missing destination has no replicas.
    pub fn from_sets(old: &Value, new: Option<&Value>, total: i64) -> Self {
        let start = old["spec"]["ordinals"]["start"].as_i64().unwrap_or(0);
        Self { start, total, old: replicas(old), new: new.map_or(0, replicas) }
    }

    /// Returns the ordinal that is stopped on one side and not yet started on the other.
    pub fn in_transit(&self) -> Option<i64> {
        (self.old + self.new < self.total).then_some(self.start + self.old)
    }

    /// Returns the next ordinal to move, assuming that none is in transit.
    pub fn next(&self, direction: Direction) -> Option<i64> {
        match direction {
            Direction::Forward => (self.old > 0).then(|| self.start + self.old - 1),
            Direction::Back => (self.new > 0).then(|| self.start + self.total - self.new),
        }
    }

    /// Returns a merge patch for the source StatefulSet.
    pub fn old_patch(&self, state: &State) -> Value {
        let mut patch = annotation_patch(Some(state));
        patch["spec"] = json!({"replicas": self.old, "persistentVolumeClaimRetentionPolicy": crate::set::retain_pvcs_policy()});
        patch
    }

    /// Returns a merge patch for the destination StatefulSet.
    pub fn new_patch(&self, state: &State) -> Value {
        let mut patch = annotation_patch(Some(state));
        let start = self.start + self.total - self.new;
        // Once all replicas have moved, `ordinals` matches the source.
        let ordinals = if start == 0 { Value::Null } else { json!({"start": start}) };
        patch["spec"] = json!({"replicas": self.new, "ordinals": ordinals,
            "persistentVolumeClaimRetentionPolicy": crate::set::retain_pvcs_policy()});
        patch
    }
}

/// Returns the reason, as a sentence fragment, why a StatefulSet's replicas cannot move one at a time. `objects` are
/// its dependencies.
pub fn rolling_move_blocker(total: i64, has_shared_claim: bool, objects: &[&Value]) -> Option<String> {
    if total < 2 {
        return Some("it has one replica".to_owned());
    }
    if has_shared_claim {
        return Some("its replicas share a PVC".to_owned());
    }
    if let Some(scaler) = objects.iter().find(|object| object["kind"] == "HorizontalPodAutoscaler") {
        return Some(format!("horizontalpodautoscaler/{} scales it: delete that first", scaler.name()));
    }
    let role = objects.iter().find(|object| object["kind"] == "Role" && allows_leader_election(object))?;
    Some(format!(
        "its pods can elect a leader through the API (role/{} allows it), so source and destination would \
         each elect one",
        role.name()
    ))
}

/// Returns whether a Role lets pods elect a leader through the API, as Patroni does. Source and destination would each
/// elect one.
fn allows_leader_election(role: &Value) -> bool {
    let has = |rule: &Value, field: &str, wanted: &[&str]| {
        let mut values = rule[field].as_array().into_iter().flatten().filter_map(Value::as_str);
        values.any(|value| value == "*" || wanted.contains(&value))
    };
    role["rules"].as_array().into_iter().flatten().any(|rule| {
        has(rule, "resources", &["endpoints", "configmaps", "leases"])
            && has(rule, "verbs", &["create", "update", "patch"])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_move_in_descending_order_and_return_in_ascending_order() {
        let set = json!({"spec": {"replicas": 3, "ordinals": {"start": 5}}});
        let mut split = OrdinalSplit::from_sets(&set, None, 3);
        let mut steps = Vec::new();
        while let Some(ordinal) = split.next(Direction::Forward) {
            split.old -= 1;
            assert_eq!(split.in_transit(), Some(ordinal));
            split.new += 1;
            assert_eq!(split.in_transit(), None);
            let spec = split.new_patch(&State::default())["spec"].clone();
            steps.push((ordinal, spec["ordinals"]["start"].as_i64(), spec["replicas"].as_i64()));
        }
        assert_eq!(steps, [(7, Some(7), Some(1)), (6, Some(6), Some(2)), (5, Some(5), Some(3))]);
        assert_eq!(split.next(Direction::Back), Some(5));
        split.new -= 1;
        assert_eq!(split.in_transit(), Some(5));
        let zero_based = OrdinalSplit { start: 0, total: 2, old: 0, new: 2 };
        assert_eq!(zero_based.new_patch(&State::default())["spec"]["ordinals"], Value::Null);
    }

    #[test]
    fn api_leader_election_prevents_rolling_move() {
        let role = |resource: &str, verb: &str| {
            json!({"kind": "Role", "metadata": {"name": "db"},
            "rules": [{"resources": ["pods"], "verbs": ["*"]}, {"resources": [resource], "verbs": [verb]}]})
        };
        let elects = role("endpoints", "patch");
        let reads = role("configmaps", "get");
        assert_eq!(rolling_move_blocker(3, false, &[&reads]), None);
        assert!(
            rolling_move_blocker(3, false, &[&reads, &elects])
                .is_some_and(|reason| reason.contains("role/db"))
        );
        assert!(
            rolling_move_blocker(1, false, &[]).is_some() && rolling_move_blocker(2, true, &[]).is_some()
        );
        let scaler = json!({"kind": "HorizontalPodAutoscaler", "metadata": {"name": "db"}});
        assert!(rolling_move_blocker(3, false, &[&scaler]).is_some());
    }
}
