//! What belongs to an object: a set's pods, revisions and claims, a deployment's replica sets and their pods, a pod's
//! claims.

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt;
use planner::stateful_set::parent_and_ordinal;
use serde_json::Value;

use super::{display_name, list, text};

/// An object, there or not, whose story is asked for.
#[derive(Clone, Debug)]
pub(crate) struct TimelineScope {
    kind: String,
    name: String,
    /// Empty while the object is not there.
    uid: String,
    /// Claims by name, as a pod names them.
    claims: Vec<String>,
    /// What claims that come with a set's pods are called before the pod's name.
    claim_prefixes: Vec<String>,
    /// Whether pods are made from a template of the object itself.
    creates_pods: bool,
    /// The uids of replica sets by their names: whose pods belong here, too.
    replica_sets: BTreeMap<String, String>,
}

impl TimelineScope {
    /// The family of a name; nothing is known of the object yet.
    pub(crate) fn new(kind: &str, name: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            name: name.to_owned(),
            uid: String::new(),
            claims: Vec::new(),
            claim_prefixes: Vec::new(),
            creates_pods: false,
            replica_sets: BTreeMap::new(),
        }
    }

    /// How people call the object: `sts/db`.
    pub(crate) fn root(&self) -> String {
        display_name(&self.kind, &self.name)
    }

    /// Whether this is the object itself.
    pub(crate) fn is_root(&self, object: &Value) -> bool {
        object["kind"] == self.kind.as_str() && object.name() == self.name
    }

    /// Whether the event is about the object itself, or an earlier one of its name.
    pub(super) fn is_about_root(&self, event: &Value) -> bool {
        let involved = &event["involvedObject"];
        involved["kind"] == self.kind.as_str() && involved["name"] == self.name.as_str()
    }

    /// Learns from the object, or from what belongs to it, what else does. What it once had stays in the family.
    pub(crate) fn extend_from(&mut self, object: &Value) {
        if object["kind"] == "ReplicaSet" && self.includes(object) {
            self.replica_sets.insert(object.name().to_owned(), object.uid().to_owned());
        }
        if !self.is_root(object) {
            return;
        }
        object.uid().clone_into(&mut self.uid);
        self.claims.extend(registry::nodes::claims(object));
        for template in list(&object["spec"]["volumeClaimTemplates"]) {
            self.claim_prefixes.push(format!("{}-", template.name()));
        }
        self.claims.sort_unstable();
        self.claims.dedup();
        self.claim_prefixes.sort_unstable();
        self.claim_prefixes.dedup();
    }

    /// Whether the object's past is a part of the story.
    pub(crate) fn includes(&self, object: &Value) -> bool {
        let mut owners = object.owner_references().iter().map(|owner| text(&owner["uid"]));
        let is_owned = owners.any(|uid| {
            !uid.is_empty() && (uid == self.uid || self.replica_sets.values().any(|known| known == uid))
        });
        let is_claim = object["kind"] == "PersistentVolumeClaim" && self.has_claim(object.name());
        self.is_root(object) || is_owned || is_claim
    }

    /// Whether an event is: also one about a pod that is gone by now.
    pub(crate) fn includes_event(&self, event: &Value) -> bool {
        let involved = &event["involvedObject"];
        let name = text(&involved["name"]);
        match text(&involved["kind"]) {
            _ if self.is_about_root(event) => true,
            "Pod" => self.has_pod(name),
            "ReplicaSet" => self.replica_sets.contains_key(name),
            "PersistentVolumeClaim" => self.has_claim(name),
            _ => self.is_about_member(event),
        }
    }

    /// A set tells about its pods and claims: of those only what the story is about is a part of it.
    fn is_about_member(&self, event: &Value) -> bool {
        match text(&event["message"]).split(' ').collect::<Vec<_>>().as_slice() {
            ["create" | "delete", "Pod", pod, "in", ..] => self.kind == "Pod" && *pod == self.name,
            ["create", "Claim", claim, "Pod", ..] => {
                self.has_claim(claim) || (self.kind == "PersistentVolumeClaim" && *claim == self.name)
            }
            _ => false,
        }
    }

    fn has_pod(&self, name: &str) -> bool {
        let parent = name.rsplit_once('-').map_or("", |(parent, _)| parent);
        // A Deployment's pods have the name of a ReplicaSet between its own and theirs.
        let is_own = match &*self.kind {
            "StatefulSet" => parent_and_ordinal(name).is_some(),
            _ => self.creates_pods,
        };
        self.replica_sets.contains_key(parent) || (is_own && parent == self.name)
    }

    fn has_claim(&self, name: &str) -> bool {
        self.claims.iter().any(|claim| claim == name)
            || self
                .claim_prefixes
                .iter()
                .any(|prefix| name.strip_prefix(prefix).is_some_and(|pod| self.has_pod(pod)))
    }
}
