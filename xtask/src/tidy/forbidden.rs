//! Checks for unfinished code, leftover debug output, tests that are skipped without a known need, and
//! sleeps in tests.

use super::Finding;
use super::source::{Source, Token};
use crate::test::needs;

const UNFINISHED: &[(&[&str], &str)] = &[
    (&["todo", "!"], "todo! is not allowed: implement the code or remove it"),
    (&["unimplemented", "!"], "unimplemented! is not allowed: implement the code or remove it"),
    (&["dbg", "!"], "dbg! is not allowed: remove it"),
];

const SLEEPS: &[&[&str]] = &[&["thread", ":", ":", "sleep"], &["time", ":", ":", "sleep"]];

/// Shared helpers that may sleep, because they poll with a timeout for state that has no event.
const POLLING_HELPERS: &[&str] =
    &["crates/node/runtime/tests/common/mod.rs", "crates/stead/tests/e2e/harness/poll.rs"];

/// Returns the violations in a file.
pub(crate) fn check(source: &Source) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (sequence, message) in UNFINISHED {
        findings.extend(source.find(sequence).map(|token| Finding::new(&source.path, token.line, *message)));
    }
    if source.is_test() && !POLLING_HELPERS.contains(&source.path.as_str()) {
        let message = "a test that sleeps is slow and fails on a busy machine: wait for the event";
        for sequence in SLEEPS {
            findings
                .extend(source.find(sequence).map(|token| Finding::new(&source.path, token.line, message)));
        }
    }
    findings.extend(skips(source));
    findings
}

/// Finds each `#[ignore]` without known needs, and each test that reports a skip by printing.
fn skips(source: &Source) -> impl Iterator<Item = Finding> {
    let message = "declare needs from xtask/src/test/needs.rs, as in #[ignore = \"needs root\"]";
    let is_violation = |tokens: &&[Token]| match [0, 1, 2, 3].map(|index| &*tokens[index].text) {
        // The runner checks the arguments of macros.
        ["[", "ignore", "=", "$"] => false,
        ["[", "ignore", "=" | "]", reason] => needs::parse(reason.trim_matches('"')).is_none(),
        ["println" | "eprintln", "!", "(", text] => source.is_test() && text.contains("skipped: "),
        _ => false,
    };
    source
        .tokens
        .windows(4)
        .filter(is_violation)
        .map(move |tokens| Finding::new(&source.path, tokens[0].line, message))
}

#[cfg(test)]
mod tests {
    use super::super::{formatted, parse};
    use super::*;

    #[test]
    fn forbidden_macros_are_found_only_in_code() {
        let text = "// todo!()\nfn a() { todo!(); }\nfn b() { dbg!(1); f(\"todo!()\"); }\n\
                    #[test]\n#[ignore = \"slow\"]\nfn c() { unimplemented!() }\nfn todo() {}\n";
        assert_eq!(
            formatted(&check(&parse("src/a.rs", text))),
            [
                "src/a.rs:2: todo! is not allowed: implement the code or remove it",
                "src/a.rs:6: unimplemented! is not allowed: implement the code or remove it",
                "src/a.rs:3: dbg! is not allowed: remove it",
                "src/a.rs:5: declare needs from xtask/src/test/needs.rs, as in #[ignore = \"needs root\"]",
            ]
        );
    }

    #[test]
    fn a_test_is_skipped_only_by_declaring_its_needs() {
        let count = |text| check(&parse("crates/a/tests/b.rs", text)).len();
        assert_eq!(count(r#"#[ignore = "needs root, etcd"] fn a() {}"#), 0);
        assert_eq!(count("#[ignore] fn a() {}"), 1);
        assert_eq!(count(r#"fn a() { return println!("skipped: no etcd") }"#), 1);
    }

    #[test]
    fn only_tests_may_not_sleep() {
        let text = "fn a() { std::thread::sleep(b); }\nasync fn c() { tokio::time::sleep(d).await; }";
        assert_eq!(check(&parse("crates/a/src/lib.rs", text)), []);
        for path in ["crates/a/tests/b.rs", "crates/a/src/queue/tests.rs"] {
            assert_eq!(check(&parse(path, text)).len(), 2, "{path}");
        }
    }
}
