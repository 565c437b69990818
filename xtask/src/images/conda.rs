//! Layers with programs that Debian does not package, installed from conda-forge and npm.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::recipe::sorted;
use super::root::{EPOCH, ROOTS, run};
use super::script::with_prelude;
use crate::conda_forge::DISABLE;

/// The installation prefix, relative to the image's root.
const PREFIX: &str = "opt/conda";
/// Limits npm to earlier releases. Recipes have no lock file, so any new release of a dependency could break them.
const NPM_CUTOFF: &str = "--before=2026-12-01";
/// Deletes the files and symbols that are not needed at run time. Runs in the prefix.
const PRUNE: &str = "rm -rf conda-meta include man sbin lib/cmake lib/pkgconfig lib/node_modules/npm \
                     share/doc share/info share/locale share/man
                     find . -type f \\( -name '*.a' -o -name '*.map' -o -name '*.d.ts' \\) -delete
                     find bin lib -maxdepth 1 -type f -size +20M -exec strip {} +";

/// Serializes installations, which share micromamba's package cache.
static INSTALLING: Mutex<()> = Mutex::new(());

/// The `conda` section of a recipe.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Conda {
    /// Package specifications by tag. Tags with equal lists share a layer.
    pub(super) packages: BTreeMap<String, Vec<String>>,
    /// npm packages, installed into the same prefix.
    #[serde(default)]
    npm: Vec<String>,
    /// The programs to link into `/usr/bin`. All others are deleted.
    programs: Vec<String>,
    /// A shell script that runs last. `$1` is the layer's root, which has the base's `etc/passwd` and `etc/group`.
    #[serde(default)]
    after: String,
    /// The image's note when it is built without this layer. If unset, the image is then not built at all.
    pub(super) fallback: Option<String>,
}

impl Conda {
    /// Returns each tag's layer as a tar archive. Builds the missing layers and deletes the outdated ones.
    pub(super) fn layers(&self, recipe: &str, base: &Path, out: &Path) -> Result<BTreeMap<&str, PathBuf>> {
        let cache = std::path::absolute(out.join(ROOTS).join(format!("{recipe}.conda")))?;
        fs::create_dir_all(&cache)?;
        let mut layers = BTreeMap::new();
        for (tag, packages) in &self.packages {
            let inputs = (packages, &self.npm, &self.programs, &self.after, PRUNE, base.file_name());
            let key = hex::encode(Sha256::digest(format!("{inputs:?}")));
            let archive = cache.join(format!("{}.tar", &key[..16]));
            if !archive.exists() {
                let unfinished = archive.with_extension("new");
                self.build(packages, base, &unfinished)
                    .with_context(|| format!("cannot build the conda-forge layer of {recipe}:{tag}"))?;
                fs::rename(unfinished, &archive)?;
            }
            layers.insert(tag.as_str(), archive);
        }
        for file in sorted(&cache)?.iter().filter(|file| !layers.values().any(|layer| layer == *file)) {
            fs::remove_file(file)?;
        }
        Ok(layers)
    }

    fn build(&self, packages: &[String], base: &Path, archive: &Path) -> Result<()> {
        let scratch = tempfile::tempdir()?;
        let root = scratch.path().join("root");
        let prefix = root.join(PREFIX);
        fs::create_dir_all(root.join("opt"))?;
        self.install(packages, &prefix).with_context(|| {
            format!("installation failed (set {DISABLE}=1 to use only Debian's packages)")
        })?;
        // A package with static programs installs no libraries.
        fs::create_dir_all(prefix.join("lib"))?;
        run(Command::new("sh").args(["-ec", PRUNE]).current_dir(&prefix))?;
        link_programs(&self.programs, &root)?;
        run(Command::new("tar")
            .arg("-xf")
            .arg(base)
            .arg("-C")
            .arg(&root)
            .args(["./etc/passwd", "./etc/group"]))?;
        // The result must not depend on the caller's umask.
        let script = format!("umask 022\nchmod -R go=u-w \"$1\"\n{}", self.after);
        run(Command::new("sh").args(["-ec", &with_prelude(&script), "after"]).arg(&root).current_dir(&root))?;
        let mut pack = Command::new("tar");
        pack.args(["--sort=name", "--numeric-owner", &format!("--mtime=@{EPOCH}"), "-cf"]);
        run(pack.arg(archive).arg(".").current_dir(&root))
    }

    fn install(&self, packages: &[String], prefix: &Path) -> Result<()> {
        eprintln!("installing {} from conda-forge", packages.join(", "));
        let mut create = crate::conda_forge::create(prefix);
        // With hard links, later steps would modify micromamba's package cache.
        create.args(["--always-copy", "--relocate-prefix", &format!("/{PREFIX}")]);
        let exclusive = INSTALLING.lock().expect("installing does not panic");
        run(create.args(packages))?;
        drop(exclusive);
        if self.npm.is_empty() {
            return Ok(());
        }
        eprintln!("installing {} from npm", self.npm.join(", "));
        // A global installation would ignore --omit.
        let mut npm = crate::node_js::npm()?;
        npm.args(["install", "--ignore-scripts", "--omit=optional", "--no-audit", "--no-fund", "--no-save"]);
        run(npm
            .args([NPM_CUTOFF, "--prefer-offline", "--loglevel=error", "--prefix"])
            .arg(prefix)
            .args(&self.npm))?;
        // The lock file contains this host's registry URL.
        fs::remove_file(prefix.join("node_modules/.package-lock.json"))?;
        Ok(())
    }
}

/// Links `programs` into `usr/bin` and deletes the other programs of the prefix.
fn link_programs(programs: &[String], root: &Path) -> Result<()> {
    let installed = root.join(PREFIX).join("bin");
    let links = root.join("usr/bin");
    for path in sorted(&installed)? {
        if !programs.iter().any(|program| path.ends_with(program)) {
            fs::remove_file(path)?;
        }
    }
    fs::create_dir_all(&links)?;
    for program in programs {
        ensure!(installed.join(program).exists(), "conda.programs: no package provides {program:?}");
        symlink(format!("/{PREFIX}/bin/{program}"), links.join(program))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_programs_remain_and_a_missing_one_is_an_error() {
        let root = tempfile::tempdir().unwrap();
        let bin = root.path().join(PREFIX).join("bin");
        fs::create_dir_all(&bin).unwrap();
        for program in ["mongod", "curl"] {
            fs::write(bin.join(program), "").unwrap();
        }
        link_programs(&["mongod".to_owned()], root.path()).unwrap();
        assert_eq!(sorted(&bin).unwrap(), [bin.join("mongod")]);
        let link = fs::read_link(root.path().join("usr/bin/mongod")).unwrap();
        assert_eq!(link, Path::new("/opt/conda/bin/mongod"));
        let error = link_programs(&["mongo".to_owned()], root.path()).unwrap_err();
        assert_eq!(error.to_string(), "conda.programs: no package provides \"mongo\"");
    }
}
