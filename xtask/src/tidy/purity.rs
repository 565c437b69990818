//! Checks that pure crates use no tokio, files, sockets, clocks or randomness.

use super::Finding;
use super::paths::paths;
use super::source::Source;

/// Forbidden path prefixes. Address types such as `std::net::IpAddr` are plain data and allowed.
const FORBIDDEN: &[&str] = &[
    "tokio",
    "rand",
    "std::fs",
    "std::env",
    "std::process",
    "std::thread",
    "std::os",
    "std::net::TcpStream",
    "std::net::TcpListener",
    "std::net::UdpSocket",
    "std::net::ToSocketAddrs",
    "std::time::SystemTime",
    "std::time::Instant",
    "jiff::Timestamp::now",
    "jiff::Zoned::now",
    "Timestamp::now",
    "Zoned::now",
    "SystemTime::now",
    "Instant::now",
];

/// Crates that a pure crate does not depend on.
pub(crate) const FORBIDDEN_CRATES: &[&str] = &[
    "hyper",
    "hyper-util",
    "kube",
    "libc",
    "nix",
    "rand",
    "redb",
    "rustix",
    "tempfile",
    "tokio",
    "tokio-util",
    "uuid",
];

/// Every use of a forbidden path.
pub(crate) fn check(source: &Source) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, line) in paths(&source.tokens) {
        let path = path.join("::");
        let hit = FORBIDDEN.iter().find(|forbidden| {
            path.strip_prefix(**forbidden).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
        });
        if let Some(hit) = hit {
            let what =
                format!("{hit} in a pure crate: pass files, sockets, clocks and randomness as arguments");
            findings.push(Finding::new(&source.path, line, what));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::{formatted, parse};
    use super::*;

    fn found(text: &str) -> Vec<String> {
        let words = |finding: String| finding.split(" in a pure crate").next().unwrap_or_default().to_owned();
        formatted(&check(&parse("a.rs", text))).into_iter().map(words).collect()
    }

    #[test]
    fn uses_are_followed_into_their_branches() {
        assert_eq!(found("use std::{collections::BTreeMap, fs};"), ["a.rs:1: std::fs"]);
        assert_eq!(
            found("use std::{fmt::{self, Write as _},\nnet::{IpAddr, TcpStream as S}};"),
            ["a.rs:2: std::net::TcpStream"]
        );
        assert_eq!(found("use std::collections::*;\nuse tokio as t;"), ["a.rs:2: tokio"]);
    }

    #[test]
    fn paths_in_code_are_seen() {
        assert_eq!(found("fn a() { std::fs::read(b); }"), ["a.rs:1: std::fs"]);
        assert_eq!(found("fn a() -> u8 { 1 }\nconst B: fn() = Instant::now;"), ["a.rs:2: Instant::now"]);
    }

    #[test]
    fn data_and_namesakes_are_fine() {
        let text = "use std::net::{IpAddr, Ipv4Addr};\nuse crate::rand::safe_encode;\nuse std::time::Duration;\n\
                    /// std::fs::read\nfn fs(a: IpAddr) { env!(\"A\"); fs::read(a); now(\"tokio::spawn\"); }";
        assert_eq!(found(text), [""; 0]);
    }
}
