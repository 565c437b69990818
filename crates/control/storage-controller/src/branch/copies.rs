//! Finds the copies that a branch with `spec.at` gets, so that its plan names them.

use std::collections::BTreeMap;

use plan_core::World;
use storage_plan::group::Group;
use storage_plan::restore::choice::{self, Members, Purpose, Refusal, Request};

use super::Job;
use crate::copies::{Inventory, Scope, TIMEOUT};
use crate::{Error, Result};

impl Job<'_> {
    /// Returns the description of each PVC's copy. Fails if only a user could choose it.
    pub(super) async fn find_copies(
        &self,
        world: &World,
        groups: &[&Group],
        is_admin: bool,
    ) -> Result<BTreeMap<String, String>> {
        let mut copies = BTreeMap::new();
        let Some((at, first)) = self.branch.at().zip(groups.first()) else { return Ok(copies) };
        let scope = Scope { is_admin, has_other_clusters: false, timeout: TIMEOUT };
        let mut inventory = Inventory::open(self.cx, &first.namespace, scope).await;
        let request = Request { at: Some(at.0), purpose: Purpose::Read, ..Request::default() };
        let workloads =
            Vec::from_iter(groups.iter().filter_map(|group| Some(group.workloads().next()?.argument())));
        for workload in workloads {
            let Some(members) = Members::find(world, &first.namespace, &workload) else { continue };
            match choice::choose(&inventory.subject(&members).await, &request).chosen {
                Ok(state) => {
                    copies.extend(state.copies.keys().map(|claim| (claim.clone(), state.to_string())));
                }
                Err(Refusal::Ambiguous { workload, .. }) => {
                    return Err(Error::Rejected(format!(
                        "--at: at that time, {workload} had data that a restore or a deletion has since replaced: \
                         choose another time, or omit --at"
                    )));
                }
                // The restore reports the other refusals, and in a namespace tolerates a workload without a copy.
                Err(_) => {}
            }
        }
        Ok(copies)
    }
}
