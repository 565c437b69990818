//! Debian root file systems, installed by mmdebstrap.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow};

use super::recipe::Debian;
use super::root::{EPOCH, ROOTS};
use super::script::with_prelude;
use super::sources::{suite, write_sources};

/// Documentation and locales, which are excluded from every image.
const EXCLUDED: [&str; 5] =
    ["/usr/share/man/*", "/usr/share/info/*", "/usr/share/locale/*", "/usr/share/i18n/*", "/usr/share/doc/*"];
/// Keeps the packages' licences, and disables dpkg's syncs, since unfinished builds are discarded.
const DPKG_CONFIG: &str = "cat >> \"$1\"/etc/dpkg/dpkg.cfg.d/excluded <<'END'\n\
                        path-include=/usr/share/doc/*/copyright\nforce-unsafe-io\nEND";
/// The variable that passes the root with the essential packages to the two scripts below.
const ESSENTIALS: &str = "ESSENTIALS";
/// Initialises a root as a copy of that directory, without apt's lists and cache. On a `nodev` file system,
/// mmdebstrap bind-mounts the host's devices, but only if `/dev` exists.
const COPY: &str = "mkdir -p \"$1/dev\"\n\
                    tar -C \"$ESSENTIALS\" -c --exclude=./dev --exclude=./var/lib/apt/lists --exclude=./var/cache/apt . \
                    | tar -C \"$1\" -x --numeric-owner";
/// Installs packages into the root with the host's apt, as mmdebstrap's `--include` does. It reads the lists at their
/// original location, because apt's cache is keyed by their paths and takes seconds to rebuild.
const INSTALL: &str = "APT_CONFIG=\"$MMDEBSTRAP_APT_CONFIG\" apt-get install -qq \
                       -o Dir::State::lists=\"$ESSENTIALS\"/var/lib/apt/lists \
                       -o Dir::Cache::srcpkgcache=\"$ESSENTIALS\"/var/cache/apt/srcpkgcache.bin \
                       -o Dir::Cache::pkgcache= -o DPkg::Chroot-Directory=\"$1\" -o Dpkg::Use-Pty=false \
                       -o APT::Sandbox::User=root -o Dir::Bin::dpkg=env -o DPkg::Options::=dpkg";
/// Clears what packages left in /run, as a boot would. Files that a recipe creates later are kept. Debian policy
/// (9.1.4) requires /run/lock.
const EMPTY_RUN: &str = "find \"$1/run\" -mindepth 1 -maxdepth 1 ! -name lock -exec rm -rf {} +";
/// Removes the logs and caches of the installation, some of which are not reproducible.
const CLEAN_UP: &str = "rm -rf \"$1\"/var/cache/debconf/* \"$1\"/var/log/* \"$1\"/var/lib/apt/lists/* \
                        \"$1\"/var/cache/ldconfig/* \"$1\"/var/cache/apt/*";

/// Debian's essential packages. They are installed once, when the first root needs them.
pub(crate) struct Essentials {
    /// A root with those packages and apt's package lists.
    root: PathBuf,
    /// The Debian release, if it is not the host's.
    release: Option<String>,
    installed: OnceLock<Result<()>>,
}

impl Essentials {
    /// Uses a fixed directory among the image roots, so that the next run removes the leftovers of an interrupted one.
    pub(super) fn in_dir(images: &Path) -> Result<Self> {
        Ok(Self {
            root: std::path::absolute(images.join(ROOTS).join("essentials"))?,
            release: None,
            installed: OnceLock::new(),
        })
    }

    /// Returns the essential packages of another release, for one recipe.
    pub(super) fn of_release(&self, release: &str, recipe: &str) -> Self {
        Self {
            root: self.root.with_extension(recipe),
            release: Some(release.to_owned()),
            installed: OnceLock::new(),
        }
    }

    /// Builds a root with the essential packages and a recipe's packages, as a tar archive. The recipe's scripts get
    /// `paths` as variables.
    pub(super) fn build_root(&self, debian: &Debian, paths: &[(&str, &Path)], archive: &Path) -> Result<()> {
        self.installed.get_or_init(|| self.install()).as_ref().map_err(|error| anyhow!("{error:#}"))?;
        eprintln!("installing {} with mmdebstrap (half a minute)", debian.packages.join(", "));
        let options = ["--variant=custom", "--skip=update,output/dev,cleanup/run,cleanup/apt"];
        // Print the output only on failure, since every package adds a line or two.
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
        command.envs(paths.iter().copied());
        command.env(ESSENTIALS, &self.root).env("SOURCE_DATE_EPOCH", EPOCH.to_string());
        bootstrap(command, self.release.as_deref(), &hooks, archive).inspect_err(|_| {
            // Remove the incomplete archive. mmdebstrap removes its own scratch directory.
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
        bootstrap(command, self.release.as_deref(), &hooks, &self.root)
    }
}

impl Drop for Essentials {
    fn drop(&mut self) {
        if self.installed.get().is_some() {
            // Any leftovers are cleared before the next installation.
            let _ = fs::remove_dir_all(&self.root);
        }
    }
}

/// Installs the host's Debian release and these comma-separated packages into a directory.
pub(crate) fn bootstrap_system(packages: &str, dir: &Path) -> Result<()> {
    bootstrap(mmdebstrap(&["--variant=required", "--include", packages]), None, &[], dir)
}

/// Returns a script equivalent to `--dpkgopt=path-exclude`, which would start Python for every package. It also removes
/// files that are already unpacked.
fn exclude<'a>(patterns: impl Iterator<Item = &'a str>) -> String {
    let lines = |pattern| {
        format!(
            "echo 'path-exclude={pattern}' >> \"$1\"/etc/dpkg/dpkg.cfg.d/excluded\nrm -rf \"$1\"{pattern}\n"
        )
    };
    patterns.map(lines).collect()
}

fn mmdebstrap(options: &[&str]) -> Command {
    // mmdebstrap bind-mounts the host's /dev/shm into the root. In a namespace, no such mount outlives an interrupt.
    let can_mount = crate::shell::output(Command::new("unshare").args(["--mount", "true"])).is_ok();
    let mut command = Command::new(if can_mount { "unshare" } else { "mmdebstrap" });
    if can_mount {
        command.args(["--mount", "mmdebstrap"]);
    }
    // mmdebstrap starts Python for every package, and a user's own Python earlier on the PATH may start slowly.
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").args(["--mode=root", "--quiet"]).args(options);
    command
}

/// Runs mmdebstrap with scripts for its hooks, on this machine's sources and by default its release.
fn bootstrap(
    mut command: Command,
    release: Option<&str>,
    hooks: &[(&str, &str)],
    target: &Path,
) -> Result<()> {
    let suite = release.map_or_else(suite, |release| Ok(release.to_owned()))?;
    // Packages need devices, but /tmp is `nodev` since Debian 13, and a container cannot mount them instead.
    let scratch = tempfile::tempdir_in(std::path::absolute(target)?.with_file_name(""))?;
    command.env("TMPDIR", scratch.path());
    for (hook, text) in hooks {
        command.arg(format!("--{hook}-hook={}", script(scratch.path(), text)?.display()));
    }
    command.arg(&suite).arg(target).args(write_sources(&suite, scratch.path())?);
    // Without CAP_SYS_ADMIN, even a successful run prints errors about mounts.
    let output = crate::shell::output(command.env("DEBIAN_FRONTEND", "noninteractive"));
    output.map(drop).context("cannot install the packages")
}

/// Writes a hook script for mmdebstrap, which passes the root as its only argument.
fn script(dir: &Path, text: &str) -> Result<PathBuf> {
    let (mut file, path) = tempfile::NamedTempFile::new_in(dir)?.keep()?;
    write!(file, "#!/bin/bash\nset -euo pipefail\n{}", with_prelude(text))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}
