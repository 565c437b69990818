//! `cargo xtask demo`: takes a fresh host to three PostgreSQL servers, reporting each step.

pub(crate) mod addresses;
mod images;
mod local;
mod progress;
mod tour;
mod vm;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, bail};

use crate::host::{self, Access};
use crate::quick_build::{self, StatusLine};
use crate::{fresh, root, setup, target_dir};
use images::ImageBuild;
use local::Local;
use vm::Vm;

/// The disk space for the build, the images and the demo's data.
pub(crate) const DISK_GIBIBYTES: u64 = 8;

/// The command line of `cargo xtask demo`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Stop the demo and remove everything except the built images in target/images
    #[arg(long)]
    down: bool,
    /// Run stead in a QEMU virtual machine (the default if this host cannot run containers)
    #[arg(long)]
    vm: bool,
    /// Build the images locally even if a registry is reachable; a virtual machine gets no outbound network
    #[arg(long)]
    local_images: bool,
    /// Run this stead instead of building one
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Data directory for the demo's state and volumes
    #[arg(long, value_name = "DIR", default_value_os_t = default_data_dir())]
    data_dir: PathBuf,
    /// Run and time the demo on a clean system that has only Rust and a C compiler
    #[arg(long, conflicts_with_all = ["down", "vm", "local_images", "program", "data_dir"])]
    clean: bool,
    /// With --clean, run this command instead of the demo
    #[arg(last = true, requires = "clean")]
    command: Vec<String>,
}

fn default_data_dir() -> PathBuf {
    target_dir().join("demo")
}

/// Where the demo's stead runs.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Mode {
    Local,
    Vm,
}

impl Mode {
    /// Returns the mode of the demo in a directory, if it has one.
    fn of(data: &Path) -> Option<Self> {
        if Vm::at(data).exists() {
            return Some(Self::Vm);
        }
        // Only root can list stead's data directory.
        let is_empty = fs::read_dir(data).is_ok_and(|mut entries| entries.next().is_none());
        (data.exists() && !is_empty).then_some(Self::Local)
    }

    /// Chooses the mode. An existing demo is resumed in its own.
    fn choose(access: &Access, force_vm: bool, existing: Option<Self>) -> Result<Self> {
        let needs_vm = force_vm || matches!(access, Access::Unprivileged(_));
        match existing {
            Some(Self::Local) if needs_vm => bail!(
                "the data directory is not empty and has no virtual machine: remove the earlier demo with `cargo \
                 xtask demo --down`, or choose another --data-dir"
            ),
            Some(mode) => Ok(mode),
            None => Ok(if needs_vm { Self::Vm } else { Self::Local }),
        }
    }
}

/// Starts, resumes or stops the demo.
pub(crate) fn run(args: &Args) -> Result<()> {
    if args.clean {
        return fresh::run(&fresh::Args { command: args.command.clone() });
    }
    let data = root().join(&args.data_dir);
    let program = args.program.as_ref().map_or_else(quick_build::binary_path, |program| root().join(program));
    if args.program.is_some() && !program.is_file() {
        bail!("--program {} is not a file", program.display());
    }
    let local = Local { program: &program, data: &data };
    let line = Arc::new(StatusLine::new());
    if !args.down {
        return up(args, &local, &line);
    }
    match Mode::of(&data) {
        None => println!("there is no demo in {}", data.display()),
        Some(Mode::Local) => local.down(&line)?,
        Some(Mode::Vm) => line.during("removing the virtual machine", || Vm::at(&data).remove())?,
    }
    Ok(())
}

fn up(args: &Args, local: &Local, line: &Arc<StatusLine>) -> Result<()> {
    host::require_free_space(DISK_GIBIBYTES)?;
    crate::images::check_distribution()?;
    let access = Access::detect();
    if let Access::Unprivileged(reason) = &access {
        line.print(&format!(
            "this host cannot run containers ({reason}), so the demo uses a virtual machine"
        ));
    }
    let mode = Mode::choose(&access, args.vm, Mode::of(local.data))?;
    let guest = line.during("installing tools", || {
        setup::ensure_compiler()?;
        (mode == Mode::Vm).then(vm::Guest::fetch).transpose()
    })?;
    let images = ImageBuild::start(args.local_images || mode == Mode::Vm, line);
    let compile = || if args.program.is_none() { quick_build::build(line) } else { Ok(()) };
    let images = match host::acquire_root("build images") {
        Ok(()) => compile().and_then(|()| images.wait(line))?,
        // The images either exist or cannot be built, so report that before compiling.
        Err(_) => images.wait(line).and_then(|images| compile().map(|()| images))?,
    };
    let tour = match guest {
        Some(guest) => {
            let vm = Vm::at(local.data);
            line.during("creating the virtual machine", || vm.create(&guest, local.program, &images))?;
            line.during("starting the virtual machine", || vm.up(local.program, args.local_images, line))?
        }
        None => {
            line.during("loading images", || images.load_into(local))?;
            line.during("starting stead", || local.up())?
        }
    };
    line.during("waiting for the pods", || tour.deploy())?;
    line.during("waiting for PostgreSQL", || tour.show())?;
    tour.print_next_steps(Some(local.data).filter(|data| *data != default_data_dir()));
    Ok(())
}

/// Installs everything that [`test_commands`] would download.
pub(crate) fn prefetch(vm: bool) -> Result<()> {
    if vm {
        vm::Guest::fetch()?;
    }
    let line = Arc::new(StatusLine::new());
    ImageBuild::start(true, &line).wait(&line).map(drop)
}

/// Returns the commands that start and stop the demo for `cargo xtask test`, with the binary `program` and the data
/// directory `data`. `vm` forces a virtual machine. The commands use sudo where they need it.
pub(crate) fn test_commands(program: &Path, data: &Path, vm: bool) -> Result<[Command; 2]> {
    let xtask = std::env::current_exe().context("cannot find the xtask binary")?;
    Ok(["--local-images", "--down"].map(|last| {
        let mut command = Command::new(&xtask);
        command.args(["demo", "--program"]).arg(program).arg("--data-dir").arg(data);
        command.args(vm.then_some("--vm")).arg(last);
        command
    }))
}

/// Atomically writes a file that only this user can read.
fn write_private(path: &Path, text: &str) -> Result<()> {
    let write = || -> Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(path.with_file_name(""))?;
        file.write_all(text.as_bytes())?;
        Ok(file.persist(path).map(drop)?)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn virtual_machine_is_used_when_forced_necessary_or_existing() {
        let unprivileged = Access::Unprivileged("a reason".into());
        for (access, force_vm, existing, expected) in [
            (&Access::Root, false, None, Some(Mode::Local)),
            (&Access::Sudo, false, Some(Mode::Local), Some(Mode::Local)),
            (&Access::Sudo, true, None, Some(Mode::Vm)),
            (&unprivileged, false, None, Some(Mode::Vm)),
            (&Access::Root, false, Some(Mode::Vm), Some(Mode::Vm)),
            (&Access::Root, true, Some(Mode::Local), None),
            (&unprivileged, false, Some(Mode::Local), None),
        ] {
            let mode = Mode::choose(access, force_vm, existing).ok();
            assert_eq!(mode, expected, "{access:?}, {force_vm}, {existing:?}");
        }
    }
}
