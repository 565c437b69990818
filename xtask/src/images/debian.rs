//! Root folders of Debian, installed by mmdebstrap.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow};

use super::recipe::Debian;
use super::root::{EPOCH, ROOTS, run};
use super::sources::{suite, write_sources};

/// Left out of every image: nobody reads them there.
const EXCLUDED: [&str; 5] =
    ["/usr/share/man/*", "/usr/share/info/*", "/usr/share/locale/*", "/usr/share/i18n/*", "/usr/share/doc/*"];
/// The packages' licences stay with the packages. And dpkg need not sync: what is not finished is thrown away.
const DPKG_CONFIG: &str = "cat >> \"$1\"/etc/dpkg/dpkg.cfg.d/excluded <<'END'\n\
                        path-include=/usr/share/doc/*/copyright\nforce-unsafe-io\nEND";
/// Names the folder with the essential packages to the two scripts below.
const ESSENTIALS: &str = "ESSENTIALS";
/// A root begins as a copy of that folder, without what apt knows of packages.
const COPY: &str = "tar -C \"$ESSENTIALS\" -c --exclude=./dev --exclude=./var/lib/apt/lists --exclude=./var/cache/apt . \
                    | tar -C \"$1\" -x --numeric-owner";
/// This machine's apt installs into the root, as it does for mmdebstrap's `--include`. It reads the lists where they
/// were fetched: its cache of them knows them by their paths, and takes seconds to make.
const INSTALL: &str = "APT_CONFIG=\"$MMDEBSTRAP_APT_CONFIG\" apt-get install -qq \
                       -o Dir::State::lists=\"$ESSENTIALS\"/var/lib/apt/lists \
                       -o Dir::Cache::srcpkgcache=\"$ESSENTIALS\"/var/cache/apt/srcpkgcache.bin \
                       -o Dir::Cache::pkgcache= -o DPkg::Chroot-Directory=\"$1\" -o Dpkg::Use-Pty=false \
                       -o APT::Sandbox::User=root -o Dir::Bin::dpkg=env -o DPkg::Options::=dpkg";
/// What packages leave in /run is gone when a machine starts, and so in an image; what a recipe makes there is not.
/// Debian's policy wants the one that stays (9.1.4).
const EMPTY_RUN: &str = "find \"$1/run\" -mindepth 1 -maxdepth 1 ! -name lock -exec rm -rf {} +";
/// What installing leaves behind, some of it different every time.
const CLEAN_UP: &str = "rm -rf \"$1\"/var/cache/debconf/* \"$1\"/var/log/* \"$1\"/var/lib/apt/lists/* \
                        \"$1\"/var/cache/ldconfig/* \"$1\"/var/cache/apt/*";

/// The packages that every Debian has. They are installed once, when the first root needs them.
pub(crate) struct Essentials {
    /// A root with them, and with apt's lists of all others.
    root: PathBuf,
    installed: OnceLock<Result<()>>,
}

impl Essentials {
    /// They will be among the roots of the images, and under one name: what an interrupt leaves goes the next time.
    pub(super) fn in_dir(images: &Path) -> Result<Self> {
        Ok(Self {
            root: std::path::absolute(images.join(ROOTS).join("essentials"))?,
            installed: OnceLock::new(),
        })
    }

    /// Writes a root with them and with the packages of a recipe, as a tar archive.
    pub(super) fn build_root(&self, debian: &Debian, archive: &Path) -> Result<()> {
        self.installed.get_or_init(|| self.install()).as_ref().map_err(|error| anyhow!("{error:#}"))?;
        eprintln!("installing {} with mmdebstrap (half a minute)", debian.packages.join(", "));
        let options = ["--variant=custom", "--skip=update,output/dev,cleanup/run,cleanup/apt"];
        // What goes well is not told: every package has a line or two.
        let install = format!(
            "said=$({INSTALL} {} 2>&1) || {{ echo \"$said\" >&2; exit 1; }}",
            debian.packages.join(" ")
        );
        let hooks = [
            ("setup", COPY),
            ("customize", &exclude(debian.exclude.iter().map(String::as_str))),
            ("customize", &debian.before),
            ("customize", &install),
            ("customize", EMPTY_RUN),
            ("customize", &debian.after),
            ("customize", CLEAN_UP),
        ];
        let mut command = mmdebstrap(&options);
        command.env(ESSENTIALS, &self.root).env("SOURCE_DATE_EPOCH", EPOCH.to_string());
        bootstrap(command, &hooks, archive).inspect_err(|_| {
            // What it has not finished is of no use; its scratch folder it removes itself.
            let _absent_is_fine = fs::remove_file(archive);
        })
    }

    fn install(&self) -> Result<()> {
        if self.root.exists() {
            fs::remove_dir_all(&self.root)
                .with_context(|| format!("cannot clear {}", self.root.display()))?;
        }
        eprintln!("installing Debian's essential packages with mmdebstrap (half a minute)");
        let mut command = mmdebstrap(&["--variant=essential", "--skip=cleanup/run,cleanup/apt"]);
        command.env("SOURCE_DATE_EPOCH", EPOCH.to_string());
        let hooks = [("extract", &*exclude(EXCLUDED.into_iter())), ("extract", DPKG_CONFIG)];
        bootstrap(command, &hooks, &self.root)
    }
}

impl Drop for Essentials {
    fn drop(&mut self) {
        if self.installed.get().is_some() {
            // What stays is cleared before the next ones are installed.
            let _ = fs::remove_dir_all(&self.root);
        }
    }
}

/// A folder with this machine's Debian and these packages, separated by commas.
pub(crate) fn bootstrap_system(packages: &str, dir: &Path) -> Result<()> {
    bootstrap(mmdebstrap(&["--variant=required", "--include", packages]), &[], dir)
}

/// A script that does what `--dpkgopt=path-exclude` would, which starts a Python program for every package. What is
/// unpacked already goes.
fn exclude<'a>(patterns: impl Iterator<Item = &'a str>) -> String {
    let lines = |pattern| {
        format!(
            "echo 'path-exclude={pattern}' >> \"$1\"/etc/dpkg/dpkg.cfg.d/excluded\nrm -rf \"$1\"{pattern}\n"
        )
    };
    patterns.map(lines).collect()
}

fn mmdebstrap(options: &[&str]) -> Command {
    let mut command = Command::new("mmdebstrap");
    // It starts the system's Python for every package; somebody's own, found first, may take long for that.
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").args(["--mode=root", "--quiet"]).args(options);
    command
}

/// Runs mmdebstrap with scripts for its hooks, on this machine's release and sources.
fn bootstrap(mut command: Command, hooks: &[(&str, &str)], target: &Path) -> Result<()> {
    let (suite, scratch) = (suite()?, tempfile::tempdir()?);
    for (hook, text) in hooks {
        command.arg(format!("--{hook}-hook={}", script(scratch.path(), text)?.display()));
    }
    command.arg(&suite).arg(target).args(write_sources(&suite, scratch.path())?);
    run(&mut command).context("packages were not installed: is a mirror of Debian in reach (apt-get update)?")
}

/// A program for mmdebstrap to run; it gives the root as the one argument.
fn script(dir: &Path, text: &str) -> Result<PathBuf> {
    let (mut file, path) = tempfile::NamedTempFile::new_in(dir)?.keep()?;
    write!(file, "#!/bin/bash\nset -euo pipefail\n{text}")?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}
