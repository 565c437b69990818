//! Creates and reverts the objects of a restore.

use apimachinery::annotations::TEMPLATE;
use apimachinery::meta::ObjectExt;
use http::Method;
use k8s_openapi::ByteString;
use plan_core::EventType;
use plan_core::identity::object_ref;
use plan_core::objects::{name, namespace, uid};
use plan_core::storage::SELECTED_NODE;
use plan_core::workload::{Workload, WorkloadRef};
use serde_json::{Value, json};
use storage_plan::manifests::{accounts, addresses, ownership};
use storage_plan::operation::restore::is_fatal;
use storage_plan::restore::adapt::{self, CLAIM, UNDO_TYPE, api_version, id, kind};
use storage_plan::restore::revert::Reverter;
use storage_plan::restore::revisions::{Settling, settle};
use storage_plan::restore::{
    HOLD, Rejection, Restore, check, placement, quota, replace_waiting_pods, selection,
};

use super::Job;
use super::source::{Data, Source};
use crate::{Error, ErrorContext, Result};

/// The field manager of restored fields, until they are returned to their original managers.
const FIELD_MANAGER: &str = "stead-restore";

pub(super) fn has_code(error: &kube::Error, code: u16) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == code)
}

/// Returns the Secret for the previous contents of entry `index` of `status.reverted`, without data.
fn undo_secret(restore: &Restore, index: usize) -> Value {
    let meta = &restore.metadata;
    let owner = json!({"apiVersion": storage_plan::backup::API_VERSION, "kind": "Restore", "name": name(meta), "uid": uid(meta)});
    json!({"apiVersion": "v1", "kind": "Secret", "type": UNDO_TYPE, "immutable": true, "metadata": {
        "name": format!("undo-{}-{index}", restore.short_uid()), "namespace": namespace(meta), "ownerReferences": [owner]}})
}

impl Job {
    fn collection(&self, object: &Value) -> Result<String> {
        let path = informers::collection_in(
            &self.cx.informers.world(),
            api_version(object),
            kind(object),
            object.namespace(),
        );
        path.ok_or_else(|| {
            Error::Rejected(format!("the kind of {} is not installed: apply its CRD first", id(object)))
        })
    }

    /// Returns the object's resource, such as `statefulsets.apps`.
    pub(super) fn resource(&self, object: &Value) -> Result<String> {
        let collection = self.collection(object)?;
        let plural = collection.rsplit('/').next().unwrap_or_default();
        Ok(api_version(object)
            .split_once('/')
            .map_or(plural.to_owned(), |(group, _)| format!("{plural}.{group}")))
    }

    pub(super) fn path(&self, object: &Value) -> Result<String> {
        let name = percent_encoding::utf8_percent_encode(object.name(), percent_encoding::NON_ALPHANUMERIC);
        Ok(format!("{}/{name}", self.collection(object)?))
    }

    /// Returns the existing object with the same kind, namespace and name.
    pub(super) async fn get(&self, object: &Value) -> Result<Option<Value>> {
        Ok(Some(self.get_if_served(self.path(object)?).await?).filter(|live| !live.is_null()))
    }

    /// Creates the object unless it exists.
    pub(super) async fn create(&self, object: &Value) -> Result<()> {
        if self.get(object).await?.is_none() {
            let path = format!("{}?fieldManager={FIELD_MANAGER}", self.collection(object)?);
            let mut body = addresses::without_unavailable(&self.cx.informers.world(), object);
            if self.restore.is_copy() {
                body = adapt::without_preemption(&self.cx.informers.world(), body);
            }
            body.meta_mut().remove("managedFields");
            match self.send(Method::POST, &path, &body).await {
                Err(error) if has_code(&error, 409) => {}
                response => drop(response.context(format!("cannot create {}", id(object)))?),
            }
        }
        self.reassign_fields(object).await
    }

    /// Returns the fields that a restore has written to their managers in `saved`. The controller does this, because
    /// the user may only have the permission to create the object.
    async fn reassign_fields(&self, saved: &Value) -> Result<()> {
        // The restore's own objects have no other manager.
        if saved["metadata"].get("managedFields").is_none() {
            return Ok(());
        }
        let path = &self.path(saved)?;
        let get = || self.get_if_served(path.clone());
        let patch = |body: Value| async move {
            informers::send_json(&self.cx.client, Method::PATCH, path, &body).await
        };
        match ownership::reassign_fields(FIELD_MANAGER, saved, get, patch, |error| has_code(error, 409)).await
        {
            // An admission rule that forbids updates must not keep the data from being restored.
            Err(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 404 | 422) => {
                let message =
                    format!("{} keeps the field manager {FIELD_MANAGER}: {}", id(saved), status.message);
                self.cx.event(
                    &object_ref(&*self.restore),
                    EventType::Warning,
                    "OwnershipNotRestored",
                    &message,
                );
                Ok(())
            }
            result => Ok(result?),
        }
    }

    /// Creates the target namespace, isolates it if it receives a copy, and limits a rehearsal.
    pub(super) async fn prepare_namespace(&self, source: &Source) -> Result<()> {
        let restore = &self.restore;
        let mut objects = Vec::new();
        {
            let world = self.cx.informers.world();
            objects.push(adapt::namespace(&world, restore, &source.namespace));
            if restore.is_copy() && !restore.spec.no_isolation && !check::is_in_use(&world, &self.namespace) {
                objects.push(adapt::isolation_policy(&world, &self.namespace));
            }
        }
        if restore.spec.rehearsal.is_some() {
            let original = restore.source_namespace();
            let ranges = self.get_if_served(format!("/api/v1/namespaces/{original}/limitranges")).await?;
            let mut limits = ranges["items"].as_array().cloned().unwrap_or_default();
            for range in &mut limits {
                range["apiVersion"] = "v1".into();
                range["kind"] = "LimitRange".into();
            }
            limits.extend(quota::unused(&self.cx.informers.world(), original, self.cx.now()));
            objects.extend(limits.iter().map(|limit| adapt::adapt(limit, &self.namespace)));
        }
        for object in &objects {
            self.create(object).await?;
        }
        Ok(())
    }

    pub(super) async fn create_claim(&self, source: &Source, claim_name: &str) -> Result<()> {
        let claim = source.objects.iter().find(|object| kind(object) == CLAIM && object.name() == claim_name);
        let (Some(claim), Some(data)) = (claim, source.data.get(claim_name)) else {
            return Err(Error::Rejected(format!("pvc/{claim_name} is not in the backup")));
        };
        let mut claim = claim.clone();
        {
            let world = self.cx.informers.world();
            let workloads = selection::world_of(&source.objects);
            let typed = workloads.claims.get(&self.namespace, claim_name).context("cannot decode the PVC")?;
            let workloads = if workloads.stateful_sets.is_empty() { &*world } else { &workloads };
            let pods =
                source.claims_by_pod.iter().filter(|claims| claims.iter().any(|other| other == claim_name));
            let mut siblings = pods.flatten().filter_map(|other| world.claims.get(&self.namespace, other));
            let original = match data {
                Data::Backup { node, .. } => node.as_deref(),
                Data::Former { node, .. } => Some(node.as_str()),
                _ => None,
            };
            let node = match (data, siblings.find_map(|sibling| placement::assigned_node(&world, sibling))) {
                (Data::Snapshot { node, .. }, _) => node,
                (_, Some(node)) => node,
                _ => placement::select_node(&world, typed, original, workloads)?,
            };
            claim["metadata"]["annotations"][SELECTED_NODE] = node.into();
            claim["metadata"]["annotations"][HOLD] = self.restore.hold_value().into();
            if !check::is_provisioned(&world, typed) {
                claim["spec"]["storageClassName"] = Value::Null;
            }
        }
        self.create(&claim).await?;
        self.cx.wait_for(|world| world.claims.get(&self.namespace, claim_name).map(drop)).await;
        Ok(())
    }

    /// Saves the objects that will be reverted, for an undo.
    pub(super) async fn save_reverted_objects(&self, source: &Source) -> Result<()> {
        let restore = self.current();
        for object in &source.objects {
            let Some(index) = restore.status.reverted.iter().position(|name| *name == id(object)) else {
                continue;
            };
            let Some(mut live) = self.get(object).await? else { continue };
            // These annotations describe the members of a set or the options of a database, which are reverted too.
            let is_described = kind(object) == "StatefulSet" || live.annotation(TEMPLATE).is_some();
            let annotations = is_described.then(|| live["metadata"]["annotations"].take());
            live["metadata"] = json!({"name": object.name(), "annotations": annotations,
                "managedFields": live["metadata"]["managedFields"]});
            let mut secret = undo_secret(&restore, index);
            secret["data"] = json!({"object": ByteString(live.to_string().into_bytes())});
            self.create(&secret)
                .await
                .context(format!("cannot save {} for an undo (--keep-objects skips it)", id(object)))?;
        }
        Ok(())
    }

    /// Reads the objects that [`Job::save_reverted_objects`] saved for another restore.
    pub(super) async fn load_reverted_objects(&self, undone: &Restore) -> Result<Vec<Value>> {
        if self.restore.spec.keep_objects {
            return Ok(Vec::new());
        }
        let mut objects = Vec::new();
        for (index, expected) in undone.status.reverted.iter().enumerate() {
            let mut secret = self.get(&undo_secret(undone, index)).await?.unwrap_or_default();
            let bytes =
                serde_json::from_value::<ByteString>(secret["data"]["object"].take()).unwrap_or_default();
            let saved = serde_json::from_slice::<Value>(&bytes.0).ok().filter(|saved| id(saved) == *expected);
            let mut saved = saved.ok_or_else(|| {
                Error::Rejected(format!("the saved {expected} was deleted: add --keep-objects"))
            })?;
            saved["metadata"] = json!({"name": saved.name(), "namespace": self.namespace,
                "annotations": saved["metadata"]["annotations"], "managedFields": saved["metadata"]["managedFields"]});
            // An undo only reverts objects.
            if self.get(&saved).await?.is_some() {
                objects.push(saved);
            }
        }
        Ok(objects)
    }

    /// Creates the missing objects and reverts the planned ones. One rejected object does not stop the others.
    pub(super) async fn restore_objects(&self, source: &Source) -> Result<()> {
        let restore = self.current();
        let mut result = Ok(());
        let reverter = Reverter::new(&self.cx.informers.world(), &restore, &source.selected());
        self.pause_operators(source).await?;
        for object in &source.objects {
            let written = if kind(object) == CLAIM && source.data.contains_key(object.name()) {
                // The restore may have been interrupted just after it created the PVC.
                self.reassign_fields(object).await
            } else if restore.status.reverted.contains(&id(object)) {
                self.revert(&reverter, object).await
            } else if accounts::is_default(object) {
                self.restore_default_account(&reverter, object).await
            } else {
                self.create_missing(object).await
            };
            match written {
                Err(error) if !is_fatal(error.reason()) => return Err(error),
                written => result = result.and(written),
            }
        }
        // An operator that lacks some of its objects would replace them with new ones.
        if result.is_ok() {
            self.resume_operators(source).await?;
        }
        if restore.spec.rehearsal.is_some() && result.is_ok() {
            // The next phase waits for the workloads in the cache.
            for workload in
                source.objects.iter().filter_map(|object| WorkloadRef::new(kind(object), object.name()))
            {
                self.cx.wait_for(|world| Workload::find(world, &self.namespace, workload).map(drop)).await;
            }
        }
        if !restore.status.reverted.is_empty() {
            self.settle_rollouts(&restore).await?;
            let actions = replace_waiting_pods(&self.cx.informers.world(), &restore);
            self.write(&actions).await?;
        }
        result.context("the volumes are restored, but not all objects")
    }

    /// Checks that a workload can return to an earlier template, before its data is replaced.
    pub(super) async fn check_template(&self, workload: &Value) -> Result<()> {
        if workload["spec"]["paused"] == true {
            return Err(Rejection::Paused(id(workload)).into());
        }
        let path = format!("{}?dryRun=All", self.path(workload)?);
        self.send(Method::PUT, &path, workload)
            .await
            .map(drop)
            .context(format!("cannot revert {}", id(workload)))
    }

    /// Ends the rollouts of the workloads whose templates have changed.
    async fn settle_rollouts(&self, restore: &Restore) -> Result<()> {
        // If the saved objects were deleted, every template may have changed.
        let before = self.load_reverted_objects(restore).await.unwrap_or_default();
        for reference in restore.status.reverted.iter().filter_map(|id| WorkloadRef::parse(id)) {
            let old = before.iter().find(|old| id(old) == reference.to_string());
            if let Some(old) = old
                && self
                    .get(old)
                    .await?
                    .is_some_and(|live| live["spec"]["template"] == old["spec"]["template"])
            {
                continue;
            }
            let next = |world: &plan_core::World| {
                let workload = Workload::find(world, &self.namespace, reference);
                Some(workload.map_or(Settling::Done, |workload| settle(world, workload)))
                    .filter(|next| *next != Settling::Wait)
            };
            while let Settling::Write(action) = self.cx.wait_for(next).await {
                self.write(&[action]).await?;
            }
        }
        Ok(())
    }

    async fn create_missing(&self, object: &Value) -> Result<()> {
        if self.restore.spec.rehearsal.is_none() || !matches!(kind(object), "Role" | "RoleBinding") {
            return self.create(object).await;
        }
        // A rehearsal grants only current permissions, and only to its own pods.
        let mut original = object.clone();
        original["metadata"]["namespace"] = self.restore.source_namespace().into();
        let Some(current) = self.get(&original).await? else { return Ok(()) };
        let mut copy = adapt::adapt(&current, &self.namespace);
        if let Some(subjects) = copy.get_mut("subjects").and_then(Value::as_array_mut) {
            subjects.retain(|subject| {
                subject["kind"] == "ServiceAccount"
                    && subject["namespace"].as_str().is_none_or(|ns| ns == self.namespace)
            });
        }
        self.create(&copy).await
    }

    /// The account is created together with the namespace, so it may exist although it did not when the restore began.
    async fn restore_default_account(&self, reverter: &Reverter, account: &Value) -> Result<()> {
        self.create(account).await?;
        let is_new = self.cx.informers.world().namespaces.get("", &self.namespace).is_none_or(|target| {
            target.metadata.creation_timestamp >= self.restore.metadata.creation_timestamp
        });
        if is_new || !self.restore.spec.keep_objects || self.restore.spec.branch.is_some() {
            self.revert(reverter, account).await?;
        }
        Ok(())
    }

    async fn revert(&self, reverter: &Reverter, object: &Value) -> Result<()> {
        let Some(mut live) = self.get(object).await? else { return self.create(object).await };
        if let Some(reverted) = reverter.revert(&live, object).reverted {
            let path = format!("{}?fieldManager={FIELD_MANAGER}", self.path(object)?);
            let response = self.send(Method::PUT, &path, &reverted).await;
            live = response.context(format!("cannot revert {}", id(object)))?;
        }
        self.reassign_fields(object).await?;
        // Until its controller has seen the change, it may create pods from the newer template.
        let generation = live["metadata"]["generation"].as_i64();
        let Some(reference) = WorkloadRef::new(kind(object), object.name()) else { return Ok(()) };
        let observed = self.cx.wait_for(|world| {
            let found = Workload::find(world, &self.namespace, reference)
                .filter(|found| uid(found.metadata()) == live.uid());
            found.is_none_or(|found| found.observed_generation() >= generation).then_some(())
        });
        observed.await;
        Ok(())
    }
}
