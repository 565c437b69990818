//! Finds out the type of an expression, and what in it can never work (language definition, "Gradual Type Checking").
//! The words are those of upstream's checker.

use std::collections::HashMap;
use std::sync::Arc;

use super::Env;
use super::issue::Issue;
use super::library::{self, Function};
use super::opaque::{AUTHORIZER, RESOURCE_CHECK};
use super::syntax::{Access, Expr, How, Kind, Literal, Loop};
use super::timestamp::Timestamp;
use super::types::Type;
use super::well_known;
use crate::duration;
use crate::structural::patterns::{CACHE_SIZE, Pattern};

/// Larger types become `dyn`. Each `.map(x, {x: x})` in a chain doubles the size.
const MAX_TYPE_SIZE: usize = 128;
/// The limit on reported issues, each of which repeats its source line, and on the argument types listed in one.
const MAX_REPORTED: usize = 10;

/// Names that stand for types.
const TYPE_NAMES: [&str; 13] = [
    "optional_type",
    "bool",
    "int",
    "uint",
    "double",
    "string",
    "bytes",
    "list",
    "map",
    "null_type",
    "type",
    "google.protobuf.Timestamp",
    "google.protobuf.Duration",
];

pub(super) fn is_type_name(name: &str) -> bool {
    TYPE_NAMES.contains(&name) || name == super::opaque::IP || name == super::opaque::CIDR
}

pub(super) struct Checker<'e> {
    env: &'e Env,
    locals: Vec<(Arc<str>, Type)>,
    pub(super) issues: Vec<Issue>,
    /// The regular expressions that stand in the text.
    pub(super) patterns: Vec<Arc<str>>,
    /// Their total compiled size.
    pattern_size: u64,
    /// Whether literals may mix types, as they may anywhere inside a call of `format`.
    allows_mixed: bool,
    /// The types of all parts, by their addresses, for whoever asks for them.
    pub(super) types: Option<HashMap<usize, Type>>,
}

impl<'e> Checker<'e> {
    pub(super) fn new(env: &'e Env) -> Self {
        Self {
            env,
            locals: Vec::new(),
            issues: Vec::new(),
            patterns: Vec::new(),
            pattern_size: 0,
            allows_mixed: false,
            types: None,
        }
    }

    pub(super) fn that_notes_types(self) -> Self {
        Self { types: Some(HashMap::new()), ..self }
    }

    fn wrong(&mut self, at: usize, words: impl Into<String>) -> Type {
        if self.issues.len() < MAX_REPORTED {
            self.issues.push(Issue::new(at, words));
        }
        Type::Dyn
    }

    pub(super) fn check(&mut self, expr: &Expr) -> Type {
        let found = Some(self.find(expr)).filter(|found| found.size() <= MAX_TYPE_SIZE).unwrap_or(Type::Dyn);
        if let Some(types) = &mut self.types {
            types.insert(std::ptr::from_ref(expr).addr(), found.clone());
        }
        found
    }

    fn find(&mut self, expr: &Expr) -> Type {
        match &expr.kind {
            Kind::Literal(literal) => match literal {
                Literal::Null => Type::Null,
                Literal::Bool(_) => Type::Bool,
                Literal::Int(_) => Type::Int,
                Literal::Uint(_) => Type::Uint,
                Literal::Double(_) => Type::Double,
                Literal::Text(_) => Type::String,
                Literal::Bytes(_) => Type::Bytes,
            },
            Kind::Name(name) => match self.name(expr.at, name) {
                // A variable defined as `variables` would otherwise nest the types of all earlier ones.
                Type::Object(_) if **name == *"variables" => Type::Dyn,
                found => found,
            },
            Kind::Select { of, field, how } => self.select(expr, of, field, *how),
            Kind::Call { name, function, specialized, is_member, args } => {
                let result = self.call(expr.at, name, *function, *is_member, args);
                if **name == *"sum"
                    && let Some(sum) = library::find(&format!("@sum.{result}"))
                {
                    specialized.get_or_init(|| sum);
                }
                result
            }
            Kind::And(all) => self.logic(all, "_&&_"),
            Kind::Or(all) => self.logic(all, "_||_"),
            Kind::If(parts) => self.condition(expr.at, parts),
            Kind::List(items) => {
                let mut joined = None;
                for (is_optional, item) in items {
                    joined = Some(self.joined(joined, item, *is_optional));
                }
                Type::list(joined.unwrap_or(Type::Dyn))
            }
            Kind::Map(entries) => {
                let (mut keys, mut values) = (None, None);
                for (is_optional, key, value) in entries {
                    keys = Some(self.joined(keys, key, false));
                    values = Some(self.joined(values, value, *is_optional));
                }
                Type::map(keys.unwrap_or(Type::Dyn), values.unwrap_or(Type::Dyn))
            }
            Kind::Made { name, fields } => self.made(expr.at, name, fields),
            Kind::Loop(one) => self.repeat(expr.at, one),
        }
    }

    fn name(&mut self, at: usize, name: &Arc<str>) -> Type {
        let local = self.locals.iter().rev().find(|(known, _)| known == name);
        if let Some((_, found)) = local {
            return found.clone();
        }
        if let Some(found) = self.env.variable(name) {
            return found.clone();
        }
        if is_type_name(name) {
            return Type::Type;
        }
        self.wrong(at, format!("undeclared reference to '{name}' (in container '')"))
    }

    fn select(&mut self, expr: &Expr, of: &Expr, field: &Arc<str>, how: Access) -> Type {
        let whole = match &of.kind {
            Kind::Name(name) if **name == *"variables" => self.name(of.at, name),
            _ => self.check(of),
        };
        let (inner, was_optional) = match &whole {
            Type::Optional(inner) => ((**inner).clone(), true),
            _ => (whole.clone(), false),
        };
        let found = match inner.field(field) {
            Some(found) => found,
            None if inner == Type::Opaque(AUTHORIZER) && **field == *"requestResource" => {
                Type::Opaque(RESOURCE_CHECK)
            }
            None if matches!(inner, Type::Object(_) | Type::BuiltIn(_)) => {
                self.wrong(expr.at, format!("undefined field '{field}'"))
            }
            None => self.wrong(expr.at, format!("type '{whole}' does not support field selection")),
        };
        match how {
            Access::Test => Type::Bool,
            Access::Plain if !was_optional => found,
            _ => Type::optional(found),
        }
    }

    fn call(
        &mut self,
        at: usize,
        name: &str,
        function: Option<&'static Function>,
        is_member: bool,
        args: &[Expr],
    ) -> Type {
        let allowed_mixed = self.allows_mixed;
        self.allows_mixed |= name == "format";
        let mut types = Vec::with_capacity(args.len());
        for arg in args {
            types.push(self.check(arg));
        }
        self.allows_mixed = allowed_mixed;
        self.literals(name, is_member, args);
        let Some(function) = function else {
            return self.wrong(at, format!("undeclared reference to '{name}' (in container '')"));
        };
        let mut result = None;
        for overload in function.overloads.iter().filter(|overload| !overload.is_dynamic) {
            let mut letters = Vec::new();
            let fits = overload.is_member == is_member
                && overload.args.len() == types.len()
                && overload.args.iter().zip(&types).all(|(wanted, given)| wanted.takes(given, &mut letters));
            if !fits {
                continue;
            }
            // An empty literal takes its element type from the other arguments.
            letters.clear();
            for ((wanted, given), _) in
                overload.args.iter().zip(&types).zip(args).filter(|(_, arg)| !is_empty_literal(arg))
            {
                wanted.takes(given, &mut letters);
            }
            let found = overload.result.with(&letters);
            match &result {
                None => result = Some(found),
                Some(known) if *known == found => {}
                // What it is shows when it is evaluated.
                Some(_) => return Type::Dyn,
            }
        }
        result.unwrap_or_else(|| self.no_overload(at, name, is_member, &types))
    }

    fn no_overload(&mut self, at: usize, name: &str, is_member: bool, types: &[Type]) -> Type {
        let shown = |types: &[Type]| {
            types.iter().take(MAX_REPORTED).map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };
        let applied = match types.split_first() {
            Some((of, rest)) if is_member => format!("{of}.({})", shown(rest)),
            _ => format!("({})", shown(types)),
        };
        self.wrong(at, format!("found no matching overload for '{name}' applied to '{applied}'"))
    }

    /// What stands in the text is read now: nobody is to find out later that it is no regular expression.
    fn literals(&mut self, name: &str, is_member: bool, args: &[Expr]) {
        let literal = |arg: Option<&Expr>| match arg.map(|arg| (arg.at, &arg.kind)) {
            Some((at, Kind::Literal(Literal::Text(text)))) => Some((at, Arc::clone(text))),
            _ => None,
        };
        match name {
            "matches" | "find" | "findAll" => {
                let Some((at, pattern)) = literal(args.get(1)) else { return };
                if self.pattern_size > CACHE_SIZE || self.patterns.contains(&pattern) {
                    return;
                }
                match Pattern::cached(&pattern) {
                    Ok(parsed) => {
                        self.patterns.push(pattern);
                        self.pattern_size += parsed.size;
                        if self.pattern_size > CACHE_SIZE {
                            self.wrong(at, "the regular expressions are too large in total: use fewer counted repetitions");
                        }
                    }
                    Err(_) => drop(self.wrong(at, format!("invalid {name} argument"))),
                }
            }
            "duration" | "timestamp" if !is_member => {
                let Some((at, text)) = literal(args.first()) else { return };
                let is_right = if name == "duration" {
                    duration::parse(&text).is_some()
                } else {
                    Timestamp::parse(&text).is_some()
                };
                if !is_right {
                    self.wrong(at, format!("invalid {name} argument"));
                }
            }
            _ => {}
        }
    }

    fn logic(&mut self, all: &[Expr], name: &str) -> Type {
        for (nth, part) in all.iter().enumerate() {
            let found = self.check(part);
            if !is_truth(&found) {
                let types = if nth == 0 { [found, Type::Bool] } else { [Type::Bool, found] };
                self.no_overload(part.at, name, false, &types);
            }
        }
        Type::Bool
    }

    fn condition(&mut self, at: usize, parts: &[Expr; 3]) -> Type {
        let [condition, then, other] = parts.each_ref().map(|part| self.check(part));
        let mut letters = Vec::new();
        let fits = Type::Any('A').takes(&then, &mut letters) && Type::Any('A').takes(&other, &mut letters);
        if !is_truth(&condition) || !fits {
            return self.no_overload(at, "_?_:_", false, &[condition, then, other]);
        }
        if then == other {
            then
        } else if then == Type::Null {
            other
        } else if other == Type::Null {
            then
        } else {
            Type::Dyn
        }
    }

    /// The type of a list's items so far, and of one more: literals hold values of one type.
    fn joined(&mut self, known: Option<Type>, item: &Expr, is_optional: bool) -> Type {
        let mut found = self.check(item);
        if is_optional {
            found = match found {
                Type::Optional(inner) => (*inner).clone(),
                Type::Dyn => Type::Dyn,
                other => {
                    self.wrong(item.at, format!("expected type 'optional_type(dyn)' but found '{other}'"))
                }
            };
        }
        match known {
            None => found,
            Some(known) if known == found => known,
            Some(known) if self.allows_mixed || known.takes(&found, &mut Vec::new()) => Type::Dyn,
            Some(known) => self.wrong(item.at, format!("expected type '{known}' but found '{found}'")),
        }
    }

    fn made(&mut self, at: usize, name: &Arc<str>, fields: &[(bool, Arc<str>, Expr)]) -> Type {
        if let Some(declared) = well_known::fields(name) {
            for (is_optional, field, value) in fields {
                match declared.iter().find(|(known, _)| *known == &**field) {
                    Some((_, wanted)) => self.joined(Some(wanted.clone()), value, *is_optional),
                    None => self.wrong(value.at, format!("undefined field '{field}'")),
                };
            }
            return Type::Dyn;
        }
        let is_known = **name == *"Object" || name.starts_with("Object.") || **name == *"JSONPatch";
        if !self.env.makes_objects || !is_known {
            return self.wrong(at, format!("undeclared reference to '{name}' (in container '')"));
        }
        for (_, field, value) in fields {
            let found = match self.check(value) {
                Type::List(list) => list.item.clone(),
                other => other,
            };
            let wanted = format!("{name}.{field}");
            if **name == *"JSONPatch" {
                if !matches!(&**field, "op" | "path" | "from" | "value") {
                    self.wrong(value.at, format!("undefined field '{field}'"));
                }
            } else if matches!(&found, Type::Made(found) if **found != *wanted) {
                self.wrong(
                    value.at,
                    format!("expected type of field '{field}' is '{wanted}' but provided type is '{found}'"),
                );
            }
        }
        Type::Made(Arc::clone(name))
    }

    fn repeat(&mut self, at: usize, one: &Loop) -> Type {
        let over = self.check(&one.over);
        let is_optional = matches!(one.how, How::OptMap | How::OptFlatMap);
        let entries = match &over {
            Type::Optional(inner) if is_optional => Some(((**inner).clone(), Type::Dyn)),
            Type::Dyn => Some((Type::Dyn, Type::Dyn)),
            _ if is_optional => None,
            other => other.entries(),
        };
        let Some((key, value)) = entries else {
            let words = if is_optional {
                format!("found no matching overload for 'hasValue' applied to '{over}.()'")
            } else {
                format!(
                    "expression of type '{over}' cannot be range of a comprehension (must be list, map, or dynamic)"
                )
            };
            return self.wrong(one.over.at, words);
        };
        // With one variable it stands for the items of a list, and for the keys of a map.
        let item = if matches!(over, Type::List(_)) { value.clone() } else { key.clone() };
        let count = self.locals.len();
        match one.names.as_slice() {
            [name] => self.locals.push((Arc::clone(name), item.clone())),
            [first, second] => {
                self.locals.push((Arc::clone(first), key.clone()));
                self.locals.push((Arc::clone(second), value));
            }
            _ => {}
        }
        if let Some(filter) = &one.filter {
            let found = self.check(filter);
            self.must_be_true(filter.at, &found, "_?_:_");
        }
        let body = self.check(&one.body);
        self.locals.truncate(count);
        match one.how {
            How::All => self.must_be_true(at, &body, "_&&_"),
            How::Exists => self.must_be_true(at, &body, "_||_"),
            How::ExistsOne => self.must_be_true(at, &body, "_?_:_"),
            How::Filter => {
                self.must_be_true(at, &body, "_?_:_");
                Type::list(item)
            }
            How::SortBy
                if matches!(over, Type::Map(_))
                    || matches!(
                        body,
                        Type::List(_) | Type::Map(_) | Type::Object(_) | Type::Optional(_) | Type::Opaque(_)
                    ) =>
            {
                self.no_overload(at, "sortBy", true, &[over, body])
            }
            How::SortBy => Type::list(item),
            How::TransformMapEntry if !matches!(body, Type::Map(_) | Type::Dyn) => {
                self.no_overload(at, "transformMapEntry", true, &[over, body])
            }
            How::Map => Type::list(body),
            How::TransformMap => Type::map(key, body),
            How::TransformMapEntry | How::OptFlatMap => body,
            How::OptMap => Type::optional(body),
        }
    }

    fn must_be_true(&mut self, at: usize, found: &Type, name: &str) -> Type {
        if !is_truth(found) {
            self.no_overload(at, name, false, &[Type::Bool, found.clone()]);
        }
        Type::Bool
    }
}

fn is_truth(found: &Type) -> bool {
    matches!(found, Type::Bool | Type::Dyn)
}

fn is_empty_literal(expr: &Expr) -> bool {
    match &expr.kind {
        Kind::List(items) => items.is_empty(),
        Kind::Map(entries) => entries.is_empty(),
        Kind::Call { name, .. } => **name == *"optional.none",
        _ => false,
    }
}
