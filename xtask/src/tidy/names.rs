//! Rejects vague names for types and constants.

use super::Finding;
use super::source::Source;

/// Returns the declarations that use a rejected name.
pub(crate) fn check(source: &Source) -> Vec<Finding> {
    let findings = source.tokens.windows(2).filter_map(|pair| {
        let (keyword, name) = (pair[0].text.as_str(), pair[1].text.as_str());
        let advice = match (keyword, name) {
            ("struct" | "enum" | "trait" | "type", "Place" | "Told" | "Held" | "Found" | "Asked") => {
                "name the type after its contents"
            }
            ("const" | "static", "PATIENCE") => "use a name such as CONNECT_TIMEOUT",
            ("const" | "static", "AGAIN") => "use a name such as RETRY_INTERVAL",
            ("const" | "static", "FIRST_PAUSE") => "use a name such as INITIAL_BACKOFF",
            ("const" | "static", "LONGEST_PAUSE") => "use a name such as MAX_BACKOFF",
            _ => return None,
        };
        Some(Finding::new(&source.path, pair[1].line, format!("{name} is too vague: {advice}")))
    });
    findings.collect()
}

#[cfg(test)]
mod tests {
    use super::super::{formatted, parse};
    use super::*;

    #[test]
    fn only_declarations_are_rejected() {
        let text =
            "struct Place;\nconst AGAIN: u8 = 1;\nenum Lookup { Found }\nconst E: Errno = Errno::AGAIN;";
        assert_eq!(
            formatted(&check(&parse("a.rs", text))),
            [
                "a.rs:1: Place is too vague: name the type after its contents",
                "a.rs:2: AGAIN is too vague: use a name such as RETRY_INTERVAL",
            ]
        );
    }
}
