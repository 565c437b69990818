//! An expression, read.

use std::sync::{Arc, OnceLock};

use super::library::Function;

/// An expression or a part of one.
#[derive(Debug)]
pub(super) struct Expr {
    /// The byte that errors point at.
    pub(super) offset: usize,
    /// How deep it nests.
    pub(super) height: usize,
    pub(super) kind: Kind,
}

#[derive(Debug)]
pub(super) enum Kind {
    Literal(Literal),
    Name(Arc<str>),
    Select {
        operand: Box<Expr>,
        field: Arc<str>,
        kind: Access,
    },
    /// A function or an operator; what it is called on comes first.
    Call {
        name: Arc<str>,
        /// `None`: there is none of this name.
        function: Option<&'static Function>,
        /// Set by the checker to replace `function` where the result depends on a static type.
        specialized: OnceLock<&'static Function>,
        is_member: bool,
        args: Vec<Expr>,
    },
    And(Vec<Expr>),
    Or(Vec<Expr>),
    If(Box<[Expr; 3]>),
    /// Items; those with `true` are optional.
    List(Vec<(bool, Expr)>),
    /// Keys and values.
    Map(Vec<(bool, Expr, Expr)>),
    /// `Object.spec{replicas: 3}`
    ObjectLiteral {
        name: Arc<str>,
        fields: Vec<(bool, Arc<str>, Expr)>,
    },
    Comprehension(Box<Comprehension>),
}

#[derive(Clone, Debug)]
pub(super) enum Literal {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Text(Arc<str>),
    Bytes(Arc<[u8]>),
}

/// How a field is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// `a.b`
    Plain,
    /// `a.?b`
    Optional,
    /// `has(a.b)`
    Presence,
}

/// A macro that goes over a list or a map, or looks into an optional value.
#[derive(Debug)]
pub(super) struct Comprehension {
    pub(super) kind: MacroKind,
    pub(super) range: Expr,
    /// With two names: places and items, or keys and values.
    pub(super) variables: Vec<Arc<str>>,
    pub(super) filter: Option<Expr>,
    pub(super) body: Expr,
}

/// What becomes of each item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MacroKind {
    All,
    Exists,
    ExistsOne,
    Filter,
    SortBy,
    Map,
    TransformMap,
    TransformMapEntry,
    OptMap,
    OptFlatMap,
}

impl Expr {
    /// The parts, as they stand in the text.
    pub(super) fn children(&self) -> Vec<&Self> {
        match &self.kind {
            Kind::Literal(_) | Kind::Name(_) => Vec::new(),
            Kind::Select { operand, .. } => vec![operand],
            Kind::Call { args, .. } => args.iter().collect(),
            Kind::And(operands) | Kind::Or(operands) => operands.iter().collect(),
            Kind::If(parts) => parts.iter().collect(),
            Kind::List(items) => items.iter().map(|(_, item)| item).collect(),
            Kind::Map(entries) => entries.iter().flat_map(|(_, key, value)| [key, value]).collect(),
            Kind::ObjectLiteral { fields, .. } => fields.iter().map(|(_, _, value)| value).collect(),
            Kind::Comprehension(comprehension) => [&comprehension.range]
                .into_iter()
                .chain(&comprehension.filter)
                .chain([&comprehension.body])
                .collect(),
        }
    }

    /// Whether the variable is asked for anywhere.
    pub(super) fn references(&self, variable: &str) -> bool {
        matches!(&self.kind, Kind::Name(name) if **name == *variable)
            || self.children().into_iter().any(|child| child.references(variable))
    }
}
