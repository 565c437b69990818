//! Builds the installation that a year of `stead protect` leaves, for tests and benchmarks.
//!
//! The caller starts a node that has the busybox image. [`Fixture::deploy`] and [`Fixture::protect`] run real
//! workloads, a real backup and real snapshots on it. The caller then stops the daemon, whose pods keep running, and
//! [`Fixture::age`] multiplies those seeds with earlier times: in the store, on the disk, in the repository and in the
//! history. Rehearsals are turned off, because each starts a second copy of a namespace.
//!
//! **Invariant: every snapshot, backup, event and history record is a copy of one that the binary under test wrote.**
//! So the fixture follows changes of their fields, and works with older releases.

mod backups;
mod history;
mod objects;
mod seed;
mod snapshots;
mod template;
mod workloads;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use jiff::SignedDuration;

use objects::Objects;
pub use workloads::{DATA_FILE, SEED_DATA, Shape, Workload};

/// The time since the workloads were created and protected.
const AGE: SignedDuration = SignedDuration::from_hours(365 * 24);
/// The time between two backups, and the retention of the scheduled snapshots.
const DAY: SignedDuration = SignedDuration::from_hours(24);
/// The password of the backup repository.
const PASSWORD: &str = "old installation";

/// The builder of one installation.
pub struct Fixture {
    shape: Shape,
    program: OsString,
    args: Vec<OsString>,
    data_dir: PathBuf,
    scratch: PathBuf,
}

impl Fixture {
    /// Creates a builder. `stead` is a command, without a subcommand, that reaches the server in `data_dir`. The
    /// existing directory `scratch` gets the manifests and the backup repository.
    pub fn new(shape: Shape, stead: &Command, data_dir: &Path, scratch: &Path) -> Self {
        Self {
            shape,
            program: stead.get_program().to_owned(),
            args: stead.get_args().map(ToOwned::to_owned).collect(),
            data_dir: data_dir.to_owned(),
            scratch: scratch.to_owned(),
        }
    }

    /// Returns the size of the installation.
    pub fn shape(&self) -> Shape {
        self.shape
    }

    /// Turns the protected installation into one that is a year old. The daemon must be stopped.
    ///
    /// # Errors
    ///
    /// Fails if the daemon is running, if [`Fixture::protect`] has not run, or on an I/O error.
    pub fn age(&self) -> Result<()> {
        // The store and the repository block on a runtime, and the caller's thread may belong to another one.
        let aged = std::thread::scope(|scope| scope.spawn(|| self.multiply_seeds()).join());
        aged.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    fn multiply_seeds(&self) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let objects = Objects::open(&self.data_dir, runtime.handle())?;
        let seeds = snapshots::multiply(&objects, &self.data_dir, self.shape.snapshots)?;
        backups::multiply(&objects, &self.repository(), runtime.handle())?;
        history::multiply(&self.data_dir, &seeds)?;
        objects.backdate(AGE)?;
        objects.close()
    }

    fn repository(&self) -> PathBuf {
        self.scratch.join("repository")
    }

    /// Runs a command of stead, and returns its standard output.
    fn run(&self, args: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.program);
        command.args(&self.args).args(args).stdin(Stdio::null());
        command.env_remove("KUBECONFIG").env("STEAD_BACKUP_PASSWORD", PASSWORD);
        let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
        ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// Returns the text of a JSON string, which is empty for other values.
fn text(value: &serde_json::Value) -> &str {
    value.as_str().unwrap_or_default()
}
