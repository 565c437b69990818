//! Indexes pods and workloads by the PVCs that they mount. A search of the namespace for each PVC would make the cost
//! of every pass over its workloads quadratic.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::Pod;

use super::{Aggregate, Pods, Table};
use crate::identity::Key;
use crate::pods::claim_names;
use crate::template::shared_claims;

/// An object that names PVCs of its namespace.
pub trait ClaimUser {
    /// Returns the names of the PVCs.
    fn mounted_claims(&self) -> Vec<Cow<'_, str>>;
}

impl ClaimUser for Pod {
    fn mounted_claims(&self) -> Vec<Cow<'_, str>> {
        claim_names(self).collect()
    }
}

impl ClaimUser for StatefulSet {
    fn mounted_claims(&self) -> Vec<Cow<'_, str>> {
        shared_claims(self.spec.as_ref().map(|spec| &spec.template)).map(Cow::from).collect()
    }
}

impl ClaimUser for Deployment {
    fn mounted_claims(&self) -> Vec<Cow<'_, str>> {
        shared_claims(self.spec.as_ref().map(|spec| &spec.template)).map(Cow::from).collect()
    }
}

/// The keys of the objects of one kind that mount each PVC, whether or not it exists.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClaimUsers(BTreeMap<Key, BTreeSet<Arc<Key>>>);

impl<K: ClaimUser> Aggregate<K> for ClaimUsers {
    fn update(&mut self, key: &Arc<Key>, old: Option<&K>, new: Option<&K>) {
        let old = old.map(K::mounted_claims).unwrap_or_default();
        let new = new.map(K::mounted_claims).unwrap_or_default();
        // Most changes are status updates.
        if old == new {
            return;
        }
        for claim in old.iter().map(|claim| Key::new(&key.namespace, claim)) {
            if let Some(users) = self.0.get_mut(&claim) {
                users.remove(key);
                if users.is_empty() {
                    self.0.remove(&claim);
                }
            }
        }
        for claim in new {
            self.0.entry(Key::new(&key.namespace, &claim)).or_default().insert(Arc::clone(key));
        }
    }
}

impl ClaimUsers {
    fn of<'a>(&'a self, namespace: &str, claim: &str) -> impl Iterator<Item = &'a Arc<Key>> + use<'a> {
        self.0.get(&Key::new(namespace, claim)).into_iter().flatten()
    }
}

impl Pods {
    /// Returns the pods that mount a PVC, in any phase, by name.
    pub fn mounting<'a>(&'a self, namespace: &str, claim: &str) -> impl Iterator<Item = &'a Pod> + use<'a> {
        let keys = self.aggregate().claim_users().of(namespace, claim);
        keys.filter_map(|key| self.get_key(key)).map(|pod| &**pod)
    }
}

impl<K> Table<K, (), ClaimUsers> {
    /// Returns the workloads whose pod template names a PVC, by name.
    pub fn sharing<'a>(&'a self, namespace: &str, claim: &str) -> impl Iterator<Item = &'a K> + use<'a, K> {
        self.aggregate().of(namespace, claim).filter_map(|key| self.get_key(key)).map(|workload| &**workload)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::World;
    use crate::objects::name;
    use crate::workload::Workload;

    /// Sets and templates whose names make those of their PVCs ambiguous.
    const NAMES: [&str; 4] = ["a", "a-b", "b", "a-0"];
    const CLAIMS: [&str; 7] = ["a", "a-a-0", "a-a-b-0", "a-b-a-1", "a-b-b-10", "a-a-0-0", "a-b-01"];
    const KINDS: [crate::KindName; 3] =
        [("v1", "Pod"), ("apps/v1", "StatefulSet"), ("apps/v1", "Deployment")];

    fn object(kind: &str, name: &str, template: &str, claims: &[&str]) -> serde_json::Value {
        let volume = |claim| json!({"name": "data", "persistentVolumeClaim": {"claimName": claim}});
        let pod = json!({"containers": [], "volumes": claims.iter().map(volume).collect::<Vec<_>>()});
        let workload = json!({"selector": {}, "template": {"spec": pod},
            "volumeClaimTemplates": [{"metadata": {"name": template}}]});
        json!({"metadata": {"name": name, "namespace": "shop"}, "spec": if kind == "Pod" { pod } else { workload }})
    }

    proptest! {
        #[test]
        fn lookups_match_a_search_of_the_namespace(
            steps in prop::collection::vec((0..KINDS.len(), 0..NAMES.len(), prop::option::of((
                0..NAMES.len(),
                prop::collection::vec(prop::sample::select(&CLAIMS[..]), 0..3),
            ))), 0..20)
        ) {
            let mut world = World::default();
            for claim in CLAIMS {
                let claim = json!({"metadata": {"name": claim, "namespace": "shop"}});
                world.apply(("v1", "PersistentVolumeClaim"), claim).unwrap();
            }
            for (kind, number, state) in steps {
                let kind = KINDS[kind];
                match state {
                    Some((template, claims)) => {
                        world.apply(kind, object(kind.1, NAMES[number], NAMES[template], &claims)).unwrap();
                    }
                    None => drop(world.remove(kind, &Key::new("shop", NAMES[number]), 0)),
                }
            }
            for claim in CLAIMS {
                let pods = world.pods.iter().filter(|pod| claim_names(pod).any(|mounted| mounted == claim));
                prop_assert!(world.pods.mounting("shop", claim).eq(pods.map(|pod| &**pod)));
                prop_assert_eq!(world.pods.mounting("other", claim).count(), 0);
                let searched = Workload::all(&world).filter(|workload| workload.has_claim(claim));
                let found = Workload::of_claim(&world, "shop", claim);
                prop_assert!(found.map(Workload::reference).eq(searched.map(Workload::reference)));
            }
            for workload in Workload::all(&world) {
                let searched = world.claims.iter().filter(|claim| workload.has_claim(name(&claim.metadata)));
                prop_assert!(workload.claims(&world).eq(searched.map(|claim| &**claim)));
            }
        }
    }
}
