//! Finds the workspace's test binaries before they are built, and decides which ones to build, and in which order.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::{cargo, shell};

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    dependencies: Vec<Dependency>,
    targets: Vec<CargoTarget>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
}

#[derive(Deserialize)]
struct CargoTarget {
    name: String,
    kind: Vec<String>,
    src_path: PathBuf,
    test: bool,
}

/// A cargo target that has a test binary.
#[derive(Clone, Debug, Default)]
pub(super) struct Target {
    /// The nextest binary ID, such as `store` or `store::etcd`.
    pub(super) id: String,
    pub(super) package: String,
    /// The flag that selects it for cargo.
    pub(super) flag: String,
    /// The crate root.
    pub(super) source: PathBuf,
}

/// Returns cargo's description of the workspace, as JSON.
pub(super) fn metadata() -> Result<String> {
    shell::output(cargo().args(["metadata", "--locked", "--format-version=1", "--no-deps"]))
}

/// Returns all test targets. Those that need the least of our code come first.
pub(super) fn all() -> Result<Vec<Target>> {
    let Metadata { packages } =
        serde_json::from_str(&metadata()?).context("cannot parse cargo's metadata")?;
    let sizes: BTreeMap<_, _> = packages.iter().map(|package| (&*package.name, package.size())).collect();
    let mut ordered = Vec::from_iter(&packages);
    ordered.sort_by_cached_key(|package| {
        package.with_dependencies(&packages).into_iter().map(|name| sizes[name]).sum::<u64>()
    });
    Ok(ordered.into_iter().flat_map(Package::test_targets).collect())
}

impl Package {
    /// Returns the bytes of its source code.
    fn size(&self) -> u64 {
        let files: BTreeSet<_> = self.targets.iter().flat_map(|target| sources(&target.src_path)).collect();
        files.iter().filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
    }

    /// Returns its name, and those of all workspace members that it depends on.
    fn with_dependencies<'p>(&'p self, packages: &'p [Self]) -> BTreeSet<&'p str> {
        let mut names = BTreeSet::new();
        let mut pending = vec![self];
        while let Some(package) = pending.pop() {
            if names.insert(&*package.name) {
                let is_used = |other: &&Self| package.dependencies.iter().any(|it| it.name == other.name);
                pending.extend(packages.iter().filter(is_used));
            }
        }
        names
    }

    fn test_targets(&self) -> impl Iterator<Item = Target> {
        self.targets.iter().filter(|target| target.test).map(
            |CargoTarget { name, kind, src_path, .. }| {
                let package = self.name.clone();
                let (id, flag) = match &*kind[0] {
                    "test" => (format!("{package}::{name}"), format!("--test={name}")),
                    kind @ ("bin" | "bench" | "example") => {
                        (format!("{package}::{kind}/{name}"), format!("--{kind}={name}"))
                    }
                    _ => (package.clone(), "--lib".to_owned()),
                };
                Target { id, package, flag, source: src_path.clone() }
            },
        )
    }
}

impl Target {
    /// Stores the IDs of its tests in the directory `index`, for [`Self::may_match`].
    pub(super) fn record(&self, index: &Path, ids: &[String]) -> Result<()> {
        fs::create_dir_all(index)
            .and_then(|()| fs::write(self.record_path(index), ids.join("\n")))
            .with_context(|| format!("cannot write to {}", index.display()))
    }

    fn record_path(&self, index: &Path) -> PathBuf {
        index.join(self.id.replace([':', '/'], "."))
    }

    /// Returns whether the ID of one of its tests may contain one of the filters.
    ///
    /// The record of the last build decides. If the sources have changed since, it is enough that they contain each
    /// part of a filter.
    pub(super) fn may_match(&self, filters: &[String], index: &Path) -> bool {
        let record = self.record_path(index);
        let ids = fs::read_to_string(&record).unwrap_or_default();
        if filters.iter().any(|filter| ids.contains(filter)) {
            return true;
        }
        let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
        let files = sources(&self.source);
        if files.iter().filter_map(|file| modified(file)).max() < modified(&record) {
            return false;
        }
        let text: String = files.iter().filter_map(|file| fs::read_to_string(file).ok()).collect();
        let has_parts = |name: &str| name.split(':').all(|part| text.contains(part));
        filters.iter().any(|filter| match filter.split_once(' ') {
            Some((binary, name)) => self.id.ends_with(binary) && has_parts(name),
            None => self.id.contains(filter) || has_parts(filter),
        })
    }
}

/// Returns the Rust files in and below the directory of a crate root.
fn sources(crate_root: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut dirs = vec![crate_root.with_file_name("")];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let path = entry.path();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn a_filter_is_checked_against_the_record_and_against_newer_sources() {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("lib.rs");
        let target = Target { id: "store".into(), source: source.clone(), ..Target::default() };
        let matches = || {
            ["store", "watch::old", "store watch::new", "node watch::new", "absent"]
                .map(|filter| target.may_match(&[filter.to_owned()], dir.path()))
        };
        fs::write(&source, "mod watch { fn old() {} fn new() {} }").unwrap();
        assert_eq!(matches(), [true, true, true, false, false]);

        target.record(dir.path(), &["store watch::old".into()]).unwrap();
        fs::File::open(&source).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(matches(), [true, true, false, false, false]);

        fs::write(&source, "mod watch { fn old() {} #[test] fn new() {} }").unwrap();
        assert_eq!(matches(), [true, true, true, false, false]);
    }
}
