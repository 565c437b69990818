//! Arithmetic and comparison (language definition, "List of Standard Definitions").

use std::cmp::Ordering;

use jiff::SignedDuration;

use super::{Entry, Outcome, compare, equal, no_overload};
use crate::cel::value::Value::{self, Bool, Bytes, Double, Duration, Int, List, String, Timestamp, Uint};
use crate::cel::work::{Fault, Work};

pub(super) const FUNCTIONS: &[Entry] = &[
    ("_+_(int, int): int", |args, _| ints(args, i64::checked_add)),
    ("_+_(uint, uint): uint", |args, _| uints(args, u64::checked_add)),
    ("_+_(double, double): double", |args, _| doubles(args, |a, b| a + b)),
    ("_+_(string, string): string", join),
    ("_+_(bytes, bytes): bytes", join),
    ("_+_(list<A>, list<A>): list<A>", |args, work| super::lists::joined(args, work)),
    ("_+_(timestamp, duration): timestamp", |args, _| later(args, false)),
    ("_+_(duration, timestamp): timestamp", |args, _| match args {
        [span, moment] => later(&[moment.clone(), span.clone()], false),
        _ => no_overload(),
    }),
    ("_+_(duration, duration): duration", |args, _| spans(args, SignedDuration::checked_add)),
    ("_-_(int, int): int", |args, _| ints(args, i64::checked_sub)),
    ("_-_(uint, uint): uint", |args, _| uints(args, u64::checked_sub)),
    ("_-_(double, double): double", |args, _| doubles(args, |a, b| a - b)),
    ("_-_(timestamp, duration): timestamp", |args, _| later(args, true)),
    ("_-_(timestamp, timestamp): duration", |args, _| match args {
        [Timestamp(a), Timestamp(b)] => Value::duration(a.since_epoch - b.since_epoch),
        _ => no_overload(),
    }),
    ("_-_(duration, duration): duration", |args, _| spans(args, SignedDuration::checked_sub)),
    ("_*_(int, int): int", |args, _| ints(args, i64::checked_mul)),
    ("_*_(uint, uint): uint", |args, _| uints(args, u64::checked_mul)),
    ("_*_(double, double): double", |args, _| doubles(args, |a, b| a * b)),
    ("_/_(int, int): int", |args, _| {
        not_by_zero(args, "division").and_then(|()| ints(args, i64::checked_div))
    }),
    ("_/_(uint, uint): uint", |args, _| {
        not_by_zero(args, "division").and_then(|()| uints(args, u64::checked_div))
    }),
    ("_/_(double, double): double", |args, _| doubles(args, |a, b| a / b)),
    ("_%_(int, int): int", |args, _| {
        not_by_zero(args, "modulus").and_then(|()| ints(args, i64::checked_rem))
    }),
    ("_%_(uint, uint): uint", |args, _| {
        not_by_zero(args, "modulus").and_then(|()| uints(args, u64::checked_rem))
    }),
    ("-_(int): int", |args, _| match args {
        [Int(value)] => value.checked_neg().map(Int).ok_or_else(overflow),
        _ => no_overload(),
    }),
    ("-_(double): double", |args, _| match args {
        [Double(value)] => Ok(Double(-value)),
        _ => no_overload(),
    }),
    ("dynamic -_(duration): duration", |args, _| match args {
        [Duration(value)] => Value::duration(-*value),
        _ => no_overload(),
    }),
    ("!_(bool): bool", |args, _| match args {
        [Bool(value)] => Ok(Bool(!value)),
        _ => no_overload(),
    }),
    ("_==_(A, A): bool", |args, work| match args {
        [a, b] => Ok(Bool(equal(a, b, work)?)),
        _ => no_overload(),
    }),
    ("_!=_(A, A): bool", |args, work| match args {
        [a, b] => Ok(Bool(!equal(a, b, work)?)),
        _ => no_overload(),
    }),
    ("_<_(int, int): bool", less),
    ("_<_(uint, uint): bool", less),
    ("_<_(double, double): bool", less),
    ("_<_(string, string): bool", less),
    ("_<_(bool, bool): bool", less),
    ("_<_(bytes, bytes): bool", less),
    ("_<_(timestamp, timestamp): bool", less),
    ("_<_(duration, duration): bool", less),
    ("_<_(int, double): bool", less),
    ("_<_(int, uint): bool", less),
    ("_<_(uint, double): bool", less),
    ("_<_(uint, int): bool", less),
    ("_<_(double, int): bool", less),
    ("_<_(double, uint): bool", less),
    ("_<=_(int, int): bool", at_most),
    ("_<=_(uint, uint): bool", at_most),
    ("_<=_(double, double): bool", at_most),
    ("_<=_(string, string): bool", at_most),
    ("_<=_(bool, bool): bool", at_most),
    ("_<=_(bytes, bytes): bool", at_most),
    ("_<=_(timestamp, timestamp): bool", at_most),
    ("_<=_(duration, duration): bool", at_most),
    ("_<=_(int, double): bool", at_most),
    ("_<=_(int, uint): bool", at_most),
    ("_<=_(uint, double): bool", at_most),
    ("_<=_(uint, int): bool", at_most),
    ("_<=_(double, int): bool", at_most),
    ("_<=_(double, uint): bool", at_most),
    ("_>_(int, int): bool", more),
    ("_>_(uint, uint): bool", more),
    ("_>_(double, double): bool", more),
    ("_>_(string, string): bool", more),
    ("_>_(bool, bool): bool", more),
    ("_>_(bytes, bytes): bool", more),
    ("_>_(timestamp, timestamp): bool", more),
    ("_>_(duration, duration): bool", more),
    ("_>_(int, double): bool", more),
    ("_>_(int, uint): bool", more),
    ("_>_(uint, double): bool", more),
    ("_>_(uint, int): bool", more),
    ("_>_(double, int): bool", more),
    ("_>_(double, uint): bool", more),
    ("_>=_(int, int): bool", at_least),
    ("_>=_(uint, uint): bool", at_least),
    ("_>=_(double, double): bool", at_least),
    ("_>=_(string, string): bool", at_least),
    ("_>=_(bool, bool): bool", at_least),
    ("_>=_(bytes, bytes): bool", at_least),
    ("_>=_(timestamp, timestamp): bool", at_least),
    ("_>=_(duration, duration): bool", at_least),
    ("_>=_(int, double): bool", at_least),
    ("_>=_(int, uint): bool", at_least),
    ("_>=_(uint, double): bool", at_least),
    ("_>=_(uint, int): bool", at_least),
    ("_>=_(double, int): bool", at_least),
    ("_>=_(double, uint): bool", at_least),
];

fn overflow() -> Fault {
    Fault::new("integer overflow")
}

fn ints<'a>(args: &[Value<'a>], operation: fn(i64, i64) -> Option<i64>) -> Outcome<'a> {
    match args {
        [Int(a), Int(b)] => operation(*a, *b).map(Int).ok_or_else(overflow),
        _ => no_overload(),
    }
}

fn uints<'a>(args: &[Value<'a>], operation: fn(u64, u64) -> Option<u64>) -> Outcome<'a> {
    match args {
        [Uint(a), Uint(b)] => {
            operation(*a, *b).map(Uint).ok_or_else(|| Fault::new("unsigned integer overflow"))
        }
        _ => no_overload(),
    }
}

fn doubles<'a>(args: &[Value<'a>], operation: fn(f64, f64) -> f64) -> Outcome<'a> {
    match args {
        [Double(a), Double(b)] => Ok(Double(operation(*a, *b))),
        _ => no_overload(),
    }
}

fn not_by_zero(args: &[Value<'_>], what: &str) -> Result<(), Fault> {
    match args {
        [_, Int(0) | Uint(0)] => Err(Fault::new(format!("{what} by zero"))),
        _ => Ok(()),
    }
}

/// A moment, and a span of time that is added or taken away.
fn later<'a>(args: &[Value<'a>], is_before: bool) -> Outcome<'a> {
    let [Timestamp(moment), Duration(span)] = args else { return no_overload() };
    moment.plus(if is_before { -*span } else { *span }).map(Timestamp)
}

fn spans<'a>(
    args: &[Value<'a>],
    operation: fn(SignedDuration, SignedDuration) -> Option<SignedDuration>,
) -> Outcome<'a> {
    match args {
        [Duration(a), Duration(b)] => operation(*a, *b).ok_or_else(overflow).and_then(Value::duration),
        _ => no_overload(),
    }
}

fn join<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    match args {
        [String(a), String(b)] => {
            work.letters(a.len() + b.len())?;
            Ok(Value::text([&**a, &**b].concat()))
        }
        [Bytes(a), Bytes(b)] => {
            work.letters(a.len() + b.len())?;
            Ok(Bytes([&**a, &**b].concat().into()))
        }
        _ => no_overload(),
    }
}

fn ordered<'a>(args: &[Value<'a>], work: &mut Work, is_so: fn(Ordering) -> bool) -> Outcome<'a> {
    let [a, b] = args else { return no_overload() };
    if let (String(a), String(b)) = (a, b) {
        work.letters(a.len().min(b.len()))?;
    }
    match (a, b) {
        (List(_), _) | (_, List(_)) => no_overload(),
        _ => Ok(Bool(compare(a, b).is_some_and(is_so))),
    }
}

fn less<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    ordered(args, work, Ordering::is_lt)
}

fn at_most<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    ordered(args, work, Ordering::is_le)
}

fn more<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    ordered(args, work, Ordering::is_gt)
}

fn at_least<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    ordered(args, work, Ordering::is_ge)
}
