//! The pages in `docs/patterns/` are run: each of their commands, and what it prints must be what the page says. Times,
//! ages and addresses are never the same, and not compared; a line `…` stands for any lines.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use regex::Regex;

use super::{images, is_online};
use crate::harness::{Stead, poll_for};

/// When it is set, what differs is written down.
const WRITE: &str = "STEAD_WRITE_PAGES";
/// Where the commands of a page are, and what they print.
const FENCE: &str = "```console";
const ANY: &str = "…";
/// What differs from run to run.
const FLEETING: &[&str] = &[
    r"\d{4}-\d\d-\d\dT[\d:.]+Z?",
    r"\b\d+(\.\d+){3}\b",
    r"\b[0-9a-f]{12,16}\b",
    r"\b\d+ restarts?\b",
    r"\b\d+ \(\w+ ago\)",
    "less than a second",
    r"\b\d+(\.\d+)? ?(min|[smhd])( ?\d+ ?(min|[smhd]))?\b",
];
/// Commands that only look: where the answer is not there yet, a reader looks again.
const LOOKS: &str = "^stead (get|why|timeline) |^stead exec .*( cat | wget | get |'select |'table )";
const PATIENCE: Duration = Duration::from_secs(10);

#[test]
fn the_pages_about_patterns_print_what_they_say() {
    if is_online() {
        println!("skipped: the pages show what the images say that are built from Debian's packages");
        return;
    }
    let folder = root().join("docs/patterns");
    let pages = linked(&folder, r"[a-z-]+\.md");
    assert_eq!(
        pages.len() + 1,
        fs::read_dir(&folder).expect("the pages").count(),
        "the index lists every page"
    );
    let text: String =
        pages.iter().map(|page| fs::read_to_string(folder.join(page)).expect("a page")).collect();
    let examples = Regex::new("(?m)^\\$ .*examples/([a-z-]+)").expect("a pattern");
    let images: std::collections::BTreeSet<String> =
        examples.captures_iter(&text).flat_map(|found| images(&found[1])).collect();
    let stead = Stead::start("patterns", &images.iter().map(String::as_str).collect::<Vec<_>>());
    for page in pages {
        run(&stead, &folder.join(&page));
        assert_eq!(stead.run("get sts,pvc -o name"), "", "{page} cleans up");
    }
}

/// Returns the link targets that match `pattern` in the table of a folder's README, in order.
pub(super) fn linked(folder: &Path, pattern: &str) -> Vec<String> {
    let index = fs::read_to_string(folder.join("README.md")).expect("an index");
    let link = Regex::new(&format!(r"(?m)^\| \[.*?\]\(({pattern})\)")).expect("a pattern");
    link.captures_iter(&index).map(|found| found[1].to_owned()).collect()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Runs a page from top to bottom, as a reader would.
fn run(stead: &Stead, path: &Path) {
    let page = fs::read_to_string(path).expect("a page");

    let (mut now, mut is_run) = (String::new(), false);
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        now += &format!("{line}\n");
        is_run = if line.starts_with("```") { line == FENCE } else { is_run };
        let Some(first) = line.strip_prefix("$ ").filter(|_| is_run) else { continue };
        let mut command = first.to_owned();
        while command.ends_with('\\') {
            let more = lines.next().expect("a command goes on after \\");
            now += &format!("{more}\n");
            command += &format!("\n{more}");
        }
        let is_output = |line: &&str| !line.starts_with("$ ") && !line.starts_with("```");
        let written: Vec<&str> = std::iter::from_fn(|| lines.next_if(is_output)).collect();
        let said = ask(stead, &command, &written);
        let said: Vec<&str> = said.lines().map(str::trim_end).collect();
        let are_same = is_same(&written, &said);
        assert!(
            are_same || std::env::var_os(WRITE).is_some(),
            "{}: `{command}` says\n{}\nand not\n{}\nWith {WRITE}=1 the page is written anew.",
            path.display(),
            said.join("\n"),
            written.join("\n"),
        );
        (if are_same { written } else { said }).iter().for_each(|line| now += &format!("{line}\n"));
    }
    if now != page {
        fs::write(path, now).expect("the page is written");
    }
}

/// What a command prints; one that only looks may look again until it is what the page says.
fn ask(stead: &Stead, command: &str, written: &[&str]) -> String {
    let looks = Regex::new(LOOKS).expect("a pattern").is_match(command);
    let said = poll_for(if looks { PATIENCE } else { Duration::ZERO }, || {
        let said = shell(stead, command);
        if is_same(written, &said.lines().collect::<Vec<_>>()) { Ok(said) } else { Err(said) }
    });
    said.unwrap_or_else(|last| last)
}

/// What a reader sees who runs a command in the project's folder.
fn shell(stead: &Stead, command: &str) -> String {
    let programs = Path::new(env!("CARGO_BIN_EXE_stead")).parent().expect("a folder").to_owned();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(std::iter::once(programs).chain(std::env::split_paths(&path)));
    let mut shell = Command::new("timeout");
    shell.args(["300", "bash", "-c", &format!("exec 2>&1\n{command}")]).current_dir(root());
    shell.env("PATH", path.expect("a PATH")).env("KUBECONFIG", stead.kubeconfig());
    String::from_utf8_lossy(&shell.output().expect("a shell").stdout).trim_end().to_owned()
}

/// Whether two outputs differ in nothing but what always differs.
fn is_same(written: &[&str], said: &[&str]) -> bool {
    match (written, said) {
        ([ANY, rest @ ..], _) => (0..=said.len()).any(|left_out| is_same(rest, &said[left_out..])),
        ([one, rest @ ..], [other, others @ ..]) => lasting(one) == lasting(other) && is_same(rest, others),
        (rest, []) => rest.is_empty(),
        ([], _) => false,
    }
}

fn lasting(line: &str) -> String {
    let line = Regex::new(&FLEETING.join("|")).expect("a pattern").replace_all(line, " # ").into_owned();
    let mut words: Vec<&str> = line.split_whitespace().collect();
    // What took no time has none.
    words.dedup();
    words.join(" ")
}

#[test]
fn only_what_lasts_is_compared() {
    let table = ["NAME  READY  AGE", "web-0  1/1  3s"];
    assert!(is_same(&table, &["NAME  READY  AGE", "web-0   1/1    2m10s"]));
    assert!(!is_same(&table, &["NAME  READY  AGE", "web-0   0/1    2m10s"]));
    assert!(is_same(&["…", "web-0  1/1  3s"], &table) && !is_same(&["…", "web-1  1/1  3s"], &table));
    assert!(!is_same(&table[..1], &table) && !is_same(&table, &table[..1]));
    assert_eq!(lasting("+0.012 s   0.002 s  pod/db-0 of 10.42.0.7"), "+ # pod/db-0 of #");
}
