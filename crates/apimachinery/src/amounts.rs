//! Amounts of resources by name, and what a pod takes of each, added up from what its containers ask for.

use std::collections::BTreeMap;

use crate::quantity::Quantity;

/// How much there is of something.
pub trait Amount: Copy + Ord {
    /// Both together.
    #[must_use]
    fn and(self, more: Self) -> Self;
}

impl Amount for Quantity {
    fn and(self, more: Self) -> Self {
        self.plus(more)
    }
}

impl Amount for i64 {
    fn and(self, more: Self) -> Self {
        self.saturating_add(more)
    }
}

/// Adds the one to the other, name by name.
pub fn add<K: Ord, A: Amount>(to: &mut BTreeMap<K, A>, more: BTreeMap<K, A>) {
    for (name, amount) in more {
        to.entry(name).and_modify(|sum| *sum = sum.and(amount)).or_insert(amount);
    }
}

/// Raises the one to the other, name by name.
pub fn at_least<K: Ord + Clone, A: Amount>(to: &mut BTreeMap<K, A>, least: &BTreeMap<K, A>) {
    for (name, amount) in least {
        to.entry(name.clone()).and_modify(|held| *held = (*held).max(*amount)).or_insert(*amount);
    }
}

/// Whether a pod can ask for a resource as a whole, in place of its containers (`IsSupportedPodLevelResource`).
#[must_use]
pub fn is_of_whole_pods(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

/// Returns the page size in bytes that a resource name such as `hugepages-2Mi` specifies.
#[must_use]
pub fn huge_page_size(resource: &str) -> Option<i64> {
    let size = Quantity::parse(resource.strip_prefix("hugepages-")?).ok()?;
    (size.is_whole() && size > Quantity::ZERO).then(|| size.value())
}

/// Limits a grace period to a century, so that adding it to a clock cannot overflow.
#[must_use]
pub fn bounded_grace_seconds(seconds: i64) -> i64 {
    seconds.clamp(0, 100 * 365 * 24 * 3600)
}

/// What a pod takes, without its overhead: all containers and sidecars together, or the greediest init container with
/// the sidecars that were started before it, whichever is more; and what the pod asks for as a whole stands for that
/// of its containers (`resourcehelper.PodRequests`, `PodLimits`). Of init containers it is also told which are
/// sidecars.
pub fn of_pod<K: Ord + Clone + AsRef<str>, A: Amount>(
    containers: impl Iterator<Item = BTreeMap<K, A>>,
    init_containers: impl Iterator<Item = (bool, BTreeMap<K, A>)>,
    whole: BTreeMap<K, A>,
) -> BTreeMap<K, A> {
    let mut running = BTreeMap::new();
    containers.for_each(|asked| add(&mut running, asked));
    let (mut sidecars, mut at_start) = (BTreeMap::new(), BTreeMap::new());
    for (is_sidecar, mut asked) in init_containers {
        if is_sidecar {
            add(&mut sidecars, asked);
            at_least(&mut at_start, &sidecars);
        } else {
            add(&mut asked, sidecars.clone());
            at_least(&mut at_start, &asked);
        }
    }
    add(&mut running, sidecars);
    at_least(&mut running, &at_start);
    running.extend(whole.into_iter().filter(|(name, _)| is_of_whole_pods(name.as_ref())));
    running
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cpu(amount: i64) -> BTreeMap<&'static str, i64> {
        BTreeMap::from([("cpu", amount)])
    }

    #[test]
    fn a_pod_takes_what_runs_at_once_or_what_its_start_takes_whichever_is_more() {
        let (init, sidecar) = (false, true);
        let of = |init_containers: &[(bool, i64)], whole| {
            let init_containers =
                init_containers.iter().map(|(is_sidecar, amount)| (*is_sidecar, cpu(*amount)));
            of_pod([cpu(2), cpu(3)].into_iter(), init_containers, whole)["cpu"]
        };
        assert_eq!(of(&[], BTreeMap::new()), 5);
        assert_eq!(of(&[(init, 4)], BTreeMap::new()), 5, "it has ended before the others begin");
        assert_eq!(of(&[(init, 7)], BTreeMap::new()), 7);
        assert_eq!(of(&[(sidecar, 4), (init, 4)], BTreeMap::new()), 9, "a sidecar stays");
        assert_eq!(of(&[(init, 6), (sidecar, 4)], BTreeMap::new()), 9, "it came after the other had ended");
        assert_eq!(of(&[(sidecar, 4), (init, 7)], BTreeMap::new()), 11, "it runs beside the other");
        assert_eq!(of(&[(init, 7)], cpu(1)), 1, "the pod as a whole says less");
        assert_eq!(of(&[], BTreeMap::from([("nvidia.com/gpu", 1)])), 5, "of this only containers can ask");
    }
}
