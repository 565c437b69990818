//! Semantic versions and named formats (upstream: `pkg/cel/library/{semverlib,format}.go`).

use std::cmp::Ordering;
use std::sync::Arc;

use super::{Entry, Outcome, no_overload, none, some};
use crate::cel::opaque::{Opaque, Semver};
use crate::cel::value::Value::{self, Bool, Int, String};
use crate::cel::work::{Fault, Work};
use crate::names;
use crate::structural::formats::Url;
use crate::structural::has_format;

pub(super) const FUNCTIONS: &[Entry] = &[
    ("semver(string): semver", |args, work| Ok(Value::Opaque(Opaque::Semver(Arc::new(read(args, work)?))))),
    ("semver(string, bool): semver", |args, work| {
        Ok(Value::Opaque(Opaque::Semver(Arc::new(read(args, work)?))))
    }),
    ("isSemver(string): bool", is_semver),
    ("isSemver(string, bool): bool", is_semver),
    ("(semver).major(): int", |args, _| number(args, 0)),
    ("(semver).minor(): int", |args, _| number(args, 1)),
    ("(semver).patch(): int", |args, _| number(args, 2)),
    ("(semver).isLessThan(semver): bool", |args, _| Ok(Bool(order(args)?.is_lt()))),
    ("(semver).isGreaterThan(semver): bool", |args, _| Ok(Bool(order(args)?.is_gt()))),
    ("(semver).compareTo(semver): int", |args, _| Ok(Int(order(args)? as i64))),
    ("format.named(string): optional<format>", |args, _| match args {
        [String(name)] => {
            let known = FORMATS.iter().find(|known| ***known == **name);
            Ok(known.map_or_else(none, |known| some(Value::Opaque(Opaque::Format(known)))))
        }
        _ => no_overload(),
    }),
    ("format.dns1123Label(): format", |_, _| named("dns1123Label")),
    ("format.dns1123Subdomain(): format", |_, _| named("dns1123Subdomain")),
    ("format.dns1035Label(): format", |_, _| named("dns1035Label")),
    ("format.qualifiedName(): format", |_, _| named("qualifiedName")),
    ("format.dns1123LabelPrefix(): format", |_, _| named("dns1123LabelPrefix")),
    ("format.dns1123SubdomainPrefix(): format", |_, _| named("dns1123SubdomainPrefix")),
    ("format.dns1035LabelPrefix(): format", |_, _| named("dns1035LabelPrefix")),
    ("format.labelValue(): format", |_, _| named("labelValue")),
    ("format.uri(): format", |_, _| named("uri")),
    ("format.uuid(): format", |_, _| named("uuid")),
    ("format.byte(): format", |_, _| named("byte")),
    ("format.date(): format", |_, _| named("date")),
    ("format.datetime(): format", |_, _| named("datetime")),
    ("(format).validate(string): optional<list<string>>", |args, work| {
        let [Value::Opaque(Opaque::Format(format)), String(text)] = args else { return no_overload() };
        work.letters(text.len() * 8)?;
        Ok(match check(format, text) {
            Ok(()) => none(),
            Err(why) if *format == "uri" => some(Value::list(vec![Value::text(why).charged(work)?])),
            Err(why) => some(Value::list(
                why.split("; ").map(|why| Value::text(why).charged(work)).collect::<Result<_, _>>()?,
            )),
        })
    }),
];

const FORMATS: [&str; 13] = [
    "dns1123Label",
    "dns1123Subdomain",
    "dns1035Label",
    "qualifiedName",
    "dns1123LabelPrefix",
    "dns1123SubdomainPrefix",
    "dns1035LabelPrefix",
    "labelValue",
    "uri",
    "uuid",
    "byte",
    "date",
    "datetime",
];

fn named<'a>(name: &'static str) -> Outcome<'a> {
    Ok(Value::Opaque(Opaque::Format(name)))
}

fn check(format: &str, text: &str) -> Result<(), std::string::String> {
    // A name will follow what ends with a dash. Upstream masks the character before the dash too.
    let begun = || match text.strip_suffix('-') {
        Some(front) if !front.is_empty() => {
            format!("{}a", &front[..front.floor_char_boundary(front.len() - 1)])
        }
        _ => text.to_owned(),
    };
    let fits = |why: &str| if has_format(format, text) { Ok(()) } else { Err(why.to_owned()) };
    match format {
        "dns1123Label" => names::dns1123_label(text),
        "dns1123Subdomain" => names::dns1123_subdomain(text),
        "dns1035Label" => names::dns1035_label(text),
        "dns1123LabelPrefix" => names::dns1123_label(&begun()),
        "dns1123SubdomainPrefix" => names::dns1123_subdomain(&begun()),
        "dns1035LabelPrefix" => names::dns1035_label(&begun()),
        "qualifiedName" => names::qualified_name(text),
        "labelValue" => names::label_value(text),
        "uri" => Url::validate(text),
        "uuid" => fits("does not match the UUID format"),
        "byte" => fits("invalid base64"),
        "date" => fits("invalid date"),
        _ => fits("invalid datetime"),
    }
}

fn is_semver<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    match read(args, work) {
        Ok(_) => Ok(Bool(true)),
        Err(Fault::Exhausted) => Err(Fault::Exhausted),
        Err(Fault::Failed(_)) => Ok(Bool(false)),
    }
}

fn number<'a>(args: &[Value<'a>], at: usize) -> Outcome<'a> {
    match args {
        [Value::Opaque(Opaque::Semver(version))] => {
            Ok(Int(i64::try_from(version.numbers[at]).unwrap_or(i64::MAX)))
        }
        _ => no_overload(),
    }
}

fn order(args: &[Value<'_>]) -> Result<Ordering, Fault> {
    match args {
        [Value::Opaque(Opaque::Semver(a)), Value::Opaque(Opaque::Semver(b))] => Ok(a.cmp_precedence(b)),
        _ => Err(Fault::new("no such overload")),
    }
}

fn read(args: &[Value<'_>], work: &mut Work) -> Result<Semver, Fault> {
    let Some(String(text)) = args.first() else { return Err(Fault::new("no such overload")) };
    // Each identifier is a separate allocation.
    work.letters(text.len())?;
    work.charge(text.matches('.').skip(2).count() as u64)?;
    let parsed = match args.get(1) {
        Some(Bool(true)) => normalized(text).and_then(|text| parse(&text)),
        _ => parse(text),
    };
    parsed.ok_or_else(|| Fault::new(format!("invalid semantic version {:?}", &**text)))
}

/// Without a leading `v` and zeros, and with all three numbers.
fn normalized(text: &str) -> Option<std::string::String> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let mut parts: Vec<std::string::String> = text
        .splitn(3, '.')
        .map(|part| {
            let trimmed = part.trim_start_matches('0');
            let has_digit = trimmed.starts_with(|c: char| c.is_ascii_digit());
            if part.len() > 1 && !has_digit {
                format!("0{trimmed}")
            } else if part.len() > 1 {
                trimmed.to_owned()
            } else {
                part.to_owned()
            }
        })
        .collect();
    if parts.len() < 3 && parts.last().is_some_and(|last| last.contains(['+', '-'])) {
        return None;
    }
    parts.resize(3, "0".to_owned());
    Some(parts.join("."))
}

fn parse(text: &str) -> Option<Semver> {
    let (text, build) = text.split_once('+').filter(|(_, build)| !build.is_empty()).unwrap_or((text, ""));
    let (core, before) = text.split_once('-').map_or((text, None), |(core, before)| (core, Some(before)));
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    let number = |part: &str| {
        let is_plain = is_number(part) && (part == "0" || !part.starts_with('0'));
        part.parse::<u64>().ok().filter(|_| is_plain)
    };
    let numbers: Vec<u64> = core.split('.').map(number).collect::<Option<_>>()?;
    let word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let before: Vec<std::string::String> =
        before.map(|before| before.split('.').map(str::to_owned).collect()).unwrap_or_default();
    let has_form = before.iter().all(|part| word(part) && (!is_number(part) || number(part).is_some()));
    let build_has = build.is_empty() || build.split('.').all(word);
    (has_form && build_has).then_some(())?;
    Some(Semver { numbers: numbers.try_into().ok()?, before, build: build.to_owned() })
}

impl Semver {
    /// Which comes first (semver.org, rule 11).
    pub(in crate::cel) fn cmp_precedence(&self, other: &Self) -> Ordering {
        let part =
            |a: &std::string::String, b: &std::string::String| match (a.parse::<u64>(), b.parse::<u64>()) {
                (Ok(a), Ok(b)) => a.cmp(&b),
                (Ok(_), Err(_)) => Ordering::Less,
                (Err(_), Ok(_)) => Ordering::Greater,
                (Err(_), Err(_)) => a.cmp(b),
            };
        let before = || match (self.before.is_empty(), other.before.is_empty()) {
            (true, true) => Ordering::Equal,
            (true, false) => Ordering::Greater,
            (false, true) => Ordering::Less,
            (false, false) => {
                let mut parts = self.before.iter().zip(&other.before).map(|(a, b)| part(a, b));
                parts
                    .find(|order| order.is_ne())
                    .unwrap_or_else(|| self.before.len().cmp(&other.before.len()))
            }
        };
        self.numbers.cmp(&other.numbers).then_with(before)
    }
}
