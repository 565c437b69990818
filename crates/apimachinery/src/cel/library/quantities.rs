//! Amounts of resources (upstream: `pkg/cel/library/quantity.go`).

use super::{Entry, Outcome, no_overload};
use crate::cel::amount::Amount;
use crate::cel::opaque::Opaque;
use crate::cel::value::Value::{self, Bool, Double, Int, String};
use crate::cel::work::{Fault, Work};

pub(super) const FUNCTIONS: &[Entry] = &[
    ("quantity(string): quantity", |args, work| match args {
        [String(text)] => {
            work.letters(text.len())?;
            Amount::parse(text).map(amount).map_err(|error| Fault::new(error.to_string()))
        }
        _ => no_overload(),
    }),
    ("isQuantity(string): bool", |args, work| match args {
        [String(text)] => {
            work.letters(text.len())?;
            Ok(Bool(Amount::parse(text).is_ok()))
        }
        _ => no_overload(),
    }),
    ("sign(quantity): int", sign),
    ("(quantity).sign(): int", sign),
    ("(quantity).isInteger(): bool", |args, _| {
        Ok(Bool(matches!(args, [Value::Opaque(Opaque::Quantity(quantity))] if quantity.is_integer())))
    }),
    ("(quantity).asInteger(): int", |args, _| {
        whole(args).map(Int).ok_or_else(|| Fault::new("cannot convert value to integer"))
    }),
    ("(quantity).asApproximateFloat(): double", |args, _| match args {
        [Value::Opaque(Opaque::Quantity(quantity))] => Ok(Double(quantity.to_float())),
        _ => no_overload(),
    }),
    ("(quantity).add(quantity): quantity", |args, _| both(args, |a, b| amount(a.plus(b)))),
    ("(quantity).add(int): quantity", |args, _| both(args, |a, b| amount(a.plus(b)))),
    ("(quantity).sub(quantity): quantity", |args, _| both(args, |a, b| amount(a.plus(b.negated())))),
    ("(quantity).sub(int): quantity", |args, _| both(args, |a, b| amount(a.plus(b.negated())))),
    ("(quantity).isGreaterThan(quantity): bool", |args, _| both(args, |a, b| Bool(a.compare(b).is_gt()))),
    ("(quantity).isLessThan(quantity): bool", |args, _| both(args, |a, b| Bool(a.compare(b).is_lt()))),
    ("(quantity).compareTo(quantity): int", |args, _| both(args, |a, b| Int(a.compare(b) as i64))),
];

fn amount<'a>(quantity: Amount) -> Value<'a> {
    Value::Opaque(Opaque::Quantity(quantity.into()))
}

fn sign<'a>(args: &[Value<'a>], _: &mut Work) -> Outcome<'a> {
    match args {
        [Value::Opaque(Opaque::Quantity(quantity))] => Ok(Int(if quantity.exact.is_zero() {
            0
        } else if quantity.exact.is_negative() {
            -1
        } else {
            1
        })),
        _ => no_overload(),
    }
}

fn whole(args: &[Value<'_>]) -> Option<i64> {
    match args {
        [Value::Opaque(Opaque::Quantity(quantity))] => quantity.to_integer(),
        _ => None,
    }
}

fn both<'a>(args: &[Value<'a>], operation: impl Fn(Amount, Amount) -> Value<'a>) -> Outcome<'a> {
    match args {
        [Value::Opaque(Opaque::Quantity(a)), Value::Opaque(Opaque::Quantity(b))] => Ok(operation(**a, **b)),
        [Value::Opaque(Opaque::Quantity(a)), Int(b)] => Ok(operation(**a, Amount::from_int(*b))),
        _ => no_overload(),
    }
}
