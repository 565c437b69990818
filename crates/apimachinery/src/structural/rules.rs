//! `x-kubernetes-validations`: rules in CEL (upstream: `schema/cel/validation.go`).
//!
//! A rule that cannot be read is refused with its definition ([`check_rules`]). One that an older release has stored
//! all the same is left out here: its kind worked without it.

mod budget;
mod definition;
mod field_path;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::Node;
use super::limits::is_full;
use super::ratchet::{OldItems, is_unchanged};
use super::typed::type_of;
use crate::cel::{BUDGET, Env, Fault, Program, Scope, Type, Value, escape};
use crate::field::{ErrorType, FieldError, Path};

pub use budget::check_costs;
pub(super) use definition::check as check_rules;

const WORD: &str = "x-kubernetes-validations";
/// How errors call the type of what a rule is about.
const SELF: &str = "selfType";
/// The longest message that an expression may make, in bytes (upstream: `MaxEvaluatedMessageExpressionSizeBytes`).
const LONGEST_MESSAGE: usize = 5 * 1024;

/// The rules of a schema and of those within it; there are none where nobody has written any.
#[derive(Debug)]
pub(super) struct Rules {
    own: Vec<Rule>,
    of: Type,
    /// The `type` of the schema, which errors show for the value.
    shown: String,
    items: Option<Box<Rules>>,
    fields: BTreeMap<String, Rules>,
    additional: Option<Box<Rules>>,
}

#[derive(Debug)]
struct Rule {
    program: Program,
    /// The rule as written, for its message.
    text: String,
    message: String,
    message_program: Option<Program>,
    reason: ErrorType,
    /// Where below the value the fault is; the root: it is the value's own.
    place: Path,
    uses_old: bool,
    is_old_optional: bool,
}

impl Rules {
    pub(super) fn read(node: Node<'_>, is_resource: bool) -> Option<Self> {
        Self::of(node, type_of(node, is_resource, SELF))
    }

    fn of(node: Node<'_>, of: Option<Type>) -> Option<Self> {
        let inside = |inner: Node<'_>, known: Option<Type>| {
            let of = known.or_else(|| type_of(inner, inner.is_embedded(), SELF));
            Self::of(inner, of)
        };
        let part = match &of {
            Some(Type::List(list)) => Some(list.item.clone()),
            Some(Type::Map(entry)) => Some(entry.1.clone()),
            _ => None,
        };
        let items = node.items().and_then(|items| inside(items, part.clone())).map(Box::new);
        let additional = node.additional().flatten().and_then(|inner| inside(inner, part)).map(Box::new);
        let mut fields = BTreeMap::new();
        for (name, property) in node.properties().into_iter().flatten() {
            let known = match &of {
                Some(Type::Object(object)) => {
                    escape(name).and_then(|name| object.fields.get(&*name).cloned())
                }
                _ => None,
            };
            if let Some(rules) = inside(Node(property), known) {
                fields.insert(name.clone(), rules);
            }
        }
        let of = of.unwrap_or(Type::Dyn);
        let own: Vec<Rule> = written(node).filter_map(|rule| Rule::read(rule, node, &of).ok()).collect();
        let is_bare = own.is_empty() && items.is_none() && additional.is_none() && fields.is_empty();
        (!is_bare).then(|| Self { own, of, shown: node.type_name().to_owned(), items, fields, additional })
    }

    /// What the rules say against a value. `old` is what stood in its place: rules that compare the two are asked only
    /// where there is something, and others only complain of what has changed since.
    pub(super) fn check(
        &self,
        node: Node<'_>,
        new: &Json,
        old: Option<&Json>,
        path: &Path,
    ) -> Vec<FieldError> {
        let mut check = Check { errors: Vec::new(), budget: BUDGET };
        let _ = check.value(self, node, new, old, false, path);
        check.errors
    }
}

/// The rules that stand in a schema, and in what it combines by `allOf`.
fn written(node: Node<'_>) -> impl Iterator<Item = &Json> {
    let combined = node.list("allOf").iter().flat_map(|inner| Node(inner).list(WORD));
    node.list(WORD).iter().chain(combined)
}

/// What is wrong with a rule: the word of the rule that it is about, and how.
#[derive(Debug)]
struct Mistake {
    word: &'static str,
    detail: String,
}

fn is_old_optional(rule: &Json) -> bool {
    rule["optionalOldSelf"] == true
}

/// What a rule sees.
fn env(rule: &Json, of: &Type) -> Env {
    let old = if is_old_optional(rule) { Type::optional(of.clone()) } else { of.clone() };
    Env::new([("self", of.clone()), ("oldSelf", old)])
}

impl Rule {
    fn read(rule: &Json, node: Node<'_>, of: &Type) -> Result<Self, Mistake> {
        let said = |word: &str| rule[word].as_str().unwrap_or_default().trim().to_owned();
        let wrong = |word, detail: String| Mistake { word, detail };
        let env = env(rule, of);
        let text = said("rule");
        let program = Program::compile(&text, &env);
        let program = program.map_err(|why| wrong("rule", format!("compilation failed: {why}")))?;
        if !matches!(program.result(), Type::Bool | Type::Dyn) {
            return Err(wrong("rule", "cel expression must evaluate to a bool".to_owned()));
        }
        let message_program = match said("messageExpression") {
            expression if expression.is_empty() => None,
            expression => {
                let compiled = Program::compile(&expression, &env);
                let compiled = compiled.map_err(|why| {
                    wrong("messageExpression", format!("messageExpression compilation failed: {why}"))
                })?;
                if !matches!(compiled.result(), Type::String | Type::Dyn) {
                    let words = "messageExpression must evaluate to a string";
                    return Err(wrong("messageExpression", words.to_owned()));
                }
                Some(compiled)
            }
        };
        let place = match rule["fieldPath"].as_str().unwrap_or_default() {
            "" => Path::root(),
            text => field_path::read(text, node)
                .map_err(|why| wrong("fieldPath", format!("fieldPath must be a valid path: {why}")))?,
        };
        Ok(Self {
            uses_old: program.uses("oldSelf"),
            program,
            text,
            message: said("message"),
            message_program,
            reason: match rule["reason"].as_str().unwrap_or_default() {
                "FieldValueForbidden" => ErrorType::Forbidden,
                "FieldValueRequired" => ErrorType::Required,
                "FieldValueDuplicate" => ErrorType::Duplicate,
                _ => ErrorType::Invalid,
            },
            place,
            is_old_optional: is_old_optional(rule),
        })
    }

    /// How errors about its evaluation call it.
    fn name(&self) -> &str {
        if self.message.is_empty() { &self.text } else { &self.message }
    }
}

/// No further rule is asked: the budget is spent.
struct Spent;

struct Check {
    errors: Vec<FieldError>,
    budget: u64,
}

impl Check {
    /// `ratchets`: an enclosing value is unchanged, so only transition rules can reject this one.
    fn value(
        &mut self,
        rules: &Rules,
        node: Node<'_>,
        new: &Json,
        old: Option<&Json>,
        ratchets: bool,
        path: &Path,
    ) -> Result<(), Spent> {
        if new.is_null() {
            return Ok(());
        }
        let is_type = matches!(path.as_str(), "apiVersion" | "kind");
        let ratchets = ratchets || !is_type && old.is_some_and(|old| is_unchanged(node, new, old));
        self.own(rules, new, old.filter(|old| !old.is_null()), ratchets, path)?;
        if let (Json::Array(items), Some(inside), Some(schema)) = (new, &rules.items, node.items()) {
            let old = OldItems::new(node, old);
            for (at, item) in items.iter().enumerate() {
                self.value(inside, schema, item, old.get(item), ratchets, &path.index(at))?;
            }
        }
        for (name, value) in new.as_object().into_iter().flatten() {
            let (inside, path) = match (rules.fields.get(name), &rules.additional) {
                (Some(inside), _) => (inside, path.child(name)),
                (None, Some(inside)) => (&**inside, path.key(name)),
                (None, None) => continue,
            };
            let Some(schema) = node.field(name).flatten() else { continue };
            self.value(inside, schema, value, old.and_then(|old| old.get(name)), ratchets, &path)?;
        }
        Ok(())
    }

    fn own(
        &mut self,
        rules: &Rules,
        new: &Json,
        old: Option<&Json>,
        ratchets: bool,
        path: &Path,
    ) -> Result<(), Spent> {
        for rule in &rules.own {
            if rule.uses_old && old.is_none() && !rule.is_old_optional {
                continue;
            }
            let before = || match old.map(|old| Value::from_json(old, &rules.of)) {
                old if rule.is_old_optional => Value::Optional(old.map(std::sync::Arc::new)),
                old => old.unwrap_or(Value::Null),
            };
            let mut scope = Scope::new([("self", Value::from_json(new, &rules.of)), ("oldSelf", before())]);
            let outcome = rule.program.is_true(&mut scope, &mut self.budget);
            let invalid = |words: String| FieldError::invalid(path, rules.shown.as_str(), words);
            match outcome {
                Ok(true) => {}
                _ if is_full(&self.errors) => return Err(Spent),
                Ok(false) => {
                    if rule.uses_old || !ratchets {
                        let error = self.refusal(rule, rules, &mut scope, path);
                        self.errors.push(error);
                    }
                }
                Err(Fault::Failed(why)) => {
                    self.errors.push(invalid(format!("{why} evaluating rule: {}", rule.name())));
                }
                Err(Fault::Exhausted) => {
                    let words = match self.budget {
                        0 => "validation failed due to running out of cost budget, no further validation rules will be run"
                            .to_owned(),
                        _ => format!(
                            "'{}': no further validation rules will be run due to call cost exceeds limit for rule: {}",
                            Fault::Exhausted,
                            rule.name()
                        ),
                    };
                    self.errors.push(invalid(words));
                    return Err(Spent);
                }
            }
        }
        Ok(())
    }

    fn refusal<'a>(
        &mut self,
        rule: &'a Rule,
        rules: &Rules,
        scope: &mut Scope<'a>,
        path: &Path,
    ) -> FieldError {
        let made = rule.message_program.as_ref().and_then(|program| {
            let Ok(Value::String(text)) = program.evaluate(scope, &mut self.budget) else { return None };
            let text = text.trim().to_owned();
            (!text.is_empty() && text.len() <= LONGEST_MESSAGE && !text.contains('\n')).then_some(text)
        });
        let detail = made.unwrap_or_else(|| match rule.message.as_str() {
            "" => format!("failed rule: {}", rule.text),
            message => message.to_owned(),
        });
        let place = match rule.place.as_str() {
            // As upstream calls the whole object.
            "" if path.as_str().is_empty() => Path::new("<nil>"),
            "" => path.clone(),
            below if below.starts_with('[') => Path::new(&format!("{path}{below}")),
            below => path.child(below),
        };
        match rule.reason {
            ErrorType::Forbidden => FieldError::forbidden(&place, detail),
            ErrorType::Required => FieldError::required(&place, detail),
            ErrorType::Duplicate => FieldError::duplicate(&place, rules.shown.as_str()),
            _ => FieldError::invalid(&place, rules.shown.as_str(), detail),
        }
    }
}
