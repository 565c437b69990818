//! `matchConditions`: which requests a webhook or a policy is about, besides its rules and selectors (upstream:
//! `apiserver/pkg/admission/plugin/webhook/matchconditions`).

use std::collections::BTreeSet;

use apimachinery::cel::{BUDGET, Env, Program, Type};
use apimachinery::field::{FieldError, Path};
use apimachinery::names;
use serde_json::Value;

use super::seen::{Seen, env};
use crate::check::{self, ErrorList, Errors};
use crate::value::{items, text};

/// The most that one list may have.
const MOST: usize = 64;

/// A list of `matchConditions`, read once and asked for each request.
#[derive(Debug, Default)]
pub struct MatchConditions(Vec<(String, Result<Program, String>)>);

impl MatchConditions {
    /// Reads the `matchConditions` of a webhook.
    pub fn of_webhook(list: &Value) -> Self {
        Self::read(list, &env(&Type::Dyn, None))
    }

    pub(super) fn read(list: &Value, env: &Env) -> Self {
        let one = |condition: &Value| {
            let expression = text(&condition["expression"]).trim().to_owned();
            let program = compile(&expression, env, &[Type::Bool]);
            (expression, program)
        };
        Self(items(list).iter().map(one).collect())
    }

    /// Whether the request is one that is meant: all conditions hold. One that does not decides, whatever is wrong
    /// with others.
    ///
    /// # Errors
    /// Why that cannot be said: `failurePolicy` says what follows.
    pub fn hold(&self, seen: &Seen<'_>) -> Result<bool, String> {
        if self.0.is_empty() {
            return Ok(true);
        }
        let (mut scope, mut budget, mut faults) = (seen.scope(), BUDGET, Vec::new());
        for (expression, program) in &self.0 {
            let outcome = match program {
                Ok(program) => program.is_true(&mut scope, &mut budget).map_err(|fault| fault.to_string()),
                Err(why) => Err(why.clone()),
            };
            match outcome {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(why) => faults.push(failed(expression, &why)),
            }
        }
        match faults.as_slice() {
            [] => Ok(true),
            [one] => Err(one.clone()),
            many => Err(format!("[{}]", many.join(", "))),
        }
    }
}

/// How errors of an evaluation read.
pub(super) fn failed(expression: &str, why: &str) -> String {
    format!("expression '{expression}' resulted in error: {why}")
}

/// Reads an expression that gives one of these types; anything else only shows when it is evaluated.
pub(super) fn compile(expression: &str, env: &Env, wanted: &[Type]) -> Result<Program, String> {
    let program = Program::compile(expression, env).map_err(|why| format!("compilation failed: {why}"))?;
    let result = program.result();
    if *result != Type::Dyn && !wanted.is_empty() && !wanted.contains(result) {
        let named: Vec<String> = wanted.iter().map(ToString::to_string).collect();
        return Err(match named.as_slice() {
            [one] => format!("must evaluate to {one} but got {result}"),
            many => format!("must evaluate to one of [{}] but got {result}", many.join(" ")),
        });
    }
    Ok(program)
}

/// What is wrong with the `matchConditions` of a webhook (upstream: `validateMatchConditions`).
pub fn check_match_conditions(list: &Value, path: &Path) -> Vec<FieldError> {
    let mut errors = Errors::new();
    check_conditions(&mut errors, list, path, &env(&Type::Dyn, None));
    errors
}

pub(super) fn check_conditions(errors: &mut Errors, list: &Value, path: &Path, env: &Env) {
    let (list, mut seen) = (items(list), BTreeSet::new());
    if list.len() > MOST {
        errors.add(FieldError::too_many(path, list.len(), MOST));
    }
    for (at, condition) in list.iter().enumerate() {
        let (path, name) = (path.index(at), text(&condition["name"]));
        check_expression(errors, &path.child("expression"), &condition["expression"], env, &[Type::Bool]);
        check::required_name(errors, &path.child("name"), name, names::qualified_name);
        if !name.is_empty() && !seen.insert(name) {
            errors.add(FieldError::duplicate(&path.child("name"), name));
        }
    }
}

/// The expression must be there and make sense.
pub(super) fn check_expression(errors: &mut Errors, path: &Path, said: &Value, env: &Env, wanted: &[Type]) {
    let expression = text(said).trim();
    if expression.is_empty() {
        errors.add(FieldError::required(path, ""));
    } else if let Err(why) = compile(expression, env, wanted) {
        errors.add(FieldError::invalid(path, said.clone(), why));
    }
}
