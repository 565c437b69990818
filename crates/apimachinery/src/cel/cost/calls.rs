//! What calls of functions cost, besides their arguments.

use super::extent::{Place, Range};
use super::{Estimate, Estimator, Inside};
use crate::cel::opaque::{FORMAT, URL};
use crate::cel::syntax::{Expr, Kind, Literal};
use crate::cel::types::Type;

/// A look at a letter.
const LETTER: f64 = 0.1;
/// A letter of a regular expression, for each that it looks at.
const PATTERN: f64 = 0.25;
/// What asking the authorizer costs: two questions fit into one expression.
const QUESTION: u64 = 350_000;
/// How long the regular expressions of named formats are at the most.
const FORMAT_PATTERN: f64 = 128.0;
/// The longest name of such a format.
const FORMAT_NAME: u64 = 64;
/// The bytes of an address.
const ADDRESS: u64 = 16;

/// So many, each for this much, rounded up.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "too much is the most"
)]
fn scaled(count: u64, each: f64) -> u64 {
    (count as f64 * each).ceil() as u64
}

/// A function that is called with these arguments; the one that it is called on comes first.
struct Call<'c, 's> {
    args: &'c [Estimate<'s>],
    types: &'c [Type],
    exprs: &'c [Expr],
    is_member: bool,
}

/// What it costs, and how large its result is, where that can be said.
type Priced = (u64, Option<Range>);

impl<'s> Estimator<'s> {
    pub(super) fn call(&mut self, name: &str, is_member: bool, exprs: &[Expr]) -> Estimate<'s> {
        let args: Vec<Estimate<'_>> = exprs.iter().map(|arg| self.cost(arg)).collect();
        let types: Vec<Type> = exprs.iter().map(|arg| self.type_of(arg).clone()).collect();
        let total = args.iter().fold(0, |sum: u64, arg| sum.saturating_add(arg.cost));
        let first = args.first().cloned().unwrap_or_default();
        match name {
            "dyn" => {
                return Estimate { cost: total.saturating_add(1), place: Place::Nowhere, ..first };
            }
            "_[_]" => {
                let size = first.inside.map(|inside| inside.value);
                let place = first.place.items(self.root);
                return Estimate { cost: total.saturating_add(1), size, place, inside: None };
            }
            _ => {}
        }
        let call = Call { args: &args, types: &types, exprs, is_member };
        let (cost, size) = call.priced(name, self.root);
        let inside = match (name, args.as_slice()) {
            ("_+_", [one, other]) => Inside::or(one.inside, other.inside),
            _ => None,
        };
        Estimate { cost: total.saturating_add(cost), size, inside, place: Place::Nowhere }
    }
}

impl Call<'_, '_> {
    fn size(&self, at: usize) -> Range {
        self.args.get(at).map_or(Range::ANY, Estimate::size)
    }

    fn letters(&self, at: usize) -> u64 {
        scaled(self.size(at).most, LETTER)
    }

    /// The value of an integer literal, or zero if it is negative.
    fn literal(&self, at: usize) -> Option<u64> {
        match self.exprs.get(at)?.kind {
            Kind::Literal(Literal::Int(value)) => Some(u64::try_from(value).unwrap_or(0)),
            _ => None,
        }
    }

    fn is(&self, at: usize, of: &Type) -> bool {
        self.types.get(at) == Some(of)
    }

    fn priced(&self, name: &str, root: &super::Extent) -> Priced {
        let of = self.size(0);
        match name {
            "check" => (QUESTION, None),
            "_==_" | "_!=_" => (self.equality(name), None),
            "_<_" | "_<=_" | "_>_" | "_>=_" => {
                let letters = scaled(of.most.min(self.size(1).most), LETTER);
                let cost = match self.types.first() {
                    Some(Type::String | Type::Bytes) => letters,
                    Some(Type::Dyn) => letters.max(1),
                    _ => 1,
                };
                (cost, None)
            }
            "_+_" => self.sum(),
            "@in" => match self.types.get(1) {
                Some(Type::Map(_)) => (1, None),
                Some(Type::List(_)) => (self.size(1).most, None),
                _ => (self.size(1).most.max(1), None),
            },
            "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" => (self.traversal(root), None),
            "matches" if self.is_member => (self.pattern(), None),
            "find" | "findAll" => (self.pattern(), Some(Range { least: 0, most: of.most })),
            "contains" => (self.letters(0).saturating_mul(self.letters(1)), None),
            "startsWith" | "endsWith" => (self.letters(1), None),
            "url" | "jsonpatch.escapeKey" | "lowerAscii" | "upperAscii" | "substring" | "trim" => {
                (self.letters(0), Some(of))
            }
            "replace" => (scaled(of.most, 2.0 * LETTER), Some(self.replaced())),
            "split" => (scaled(of.most, 2.0 * LETTER), Some(Range { least: 0, most: self.pieces() })),
            // Upstream also charges for these calls. Earlier releases did not, and their CRDs must stay valid.
            "sort" | "distinct" | "reverse" | "flatten" => (1, Some(of)),
            "slice" => (
                1,
                Some(Range {
                    least: 0,
                    most: self.literal(2).unwrap_or(of.most).saturating_sub(self.literal(1).unwrap_or(0)),
                }),
            ),
            "lists.range" => (1, self.literal(0).map(Range::exactly)),
            "join" => self.joined(root),
            "format" if self.is_member => (self.letters(0), None),
            "ip.isCanonical" => (scaled(of.most, 2.0 * LETTER), None),
            "ip" if self.is_member => (1, None),
            "ip" | "cidr" | "isIP" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver" => {
                (self.letters(0), None)
            }
            "containsIP" | "containsCIDR" => {
                let read = if self.is(1, &Type::String) { self.letters(1) } else { 0 };
                let mask = if name == "containsCIDR" { scaled(ADDRESS, LETTER) + 1 } else { 0 };
                (read.saturating_add(scaled(2 * ADDRESS, LETTER) + mask), None)
            }
            "validate" => (scaled(self.letters(1), FORMAT_PATTERN * PATTERN), None),
            _ => self.converted(name),
        }
    }

    fn converted(&self, name: &str) -> Priced {
        let of = self.size(0);
        let larger = |by: u64, more: u64| Range {
            least: of.least.saturating_add(more),
            most: of.most.saturating_mul(by).saturating_add(more),
        };
        match name {
            "bytes" if self.is(0, &Type::String) => (self.letters(0), Some(larger(4, 0))),
            "string" if self.is(0, &Type::Bytes) => {
                (self.letters(0), Some(Range { least: of.least / 4, most: of.most }))
            }
            // For `dyn`, such as an int-or-string, upstream takes the size from the only overload that reports one.
            "string" if self.is(0, &Type::Dyn) => (1, Some(Range { least: of.least / 4, most: of.most })),
            "bytes" if self.is(0, &Type::Dyn) => (1, Some(larger(4, 0))),
            "strings.quote" => (self.letters(0), Some(larger(2, 2))),
            _ => (1, None),
        }
    }

    fn equality(&self, name: &str) -> u64 {
        match self.types.first() {
            Some(Type::Opaque(FORMAT)) if name == "_==_" => scaled(FORMAT_NAME, LETTER),
            Some(Type::Opaque(of)) if name == "_==_" && *of != URL => 1,
            _ => scaled(self.size(0).most.min(self.size(1).most), LETTER),
        }
    }

    /// `+` joins texts and lists, too.
    fn sum(&self) -> Priced {
        let size = self.size(0).plus(self.size(1));
        let (has_list, has_text) = (
            self.types.iter().any(|of| matches!(of, Type::List(_))),
            self.types.iter().any(|of| matches!(of, Type::String | Type::Bytes)),
        );
        match (has_list, has_text) {
            (true, _) => (1, Some(size)),
            (_, true) => (scaled(size.most, LETTER), Some(size)),
            _ if self.types.iter().all(|of| *of == Type::Dyn) => {
                (scaled(size.most, LETTER).max(1), Some(size))
            }
            _ => (1, None),
        }
    }

    /// A look at each item, and at its letters if it has any.
    fn traversal(&self, root: &super::Extent) -> u64 {
        let Some(Type::List(list)) = self.types.first() else { return self.letters(0) };
        let letters = match list.item {
            Type::String | Type::Bytes => scaled(self.item(root).most, LETTER),
            _ => 0,
        };
        self.size(0).most.saturating_mul(letters.saturating_add(1))
    }

    /// How much an item of the list holds that the function is called on.
    fn item(&self, root: &super::Extent) -> Range {
        match self.args.first().map(|of| of.place) {
            Some(place @ Place::At(_)) => place.items(root).size().unwrap_or(Range::ANY),
            _ => Range::ANY,
        }
    }

    fn pattern(&self) -> u64 {
        let letters = scaled(self.size(0).most.saturating_add(1), LETTER);
        letters.saturating_mul(scaled(self.size(1).most, PATTERN))
    }

    /// How long a text is in which some letters were replaced.
    fn replaced(&self) -> Range {
        let (of, from, to) = (self.size(0), self.size(1), self.size(2));
        let times = |length: u64, one: u64| scaled(length, 1.0 / one as f64);
        let (most, rest) = match from.least {
            // Something comes before and after each letter.
            0 => (of.most.saturating_add(1), of.most),
            least if to.most <= least => (0, of.most),
            least => (times(of.most, least), 0),
        };
        let (least, kept) = match from.most {
            0 => (of.least.saturating_add(1), of.least),
            most if most <= to.least => (0, of.least),
            most => (times(of.least, most), 0),
        };
        Range { least, most }.times(to).plus(Range { least: kept, most: rest })
    }

    /// Into how many parts a text is split at the most.
    fn pieces(&self) -> u64 {
        match self.exprs.get(2).map(|limit| &limit.kind) {
            Some(Kind::Literal(Literal::Int(limit))) => limit.cast_unsigned(),
            _ => self.size(0).most,
        }
    }

    fn joined(&self, root: &super::Extent) -> Priced {
        let count = self.size(0);
        let mut size = if self.is(0, &Type::Dyn) { Range::exactly(0) } else { count.times(self.item(root)) };
        if self.args.len() > 1 {
            let gaps = Range { least: count.least.saturating_sub(1), most: count.most.saturating_sub(1) };
            size = size.plus(self.size(1).times(gaps));
        }
        (scaled(size.most, LETTER), Some(size))
    }
}
