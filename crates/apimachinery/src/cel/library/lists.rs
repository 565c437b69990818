//! Lists, maps and sets; when values are equal, and which comes first.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::sync::Arc;

use jiff::SignedDuration;

use super::{Entry, Outcome, no_overload};
use crate::cel::types::Keys;
use crate::cel::value::Value::{self, Bool, Bytes, Double, Duration, Int, Map, String, Timestamp, Uint};
use crate::cel::value::{Key, List};
use crate::cel::work::{Fault, Work};

pub(super) const FUNCTIONS: &[Entry] = &[
    ("size(list<A>): int", size),
    ("size(map<A, B>): int", size),
    ("(list<A>).size(): int", size),
    ("(map<A, B>).size(): int", size),
    ("@in(A, list<A>): bool", |args, work| match args {
        [item, Value::List(list)] => Ok(Bool(place(list, item, work)?.is_some())),
        _ => no_overload(),
    }),
    ("@in(A, map<A, B>): bool", |args, work| match args {
        [key, Map(map)] => Ok(Bool(map.index(key, work)?.is_some())),
        _ => no_overload(),
    }),
    ("_[_](list<A>, int): A", at),
    ("dynamic _[_](list<A>, dyn): A", at),
    ("_[_](map<A, B>, A): B", at),
    ("(list<A>).isSorted(): bool", |args, work| {
        let items = traversed(args, work)?;
        Ok(Bool(items.windows(2).all(|pair| compare(&pair[0], &pair[1]).is_none_or(Ordering::is_le))))
    }),
    ("(list<A>).sum(): A", |args, work| sum(args, work, Int(0))),
    ("(list<A>).@sum.uint(): A", |args, work| sum(args, work, Uint(0))),
    ("(list<A>).@sum.double(): A", |args, work| sum(args, work, Double(0.0))),
    ("(list<A>).@sum.duration(): A", |args, work| sum(args, work, Duration(SignedDuration::ZERO))),
    ("(list<A>).min(): A", |args, work| extreme(args, work, "min", Ordering::is_lt)),
    ("(list<A>).max(): A", |args, work| extreme(args, work, "max", Ordering::is_gt)),
    ("(list<A>).indexOf(A): int", |args, work| match args {
        [Value::List(list), item] => Ok(Int(place(list, item, work)?.map_or(-1, |at| at as i64))),
        _ => no_overload(),
    }),
    ("(list<A>).lastIndexOf(A): int", |args, work| {
        let [_, item] = args else { return no_overload() };
        let items = traversed(args, work)?;
        for (at, one) in items.iter().enumerate().rev() {
            if equal(one, item, work)? {
                return Ok(Int(at as i64));
            }
        }
        Ok(Int(-1))
    }),
    ("(list<A>).slice(int, int): list<A>", |args, work| {
        let items = traversed(args, work)?;
        let [_, Int(from), Int(to)] = args else { return no_overload() };
        let range = usize::try_from(*from).ok().zip(usize::try_from(*to).ok());
        let part = range.and_then(|(from, to)| items.get(from..to));
        let words = || Fault::new(format!("cannot slice({from}, {to}), list has {} elements", items.len()));
        Ok(Value::list(part.ok_or_else(words)?.to_vec()))
    }),
    ("(list<A>).reverse(): list<A>", |args, work| {
        let mut items = traversed(args, work)?;
        items.reverse();
        Ok(Value::list(items))
    }),
    ("(list<A>).sort(): list<A>", |args, work| {
        let items = traversed(args, work)?;
        sort_by_keys(items.clone(), &items, work)
    }),
    ("(list<A>).distinct(): list<A>", |args, work| {
        let mut kept: Vec<Value<'_>> = Vec::new();
        for item in traversed(args, work)? {
            if !holds(&kept, &item, work)? {
                kept.push(item);
            }
        }
        Ok(Value::list(kept))
    }),
    ("(list<dyn>).flatten(): list<dyn>", flatten),
    ("(list<dyn>).flatten(int): list<dyn>", flatten),
    ("lists.range(int): list<int>", |args, work| {
        let [Int(count)] = args else { return no_overload() };
        work.charge(u64::try_from(*count).unwrap_or_default())?;
        Ok(Value::list((0..*count).map(Int).collect()))
    }),
];

pub(super) const SETS: &[Entry] = &[
    ("sets.contains(list<A>, list<A>): bool", |args, work| match args {
        [Value::List(all), Value::List(some)] => Ok(Bool(contains(all, some, work)?)),
        _ => no_overload(),
    }),
    ("sets.equivalent(list<A>, list<A>): bool", |args, work| match args {
        [Value::List(a), Value::List(b)] => Ok(Bool(contains(a, b, work)? && contains(b, a, work)?)),
        _ => no_overload(),
    }),
    ("sets.intersects(list<A>, list<A>): bool", |args, work| {
        let [Value::List(a), Value::List(b)] = args else { return no_overload() };
        for item in b.iter() {
            if place(a, &item, work)?.is_some() {
                return Ok(Bool(true));
            }
        }
        Ok(Bool(false))
    }),
];

fn size<'a>(args: &[Value<'a>], _: &mut Work) -> Outcome<'a> {
    match args {
        [Value::List(list)] => Ok(Int(list.len() as i64)),
        [Map(map)] => Ok(Int(map.len() as i64)),
        _ => no_overload(),
    }
}

/// `list[2]`, `map['key']`
fn at<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    match args {
        [Value::List(list), index] => {
            let Some(index) = as_index(index) else { return no_overload() };
            let found = usize::try_from(index).ok().and_then(|at| list.get(at));
            found.ok_or_else(|| Fault::new(format!("index out of bounds: {index}")))
        }
        [Map(map), key] => {
            let found = map.index(key, work)?;
            found.ok_or_else(|| Fault::new(format!("no such key: {}", super::shown(key).unwrap_or_default())))
        }
        _ => no_overload(),
    }
}

/// Any whole number can index a list.
pub(super) fn as_index(index: &Value<'_>) -> Option<i64> {
    match *index {
        Int(value) => Some(value),
        Uint(value) => value.try_into().ok(),
        Double(value) if value.fract() == 0.0 => Some(value as i64),
        _ => None,
    }
}

fn sum<'a>(args: &[Value<'a>], work: &mut Work, zero: Value<'a>) -> Outcome<'a> {
    let (Some(add), [Value::List(list)]) = (super::find("_+_"), args) else { return no_overload() };
    let mut items = list.iter();
    let first = items.next().unwrap_or(zero);
    items.try_fold(first, |sum, item| add.call(false, &[sum, item], work))
}

fn flatten<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    let mut levels = if let Some(Int(levels)) = args.get(1) { *levels } else { 1 };
    if levels < 0 {
        return Err(Fault::new("level must be non-negative"));
    }
    let mut flat = traversed(args, work)?;
    while levels > 0 && flat.iter().any(|item| matches!(item, Value::List(_))) {
        levels -= 1;
        for item in std::mem::take(&mut flat) {
            match item {
                Value::List(inner) => flat.extend(inner.to_vec(work)?),
                other => flat.push(other),
            }
        }
    }
    Ok(Value::list(flat))
}

/// Sorts items by the keys at the same positions. The sort is stable.
pub(in crate::cel) fn sort_by_keys<'a>(
    items: Vec<Value<'a>>,
    keys: &[Value<'a>],
    work: &mut Work,
) -> Outcome<'a> {
    for key in keys {
        work.charge(8)?;
        if let String(text) = key {
            work.letters(text.len())?;
        }
        if key.type_name() != keys[0].type_name() {
            return Err(Fault::new("list elements must have the same type"));
        }
        if keys.len() > 1 && compare(key, key).is_none() {
            return Err(Fault::new("list elements must be comparable"));
        }
    }
    let mut pairs: Vec<_> = keys.iter().zip(items).collect();
    pairs.sort_by(|a, b| compare(a.0, b.0).unwrap_or(Ordering::Equal));
    Ok(Value::list(pairs.into_iter().map(|(_, item)| item).collect()))
}

/// The items of the list that a function is called on.
fn traversed<'a>(args: &[Value<'a>], work: &mut Work) -> Result<Vec<Value<'a>>, Fault> {
    let Some(Value::List(list)) = args.first() else { return Err(Fault::new("no such overload")) };
    list.to_vec(work)
}

fn extreme<'a>(args: &[Value<'a>], work: &mut Work, name: &str, is_so: fn(Ordering) -> bool) -> Outcome<'a> {
    let mut items = traversed(args, work)?.into_iter();
    let Some(mut best) = items.next() else {
        return Err(Fault::new(format!("{name} called on empty list")));
    };
    for item in items {
        if compare(&item, &best).is_some_and(is_so) {
            best = item;
        }
    }
    Ok(best)
}

fn place(list: &List<'_>, item: &Value<'_>, work: &mut Work) -> Result<Option<usize>, Fault> {
    for (at, one) in list.iter().enumerate() {
        if equal(&one, item, work)? {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

fn holds(items: &[Value<'_>], item: &Value<'_>, work: &mut Work) -> Result<bool, Fault> {
    for one in items {
        if equal(one, item, work)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn contains(all: &List<'_>, some: &List<'_>, work: &mut Work) -> Result<bool, Fault> {
    for item in some.iter() {
        if place(all, &item, work)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// `a + b`: sets hold each item once, and of two items of a map the later one stays, where the first one was.
pub(super) fn joined<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    let [Value::List(a), Value::List(b)] = args else { return no_overload() };
    let (mut items, b) = (a.to_vec(work)?, b.to_vec(work)?);
    let Some(of) = &a.of else {
        items.extend(b);
        return Ok(Value::list(items));
    };
    let mut known: Vec<std::string::String> = Vec::with_capacity(items.len());
    for item in &items {
        known.push(weighed(item, &of.keys, work)?);
    }
    let places: std::collections::HashMap<std::string::String, usize> =
        known.into_iter().enumerate().map(|(at, identity)| (identity, at)).collect();
    let mut added = HashSet::new();
    for item in b {
        let identity = weighed(&item, &of.keys, work)?;
        match places.get(&identity) {
            Some(at) => items[*at] = item,
            None if added.insert(identity) => items.push(item),
            None => {}
        }
    }
    Ok(Value::list_of(items, Some(Arc::clone(of))))
}

/// Returns the text that identifies an item of a `set` or `map` list.
fn weighed(item: &Value<'_>, keys: &Keys, work: &mut Work) -> Result<std::string::String, Fault> {
    let identity = match (keys, item) {
        (Keys::Fields(names), Map(map)) => Value::list(
            names
                .iter()
                .map(|name| map.get(&Key::Text(name.as_str().into())).unwrap_or(Value::Null))
                .collect(),
        ),
        (_, Timestamp(value)) => return Ok(value.since_epoch.as_nanos().to_string()),
        _ => item.clone(),
    };
    identity.charge_expansion(work)?;
    Ok(identity.to_json().unwrap_or_default().to_string())
}

/// Whether two values are the same. Numbers of different types are when they say the same, and lists that are sets or
/// maps in whatever order they stand.
pub(in crate::cel) fn equal(a: &Value<'_>, b: &Value<'_>, work: &mut Work) -> Result<bool, Fault> {
    work.charge(1)?;
    Ok(match (a, b) {
        (String(a), String(b)) => {
            work.bytes(a.len().min(b.len()))?;
            **a == **b
        }
        (Bytes(a), Bytes(b)) => {
            work.bytes(a.len().min(b.len()))?;
            a == b
        }
        (Value::List(a), Value::List(b)) => return lists_equal(a, b, work),
        (Map(a), Map(b)) => {
            if a.len() != b.len() {
                return Ok(false);
            }
            work.charge(a.len() as u64)?;
            for (key, value) in a.entries() {
                let other = key.to_key().and_then(|key| b.get(&key));
                if !other.map_or(Ok(false), |other| equal(&value, &other, work))? {
                    return Ok(false);
                }
            }
            true
        }
        (Value::Optional(a), Value::Optional(b)) => match (a, b) {
            (Some(a), Some(b)) => return equal(a, b, work),
            (a, b) => a.is_none() && b.is_none(),
        },
        (Value::Null, Value::Null) => true,
        (Value::Type(a), Value::Type(b)) => a == b,
        (Value::Opaque(a), Value::Opaque(b)) => a == b,
        (a, b) => compare(a, b).is_some_and(Ordering::is_eq),
    })
}

fn lists_equal(a: &List<'_>, b: &List<'_>, work: &mut Work) -> Result<bool, Fault> {
    if a.len() != b.len() {
        return Ok(false);
    }
    let Some(of) = &a.of else {
        for (a, b) in a.iter().zip(b.iter()) {
            if !equal(&a, &b, work)? {
                return Ok(false);
            }
        }
        return Ok(true);
    };
    let mut others = std::collections::HashMap::new();
    for item in b.iter() {
        others.insert(weighed(&item, &of.keys, work)?, item);
    }
    for item in a.iter() {
        let other = others.get(&weighed(&item, &of.keys, work)?);
        if !other.map_or(Ok(false), |other| equal(&item, other, work))? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Which of two values comes first; `None`: they have no order.
pub(in crate::cel) fn compare(a: &Value<'_>, b: &Value<'_>) -> Option<Ordering> {
    match (a, b) {
        (Bool(a), Bool(b)) => Some(a.cmp(b)),
        (Int(a), Int(b)) => Some(a.cmp(b)),
        (Uint(a), Uint(b)) => Some(a.cmp(b)),
        (Int(a), Uint(b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
        (Uint(a), Int(b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
        (Double(a), Double(b)) => a.partial_cmp(b),
        (Double(a), Int(b)) => a.partial_cmp(&(*b as f64)),
        (Double(a), Uint(b)) => a.partial_cmp(&(*b as f64)),
        (Int(a), Double(b)) => (*a as f64).partial_cmp(b),
        (Uint(a), Double(b)) => (*a as f64).partial_cmp(b),
        (String(a), String(b)) => Some((**a).cmp(&**b)),
        (Bytes(a), Bytes(b)) => Some(a.cmp(b)),
        (Timestamp(a), Timestamp(b)) => Some(a.since_epoch.cmp(&b.since_epoch)),
        (Duration(a), Duration(b)) => Some(a.cmp(b)),
        _ => None,
    }
}
