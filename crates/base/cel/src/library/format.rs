//! `string.format` and `strings.quote` of cel-go's strings extension, version 2. That version formats doubles for the
//! locale `en_US` and writes the contents of lists and maps as CEL literals.

use super::{Declaration, EvalResult, no_overload, stringify};
use crate::cost_meter::{CostMeter, EvalError};
use crate::value::Value::{self, Bool, Bytes, Double, Int, List, Map, Uint};

const DEFAULT_PRECISION: usize = 6;
const SUPERSCRIPTS: [char; 10] = ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'];

pub(super) const FUNCTIONS: &[Declaration] = &[
    ("(string).format(list<dyn>): string", format),
    ("strings.quote(string): string", |args, meter| {
        let [Value::String(text)] = args else { return no_overload() };
        meter.charge_chars(text.len())?;
        Ok(Value::text(quote(text, |_| true)))
    }),
];

fn format<'a>(args: &[Value<'a>], meter: &mut CostMeter) -> EvalResult<'a> {
    let [Value::String(text), List(values)] = args else { return no_overload() };
    meter.charge_chars(text.len())?;
    let (mut out, mut next) = (String::new(), 0);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        if c != '%' || chars.next_if_eq(&'%').is_some() {
            out.push(c);
            continue;
        }
        let precision = chars.next_if_eq(&'.').and_then(|_| {
            std::iter::from_fn(|| chars.next_if(char::is_ascii_digit)).collect::<String>().parse::<u8>().ok()
        });
        let value = values.get(next).ok_or_else(|| EvalError::new(format!("index {next} out of range")))?;
        next += 1;
        let formatted = match (chars.next().unwrap_or_default(), &value) {
            ('s', List(_) | Map(_) | Value::Null) => literal(&value, meter)?,
            (verb, _) => scalar(verb, &value, precision.map_or(DEFAULT_PRECISION, usize::from))
                .ok_or_else(|| unsupported(verb, &value))?,
        };
        meter.charge_chars(formatted.len())?;
        out += &formatted;
    }
    Ok(Value::text(out))
}

fn unsupported(verb: char, value: &Value<'_>) -> EvalError {
    EvalError::new(format!(
        "error during formatting: %{verb} cannot show a value of type {}",
        value.type_name()
    ))
}

fn scalar(verb: char, value: &Value<'_>, precision: usize) -> Option<String> {
    let hex = |bytes: &[u8]| hex::encode(bytes);
    Some(match (verb, value) {
        ('s', _) | ('d', Int(_) | Uint(_)) => stringify(value)?,
        ('f' | 'e', Value::String(text)) if matches!(&**text, "NaN" | "Infinity" | "-Infinity") => {
            scalar(verb, &Double(text.parse().ok()?), precision)?
        }
        ('f', Int(value)) => localized(*value as f64, |value| fixed(value, precision)),
        ('f', Double(value)) => localized(*value, |value| fixed(value, precision)),
        // cel-go uses the precision as the width.
        ('e', Double(value)) => format!("{:>precision$}", localized(*value, scientific)),
        ('X', _) => scalar('x', value, precision)?.to_ascii_uppercase(),
        (_, Int(value)) => format!(
            "{}{}",
            if *value < 0 { "-" } else { "" },
            scalar(verb, &Uint(value.unsigned_abs()), precision)?
        ),
        ('b', Bool(value)) => u8::from(*value).to_string(),
        ('b', Uint(value)) => format!("{value:b}"),
        ('o', Uint(value)) => format!("{value:o}"),
        ('x', Uint(value)) => format!("{value:x}"),
        ('x', Value::String(text)) => hex(text.as_bytes()),
        ('x', Bytes(bytes)) => hex(bytes),
        _ => return None,
    })
}

fn localized(value: f64, magnitude: impl Fn(f64) -> String) -> String {
    let sign = if value < 0.0 { "-" } else { "" };
    match value.abs() {
        f64::INFINITY => format!("{sign}∞"),
        value if value.is_nan() => "NaN".to_owned(),
        value => format!("{sign}{}", magnitude(value)),
    }
}

fn fixed(value: f64, precision: usize) -> String {
    let mut text = format!("{value:.precision$}");
    for offset in (1..text.find('.').unwrap_or(text.len())).rev().skip(2).step_by(3) {
        text.insert(offset, ',');
    }
    text
}

fn scientific(value: f64) -> String {
    let text = format!("{value:.DEFAULT_PRECISION$e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or_default();
    let sign = if exponent.starts_with('-') { "⁻" } else { "" };
    let digits: String =
        exponent.chars().filter_map(|c| Some(SUPERSCRIPTS[c.to_digit(10)? as usize])).collect();
    format!("{mantissa}×10{sign}{digits:⁰>2}")
}

/// Formats a value inside a list or map. Shared values expand exponentially, so each part is charged.
fn literal(value: &Value<'_>, meter: &mut CostMeter) -> Result<String, EvalError> {
    let plain = || stringify(value).ok_or_else(|| unsupported('s', value));
    let text = match value {
        List(list) => {
            let items = list.iter().map(|item| literal(&item, meter)).collect::<Result<Vec<_>, _>>()?;
            format!("[{}]", items.join(", "))
        }
        Map(map) => {
            let mut entries = Vec::new();
            for (key, value) in map.entries() {
                entries.push([literal(&key, meter)?, literal(&value, meter)?]);
            }
            entries.sort();
            format!("{{{}}}", entries.iter().map(|entry| entry.join(":")).collect::<Vec<_>>().join(", "))
        }
        Value::Null => "null".to_owned(),
        Double(value) if value.is_finite() => format!("{value:.DEFAULT_PRECISION$}"),
        Double(_) | Value::String(_) => quote(&plain()?, is_printable),
        Bytes(_) => format!("b{}", quote(&plain()?, is_printable)),
        Value::Timestamp(_) => format!("timestamp(\"{}\")", plain()?),
        Value::Duration(_) => format!("duration(\"{}\")", plain()?),
        _ => plain()?,
    };
    meter.charge_chars(text.len())?;
    Ok(text)
}

/// Like Go's `strconv.IsPrint`. The leading space keeps Rust from escaping combining marks.
fn is_printable(c: char) -> bool {
    if c.is_ascii() { !c.is_ascii_control() } else { format!(" {c}").escape_debug().count() == 2 }
}

fn quote(text: &str, keep: fn(char) -> bool) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match u32::from(c) {
            code @ 0x07..=0x0D => out.extend(['\\', char::from(b"abtnvfr"[code as usize - 0x07])]),
            _ if matches!(c, '"' | '\\') => out.extend(['\\', c]),
            _ if keep(c) => out.push(c),
            code @ ..0x80 => out += &format!("\\x{code:02x}"),
            code @ 0x80..0x10000 => out += &format!("\\u{code:04x}"),
            code => out += &format!("\\U{code:08x}"),
        }
    }
    out + "\""
}
