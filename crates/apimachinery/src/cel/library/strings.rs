//! Texts: the standard functions, `ext.Strings` of cel-go (version 2), and Kubernetes' regular expressions. Places are
//! counted in letters, not in bytes.

use super::{Entry, Outcome, no_overload, shown};
use crate::cel::value::Text;
use crate::cel::value::Value::{self, Bool, Bytes, Int, List, String};
use crate::cel::work::{Fault, Work};

pub(super) const FUNCTIONS: &[Entry] = &[
    ("size(string): int", size),
    ("size(bytes): int", size),
    ("(string).size(): int", size),
    ("(bytes).size(): int", size),
    ("(string).contains(string): bool", |args, work| {
        let (text, part) = two(args)?;
        work.letters(text.len() + part.len())?;
        Ok(Bool(text.contains(part)))
    }),
    ("(string).startsWith(string): bool", |args, work| {
        let (text, part) = two(args)?;
        work.letters(part.len())?;
        Ok(Bool(text.starts_with(part)))
    }),
    ("(string).endsWith(string): bool", |args, work| {
        let (text, part) = two(args)?;
        work.letters(part.len())?;
        Ok(Bool(text.ends_with(part)))
    }),
    ("(string).matches(string): bool", matches),
    ("matches(string, string): bool", matches),
    ("(string).find(string): string", |args, work| {
        let (text, pattern) = two(args)?;
        let pattern = work.pattern(pattern, text.len())?;
        Ok(Value::text(
            pattern.regex().map_err(Fault::new)?.find(text).map(|found| found.as_str()).unwrap_or_default(),
        ))
    }),
    ("(string).findAll(string): list<string>", |args, work| find_all(args, usize::MAX, work)),
    ("(string).findAll(string, int): list<string>", |args, work| match args {
        [_, _, Int(most)] => find_all(args, usize::try_from(*most).unwrap_or(usize::MAX), work),
        _ => no_overload(),
    }),
    ("(string).charAt(int): string", |args, work| {
        let [String(text), Int(at)] = args else { return no_overload() };
        work.letters(text.len())?;
        let count = text.chars().count();
        let at = usize::try_from(*at).ok().filter(|at| *at <= count);
        let at = at.ok_or_else(|| {
            Fault::new(format!("index out of range: {}", shown(&args[1]).unwrap_or_default()))
        })?;
        Ok(Value::text(text.chars().nth(at).map(|letter| letter.to_string()).unwrap_or_default()))
    }),
    ("(string).indexOf(string): int", |args, work| index_of(args, false, work)),
    ("(string).indexOf(string, int): int", |args, work| index_of(args, false, work)),
    ("(string).lastIndexOf(string): int", |args, work| index_of(args, true, work)),
    ("(string).lastIndexOf(string, int): int", |args, work| index_of(args, true, work)),
    ("(string).lowerAscii(): string", |args, work| changed(args, work, str::to_ascii_lowercase)),
    ("(string).upperAscii(): string", |args, work| changed(args, work, str::to_ascii_uppercase)),
    ("(string).trim(): string", |args, work| changed(args, work, |text| text.trim().to_owned())),
    ("(string).replace(string, string): string", |args, work| replace(args, usize::MAX, work)),
    ("(string).replace(string, string, int): string", |args, work| match args {
        [_, _, _, Int(most)] => replace(args, usize::try_from(*most).unwrap_or(usize::MAX), work),
        _ => no_overload(),
    }),
    ("(string).split(string): list<string>", |args, work| split(args, usize::MAX, work)),
    ("(string).split(string, int): list<string>", |args, work| match args {
        [_, _, Int(most)] => split(args, usize::try_from(*most).unwrap_or(usize::MAX), work),
        _ => no_overload(),
    }),
    ("(string).substring(int): string", substring),
    ("(string).substring(int, int): string", substring),
    ("(list<string>).join(): string", join),
    ("(list<string>).join(string): string", join),
];

/// The two texts that a function is about.
fn two<'s>(args: &'s [Value<'_>]) -> Result<(&'s str, &'s str), Fault> {
    match args {
        [String(text), String(other), ..] => Ok((&**text, &**other)),
        _ => Err(Fault::new("no such overload")),
    }
}

fn size<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    match args {
        [String(text)] => {
            work.bytes(text.len() / 8)?;
            Ok(Int(text.chars().count() as i64))
        }
        [Bytes(bytes)] => Ok(Int(bytes.len() as i64)),
        _ => no_overload(),
    }
}

fn matches<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    let (text, pattern) = two(args)?;
    Ok(Bool(work.pattern(pattern, text.len())?.regex().map_err(Fault::new)?.is_match(text)))
}

fn find_all<'a>(args: &[Value<'a>], most: usize, work: &mut Work) -> Outcome<'a> {
    let (text, pattern) = two(args)?;
    let pattern = work.pattern(pattern, text.len())?;
    let mut all = Vec::new();
    for found in pattern.regex().map_err(Fault::new)?.find_iter(text).take(most) {
        work.charge(1)?;
        all.push(Value::text(found.as_str()));
    }
    Ok(Value::list(all))
}

fn changed<'a>(args: &[Value<'a>], work: &mut Work, change: fn(&str) -> std::string::String) -> Outcome<'a> {
    let [String(text)] = args else { return no_overload() };
    work.letters(text.len())?;
    Ok(Value::text(change(text)))
}

/// The byte where a letter begins, or where the text ends.
fn byte(text: &str, letter: i64) -> Result<usize, Fault> {
    let place = usize::try_from(letter)
        .ok()
        .and_then(|letter| text.char_indices().map(|(at, _)| at).chain([text.len()]).nth(letter));
    place.ok_or_else(|| Fault::new(format!("index out of range: {letter}")))
}

fn index_of<'a>(args: &[Value<'a>], is_last: bool, work: &mut Work) -> Outcome<'a> {
    let (text, part) = two(args)?;
    work.letters((text.len() + part.len()) * 2)?;
    let found = match (args.get(2), is_last) {
        (Some(Int(from)), _) if part.is_empty() => return Ok(Int(*from)),
        (Some(Int(from)), _) if *from >= text.chars().count() as i64 => None,
        (Some(Int(from)), false) => {
            let from = byte(text, *from)?;
            text[from..].find(part).map(|at| at + from)
        }
        // It begins there at the latest.
        (Some(Int(to)), true) => {
            let end = byte(text, *to)?.saturating_add(part.len()).min(text.len());
            let end = text.floor_char_boundary(end);
            text[..end].rfind(part)
        }
        (_, false) => text.find(part),
        (_, true) => text.rfind(part),
    };
    Ok(Int(found.map_or(-1, |at| text[..at].chars().count() as i64)))
}

fn replace<'a>(args: &[Value<'a>], most: usize, work: &mut Work) -> Outcome<'a> {
    let [String(text), String(old), String(new), ..] = args else { return no_overload() };
    work.letters(text.len() * 2)?;
    let count = text.matches(&**old).take(most).count();
    work.letters(count.saturating_mul(new.len()))?;
    Ok(Value::text(text.replacen(&**old, new, most)))
}

fn split<'a>(args: &[Value<'a>], most: usize, work: &mut Work) -> Outcome<'a> {
    let (text, separator) = two(args)?;
    work.letters(text.len() * 2)?;
    if most == 0 {
        return Ok(Value::list(Vec::new()));
    }
    work.charge(text.splitn(most, separator).count() as u64)?;
    let parts: Vec<Value<'a>> = if separator.is_empty() {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some(letter) = rest.chars().next().filter(|_| parts.len() + 1 < most) {
            parts.push(Value::text(&rest[..letter.len_utf8()]));
            rest = &rest[letter.len_utf8()..];
        }
        parts.extend((!rest.is_empty()).then(|| Value::text(rest)));
        parts
    } else {
        text.splitn(most, separator).map(Value::text).collect()
    };
    Ok(Value::list(parts))
}

fn substring<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    let [String(text), Int(from), ..] = args else { return no_overload() };
    work.letters(text.len())?;
    let to = match args.get(2) {
        Some(Int(to)) if to < from => {
            return Err(Fault::new(format!("invalid substring range. start: {from}, end: {to}")));
        }
        Some(Int(to)) => byte(text, *to)?,
        _ => text.len(),
    };
    Ok(Value::text(&text[byte(text, *from)?..to]))
}

fn join<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    let Some(List(list)) = args.first() else { return no_overload() };
    let separator = match args.get(1) {
        Some(String(separator)) => separator.clone(),
        _ => Text::Borrowed(""),
    };
    let mut joined = std::string::String::new();
    for (at, item) in list.iter().enumerate() {
        let String(item) = &item else { return no_overload() };
        work.letters((item.len() + separator.len()) * 2 + 10)?;
        if at > 0 {
            joined += &separator;
        }
        joined += item;
    }
    Ok(Value::text(joined))
}

/// Rewrites an exponent as Go writes it: with a sign and at least two digits.
pub(super) fn go_exponent(text: &str) -> std::string::String {
    let Some((number, exponent)) = text.split_once('e') else { return text.to_owned() };
    let (sign, digits) = exponent.strip_prefix('-').map_or(('+', exponent), |digits| ('-', digits));
    format!("{number}e{sign}{digits:0>2}")
}
