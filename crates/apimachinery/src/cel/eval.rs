//! Evaluates expressions (language definition, "Evaluation"). Every step is paid for ([`Work`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Program;
use super::check::is_type_name;
use super::library::{Function, Outcome, none, some, sort_by_keys};
use super::opaque::{Opaque, Step};
use super::syntax::{Access, Expr, How, Kind, Literal, Loop};
use super::value::{Key, Text, Value};
use super::well_known;
use super::work::{Fault, Work};

/// How deep evaluation goes, variables that ask for others included.
const DEEPEST: usize = 300;
/// The limit on the nesting of values, which are compared and dropped recursively. Chained macros add to it.
const MAX_VALUE_DEPTH: u16 = 250;

/// What expressions see.
pub struct Scope<'a> {
    globals: Vec<(&'a str, Value<'a>)>,
    /// `variables.NAME`, each evaluated when it is first asked for.
    variables: &'a [(String, Program)],
    known: Vec<Option<Outcome<'a>>>,
    locals: Vec<(&'a str, Value<'a>)>,
    pub(super) work: Work,
    depth: usize,
}

impl<'a> Scope<'a> {
    /// A scope with these variables.
    pub fn new(globals: impl IntoIterator<Item = (&'a str, Value<'a>)>) -> Self {
        Self {
            globals: globals.into_iter().collect(),
            variables: &[],
            known: Vec::new(),
            locals: Vec::new(),
            work: Work::new(0),
            depth: 0,
        }
    }

    /// The same with expressions that others call `variables.NAME`.
    #[must_use]
    pub fn with_variables(mut self, variables: &'a [(String, Program)]) -> Self {
        self.known = variables.iter().map(|_| None).collect();
        self.variables = variables;
        self
    }

    pub(super) fn eval(&mut self, expr: &'a Expr) -> Outcome<'a> {
        if self.depth >= DEEPEST {
            return Err(Fault::new("the expression nests too deeply"));
        }
        self.depth += 1;
        let value = self.step(expr);
        self.depth -= 1;
        if value.as_ref().is_ok_and(|value| value.depth() > MAX_VALUE_DEPTH) {
            return Err(Fault::new("the value nests too deeply"));
        }
        value
    }

    fn step(&mut self, expr: &'a Expr) -> Outcome<'a> {
        match &expr.kind {
            Kind::Literal(literal) => Ok(match literal {
                Literal::Null => Value::Null,
                Literal::Bool(value) => Value::Bool(*value),
                Literal::Int(value) => Value::Int(*value),
                Literal::Uint(value) => Value::Uint(*value),
                Literal::Double(value) => Value::Double(*value),
                Literal::Text(text) => Value::String(Text::Borrowed(text)),
                Literal::Bytes(bytes) => Value::Bytes(Arc::clone(bytes)),
            }),
            Kind::Name(name) => self.name(name),
            Kind::Select { of, field, how } => self.select(of, field, *how),
            Kind::Call { name, function, specialized, is_member, args } => {
                self.call(name, specialized.get().copied().or(*function), *is_member, args)
            }
            Kind::And(all) => self.logic(all, false),
            Kind::Or(all) => self.logic(all, true),
            Kind::If(parts) => {
                let [condition, then, other] = &**parts;
                match self.eval(condition)? {
                    Value::Bool(true) => self.eval(then),
                    Value::Bool(false) => self.eval(other),
                    _ => Err(Fault::new("no such overload")),
                }
            }
            Kind::List(items) => self.list(items),
            Kind::Map(entries) => self.map(entries),
            Kind::Made { name, fields } => self.made(name, fields),
            Kind::Loop(one) => match one.how {
                How::OptMap | How::OptFlatMap => self.look_into(one),
                _ => self.repeat(one),
            },
        }
    }

    fn call(
        &mut self,
        name: &str,
        function: Option<&Function>,
        is_member: bool,
        args: &'a [Expr],
    ) -> Outcome<'a> {
        let mut values = Vec::with_capacity(args.len());
        for arg in args {
            // These functions evaluate their second argument only if they need it.
            match (values.as_slice(), name) {
                ([Value::Optional(Some(inner))], "orValue") => return Ok(Value::clone(inner)),
                // cel-go also returns a receiver that is not an optional.
                ([first], "or" | "orValue") if !matches!(first, Value::Optional(None)) => {
                    return Ok(first.clone());
                }
                ([Value::Optional(None)], "_[_]" | "_[?_]") => return Ok(none()),
                _ => values.push(self.eval(arg)?),
            }
        }
        function.ok_or_else(|| Fault::new("no such overload"))?.call(is_member, &values, &mut self.work)
    }

    fn global(&self, name: &str) -> Option<Value<'a>> {
        self.globals.iter().find(|(known, _)| *known == name).map(|(_, value)| value.clone())
    }

    fn name(&mut self, name: &'a str) -> Outcome<'a> {
        self.work.charge(1)?;
        let local = self.locals.iter().rev().find(|(known, _)| *known == name);
        if let Some((_, value)) = local {
            return Ok(value.clone());
        }
        match self.global(name) {
            Some(value) => Ok(value),
            None if is_type_name(name) => Ok(Value::Type(name.into())),
            None => Err(Fault::new(format!("no such attribute(s): {name}"))),
        }
    }

    fn select(&mut self, of: &'a Expr, field: &'a Arc<str>, how: Access) -> Outcome<'a> {
        self.work.charge(1)?;
        if let Kind::Name(name) = &of.kind
            && **name == *"variables"
            && let Some(at) = self.variables.iter().position(|(known, _)| **known == **field)
        {
            return match how {
                Access::Test => Ok(Value::Bool(true)),
                Access::Optional => self.variable(at).map(some),
                Access::Plain => self.variable(at),
            };
        }
        let whole = self.eval(of)?;
        let (whole, was_optional) = match whole {
            Value::Optional(Some(inner)) => ((*inner).clone(), true),
            Value::Optional(None) if how == Access::Test => return Ok(Value::Bool(false)),
            Value::Optional(None) => return Ok(none()),
            other => (other, false),
        };
        let found = match &whole {
            Value::Map(map) => map.field(field),
            Value::Opaque(Opaque::Question(question))
                if question.step == Step::Who && **field == *"requestResource" =>
            {
                self.global("authorizer.requestResource")
            }
            Value::List(_) => return Err(Fault::new("unsupported index type 'string' in list")),
            _ => None,
        };
        if let Some(Value::Bytes(bytes)) = &found {
            self.work.letters(bytes.len())?;
        }
        match (how, found) {
            (Access::Test, found) => Ok(Value::Bool(found.is_some())),
            (Access::Plain, found) if !was_optional => {
                found.ok_or_else(|| Fault::new(format!("no such key: {field}")))
            }
            (_, found) => Ok(found.map_or_else(none, some)),
        }
    }

    /// What a variable says; it sees nothing of whoever asks.
    fn variable(&mut self, at: usize) -> Outcome<'a> {
        if let Some(known) = &self.known[at] {
            return known.clone();
        }
        let program = &self.variables[at].1;
        self.work.know(&program.patterns);
        let locals = std::mem::take(&mut self.locals);
        let value = self.eval(&program.root);
        self.locals = locals;
        self.known[at] = Some(value.clone());
        value
    }

    /// `&&` and `||` look at all parts before they give up: one may decide, whatever is wrong with others.
    fn logic(&mut self, all: &'a [Expr], decides: bool) -> Outcome<'a> {
        let mut fault = None;
        for part in all {
            match self.eval(part) {
                Ok(Value::Bool(value)) if value == decides => return Ok(Value::Bool(decides)),
                Ok(Value::Bool(_)) => {}
                Ok(_) => fault = fault.or_else(|| Some(Fault::new("no such overload"))),
                Err(Fault::Exhausted) => return Err(Fault::Exhausted),
                Err(other) => fault = fault.or(Some(other)),
            }
        }
        fault.map_or(Ok(Value::Bool(!decides)), Err)
    }

    /// The value of an entry; `None`: an optional one that has none.
    fn entry(&mut self, is_optional: bool, expr: &'a Expr) -> Result<Option<Value<'a>>, Fault> {
        match self.eval(expr)? {
            Value::Optional(value) if is_optional => Ok(value.map(|value| (*value).clone())),
            _ if is_optional => Err(Fault::new("no such overload")),
            value => Ok(Some(value)),
        }
    }

    fn list(&mut self, items: &'a [(bool, Expr)]) -> Outcome<'a> {
        self.work.charge(items.len().max(10) as u64)?;
        let mut list = Vec::with_capacity(items.len());
        for (is_optional, item) in items {
            list.extend(self.entry(*is_optional, item)?);
        }
        Ok(Value::list(list))
    }

    fn map(&mut self, entries: &'a [(bool, Expr, Expr)]) -> Outcome<'a> {
        self.work.charge((2 * entries.len()).max(30) as u64)?;
        let mut map = BTreeMap::new();
        for (is_optional, key, value) in entries {
            let key = self.eval(key)?;
            let key = self.key(&key)?;
            // In cel-go the last entry for a key wins.
            match self.entry(*is_optional, value)? {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        Ok(Value::map(map))
    }

    fn key(&mut self, key: &Value<'a>) -> Result<Key, Fault> {
        if let Value::String(text) = key {
            self.work.bytes(text.len())?;
        }
        key.to_key().ok_or_else(|| Fault::new(format!("unsupported key type: {}", key.type_name())))
    }

    fn made(&mut self, name: &'a Arc<str>, fields: &'a [(bool, Arc<str>, Expr)]) -> Outcome<'a> {
        self.work.charge((2 * fields.len()).max(40) as u64)?;
        let mut made = BTreeMap::new();
        for (is_optional, field, value) in fields {
            if let Some(value) = self.entry(*is_optional, value)? {
                self.work.bytes(field.len())?;
                made.insert(super::escape::unescape(field).into(), value);
            }
        }
        well_known::convert(name, &made).unwrap_or_else(|| Ok(Value::object(Arc::clone(name), made)))
    }

    /// `optMap`, `optFlatMap`
    fn look_into(&mut self, one: &'a Loop) -> Outcome<'a> {
        let inner = match self.eval(&one.over)? {
            Value::Optional(Some(inner)) => (*inner).clone(),
            Value::Optional(None) => return Ok(none()),
            _ => return Err(Fault::new("no such overload")),
        };
        let Some(name) = one.names.first() else { return Ok(none()) };
        self.locals.push((name, inner));
        let value = self.eval(&one.body);
        self.locals.pop();
        if one.how == How::OptMap { value.map(some) } else { value }
    }

    fn repeat(&mut self, one: &'a Loop) -> Outcome<'a> {
        let over = self.eval(&one.over)?;
        let count = self.locals.len();
        let mut result = Collected::new(one.how);
        let outcome = match &over {
            Value::List(list) => (0..list.len()).try_for_each(|at| {
                let Some(item) = list.get(at) else { return Ok(()) };
                self.turn(one, &Value::Int(at as i64), item, false, &mut result)
            }),
            Value::Map(map) => {
                self.work.charge(map.len() as u64)?;
                let mut entries = map.entries().into_iter();
                entries.try_for_each(|(key, value)| {
                    let key = map.escaped(key).charged(&mut self.work)?;
                    self.turn(one, &key, value, true, &mut result)
                })
            }
            _ => return Err(Fault::new("no such overload")),
        };
        self.locals.truncate(count);
        match outcome {
            Ok(()) if one.how == How::SortBy => sort_by_keys(result.list, &result.sort_keys, &mut self.work),
            Ok(()) => result.finish(),
            Err(Stop::Decided(value)) => Ok(Value::Bool(value)),
            Err(Stop::Failed(fault)) => Err(fault),
        }
    }

    /// One turn of a loop.
    fn turn(
        &mut self,
        one: &'a Loop,
        key: &Value<'a>,
        value: Value<'a>,
        is_map: bool,
        result: &mut Collected<'a>,
    ) -> Result<(), Stop> {
        self.work.charge(1)?;
        let count = self.locals.len();
        let value = value.charged(&mut self.work)?;
        let item = if is_map { key.clone() } else { value.clone() };
        match one.names.as_slice() {
            [name] => self.locals.push((name, item.clone())),
            [first, second] => self.locals.extend([(&**first, key.clone()), (&**second, value)]),
            _ => {}
        }
        let outcome = self.turned(one, key, item, result);
        self.locals.truncate(count);
        outcome
    }

    fn turned(
        &mut self,
        one: &'a Loop,
        key: &Value<'a>,
        item: Value<'a>,
        result: &mut Collected<'a>,
    ) -> Result<(), Stop> {
        if let Some(filter) = &one.filter {
            match self.eval(filter)? {
                Value::Bool(true) => {}
                Value::Bool(false) => return Ok(()),
                _ => return Err(Fault::new("no such overload").into()),
            }
        }
        let body = self.eval(&one.body);
        let truth = |body: Outcome<'a>| match body {
            Ok(Value::Bool(value)) => Ok(value),
            Ok(_) => Err(Fault::new("no such overload")),
            Err(fault) => Err(fault),
        };
        match one.how {
            How::All | How::Exists => match truth(body) {
                Ok(value) if value == (one.how == How::Exists) => return Err(Stop::Decided(value)),
                Ok(_) => {}
                Err(Fault::Exhausted) => return Err(Fault::Exhausted.into()),
                Err(fault) => result.fault = result.fault.take().or(Some(fault)),
            },
            How::ExistsOne => result.count += usize::from(truth(body)?),
            How::SortBy => {
                result.sort_keys.push(body?);
                result.list.push(item);
            }
            How::Filter => {
                if truth(body)? {
                    result.list.push(item);
                }
            }
            How::TransformMap => {
                let key = self.key(key)?;
                result.map.insert(key, body?);
            }
            How::TransformMapEntry => {
                let Value::Map(entry) = body? else { return Err(Fault::new("no such overload").into()) };
                self.work.charge(2 * entry.len() as u64)?;
                for (key, value) in entry.entries() {
                    let key = self.key(&key)?;
                    if result.map.insert(key, value.charged(&mut self.work)?).is_some() {
                        return Err(Fault::new("insert failed: key already exists").into());
                    }
                }
            }
            How::Map | How::OptMap | How::OptFlatMap => result.list.push(body?),
        }
        Ok(())
    }
}

/// Why a loop ends before its last turn.
enum Stop {
    Decided(bool),
    Failed(Fault),
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Self {
        Self::Failed(fault)
    }
}

/// What a loop has come to so far.
struct Collected<'a> {
    how: How,
    /// Of `all` and `exists`: what was wrong with a turn, should no other decide.
    fault: Option<Fault>,
    count: usize,
    list: Vec<Value<'a>>,
    sort_keys: Vec<Value<'a>>,
    map: BTreeMap<Key, Value<'a>>,
}

impl<'a> Collected<'a> {
    fn new(how: How) -> Self {
        Self { how, fault: None, count: 0, list: Vec::new(), sort_keys: Vec::new(), map: BTreeMap::new() }
    }

    fn finish(self) -> Outcome<'a> {
        match (self.how, self.fault) {
            (_, Some(fault)) => Err(fault),
            (How::All, _) => Ok(Value::Bool(true)),
            (How::Exists, _) => Ok(Value::Bool(false)),
            (How::ExistsOne, _) => Ok(Value::Bool(self.count == 1)),
            (How::TransformMap | How::TransformMapEntry, _) => Ok(Value::map(self.map)),
            _ => Ok(Value::list(self.list)),
        }
    }
}
