//! `cargo xtask mutate`: mutation tests for the StatefulSet and Job planners, and for the failover search. It applies
//! one breakage at a time to a copy of the tree, prints which suites detect it, and fails if none does.

mod breakages;
mod failover;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::{cargo, root, target_dir};
use breakages::{BREAKAGES, Breakage, Edit, NO_CHECKER};

/// A suite of tests that a broken planner must not pass.
struct Suite {
    name: &'static str,
    package: &'static str,
    /// The test's target.
    test: &'static str,
    /// Whether the suite also runs with the planner's checker enabled.
    shows_checker: bool,
    /// Tests of the checker itself, which are skipped while it is disabled.
    checker_tests: Option<&'static str>,
}

const SUITES: [Suite; 4] = [
    of_planner("scenarios", true),
    of_planner("exhaustive", true),
    of_planner("model", false),
    Suite {
        name: "simulator",
        package: "simulator",
        test: "seeds",
        shows_checker: false,
        checker_tests: Some("invalid_plan_is_detected_before_execution"),
    },
];

const fn of_planner(name: &'static str, shows_checker: bool) -> Suite {
    Suite { name, package: "planner", test: name, shows_checker, checker_tests: None }
}

/// The files that assert on the checker, and the output prefix of the first violated rule.
const CHECKER_ASSERTION: ([&str; 2], &str) =
    (["crates/plan/planner/src/stateful_set/mod.rs", "crates/plan/planner/src/job/mod.rs"], "left: [\"");

/// The version suffix of the copied packages, which keeps their artefacts apart from the real ones.
const VERSION_SUFFIX: &str = "-sabotage";

/// The command line of `cargo xtask mutate`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Only these suites
    #[arg(value_name = "SUITE", value_parser = suite_names())]
    suites: Vec<String>,
    /// Only the breakages whose description, or rule of the failover search, contains this text
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
}

fn suite_names() -> Vec<&'static str> {
    SUITES.iter().chain([&failover::SUITE]).map(|suite| suite.name).collect()
}

/// Tries the selected breakages.
///
/// # Errors
///
/// Fails if an edit no longer applies or compiles, a suite fails on unchanged code, or a breakage goes undetected.
pub(crate) fn run(args: &Args) -> Result<()> {
    let is_selected =
        |suite: &Suite| args.suites.is_empty() || args.suites.iter().any(|name| name == suite.name);
    let text = args.only.as_deref().unwrap_or_default();
    let suites: Vec<&Suite> = SUITES.iter().filter(|suite| is_selected(suite)).collect();
    let of_planners: Vec<&Breakage> = BREAKAGES
        .iter()
        .filter(|breakage| !suites.is_empty() && breakage.description.contains(text))
        .collect();
    let of_failover = if is_selected(&failover::SUITE) { failover::select(text) } else { Vec::new() };
    ensure!(
        !of_planners.is_empty() || !of_failover.is_empty(),
        "no breakage of these suites contains {text:?}"
    );
    let tree = Tree::copy(&root(), &target_dir().join("sabotage"))?;
    if !of_planners.is_empty() {
        break_planners(&tree, &of_planners, &suites)?;
    }
    if !of_failover.is_empty() {
        failover::run(&tree, &of_failover)?;
    }
    Ok(())
}

fn break_planners(tree: &Tree, breakages: &[&Breakage], suites: &[&Suite]) -> Result<()> {
    for breakage in breakages {
        breakage.edits.iter().chain(&NO_CHECKER).try_for_each(|edit| tree.changed(edit).map(drop))?;
    }
    println!("copied the tree to {}; first without a breakage", tree.root.display());
    for (suite, program) in suites.iter().zip(tree.compile(suites)?) {
        let output = tree.test(suite, &program)?;
        ensure!(
            output.status.success(),
            "{} fails without a breakage:\n{}",
            suite.name,
            output_text(&output)
        );
    }
    let mut rows = Vec::new();
    for &breakage in breakages {
        let start = Instant::now();
        let caught = tree.sabotage(breakage, suites)?;
        println!("{} ({} s)", row(breakage, &caught), start.elapsed().as_secs());
        rows.push((breakage, caught));
    }
    print!("{}", table(suites, &rows));
    let missed: Vec<&str> = rows
        .iter()
        .filter(|(_, caught)| !caught.by_any())
        .map(|(breakage, _)| breakage.description)
        .collect();
    ensure!(missed.is_empty(), "undetected breakages: {}", missed.join("; "));
    Ok(())
}

/// The checks that detected a breakage.
struct Caught {
    /// The first violation that the checker reported.
    checker: Option<String>,
    /// Whether each suite failed with the checker disabled.
    suites: Vec<bool>,
}

impl Caught {
    fn by_any(&self) -> bool {
        self.checker.is_some() || self.suites.contains(&true)
    }
}

/// A copy of the source tree for injecting bugs.
struct Tree {
    root: PathBuf,
    /// The original target directory, shared to reuse dependencies.
    target: PathBuf,
}

impl Tree {
    fn copy(from: &Path, to: &Path) -> Result<Self> {
        if to.exists() {
            fs::remove_dir_all(to).with_context(|| format!("cannot remove {}", to.display()))?;
        }
        copy(from, to, &|name| !["target", ".git"].contains(&name))?;
        let manifest = to.join("Cargo.toml");
        let text =
            fs::read_to_string(&manifest).with_context(|| format!("cannot read {}", manifest.display()))?;
        fs::write(&manifest, suffixed(&text).context("the workspace's manifest has no version")?)?;
        Ok(Self { root: to.to_owned(), target: target_dir() })
    }

    fn path(&self, edit: &Edit) -> PathBuf {
        self.root.join(crate_dir(edit.package)).join("src").join(edit.file)
    }

    /// Returns the file's text with the edit applied.
    fn changed(&self, edit: &Edit) -> Result<String> {
        self.replaced(edit, edit.replacement)
    }

    /// Returns the file's text with another replacement than the edit's own.
    fn replaced(&self, edit: &Edit, replacement: &str) -> Result<String> {
        let path = self.path(edit);
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let occurrences = text.matches(edit.find).count();
        ensure!(
            occurrences == 1,
            "{} has {occurrences} occurrences of {:?} instead of one: update the breakage",
            edit.file,
            edit.find
        );
        Ok(text.replace(edit.find, replacement))
    }

    /// Applies the edits, runs `work` and reverts the edits.
    fn with_edits<T>(&self, edits: &[&Edit], work: impl FnOnce() -> Result<T>) -> Result<T> {
        let mut before = Vec::new();
        for edit in edits {
            let path = self.path(edit);
            before.push((path.clone(), fs::read_to_string(&path)?));
            fs::write(&path, self.changed(edit)?)?;
        }
        let done = work();
        for (path, text) in before.into_iter().rev() {
            fs::write(path, text)?;
        }
        done
    }

    fn sabotage(&self, breakage: &Breakage, suites: &[&Suite]) -> Result<Caught> {
        let mut edits: Vec<&Edit> = breakage.edits.iter().collect();
        let checker = self.with_edits(&edits, || {
            let requested: Vec<&Suite> = suites.iter().copied().filter(|suite| suite.shows_checker).collect();
            if requested.is_empty() {
                return Ok(None);
            }
            for (suite, program) in
                requested.iter().zip(self.compile(&requested).context(breakage.description)?)
            {
                if let Some(rule) = checker_violation(&output_text(&self.test(suite, &program)?)) {
                    return Ok(Some(rule));
                }
            }
            Ok(None)
        })?;
        edits.extend(&NO_CHECKER);
        let suites = self.with_edits(&edits, || {
            let programs = self.compile(suites).context(breakage.description)?;
            let noticed =
                |(suite, program): (&&Suite, &PathBuf)| Ok(!self.test(suite, program)?.status.success());
            suites.iter().zip(&programs).map(noticed).collect::<Result<Vec<bool>>>()
        })?;
        Ok(Caught { checker, suites })
    }

    /// Builds all suites in one cargo invocation, because cargo locks the target directory.
    fn compile(&self, suites: &[&Suite]) -> Result<Vec<PathBuf>> {
        let mut cargo = cargo();
        cargo.current_dir(&self.root).env("CARGO_TARGET_DIR", &self.target);
        // Every injected bug recompiles the planner.
        cargo.env("CARGO_INCREMENTAL", "1");
        cargo.args(["test", "--no-run", "--quiet", "--offline", "--message-format=json-render-diagnostics"]);
        // Selecting `stead` gives the dependencies the features with which they are already built.
        cargo.arg("--package=stead");
        for suite in suites {
            cargo.args(["-p", suite.package, "--test", suite.test]);
        }
        let output = cargo.output().context("cannot start cargo")?;
        if !output.status.success() {
            bail!("it does not compile:\n{}", String::from_utf8_lossy(&output.stderr));
        }
        let reported = String::from_utf8_lossy(&output.stdout).into_owned();
        let messages: Vec<Value> =
            reported.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let program = |suite: &&Suite| {
            let mut built = messages.iter().filter(|message| message["target"]["name"] == suite.test);
            let program = built.find_map(|message| message["executable"].as_str()).map(PathBuf::from);
            program.with_context(|| format!("cargo did not report the test binary of {}", suite.name))
        };
        suites.iter().map(program).collect()
    }

    /// Runs a suite as cargo would.
    fn test(&self, suite: &Suite, program: &Path) -> Result<Output> {
        let mut test = Command::new(program);
        test.arg("--quiet").args(suite.checker_tests.iter().flat_map(|test| ["--skip", test]));
        test.current_dir(self.root.join(crate_dir(suite.package)));
        test.env("RUST_BACKTRACE", "0").env("INSTA_WORKSPACE_ROOT", &self.root).env("INSTA_UPDATE", "no");
        test.output().with_context(|| format!("cannot start {}", program.display()))
    }
}

/// Copies a directory, filtering its top-level entries with `is_wanted`.
fn copy(from: &Path, to: &Path, is_wanted: &dyn Fn(&str) -> bool) -> Result<()> {
    fs::create_dir_all(to).with_context(|| format!("cannot create {}", to.display()))?;
    for entry in fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name());
        if !is_wanted(&name.to_string_lossy()) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            copy(&path, &to.join(name), &|_| true)?;
        } else {
            fs::copy(&path, to.join(name)).with_context(|| format!("cannot copy {}", path.display()))?;
        }
    }
    Ok(())
}

fn output_text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Extracts the checker's first violation from test output.
fn checker_violation(output: &str) -> Option<String> {
    let mut lines =
        output.lines().skip_while(|line| !CHECKER_ASSERTION.0.iter().any(|file| line.contains(file)));
    let rules = lines.find_map(|line| line.split_once(CHECKER_ASSERTION.1))?.1;
    let rule = rules.split("\", \"").next().unwrap_or(rules);
    Some(rule.trim_end_matches("\"]").trim_end_matches("\"],").replace("\\\"", "\""))
}

/// The manifest with another version of the workspace's packages.
fn suffixed(manifest: &str) -> Option<String> {
    let start = manifest.find("\nversion = \"")? + "\nversion = \"".len();
    let end = start + manifest[start..].find('"')?;
    Some(format!("{}{VERSION_SUFFIX}{}", &manifest[..end], &manifest[end..]))
}

fn row(breakage: &Breakage, caught: &Caught) -> String {
    let suites: String =
        caught.suites.iter().map(|caught| if *caught { " caught |" } else { " – |" }).collect();
    format!("| {} | {} |{suites}", breakage.description, caught.checker.as_deref().unwrap_or("–"))
}

fn table(suites: &[&Suite], rows: &[(&Breakage, Caught)]) -> String {
    let names: String = suites.iter().map(|suite| format!(" {} |", suite.name)).collect();
    let rule = "---|".repeat(suites.len());
    let rows: String = rows.iter().map(|(breakage, caught)| row(breakage, caught) + "\n").collect();
    format!("\n| what is broken | checker |{names}\n|---|---|{rule}\n{rows}")
}

/// Returns the directory of a crate, relative to the workspace.
fn crate_dir(package: &str) -> PathBuf {
    let groups = fs::read_dir(root().join("crates")).into_iter().flatten().flatten();
    let mut dirs = groups.map(|group| Path::new("crates").join(group.file_name()).join(package));
    dirs.find(|dir| root().join(dir).is_dir()).unwrap_or_else(|| Path::new("crates").join(package))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_breakage_applies() {
        let tree = Tree { root: root(), target: PathBuf::new() };
        for breakage in BREAKAGES {
            for edit in breakage.edits.iter().chain(&NO_CHECKER) {
                assert!(tree.changed(edit).unwrap().contains(edit.replacement), "{}", breakage.description);
            }
        }
    }

    #[test]
    fn tests_of_the_checker_are_left_out_by_their_names() {
        for suite in SUITES {
            let Some(test) = suite.checker_tests else { continue };
            let file = root().join(crate_dir(suite.package)).join(format!("tests/{}.rs", suite.test));
            assert!(fs::read_to_string(file).unwrap().contains(&format!("fn {test}()")), "{test}");
        }
    }

    #[test]
    fn the_copy_has_packages_of_its_own() {
        let manifest = "[workspace.package]\nversion = \"0.1.0\"\nedition = \"2024\"\n";
        let wanted = "[workspace.package]\nversion = \"0.1.0-sabotage\"\nedition = \"2024\"\n";
        assert_eq!(suffixed(manifest).as_deref(), Some(wanted));
    }

    #[test]
    fn checker_violations_differ_from_test_failures() {
        let checker = "thread 'x' panicked at crates/plan/planner/src/stateful_set/mod.rs:108:9:\n\
                       assertion `left == right` failed\n  left: [\"makes web-0 of \\\"x\\\" again\", \"more\"]\n right: []\n";
        assert_eq!(checker_violation(checker).as_deref(), Some("makes web-0 of \"x\" again"));
        let single = checker.replace(", \"more\"", "");
        assert_eq!(checker_violation(&single), checker_violation(checker));
        let test =
            "thread 'x' panicked at crates/plan/planner/tests/model/main.rs:50:1:\n  left: [\"another\"]\n";
        assert_eq!(checker_violation(test), None);
    }
}
