//! The plan of a command or a request that changes or removes data.
//!
//! **Invariant: nothing changes while a plan has a hazard.** Code that can avoid a consequence does so, and reports
//! nothing. A hazard is only for a decision that the user must make, and no general confirmation removes it.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The consequences of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangePlan {
    /// The changes that the user has asked for.
    pub effects: Vec<Effect>,
    /// The consequences that the user has neither asked for nor accepted.
    pub hazards: Vec<Hazard>,
}

/// A change that the user has asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effect {
    /// The object that changes, such as `pvc/data-db-0`.
    pub object: String,
    /// The change, such as `its current data moves to the trash`.
    pub change: String,
}

/// A loss, a leak or a wrong result that would follow from a request, and that only the user can accept or avoid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Hazard {
    /// The kind of hazard, in `CamelCase`.
    pub reason: String,
    /// The objects and the consequence.
    pub message: String,
    /// The ways to continue, the safest one first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<Choice>,
}

/// A decision that removes one hazard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Choice {
    /// The arguments to add to the command.
    pub arguments: Vec<String>,
    /// The result of the decision.
    pub result: String,
}

impl ChangePlan {
    /// Adds a change that the user has asked for.
    pub fn add_effect(&mut self, object: impl Into<String>, change: impl Into<String>) {
        self.effects.push(Effect { object: object.into(), change: change.into() });
    }
}

impl Hazard {
    /// Creates a hazard without choices.
    pub fn new(reason: &str, message: impl Into<String>) -> Self {
        Self { reason: reason.to_owned(), message: message.into(), choices: Vec::new() }
    }

    /// Adds a way to continue.
    #[must_use]
    pub fn with_choice(mut self, arguments: &[&str], result: impl Into<String>) -> Self {
        let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        self.choices.push(Choice { arguments, result: result.into() });
        self
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.object, self.change)
    }
}
