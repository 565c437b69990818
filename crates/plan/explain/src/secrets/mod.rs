//! Masks credentials in explanations that leave the cluster, or that users without access to Secrets can read.

#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use k8s_openapi::api::core::v1::Secret;
use plan_core::World;
use plan_core::objects::name;
use regex::Regex;
use storage_plan::backup::SYSTEM_NAMESPACE;

pub use self::values::pieces;
use self::values::{Value, collect};
use crate::warnings::Warning;
use crate::{Cause, Chain};

/// The replacement of a credential.
pub const REDACTED: &str = "[redacted]";

/// The mark at the end of a line that was shortened.
const ELLIPSIS: char = '…';
/// A shorter value is masked only where it is a word of its own.
const MIN_INFIX_BYTES: usize = 6;
/// The shortest rest of a value that is masked at the start of a line, where a node may have cut the output.
const MIN_REST_BYTES: usize = 8;

/// The credentials of URLs and connection strings. Each pattern's first group is masked.
static URL_FORMS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    compile(&[
        r"://([^\s/@]+)@",
        // Passwords are often written without percent-encoding.
        r"://([^\s/:@]*:\S*)[@…]",
        r"[^\s:]:(\S+)@(?:tcp|unix)\(",
        r#"(?i)[?&;][a-z_.-]*(?:password|passwd|pwd|secret|token|key|sig|signature|credential)=([^\s&;"']+)"#,
    ])
});
/// Further forms of credentials in a program's output. stead's own advice has such text too.
static OUTPUT_FORMS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    compile(&[
        r#"(?i)(?:password|passwd|pwd|secret|token|[_-]key|apikey)(?:=|\\?": ?)(\\?"[^"]*|'[^']*|\S+)"#,
        r"(?i)authorization: (?:bearer|basic) (\S+)",
        r"(eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_.-]+)",
    ])
});

fn compile(patterns: &[&str]) -> Vec<Regex> {
    patterns.iter().map(|pattern| Regex::new(pattern).expect("the pattern is valid")).collect()
}

/// The credentials of some namespaces.
///
/// It has all their Secrets, because the pod that received one may be gone, or may have read it through the API.
pub struct Mask(Vec<Value>);

impl Mask {
    /// Collects the values of Secrets, including `former` versions, and of variables that are named like credentials.
    pub fn new(world: &World, namespaces: &[&str], former: &[Arc<Secret>]) -> Self {
        Self(collect(world, namespaces, former))
    }

    /// Masks a text of stead, which may quote events and statuses. The names of objects stay.
    pub fn sentence(&self, text: &str) -> String {
        let values = self.0.iter().filter(|value| value.is_distinctive);
        let mut ranges: Vec<_> = values.flat_map(|value| occurrences(text, &value.text)).collect();
        ranges.extend(captures(&URL_FORMS, text));
        redact(text, ranges)
    }

    /// Masks a line of a program's output.
    fn output(&self, line: &str) -> String {
        let mut ranges = Vec::from_iter(captures(&URL_FORMS, line).chain(captures(&OUTPUT_FORMS, line)));
        for value in &self.0 {
            ranges.extend(occurrences(line, &value.text));
            ranges.extend(cut_at_end(line, &value.text));
            ranges.extend(cut_at_start(line, &value.text));
        }
        redact(line, ranges)
    }

    /// Masks all texts of an explanation.
    pub(crate) fn apply(&self, chain: &mut Chain) {
        chain.causes.iter_mut().for_each(|cause| self.apply_to_cause(cause));
    }

    fn apply_to_cause(&self, cause: &mut Cause) {
        cause.text = self.sentence(&cause.text);
        for line in &mut cause.output {
            *line = self.output(line);
        }
        if let Some(fix) = &mut cause.fix {
            fix.map_texts(|text| self.sentence(text));
        }
        cause.because.iter_mut().for_each(|cause| self.apply_to_cause(cause));
    }
}

/// Masks each warning with the credentials of the namespaces whose programs it can quote.
pub fn mask_warnings(world: &World, former: &[Arc<Secret>], warnings: &mut [Warning]) {
    let mut masks = BTreeMap::new();
    for warning in warnings {
        let namespace = warning.key.namespace.clone();
        // The cluster's backups and rehearsals run the hooks and the pods of all namespaces.
        let quotes_all =
            namespace == SYSTEM_NAMESPACE && !matches!(&*warning.subject.kind, "Node" | "ControlPlane");
        let mask = masks.entry((namespace.clone(), quotes_all)).or_insert_with(|| {
            let mut namespaces = vec![namespace.as_str()];
            if quotes_all {
                namespaces.extend(world.namespaces.iter().map(|other| name(&other.metadata)));
            }
            Mask::new(world, &namespaces, former)
        });
        warning.summary = mask.sentence(&warning.summary);
        mask.apply(&mut warning.chain);
    }
}

fn captures<'a>(patterns: &'a [Regex], text: &'a str) -> impl Iterator<Item = Range<usize>> {
    let found = patterns.iter().flat_map(move |pattern| pattern.captures_iter(text));
    found.filter_map(|found| Some(found.get(1)?.range()))
}

fn occurrences<'a>(text: &'a str, value: &'a str) -> impl Iterator<Item = Range<usize>> {
    let ranges = text.match_indices(value).map(move |(start, _)| start..start + value.len());
    ranges.filter(move |range| {
        let is_in_word = text[..range.start].ends_with(char::is_alphanumeric)
            || text[range.end..].starts_with(char::is_alphanumeric);
        value.len() >= MIN_INFIX_BYTES || !is_in_word
    })
}

/// Finds the beginning of a value at the end of a shortened line.
fn cut_at_end(line: &str, value: &str) -> Option<Range<usize>> {
    let kept = line.strip_suffix(ELLIPSIS)?;
    let (start, _) = kept.char_indices().find(|(start, _)| value.starts_with(&kept[*start..]))?;
    Some(start..kept.len())
}

/// Finds the end of a value at the start of a line.
fn cut_at_start(line: &str, value: &str) -> Option<Range<usize>> {
    let line_start = line.get(..MIN_REST_BYTES)?;
    let mut rests = value.match_indices(line_start).map(|(start, _)| &value[start..]);
    rests.find(|rest| line.starts_with(*rest)).map(|rest| 0..rest.len())
}

/// Replaces byte ranges, which may overlap, with [`REDACTED`]. All rules must match the original text, because a
/// replacement could hide the rest of a secret from the next rule.
pub fn redact(text: &str, mut ranges: Vec<Range<usize>>) -> String {
    ranges.sort_by_key(|range| range.start);
    let bytes = text.as_bytes();
    let mut kept = Vec::new();
    let mut end = 0;
    for range in ranges {
        if range.start > end || kept.is_empty() {
            kept.extend(&bytes[end..range.start]);
            kept.extend(REDACTED.as_bytes());
        }
        end = end.max(range.end);
    }
    kept.extend(&bytes[end..]);
    String::from_utf8_lossy(&kept).into_owned()
}
