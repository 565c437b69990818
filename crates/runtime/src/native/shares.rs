//! What the cgroups weigh that sandboxes share: see [`crate::Runtime::set_cpu_shares`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, PoisonError};

use crate::cgroup::Hierarchies;

/// By path below the runtime's own cgroup, in v1's unit. They are kept for cgroups yet to come: those go with the last
/// sandbox, and come back with the next one.
#[derive(Default)]
pub(super) struct CpuShares {
    groups: Mutex<BTreeMap<String, u64>>,
    /// The groups of pods that are there with all that goes with them.
    initialized: Mutex<BTreeSet<String>>,
}

impl CpuShares {
    pub(super) fn set(&self, groups: BTreeMap<String, u64>) {
        *self.groups.lock().unwrap_or_else(PoisonError::into_inner) = groups;
    }

    /// Does what the first pod needs in the group that this pod's is in.
    pub(super) fn prepare(&self, mut pod: String, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let initialized = || self.initialized.lock().unwrap_or_else(PoisonError::into_inner);
        pod.truncate(pod.rfind('/').unwrap_or_default());
        if !initialized().contains(&pod) {
            work()?;
            initialized().insert(pod);
        }
        Ok(())
    }

    /// What pods have in common may be gone.
    pub(super) fn invalidate(&self) {
        self.initialized.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Gives those cgroups their weights that are there.
    pub(super) fn apply(&self, hierarchies: &Hierarchies, root: &str) -> io::Result<()> {
        // Held until that is done, so that who reads them last also writes last.
        let groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        groups.iter().try_for_each(|(group, shares)| match group.as_str() {
            "" => hierarchies.set_cpu_shares(root, *shares),
            group => hierarchies.set_cpu_shares(&format!("{root}/{group}"), *shares),
        })
    }
}
