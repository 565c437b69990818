//! The Common Expression Language, as Kubernetes speaks it: rules of custom resources, admission policies and webhooks'
//! `matchConditions` are written in it (kubernetes.io/docs/reference/using-api/cel).
//!
//! A [`Program`] is read and checked once, against the types of its variables ([`Env`]), and evaluated often, in a
//! [`Scope`]. **Its one rule: an evaluation ends within its budget**, whatever the expression says and whatever the
//! values are: each step, letter and item is paid for before it is looked at.
//!
//! It is our own because the crate `cel` brings the runtime of a parser generator, knows no schemas, and has no budget.
//!
//! ```
//! use apimachinery::cel::{Env, Program, Scope, Type, Value, BUDGET};
//! use serde_json::json;
//!
//! let program = Program::compile("self.replicas <= 3", &Env::new([("self", Type::Dyn)]))?;
//! let object = json!({"replicas": 2});
//! let mut scope = Scope::new([("self", Value::from_json(&object, &Type::Dyn))]);
//! assert_eq!(program.is_true(&mut scope, &mut { BUDGET }), Ok(true));
//! # Ok::<(), String>(())
//! ```

mod amount;
mod check;
mod cost;
mod escape;
mod eval;
mod issue;
mod library;
mod opaque;
mod parse;
mod syntax;
#[cfg(test)]
mod tests;
mod timestamp;
mod token;
mod types;
mod value;
mod well_known;
mod work;

use std::sync::Arc;

use check::Checker;
use syntax::Expr;

use crate::structural::patterns::Pattern;

pub use cost::{Extent, estimate};
pub use escape::escape;
pub use eval::Scope;
pub use opaque::{AUTHORIZER, Authorizer, Decision, Opaque, Question};
pub use types::{Keys, ListType, ObjectType, Type};
pub use value::{Key, List, Map, Text, Value};
pub use work::Fault;

/// What one evaluation may cost (upstream: `PerCallLimit`): about a tenth of a second.
pub const CALL_LIMIT: u64 = 1_000_000;
/// What all evaluations for one object may cost (upstream: `RuntimeCELCostBudget`): about a second.
pub const BUDGET: u64 = 10_000_000;

/// The variables that expressions may use, with their types.
#[derive(Clone, Debug, Default)]
pub struct Env {
    variables: Vec<(String, Type)>,
    makes_objects: bool,
}

impl Env {
    /// These variables.
    pub fn new(variables: impl IntoIterator<Item = (&'static str, Type)>) -> Self {
        let variables = variables.into_iter().map(|(name, of)| (name.to_owned(), of)).collect();
        Self { variables, makes_objects: false }
    }

    /// One variable more; it takes the place of another one of its name.
    pub fn set(&mut self, name: &str, of: Type) {
        self.variables.retain(|(known, _)| known != name);
        self.variables.push((name.to_owned(), of));
    }

    /// The same, where expressions may also make objects: `Object{…}`, `JSONPatch{…}`.
    #[must_use]
    pub fn that_makes_objects(self) -> Self {
        Self { makes_objects: true, ..self }
    }

    fn variable(&self, name: &str) -> Option<&Type> {
        self.variables.iter().find(|(known, _)| known == name).map(|(_, of)| of)
    }
}

/// An expression that was read and checked.
#[derive(Debug)]
pub struct Program {
    root: Expr,
    result: Type,
    patterns: Vec<Arc<str>>,
}

impl Program {
    /// Reads an expression.
    ///
    /// # Errors
    /// All that is wrong with it, with lines and columns, in upstream's words.
    pub fn compile(text: &str, env: &Env) -> Result<Self, String> {
        let root = parse::parse(text).map_err(|fault| issue::shown(text, &[fault]))?;
        let mut checker = Checker::new(env);
        let result = checker.check(&root);
        if !checker.issues.is_empty() {
            return Err(issue::shown(text, &checker.issues));
        }
        Ok(Self { root, result, patterns: checker.patterns })
    }

    /// The type of what it gives.
    pub fn result(&self) -> &Type {
        &self.result
    }

    /// Checks that all literal patterns have Go's syntax. Compilation also accepts what earlier releases did.
    pub(crate) fn check_patterns(&self) -> Result<(), String> {
        self.patterns.iter().try_for_each(|pattern| Pattern::parse(pattern).map(drop))
    }

    /// Whether it asks for a variable.
    pub fn uses(&self, variable: &str) -> bool {
        self.root.names(variable)
    }

    /// Evaluates it; what that costs is taken from the budget.
    ///
    /// # Errors
    /// When the expression makes no sense for these values, or costs more than it may.
    pub fn evaluate<'a>(&'a self, scope: &mut Scope<'a>, budget: &mut u64) -> Result<Value<'a>, Fault> {
        let limit = CALL_LIMIT.min(*budget);
        scope.work.limit(limit);
        scope.work.know(&self.patterns);
        let value = scope.eval(&self.root);
        *budget -= limit - scope.work.left().min(limit);
        value
    }

    /// Evaluates it as a condition.
    ///
    /// # Errors
    /// As [`Program::evaluate`], and when it gives neither true nor false.
    pub fn is_true<'a>(&'a self, scope: &mut Scope<'a>, budget: &mut u64) -> Result<bool, Fault> {
        match self.evaluate(scope, budget)? {
            Value::Bool(value) => Ok(value),
            other => Err(Fault::new(format!("expected a bool but got {}", other.type_name()))),
        }
    }
}
