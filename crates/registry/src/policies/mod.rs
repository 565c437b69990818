//! Admission policies: rules over requests that users write in CEL (upstream: `apiserver/pkg/admission/plugin/policy`).
//!
//! [`Policies`] holds the policies and their bindings as the store has them. Whoever lets a request in asks which of
//! them it [concerns](Policies::matching_bindings), loads the parameters that they name, and lets each
//! [judge](Policy::validate) or [change](Policy::mutate) the object. Here nothing is loaded, stored or waited for.

mod activation;
mod binding;
mod check;
mod conditions;
mod matching;
mod mutation;
mod policy;
mod type_check;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

pub use activation::Activation;
pub use binding::{Binding, Params};
pub(crate) use check::{check_binding, check_policy};
pub use conditions::{MatchConditions, check_match_conditions};
pub use matching::MatchAttributes;
pub use policy::{Denial, Policy};
pub(crate) use type_check::type_checking;

/// The group of policies.
const GROUP: &str = "admissionregistration.k8s.io";
const VALIDATING: &str = "validatingadmissionpolicies";
const VALIDATING_BINDINGS: &str = "validatingadmissionpolicybindings";
const MUTATING: &str = "mutatingadmissionpolicies";
const MUTATING_BINDINGS: &str = "mutatingadmissionpolicybindings";

/// What a policy does with the objects that it is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AdmissionPhase {
    /// It judges them.
    Validate,
    /// It changes them.
    Mutate,
}

/// A policy that a binding puts to use for a request.
#[derive(Debug)]
pub struct MatchedBinding<'p> {
    /// The policy.
    pub policy: &'p Arc<Policy>,
    /// The binding.
    pub binding: &'p Arc<Binding>,
    /// Why it cannot be said whether the request is meant.
    pub match_error: Option<String>,
}

/// All policies and their bindings. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Policies {
    policies: BTreeMap<(AdmissionPhase, String), Arc<Policy>>,
    bindings: BTreeMap<(AdmissionPhase, String), Arc<Binding>>,
}

impl Policies {
    /// The prefix of the keys whose objects it is made of. Others of the group are passed over.
    pub fn prefix() -> String {
        format!("/{GROUP}/")
    }

    /// Takes over an object as it is now; `None`: it is gone.
    pub fn apply(&mut self, plural: &str, name: &str, object: Option<&Value>) {
        let key = |phase| (phase, name.to_owned());
        match plural {
            VALIDATING => {
                insert_or_remove(&mut self.policies, key(AdmissionPhase::Validate), object, Policy::parse)
            }
            MUTATING => {
                insert_or_remove(&mut self.policies, key(AdmissionPhase::Mutate), object, Policy::parse)
            }
            VALIDATING_BINDINGS => {
                insert_or_remove(&mut self.bindings, key(AdmissionPhase::Validate), object, Binding::parse)
            }
            MUTATING_BINDINGS => {
                insert_or_remove(&mut self.bindings, key(AdmissionPhase::Mutate), object, Binding::parse)
            }
            _ => {}
        }
    }

    /// Whether nobody has bound any policy of this purpose: then no request is looked at.
    pub fn has_no_bindings(&self, phase: AdmissionPhase) -> bool {
        !self.bindings.keys().any(|(key_phase, _)| *key_phase == phase)
    }

    /// The policies that are about a request, by name, each once for each binding that puts it to use.
    pub fn matching_bindings(
        &self,
        phase: AdmissionPhase,
        attributes: &MatchAttributes<'_>,
    ) -> Vec<MatchedBinding<'_>> {
        // Nobody can lock themselves out of the policies.
        if attributes.kind.group == GROUP && attributes.kind.plural.contains("admissionpolic") {
            return Vec::new();
        }
        let mut matched = Vec::new();
        for ((_, name), policy) in self.policies.iter().filter(|((key_phase, _), _)| *key_phase == phase) {
            let bindings = self
                .bindings
                .iter()
                .filter(|((key_phase, _), binding)| *key_phase == phase && binding.policy == *name);
            for (_, binding) in bindings {
                let is_match = policy
                    .matches(attributes)
                    .and_then(|policy_matches| Ok(policy_matches && binding.matches(attributes)?));
                if is_match != Ok(false) {
                    matched.push(MatchedBinding { policy, binding, match_error: is_match.err() });
                }
            }
        }
        matched
    }
}

fn insert_or_remove<T>(
    map: &mut BTreeMap<(AdmissionPhase, String), Arc<T>>,
    key: (AdmissionPhase, String),
    object: Option<&Value>,
    parse: fn(&Value) -> T,
) {
    match object {
        Some(object) => drop(map.insert(key, Arc::new(parse(object)))),
        None => drop(map.remove(&key)),
    }
}

#[cfg(test)]
mod tests;
