//! Finds the databases in which the SQL of a scrub runs. A branch gets only those.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;

/// Matches the start of the remaining text: a switch to another database, or something that changes no data.
static INERT: LazyLock<Regex> = LazyLock::new(|| {
    let name = r#"(?:"(?<quoted>[^"]+)"|`(?<ticked>[^`]+)`|(?<plain>[^\s;]+))"#;
    let others = r"[\s;]+|(?:--|#|\\)[^\r\n]*|/\*(?s:.*?)\*/|(?:set|begin|commit|start|delimiter)\b[^;\r\n]*";
    Regex::new(&format!(r"^(?i:(?:\\c|\\connect|use)[ \t]+{name}|{others})")).expect("a valid pattern")
});

/// Returns the databases that have a statement in a file. The empty name stands for the application's.
pub fn scrubbed_databases(sql: &str) -> BTreeSet<&str> {
    let (mut databases, mut current, mut rest) = (BTreeSet::new(), "", sql);
    while !rest.is_empty() {
        let length = if let Some(found) = INERT.captures(rest) {
            let name = ["quoted", "ticked", "plain"].into_iter().find_map(|group| found.name(group));
            current = name.map_or(current, |name| name.as_str());
            found[0].len()
        } else {
            databases.insert(current);
            rest.find(['\r', '\n']).unwrap_or(rest.len())
        };
        rest = &rest[length..];
    }
    databases
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_databases_with_a_statement_count() {
        for (sql, expected) in [
            (" \n-- TODO\n# later\n/* UPDATE users\nSET email = '' */\nBEGIN;\nCOMMIT;", &[][..]),
            ("UPDATE users\nSET email = '';", &[""]),
            ("BEGIN; /* mail */ UPDATE users SET email = ''; COMMIT;", &[""]),
            ("\\set ON_ERROR_STOP on\rSET work_mem = '1GB';\r\\connect blog\rTRUNCATE log;", &["blog"]),
            ("TRUNCATE a;\n\\c \"my blog\"\nTRUNCATE b;\n\\c wiki\n-- TODO", &["", "my blog"]),
            ("use `blog`; TRUNCATE a;\nUSE wiki\nTRUNCATE b;", &["blog", "wiki"]),
            ("\\copy users from stdin\nUPDATE users SET name = 'é';\nusers", &[""]),
        ] {
            assert_eq!(Vec::from_iter(scrubbed_databases(sql)), expected, "{sql}");
        }
    }
}
