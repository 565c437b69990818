//! The files of a package, and where each kind of package has them.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::{root, shell};

/// One file of a package.
pub(super) struct File {
    /// The path in the Debian package, relative to `/`.
    pub(super) installed: String,
    /// The path in the tarball.
    pub(super) archived: String,
    pub(super) mode: u32,
    pub(super) bytes: Vec<u8>,
}

/// Each shell, with the path of its completion script in the Debian package and in the tarball.
const SHELLS: [(&str, &str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/stead", "completions/stead.bash"),
    ("zsh", "usr/share/zsh/vendor-completions/_stead", "completions/_stead"),
    ("fish", "usr/share/fish/vendor_completions.d/stead.fish", "completions/stead.fish"),
];

/// Returns the files of both packages. The binary generates its man pages and completions.
pub(super) fn files(program: &Path) -> Result<Vec<File>> {
    let read = |path: &Path| fs::read(path).with_context(|| format!("cannot read {}", path.display()));
    let file = |installed: &str, archived: &str, bytes| File {
        installed: installed.to_owned(),
        archived: archived.to_owned(),
        mode: 0o644,
        bytes,
    };
    let packaging = root().join("packaging");
    let mut files = vec![File { mode: 0o755, ..file("usr/bin/stead", "stead", read(program)?) }];
    for unit in ["stead.service", "stead-shutdown.service"] {
        files.push(file(&format!("usr/lib/systemd/system/{unit}"), unit, read(&packaging.join(unit))?));
    }
    files.push(file("etc/stead/stead.yaml", "stead.yaml", read(&packaging.join("stead.yaml"))?));
    let changes = gzip(&fs::read(root().join("CHANGELOG.md"))?)?;
    files.push(file("usr/share/doc/stead/changelog.gz", "CHANGELOG.gz", changes));
    for (shell, installed, archived) in SHELLS {
        let script = shell::output(Command::new(program).args(["completion", shell]))?;
        files.push(file(installed, archived, script.into_bytes()));
    }
    let manual = tempfile::tempdir().context("cannot create a directory")?;
    shell::run(Command::new(program).arg("__manual").arg(manual.path()))?;
    for entry in fs::read_dir(manual.path())? {
        let page = entry?;
        let name = format!("man1/{}.gz", page.file_name().to_string_lossy());
        files.push(file(
            &format!("usr/share/man/{name}"),
            &format!("man/{name}"),
            gzip(&fs::read(page.path())?)?,
        ));
    }
    files.sort_by(|one, other| one.installed.cmp(&other.installed));
    Ok(files)
}

/// Compresses text with gzip, without a name or timestamp.
fn gzip(text: &[u8]) -> Result<Vec<u8>> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::best());
    packed.write_all(text)?;
    Ok(packed.finish()?)
}
