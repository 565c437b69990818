//! What an expression may cost at the most, before anybody evaluates it. Definitions are refused by these figures, so
//! they are upstream's to the unit (`cel-go/checker/cost.go`, `pkg/cel/library/cost.go`), oddities included: what a
//! schema does not bound counts as large as a request may be, and what no schema speaks of as larger still.

mod calls;
mod extent;

use std::collections::HashMap;
use std::sync::Arc;

use super::check::Checker;
use super::syntax::{Access, Expr, How, Kind, Literal, Loop};
use super::types::Type;
use super::{Env, parse};
use extent::{Place, Range};

pub use extent::Extent;

const NEW_LIST: u64 = 10;
const NEW_MAP: u64 = 30;
const NEW_OBJECT: u64 = 40;

/// The most that one evaluation may cost, with variables that hold what `root` says. `None`: the expression makes no
/// sense, which [`super::Program::compile`] explains.
pub fn estimate(text: &str, env: &Env, root: &Extent) -> Option<u64> {
    let expr = parse::parse(text).ok()?;
    let mut checker = Checker::new(env).that_notes_types();
    checker.check(&expr);
    if !checker.issues.is_empty() {
        return None;
    }
    let mut estimator = Estimator { root, types: checker.types.unwrap_or_default(), locals: Vec::new() };
    Some(estimator.cost(&expr).cost)
}

/// What is known of a part of an expression.
#[derive(Clone, Debug, Default)]
struct Estimate<'s> {
    cost: u64,
    place: Place<'s>,
    /// How much it holds, where that can be said.
    size: Option<Range>,
    inside: Option<Inside>,
}

/// How much the entries of a list or a map hold that an expression has made.
#[derive(Clone, Copy, Debug)]
struct Inside {
    key: Range,
    value: Range,
    is_list: bool,
}

impl Estimate<'_> {
    fn size(&self) -> Range {
        self.size.unwrap_or(Range::ANY)
    }
}

impl Inside {
    fn or(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        let (one, other) = one.zip(other)?;
        Some(Self { key: one.key.or(other.key), value: one.value.or(other.value), is_list: one.is_list })
    }
}

/// A variable of a macro.
struct Local<'s> {
    name: Arc<str>,
    place: Place<'s>,
    size: Option<Range>,
}

struct Estimator<'s> {
    root: &'s Extent,
    /// By the address of the part.
    types: HashMap<usize, Type>,
    locals: Vec<Local<'s>>,
}

impl<'s> Estimator<'s> {
    fn type_of(&self, expr: &Expr) -> &Type {
        self.types.get(&std::ptr::from_ref(expr).addr()).unwrap_or(&Type::Dyn)
    }

    fn cost(&mut self, expr: &Expr) -> Estimate<'s> {
        let mut found = match &expr.kind {
            Kind::Literal(literal) => {
                Estimate { size: Some(Range::exactly(length(literal))), ..Estimate::default() }
            }
            Kind::Name(name) => self.name(name),
            Kind::Select { of, field, how } => self.select(of, field, *how),
            Kind::Call { name, is_member, args, .. } => self.call(name, *is_member, args),
            Kind::And(all) | Kind::Or(all) => {
                let costs = all.iter().map(|part| self.cost(part).cost);
                Estimate { cost: costs.fold(0, u64::saturating_add), ..Estimate::default() }
            }
            Kind::If(parts) => self.condition(parts),
            Kind::List(items) => {
                let (mut cost, mut value) = (NEW_LIST, None::<Range>);
                for (_, item) in items {
                    let item = self.cost(item);
                    cost = cost.saturating_add(item.cost);
                    value = Some(value.map_or(item.size(), |value| value.or(item.size())));
                }
                let value = value.unwrap_or(Range::exactly(0));
                let inside = Some(Inside { key: Range::exactly(1), value, is_list: true });
                let size = Some(Range::exactly(items.len() as u64));
                Estimate { cost, size, inside, place: Place::Nowhere }
            }
            Kind::Map(entries) => self.map(entries),
            Kind::Made { fields, .. } => {
                let costs = fields.iter().map(|(_, _, value)| self.cost(value).cost);
                Estimate { cost: costs.fold(NEW_OBJECT, u64::saturating_add), ..Estimate::default() }
            }
            Kind::Loop(one) if matches!(one.how, How::OptMap | How::OptFlatMap) => self.look_into(one),
            Kind::Loop(one) => self.repeat(one),
        };
        let by_type = || is_scalar(self.type_of(expr)).then_some(Range::exactly(1));
        found.size = found.size.or_else(|| found.place.size()).or_else(by_type);
        if let (None, Kind::Name(name)) = (found.size, &expr.kind) {
            found.size = self.local(name).and_then(|local| local.size);
        }
        found
    }

    fn local(&self, name: &str) -> Option<&Local<'s>> {
        self.locals.iter().rev().find(|local| *local.name == *name)
    }

    fn name(&self, name: &str) -> Estimate<'s> {
        let place = self.local(name).map_or(Place::At(self.root), |local| local.place);
        Estimate { cost: 1, place, ..Estimate::default() }
    }

    fn select(&mut self, of: &Expr, field: &str, how: Access) -> Estimate<'s> {
        let whole = self.cost(of);
        let is_looked_up = matches!(self.type_of(of), Type::Map(_) | Type::Object(_) | Type::BuiltIn(_));
        let cost = match how {
            Access::Test => return Estimate { cost: whole.cost, ..Estimate::default() },
            Access::Optional => {
                return Estimate { cost: whole.cost.saturating_add(1), ..Estimate::default() };
            }
            Access::Plain => whole.cost.saturating_add(u64::from(is_looked_up)),
        };
        Estimate { cost, place: whole.place.field(self.root, field), ..Estimate::default() }
    }

    fn condition(&mut self, parts: &[Expr; 3]) -> Estimate<'s> {
        let [condition, then, other] = parts.each_ref().map(|part| self.cost(part));
        Estimate {
            cost: condition.cost.saturating_add(then.cost.max(other.cost)),
            size: Some(then.size().or(other.size())),
            inside: Inside::or(then.inside, other.inside),
            place: Place::Nowhere,
        }
    }

    fn map(&mut self, entries: &[(bool, Expr, Expr)]) -> Estimate<'s> {
        let (mut cost, mut sizes) = (NEW_MAP, None::<(Range, Range)>);
        for (_, key, value) in entries {
            let (key, value) = (self.cost(key), self.cost(value));
            cost = cost.saturating_add(key.cost).saturating_add(value.cost);
            let known = sizes.unwrap_or((key.size(), value.size()));
            sizes = Some((known.0.or(key.size()), known.1.or(value.size())));
        }
        let (key, value) = sizes.unwrap_or((Range::exactly(0), Range::exactly(0)));
        let inside = Some(Inside { key, value, is_list: false });
        let size = Some(Range::exactly(entries.len() as u64));
        Estimate { cost, size, inside, place: Place::Nowhere }
    }

    /// `a.optMap(x, …)` reads as `a.hasValue() ? optional.of(…) : optional.none()`, with `x` for `a.value()`.
    fn look_into(&mut self, one: &Loop) -> Estimate<'s> {
        let over = self.cost(&one.over);
        let inner = match self.type_of(&one.over) {
            Type::Optional(inner) => (**inner).clone(),
            _ => Type::Dyn,
        };
        let size = is_scalar(&inner).then_some(Range::exactly(1));
        let count = self.locals.len();
        let names = one.names.iter().cloned();
        self.locals.extend(names.map(|name| Local { name, place: Place::Nowhere, size }));
        let body = self.cost(&one.body).cost;
        self.locals.truncate(count);
        let wraps = u64::from(one.how == How::OptMap);
        let look = over.cost.saturating_add(1);
        let cost = look.saturating_add(look).saturating_add(body).saturating_add(NEW_LIST + wraps);
        Estimate { cost, ..Estimate::default() }
    }

    /// What the macro becomes: a loop that starts with something, looks in each turn whether it goes on, takes a step,
    /// and has a result in the end.
    fn repeat(&mut self, one: &Loop) -> Estimate<'s> {
        let over = self.cost(&one.over);
        let is_list =
            over.inside.map_or(matches!(self.type_of(&one.over), Type::List(_)), |inside| inside.is_list);
        let count = self.locals.len();
        let key = (over.place.keys(self.root, is_list), over.inside.map(|inside| inside.key));
        let value = (over.place.items(self.root), over.inside.map(|inside| inside.value));
        let item = if is_list { value } else { key };
        let known = if one.names.len() == 1 { vec![item] } else { vec![key, value] };
        let names = one.names.iter().cloned().zip(known);
        self.locals.extend(names.map(|(name, (place, size))| Local { name, place, size }));
        let filter = one.filter.as_ref().map_or(0, |filter| self.cost(filter).cost);
        let body = self.cost(&one.body);
        self.locals.truncate(count);
        let (start, turn, end) = match one.how {
            How::All => (0, 3, 1),
            How::Exists => (0, 4, 1),
            How::ExistsOne => (0, 2, 2),
            How::Filter => (NEW_LIST, 3 + NEW_LIST, 1),
            How::TransformMap => (NEW_MAP, 3, 1),
            How::TransformMapEntry => (NEW_MAP, 2, 1),
            How::Map | How::SortBy | How::OptMap | How::OptFlatMap => (NEW_LIST, 2 + NEW_LIST, 1),
        };
        let turn = body.cost.saturating_add(filter).saturating_add(turn);
        let turns = over.size().most.saturating_mul(turn);
        let value = match one.how {
            How::Map => Some(body.size()),
            How::Filter | How::SortBy => Some(item.0.size().or(item.1).unwrap_or(Range::ANY)),
            _ => None,
        };
        let inside = value.map(|value| Inside {
            key: Range::exactly(1),
            value: value.or(Range::exactly(0)),
            is_list: true,
        });
        let makes_many = !matches!(one.how, How::All | How::Exists | How::ExistsOne);
        let size = if makes_many { over.size() } else { Range::exactly(1) };
        let cost = over.cost.saturating_add(start + end).saturating_add(turns);
        Estimate { cost, size: Some(size), inside, place: Place::Nowhere }
    }
}

fn length(literal: &Literal) -> u64 {
    match literal {
        Literal::Text(text) => text.chars().count() as u64,
        Literal::Bytes(bytes) => bytes.len() as u64,
        _ => 1,
    }
}

/// Whether all values of the type are equally large.
fn is_scalar(of: &Type) -> bool {
    match of {
        Type::Bool | Type::Double | Type::Duration | Type::Int | Type::Timestamp | Type::Uint => true,
        Type::Optional(inner) => is_scalar(inner),
        _ => false,
    }
}
