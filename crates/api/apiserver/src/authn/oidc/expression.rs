//! CEL expressions over `claims` or `user` (upstream: `pkg/authentication/cel`).

use cel::{Env, Program, Scope, Type};
use serde_json::Value;

use super::require;

/// The only variable of an expression.
#[derive(Clone, Copy)]
pub(super) enum Variable {
    Claims,
    User,
}

impl Variable {
    fn declaration(self) -> (&'static str, Type) {
        match self {
            Self::Claims => ("claims", Type::map(Type::String, Type::Dyn)),
            Self::User => {
                let fields = [
                    ("username", Type::String),
                    ("uid", Type::String),
                    ("groups", Type::list(Type::String)),
                    ("extra", Type::map(Type::String, Type::list(Type::String))),
                ];
                ("user", Type::object("kubernetes.UserInfo", fields))
            }
        }
    }
}

/// A compiled expression.
pub(super) struct Expression {
    pub(super) text: String,
    program: Program,
    variable: (&'static str, Type),
}

impl Expression {
    pub(super) fn compile(field: &str, text: String, variable: Variable) -> Result<Self, String> {
        require(!text.is_empty(), field, "write a CEL expression")?;
        let variable = variable.declaration();
        let program = Program::compile(&text, &Env::new([variable.clone()]))
            .and_then(|program| program.check_patterns().map(|()| program))
            .map_err(|error| {
                format!("{field}: {text:?} does not compile: {}", error.lines().next().unwrap_or_default())
            })?;
        Ok(Self { text, program, variable })
    }

    pub(super) fn can_be_bool(&self) -> bool {
        matches!(self.program.result(), Type::Bool | Type::Dyn)
    }

    /// Returns whether the text contains `claims.NAME` or `claims.?NAME`.
    pub(super) fn selects_claim(&self, name: &str) -> bool {
        let text = self.text.replace(".?", ".");
        let mut paths = text.split(|letter: char| !letter.is_alphanumeric() && !"._".contains(letter));
        paths.any(|path| path.split('.').take(2).eq(["claims", name]))
    }

    pub(super) fn evaluate(&self, input: &Value) -> Result<Value, String> {
        let (name, ty) = &self.variable;
        let mut scope = Scope::new([(*name, cel::Value::from_json(input, ty))]);
        let result = self.program.evaluate(&mut scope, &mut { cel::CALL_LIMIT });
        let value = result.map_err(|error| format!("cannot evaluate {:?}: {error}", self.text))?;
        value.to_json().ok_or_else(|| format!("the result of {:?} has an unsupported type", self.text))
    }
}

/// Converts all numbers to doubles, which is their type in upstream's expressions.
pub(super) fn convert_numbers(value: &mut Value) {
    match value {
        Value::Number(number) => *value = number.as_f64().into(),
        Value::Array(items) => items.iter_mut().for_each(convert_numbers),
        Value::Object(fields) => fields.values_mut().for_each(convert_numbers),
        _ => {}
    }
}
