//! Finds the missing objects that a restore adds to its selection, and names those that it leaves missing.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt;
use plan_core::workload::{Workload, WorkloadRef};
use serde_json::{Value, json};
use storage_plan::copies::StoredCopy;
use storage_plan::restore::adapt::{self, id, kind};
use storage_plan::restore::{generated, selection};

use super::Job;
use super::choose::ADVICE_TIMEOUT;
use super::source::Source;
use crate::{Error, Result};

/// The field, API version and kind of the cluster-scoped objects without which a pod is rejected.
const POD_CLASSES: [(&str, &str, &str); 2] = [
    ("priorityClassName", "scheduling.k8s.io/v1", "PriorityClass"),
    ("runtimeClassName", "node.k8s.io/v1", "RuntimeClass"),
];
/// The number of objects of one kind that a warning names, which bounds the size of the status.
const MAX_NAMED: usize = 100;

impl Job {
    /// Returns the missing parts of the generated databases among `selected`. `saved` has the whole namespace.
    pub(super) async fn missing_companions(&self, saved: &[Value], selected: &[Value]) -> Result<Vec<Value>> {
        let restore = self.current();
        // A rehearsal tests the database, and would download its archive in vain.
        if restore.spec.rehearsal.is_some() || restore.spec.only.is_empty() {
            return Ok(Vec::new());
        }
        let mut missing = Vec::new();
        for object in generated::companions(saved, selected) {
            // After a restart, the PVCs that this restore has created still need their data.
            let is_planned = kind(&object) == adapt::CLAIM
                && restore.status.volumes.iter().any(|volume| volume.claim == object.name());
            let is_installed = self.resource(&object).is_ok();
            if is_planned
                || (is_installed && self.is_missing(&adapt::adapt(&object, &self.namespace)).await?)
            {
                missing.push(object);
            }
        }
        Ok(missing)
    }

    /// Returns a warning for each kind of which objects are neither restored nor present.
    pub(super) async fn find_omitted(&self, source: &Source) -> Result<Vec<String>> {
        let restored: BTreeSet<String> = source.objects.iter().map(id).collect();
        let mut missing = BTreeMap::<String, BTreeSet<String>>::new();
        for object in self.expected_objects(source) {
            if !restored.contains(&id(&object)) && self.is_missing(&object).await? {
                missing.entry(kind(&object).to_owned()).or_default().insert(id(&object));
            }
        }
        let mut warnings = Vec::from_iter(missing.into_values().map(|ids| describe(&ids)));
        let is_deleted = self.cx.informers.world().namespaces.get("", &self.namespace).is_none();
        let is_partial = !self.restore.spec.only.is_empty() && !self.restore.is_copy();
        if is_deleted && is_partial && !selection::unselected(&source.saved, &source.objects).is_empty() {
            let namespace = &self.namespace;
            warnings.push(format!("`stead restore ns/{namespace}` restores the whole namespace"));
        }
        if self.restore.spec.only.is_empty() && source.backup.is_some() && !self.restore.is_copy() {
            warnings.extend(self.find_trashed_claims(source).await?);
        }
        Ok(warnings)
    }

    /// Returns a warning for each PVC that the backup of a namespace lacks, although its volume is still in the trash.
    async fn find_trashed_claims(&self, source: &Source) -> Result<Vec<String>> {
        let ns = &self.namespace;
        let is_admin = self.is_admin().await?;
        let trashed = self.cx.trashed_volumes(ns, ADVICE_TIMEOUT).await;
        let world = self.cx.informers.world();
        let created =
            world.namespaces.get("", ns).and_then(|found| found.metadata.creation_timestamp.clone());
        // An earlier namespace with the same name may have had another owner.
        let is_visible =
            |copy: &&StoredCopy| is_admin || created.as_ref().is_some_and(|time| time.0 <= copy.version.time);
        let mut claims: BTreeSet<&String> =
            trashed.iter().filter(is_visible).map(|copy| &copy.claim).collect();
        claims.retain(|claim| {
            !claim.is_empty() && !source.data.contains_key(*claim) && world.claims.get(ns, claim).is_none()
        });
        let warning = |claim| {
            format!(
                "pvc/{claim} is not in the backup, and its volume stays in the trash for at most 30 days: to get it back, \
                 apply its manifest, and run `stead restore pvc/{claim} -n {ns}`"
            )
        };
        Ok(claims.into_iter().take(MAX_NAMED).map(warning).collect())
    }

    /// Returns the objects that the user may expect in the target namespace.
    fn expected_objects(&self, source: &Source) -> Vec<Value> {
        let only = &self.restore.spec.only;
        let mut saved = selection::omitted(&source.saved, &source.objects, only);
        // A copy is meant to have only its selection.
        if !only.is_empty() && !self.restore.is_copy() {
            saved.extend(selection::unselected(&source.saved, &source.objects));
        }
        let mut expected =
            Vec::from_iter(saved.into_iter().map(|object| adapt::adapt(object, &self.namespace)));
        for pod in source.objects.iter().filter_map(adapt::pod_spec) {
            expected.extend(POD_CLASSES.iter().filter_map(|(field, version, kind)| {
                Some(json!({"apiVersion": version, "kind": kind, "metadata": {"name": pod.get(field)?}}))
            }));
        }
        // A snapshot does not record the archive of its database.
        let world = self.cx.informers.world();
        for reference in only.iter().filter_map(|entry| WorkloadRef::parse(entry)) {
            let Some(workload) = Workload::find(&world, &self.namespace, reference) else { continue };
            if let Some(archive) = generated::archive_of(&workload.to_value()) {
                let metadata = json!({"name": archive, "namespace": self.namespace});
                expected.push(json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata}));
            }
        }
        expected
    }

    /// Returns whether no object has this kind, namespace and name.
    pub(super) async fn is_missing(&self, object: &Value) -> Result<bool> {
        let is_cached =
            self.cx.informers.world().find(kind(object), object.namespace(), object.name()).is_some();
        if is_cached && adapt::is_built_in(object) {
            return Ok(false);
        }
        match self.get(object).await {
            Ok(live) => Ok(live.is_none()),
            // The kind is not installed.
            Err(Error::Rejected(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }
}

fn describe(ids: &BTreeSet<String>) -> String {
    let named = Vec::from_iter(ids.iter().take(MAX_NAMED).map(String::as_str)).join(", ");
    match ids.len().saturating_sub(MAX_NAMED) {
        0 => format!("missing and not restored: {named}"),
        more => format!("missing and not restored: {named}, and {more} more"),
    }
}
