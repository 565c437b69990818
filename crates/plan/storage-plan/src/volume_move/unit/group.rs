//! Joins the units of a consistency group ([`plan_core::group`]) that share a node.

use std::collections::BTreeSet;

use plan_core::World;
use plan_core::objects::namespace;

use super::{Unit, local_volume};
use crate::placement::home;

impl<'w> Unit<'w> {
    /// Returns this unit, joined with the other members of its consistency group that have a volume on `node`.
    /// `member` returns the unit of a PVC, unless that is to be left out.
    pub(crate) fn with_group(
        self,
        world: &'w World,
        node: &str,
        member: impl Fn(&str) -> Option<Self>,
    ) -> Self {
        let Some((claim, _)) = self.volumes.values().next() else { return self };
        let ns = namespace(&claim.metadata);
        let mut queue: Vec<&str> = self.volumes.keys().copied().collect();
        let mut parts = vec![self];
        let mut seen = BTreeSet::new();
        while let Some(claim) = queue.pop() {
            if seen.contains(claim) {
                continue;
            }
            for other in plan_core::group::of_claim(world, ns, claim).claims {
                let is_new = !parts.iter().any(|part| part.volumes.contains_key(&*other));
                let is_here =
                    local_volume(world, ns, &other).is_some_and(|volume| home(world, volume) == node);
                if is_new
                    && is_here
                    && let Some(part) = member(&other).filter(|part| !part.volumes.is_empty())
                {
                    queue.extend(part.volumes.keys());
                    parts.push(part);
                }
                seen.insert(other);
            }
        }
        Self::join(parts)
    }

    /// Returns the unit with the volumes and pods of all `parts`, whatever their order.
    pub(crate) fn join(mut parts: Vec<Self>) -> Self {
        if parts.len() == 1 {
            return parts.remove(0);
        }
        parts.sort_by_key(|part| part.volumes.keys().next().copied());
        let mut unit = Self::default();
        for part in &parts {
            unit.volumes.extend(&part.volumes);
            unit.replica = unit.replica.or(part.replica);
            unit.unmanaged.extend(&part.unmanaged);
            unit.templates.extend_from_slice(&part.templates);
            for pod in &part.pods {
                if !unit.pods.iter().any(|known| std::ptr::eq(*known, *pod)) {
                    unit.pods.push(pod);
                }
            }
        }
        Self { parts, ..unit }
    }

    /// Returns the units that were joined, or else this one.
    pub fn parts(&self) -> &[Self] {
        if self.parts.is_empty() { std::slice::from_ref(self) } else { &self.parts }
    }
}
