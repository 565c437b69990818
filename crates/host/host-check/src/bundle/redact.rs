//! Removes secrets from free text, to which no allow-list can apply.

use std::collections::BTreeSet;
use std::ops::Range;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use anyhow::Result;
pub(super) use explain::secrets::REDACTED;
use explain::secrets::redact;
use regex::bytes::{Regex, RegexBuilder};

/// Each pattern's first group is removed.
const PATTERNS: &[&str] = &[
    // The places where stead quotes a workload's command, request or output.
    r"exited with -?\d+: (.+)",
    r#"command (\[\\?".+)"#,
    r"\((?:exec|httpGet) (.+)",
    r"stead exec .*? -- (.+)",
    r#"exec: \\?"[^\s"]*(\s.+)"#,
    r"GET (/\S*)",
    r#"(?:Invalid|Unsupported|Duplicate) value: (\\?["{\[].+)"#,
    r"denied (?:the )?request: (.+)",
    // The places where it quotes settings.
    r"settings besides the defaults: (.+)",
    r"cannot use the settings in [^:]*: (?:line \d+: )?(.+)",
    // URLs keep only the scheme and the host. With an `@` after the authority, the host cannot be identified.
    r"://(\S*)@",
    r"://([^\s/?#]*[/?#]\S*@\S*)",
    r"://[^\s/?#]*[/?#](\S+)",
    r"\w:([^\s/@]+)@[\w.-]+(?::\d{1,5})?(?:[^\w:]|:\s|$)",
    // Keys, join tokens, JWTs and named credentials.
    r"(-----BEGIN .+)",
    r"\b[a-z0-9]{6}\.([a-z0-9]{16})\b",
    r"(eyJ[\w-]{8,}\.[\w.-]+)",
    r"(?:Bearer|Basic) (\S{8,})",
    r#"(?i:password|passwd|secret|token|[_-]key|apikey)(?:=|\\?": ?)(\\?"[^"]*|'[^']*|\S+)"#,
];

pub(super) struct Redactor {
    patterns: Vec<Regex>,
    values: AhoCorasick,
}

impl Redactor {
    /// Creates a redactor that also removes these values from messages.
    pub(super) fn new(values: BTreeSet<String>) -> Result<Self> {
        let compile =
            |pattern: &&str| RegexBuilder::new(pattern).unicode(false).dot_matches_new_line(true).build();
        Ok(Self {
            patterns: PATTERNS.iter().map(compile).collect::<Result<_, _>>()?,
            values: AhoCorasick::builder().kind(Some(AhoCorasickKind::NoncontiguousNFA)).build(values)?,
        })
    }

    /// Removes everything that has the form of a credential, or that quotes a workload.
    pub(super) fn credentials(&self, text: &str) -> String {
        self.remove(text, Vec::new())
    }

    /// Like [`Self::credentials`], and also removes the known values.
    pub(super) fn message(&self, text: &str) -> String {
        self.remove(text, self.values.find_overlapping_iter(text).map(|found| found.range()).collect())
    }

    fn remove(&self, text: &str, mut ranges: Vec<Range<usize>>) -> String {
        let bytes = text.as_bytes();
        for pattern in self.patterns.iter().filter(|pattern| pattern.is_match(bytes)) {
            ranges.extend(pattern.captures_iter(bytes).filter_map(|found| Some(found.get(1)?.range())));
        }
        redact(text, ranges)
    }
}
