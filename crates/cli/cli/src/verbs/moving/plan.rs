//! Inspects both clusters and builds the plan that is shown to the user.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::annotations::{RESERVE_ORDINALS, TEMPLATE};
use apimachinery::meta::ObjectExt;
use apimachinery::size::format_bytes;
use cluster_move::claims::{
    Claim, are_ordinals_contiguous, claims, default_class, select_storage_class, unused_claims,
};
use cluster_move::clean::{is_subset, removed_settings, sanitize};
use cluster_move::dependencies::{KINDS, dependencies, is_namespace_wide};
use cluster_move::hazards::Side;
use cluster_move::isolation::{self, Isolation};
use cluster_move::set::{new_set, scoped_policies};
use cluster_move::state::{Phase, State, replicas};
use cluster_move::{hazards, outdated};
use serde_json::{Value, json};
use stead_api::change::{ChangePlan, Hazard};
use storage_plan::manifests::{accounts, addresses, id};
use storage_plan::restore::production;

use super::conflicts::check_conflicts;
use super::estimate::Estimate;
use super::site::Site;
use crate::api::Url;
use crate::error::Error;

/// The state of an object at the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ObjectStatus {
    /// The object will be created.
    New,
    /// An equivalent object exists.
    Same,
    /// An object with different content exists.
    Differs,
}

/// The way in which a StatefulSet is moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MoveMode {
    /// All replicas together.
    Together,
    /// One replica at a time.
    OneByOne,
    /// The source keeps running, and a copy is started.
    Copy,
}

/// The objects and settings of a move.
pub(super) struct MovePlan {
    /// The source StatefulSet.
    pub(super) set: Value,
    /// The destination StatefulSet, if it exists.
    pub(super) destination_set: Option<Value>,
    /// The replica count of the running StatefulSet.
    pub(super) replicas: i64,
    /// The PVCs, each with its destination StorageClass.
    pub(super) claims: Vec<(Claim, String)>,
    /// The PVCs that already exist at the destination.
    pub(super) existing_claims: BTreeSet<String>,
    /// The other dependencies, without cluster-specific fields.
    pub(super) objects: Vec<(Value, ObjectStatus)>,
    /// The source's version of each of `objects`.
    pub(super) originals: Vec<Value>,
    /// The destination's default StorageClass, if it is known.
    default_class: Option<String>,
    /// Whether the destination namespace exists.
    pub(super) has_namespace: bool,
    /// Notes to show to the user.
    pub(super) notes: Vec<String>,
    /// The hazards of the objects that move or stay behind.
    hazards: Vec<Hazard>,
    /// The isolation of the destination, if it is a copy.
    isolation: Option<Isolation>,
    /// Whether this move undoes one in the opposite direction.
    pub(super) is_reversal: bool,
    /// The mode of the move.
    pub(super) mode: MoveMode,
}

impl MovePlan {
    /// Inspects both clusters without changing them.
    pub(super) async fn build(
        source: &Site,
        destination: &Site,
        storage_class: Option<&str>,
        isolation: Option<Isolation>,
    ) -> Result<Self, Error> {
        let name = &source.set;
        let set = source.find_set().await?.ok_or_else(|| {
            Error::plain(format!(
                "there is no statefulset/{name} in {}: check the name and -n",
                source.describe()
            ))
        })?;
        let at_destination = destination.find_set().await?;
        check_conflicts(source, destination, &set, at_destination.as_ref())?;
        let state = State::from_set(&set);
        let is_shared = state.as_ref().is_some_and(State::is_rolling_move_source);
        let mode = if is_shared { MoveMode::OneByOne } else { MoveMode::Together };
        let replicas = match (replicas(&set), state) {
            (_, Some(state)) if state.phase == Phase::Leaving => state.replicas,
            (0, Some(state)) if matches!(state.phase, Phase::Stopped | Phase::Moved) => state.replicas,
            (count, _) => count,
        };
        if !are_ordinals_contiguous(&set, replicas) && !destination.is_stead().await? {
            return Err(Error::plain(format!(
                "statefulset/{name} skips ordinals (annotation {RESERVE_ORDINALS}), which only stead \
                 supports: its pods would get different PVCs in {}",
                destination.describe()
            )));
        }
        let namespace = &destination.session.namespace;
        let namespaces = Url::new(format!("/api/v1/namespaces/{}", crate::api::segment(namespace)));
        let has_namespace = match destination.session.api.find(&namespaces).await {
            // A namespace user may lack permission to get the Namespace.
            Err(error) if error.is_forbidden() => true,
            found => found?.is_some(),
        };
        let mut survey = Self {
            set,
            destination_set: at_destination,
            replicas,
            claims: Vec::new(),
            existing_claims: BTreeSet::new(),
            objects: Vec::new(),
            originals: Vec::new(),
            default_class: None,
            has_namespace,
            notes: Vec::new(),
            hazards: Vec::new(),
            isolation,
            is_reversal: false,
            mode,
        };
        survey.plan_claims(source, destination, storage_class).await?;
        survey.plan_objects(source, destination).await?;
        Ok(survey)
    }

    async fn plan_claims(
        &mut self,
        source: &Site,
        destination: &Site,
        requested: Option<&str>,
    ) -> Result<(), Error> {
        let classes = match (destination.list("storageclasses").await, requested) {
            // An explicit StorageClass needs no permission to list classes.
            (Err(error), Some(requested)) if error.is_forbidden() => {
                Some(vec![json!({"metadata": {"name": requested}})])
            }
            (Err(error), None) if error.is_forbidden() => None,
            (classes, _) => Some(classes?),
        };
        self.default_class = classes.as_deref().and_then(default_class).map(str::to_owned);
        let at_destination = destination.list("persistentvolumeclaims").await?;
        let at_source = source.list("persistentvolumeclaims").await?;
        let found = claims(&self.set, self.replicas, &at_source).map_err(Error::plain)?;
        let unused = unused_claims(&self.set, &found, &at_source);
        if !unused.is_empty() {
            self.notes.push(format!("no replica uses {} now: its data stays where it is", unused.join(", ")));
        }
        for claim in found {
            let class = match at_destination.iter().find(|at_destination| at_destination.name() == claim.name)
            {
                Some(existing) => {
                    let is_ours =
                        self.destination_set.is_some() || outdated::is_copy_from(existing, &source.id());
                    if !is_ours {
                        return Err(Error::plain(format!(
                            "PVC {} exists in {}, and its data would be replaced: choose another namespace with \
                             --to-namespace, or delete it first and lose that data",
                            claim.name,
                            destination.describe()
                        )));
                    }
                    self.existing_claims.insert(claim.name.clone());
                    existing["spec"]["storageClassName"].as_str().unwrap_or_default().to_owned()
                }
                None => {
                    let classes = classes.as_deref().ok_or_else(|| {
                        Error::plain(format!(
                            "you have no permission to list StorageClasses in {}: choose one with \
                             --storage-class",
                            destination.describe()
                        ))
                    })?;
                    select_storage_class(&claim, requested, classes).map_err(Error::plain)?
                }
            };
            self.claims.push((claim, class));
        }
        Ok(())
    }

    async fn plan_objects(&mut self, source: &Site, destination: &Site) -> Result<(), Error> {
        let (mut at_source, unreadable) = list_dependencies(source).await?;
        let (at_destination, _) = list_dependencies(destination).await?;
        if !unreadable.is_empty() {
            let (kinds, place) = (unreadable.join(", "), source.describe());
            self.notes.push(format!("you have no permission to list {kinds} in {place}: they are skipped"));
            self.hazards.extend(hazards::of_unreadable(&self.set, &place, &unreadable));
        }
        self.plan_isolation(destination, &mut at_source, &at_destination).await?;
        at_source.extend(scoped_policies(&self.set, &at_source, &at_destination));
        let services = at_destination.iter().filter(|object| object["kind"] == "Service");
        let everywhere = destination.get_if_readable("/api/v1/services".to_owned()).await?;
        let services = services.chain(everywhere["items"].as_array().into_iter().flatten());
        let taken: BTreeSet<i64> = services.flat_map(addresses::node_ports).collect();
        let range = destination
            .get_if_readable("/apis/networking.k8s.io/v1/servicecidrs/kubernetes".to_owned())
            .await?;
        let is_dual_stack = range["spec"]["cidrs"][1].is_string();
        let adapt = |object: &Value| {
            let mut clean = sanitize(object, &destination.session.namespace, &taken);
            if !is_dual_stack {
                addresses::make_ipv6_optional(&mut clean);
            }
            clean
        };
        for object in dependencies(&self.set, &at_source) {
            let existing = at_destination.iter().find(|at_destination| {
                at_destination["kind"] == object["kind"] && at_destination.name() == object.name()
            });
            let clean = self.isolate(adapt(object));
            let fate = match existing {
                None => ObjectStatus::New,
                Some(existing) => {
                    // The object's own ports do not count as conflicts.
                    let existing = adapt(existing);
                    if !(self.is_move_back() && has_passwords(object)) {
                        self.hazards.extend(hazards::of_existing(&clean, &existing, &destination.describe()));
                    }
                    if is_subset(&clean, &existing) { ObjectStatus::Same } else { ObjectStatus::Differs }
                }
            };
            self.objects.push((clean, fate));
            self.originals.push(object.clone());
        }
        self.note_losses(&at_source, &at_destination);
        self.note_references(source, destination, &at_source);
        Ok(())
    }

    /// Adds the policy that isolates a copy. A StatefulSet that moves must not end up under such a policy.
    async fn plan_isolation(
        &mut self,
        destination: &Site,
        at_source: &mut Vec<Value>,
        at_destination: &[Value],
    ) -> Result<(), Error> {
        let is_policy = |object: &Value| isolation::is_policy(object, &self.set);
        let existing = at_destination.iter().find(|object| is_policy(object));
        let Some(isolation) = &self.isolation else {
            if let Some(policy) = existing.filter(|_| !at_source.iter().any(is_policy)) {
                let message = format!(
                    "{} isolates a copy in {}, and would cut off the moved pods: delete it, or choose another \
                     namespace with --to-namespace",
                    id(policy),
                    destination.describe()
                );
                self.hazards.push(Hazard::new("IsolatedDestination", message));
            }
            return Ok(());
        };
        at_source.retain(|object| !is_policy(object));
        self.hazards.extend(isolation.hazards(&self.set, &destination.describe()));
        if isolation.is_enabled {
            let path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
            let api = destination.get_if_readable(path.to_owned()).await?;
            let namespace = &destination.session.namespace;
            let (policy, status) = match existing {
                Some(existing) => (sanitize(existing, namespace, &BTreeSet::new()), ObjectStatus::Same),
                None => (isolation.policy(&self.set, namespace, !self.has_namespace, api), ObjectStatus::New),
            };
            self.notes.push(format!(
                "the copy cannot connect to other applications until you delete {}",
                id(&policy)
            ));
            self.objects.push((policy.clone(), status));
            self.originals.push(policy);
        }
        Ok(())
    }

    fn isolate(&self, object: Value) -> Value {
        match &self.isolation {
            Some(isolation) => isolation.adapt(object),
            None => object,
        }
    }

    /// Builds the destination StatefulSet.
    pub(super) fn new_set(&self, destination: &Site) -> Value {
        self.isolate(new_set(&self.set, &destination.session.namespace, &self.template_classes()))
    }

    /// Adds a note for the objects that name Services of the source.
    fn note_references(&mut self, source: &Site, destination: &Site, at_source: &[Value]) {
        let is_open_copy = self.isolation.as_ref().is_some_and(|isolation| !isolation.is_enabled);
        if is_open_copy && source.cluster == destination.cluster {
            self.notes.extend(production::references(at_source, &self.originals));
        }
        if source.session.namespace != destination.session.namespace {
            let address = format!(".{}.svc", source.session.namespace);
            let of_set = sanitize(&self.set, &destination.session.namespace, &BTreeSet::new());
            let all = self.objects.iter().map(|(object, _)| object).chain([&of_set]);
            let named: Vec<String> = all.filter(|o| o.to_string().contains(&address)).map(id).collect();
            if !named.is_empty() {
                self.notes.push(format!(
                    "{} has names that end with {address}: they resolve to the source namespace",
                    named.join(", ")
                ));
            }
        }
    }

    /// Adds a note for each setting and object that the destination does not get.
    fn note_losses(&mut self, at_source: &[Value], at_destination: &[Value]) {
        for ((object, status), original) in self.objects.iter().zip(&self.originals) {
            if *status == ObjectStatus::New {
                self.notes
                    .extend(accounts::token_warning(object).or_else(|| addresses::warning(original, object)));
            }
        }
        let claims = self.claims.iter().map(|(claim, _)| &claim.object);
        for object in self.originals.iter().chain(claims).chain([&self.set]) {
            let lost =
                removed_settings(object).map(|(key, _)| format!("{} loses the annotation {key}", id(object)));
            self.notes.extend(lost);
        }
        let bindings = at_source.iter().filter(|object| object["kind"] == "RoleBinding");
        for shared in bindings.filter(|object| is_namespace_wide(&self.set, object)).map(id) {
            if !at_destination.iter().chain(&self.originals).any(|other| id(other) == shared) {
                self.notes.push(format!("{shared} is not moved, because it also applies to other pods"));
            }
        }
    }

    /// Returns the class to set in each template. One that names no class stays so if the default is right: templates
    /// are immutable, so the original manifest could otherwise not be applied at the destination.
    fn template_classes(&self) -> BTreeMap<String, String> {
        let of_template = |(claim, class): &(Claim, String)| Some((claim.template.clone()?, class.clone()));
        let mut classes: BTreeMap<_, _> = self.claims.iter().filter_map(of_template).collect();
        for template in self.set["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten() {
            if template["spec"]["storageClassName"].is_null()
                && classes.get(template.name()) == self.default_class.as_ref()
            {
                classes.remove(template.name());
            }
        }
        classes
    }

    /// Returns whether the destination is the source of an earlier move.
    pub(super) fn is_move_back(&self) -> bool {
        self.destination_set
            .as_ref()
            .and_then(State::from_set)
            .is_some_and(|state| state.phase == Phase::Moved)
    }

    /// Returns the Services that select the StatefulSet's pods.
    pub(super) fn services(&self) -> BTreeSet<&str> {
        let objects = self.objects.iter().map(|(object, _)| object);
        objects.filter(|object| object["kind"] == "Service").map(ObjectExt::name).collect()
    }

    /// Returns the default copier image: the first container's, which the destination needs anyway.
    pub(super) fn image(&self) -> &str {
        self.set["spec"]["template"]["spec"]["containers"][0]["image"].as_str().unwrap_or_default()
    }

    /// Formats the lines that precede the effects.
    pub(super) fn describe(&self, source: &Site, destination: &Site, estimate: &Estimate) -> String {
        let pods =
            if self.replicas == 1 { "1 replica".to_owned() } else { format!("{} replicas", self.replicas) };
        let mut text = format!(
            "statefulset/{} ({pods})\n  from {}\n  to   {}\n",
            source.set,
            source.describe(),
            destination.describe()
        );
        if self.mode == MoveMode::OneByOne {
            let services: Vec<&str> = self.services().into_iter().collect();
            text += &format!(
                "  Replicas move one at a time while the others keep running. Pods of both clusters must \
                 reach each other, which is checked first.\n  During the move, these Services include the \
                 pods of both clusters: {}\n",
                services.join(", ")
            );
        }
        self.notes.iter().for_each(|note| text += &format!("  Note: {note}\n"));
        estimate.lines.iter().for_each(|line| text += &format!("  {line}\n"));
        text
    }

    /// Returns the consequences of the move or the copy.
    pub(super) fn change(&self, source: &Side, destination: &Side, estimate: &Estimate) -> ChangePlan {
        let mut plan = ChangePlan { hazards: self.hazards.clone(), ..ChangePlan::default() };
        if !self.has_namespace {
            plan.add_effect(&destination.place, "will be created");
        }
        for (claim, class) in &self.claims {
            let status = if self.existing_claims.contains(&claim.name) {
                "exists, differences will be copied"
            } else {
                "will be created"
            };
            let used = estimate.used.get(&claim.name);
            let used = used.map_or_else(String::new, |used| format!(", {} used", format_bytes(*used)));
            plan.add_effect(
                format!("pvc/{}", claim.name),
                format!("{status}, {} of class {class}{used}", claim.size()),
            );
        }
        for (object, fate) in &self.objects {
            let fate = match fate {
                ObjectStatus::New => "will be created",
                ObjectStatus::Same => "exists and is the same",
                ObjectStatus::Differs if accounts::is_default(object) => {
                    "exists; missing settings will be added"
                }
                ObjectStatus::Differs if self.is_move_back() && has_passwords(object) => {
                    "exists; it will get the current passwords"
                }
                ObjectStatus::Differs => "exists and differs; it will not be changed",
            };
            plan.add_effect(id(object), fate);
        }
        let effect = match self.mode {
            MoveMode::Together => {
                "runs while its data is copied; then it stops, and starts at the destination"
            }
            MoveMode::OneByOne => "each replica in turn is copied, stopped and started at the destination",
            MoveMode::Copy => "keeps running, and a copy starts at the destination",
        };
        plan.add_effect(id(&self.set), effect);
        plan.hazards.extend(hazards::of_overwriting(
            source,
            destination,
            self.claims.iter().map(|(claim, _)| claim),
        ));
        if self.mode != MoveMode::Copy {
            plan.hazards.extend(hazards::of_restart(source, destination));
            plan.hazards.extend(hazards::of_unmoved_data(source));
        }
        plan
    }
}

/// Returns whether the object is the Secret of a generated database.
pub(super) fn has_passwords(object: &Value) -> bool {
    object["kind"] == "Secret" && object.annotation(TEMPLATE).is_some()
}

/// Lists the objects that can be dependencies, and the resources that the user may not list.
async fn list_dependencies(site: &Site) -> Result<(Vec<Value>, Vec<&'static str>), Error> {
    let (mut found, mut unreadable) = (Vec::new(), Vec::new());
    for kind in KINDS {
        match site.list(kind).await {
            Err(error) if error.is_forbidden() => unreadable.push(*kind),
            objects => found.extend(objects?),
        }
    }
    Ok((found, unreadable))
}
