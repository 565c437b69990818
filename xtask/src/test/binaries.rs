//! Builds test binaries, and lists their tests.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use super::selection::{END_TO_END, Test};
use super::session::Session;
use super::targets::Target;
use super::{needs, results};
use crate::{cargo, quick_build, shell};

/// A test binary that was built.
pub(super) struct Binary {
    pub(super) target: Target,
    pub(super) path: PathBuf,
    /// The directory of its package, in which its tests run.
    pub(super) dir: PathBuf,
}

/// Returns the directory with the test IDs of each binary's last build.
pub(super) fn index_dir() -> PathBuf {
    results::dir().join("index")
}

/// Returns the flags with which cargo builds these targets.
pub(super) fn cargo_flags<'t>(targets: impl IntoIterator<Item = &'t Target>) -> BTreeSet<String> {
    let mut flags = BTreeSet::from(quick_build::SHARED_FLAGS.map(str::to_owned));
    for target in targets {
        flags.extend([format!("--package={}", target.package), target.flag.clone()]);
        if target.id == END_TO_END {
            // These tests run stead-client too, which `cargo test` builds only for a test of its own package.
            flags.extend(["--package=stead-client", "--test=offline"].map(str::to_owned));
        }
    }
    flags
}

/// Builds the binaries of these targets.
pub(super) fn build(targets: &[Target], session: &Session) -> Result<Vec<Binary>> {
    if targets.is_empty() {
        return Ok(Vec::new());
    }
    let log = session.dir.join("build.json");
    let mut command = cargo();
    command.args(["test", "--no-run", "--message-format=json-render-diagnostics"]).args(cargo_flags(targets));
    session.runner.run(command.stdout(File::create(&log)?))?;
    let log = fs::read_to_string(log)?;
    let messages = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let artifacts: Vec<_> = messages.filter(|message| message["profile"]["test"] == true).collect();
    let find = |target: &Target| {
        let artifact =
            artifacts.iter().find(|it| it["target"]["src_path"].as_str() == target.source.to_str())?;
        Some(Binary {
            target: target.clone(),
            path: artifact["executable"].as_str()?.into(),
            dir: Path::new(artifact["manifest_path"].as_str()?).parent()?.into(),
        })
    };
    targets.iter().map(|it| find(it).with_context(|| format!("cargo did not build {}", it.id))).collect()
}

/// Returns the tests of these binaries, and records their IDs.
pub(super) fn list(binaries: &[Binary]) -> Result<Vec<Test>> {
    let mut all = Vec::new();
    for binary in binaries {
        let tests = binary.tests()?;
        binary.target.record(&index_dir(), &Vec::from_iter(tests.iter().map(Test::id)))?;
        all.extend(tests);
    }
    Ok(all)
}

impl Binary {
    fn tests(&self) -> Result<Vec<Test>> {
        let mut needs = self.needs()?;
        let test = |name| {
            let needs = needs.remove(&name).unwrap_or_default();
            Test { binary: self.target.id.clone(), name, needs }
        };
        Ok(self.names("--include-ignored")?.into_iter().map(test).collect())
    }

    fn names(&self, flag: &str) -> Result<Vec<String>> {
        let list = shell::output(Command::new(&self.path).args(["--list", "--format=terse", flag]))?;
        Ok(list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }

    /// Returns the needs of the ignored tests. libtest prints the reason of an `#[ignore]` only when it skips the test,
    /// and not in a list.
    fn needs(&self) -> Result<BTreeMap<String, Vec<String>>> {
        let ignored = self.names("--ignored")?;
        if ignored.is_empty() {
            return Ok(BTreeMap::new());
        }
        let output = shell::output(Command::new(&self.path).arg("--exact").args(&ignored))?;
        let lines =
            output.lines().filter_map(|line| line.strip_prefix("test ")?.split_once(" ... ignored, "));
        let reasons: BTreeMap<_, _> = lines.collect();
        let with_needs = |name: String| {
            let needs = reasons.get(&*name).and_then(|reason| needs::parse(reason));
            let needs = needs.with_context(|| format!("{name} is ignored without a known need"))?;
            Ok((name, needs))
        };
        ignored.into_iter().map(with_needs).collect()
    }
}
