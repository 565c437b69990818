//! Unpacks the samples of released versions on simulated hosts.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::{Host, Stead, command, poll, root};

/// The contents of a directory of `tests/data`.
pub(super) struct Sample(tempfile::TempDir);

impl Sample {
    pub(super) fn unpack(name: &str) -> Self {
        let dir = tempfile::tempdir_in(root()).expect("a directory");
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/data/{name}/data.tar.xz"));
        let output = command::run(
            Command::new("tar").args(["--xattrs", "-xSf"]).arg(archive).arg("-C").arg(dir.path()),
        );
        assert!(output.status.success(), "{output:?}");
        std::fs::write(dir.path().join("password"), "swordfish").expect("a file");
        Self(dir)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Gives a host one of the data directories, and a copy of the repository where its schedule expects that.
    pub(super) fn install(&self, data: &str, host: &Host) {
        host.adopt_data(&self.path(data));
        let script = "mkdir -p $0 && mount -t tmpfs tmpfs $0 && cp -a \"$1\" $0";
        run_on(
            host,
            &["sh", "-c", script, "/var/tmp/stead-sample", &self.path("repository").display().to_string()],
        );
    }

    /// Returns the arguments that name the repository.
    pub(super) fn repository(&self) -> String {
        format!(
            "'{}' --password-file '{}'",
            self.path("repository").display(),
            self.path("password").display()
        )
    }
}

pub(super) fn run_on(host: &Host, args: &[&str]) {
    let output = command::run(host.command(args[0]).args(&args[1..]));
    assert!(output.status.success(), "{output:?}");
}

/// Waits until `/d/v` of a pod has this line.
#[track_caller]
pub(super) fn expect_value(stead: &Stead, pod: &str, value: &str) {
    poll(|| match stead.try_run(&format!("exec {pod} -- cat /d/v")) {
        output if output.stdout.trim_ascii_end() == value.as_bytes() => Ok(()),
        output => Err(format!("expected {value}: {output:?}")),
    });
}
