//! `cargo xtask python`: runs ruff, mypy and the unit tests of the templates' scripts, as set in `pyproject.toml`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::setup::{self, Requirement};
use crate::shell::{self, Runner};
use crate::{root, target_dir};

const PACKAGES: [&str; 4] = ["ruff==0.17.9", "mypy==2.5.0", "pytest==9.2.0", "psycopg2-binary==2.9.13"];
const PYTHON: Requirement = Requirement {
    program: "python3",
    packages: &["python3", "python3-venv"],
    purpose: "it checks and tests the Python files",
};

/// Runs the checks and the tests, installing their tools if necessary.
pub(crate) fn check(runner: &Runner) -> Result<()> {
    let environment = ensure_tools(runner)?;
    let tool = |name| module(&environment, name);
    let ruff = || {
        let mut ruff = tool("ruff");
        ruff.args(["check", "--no-cache"]);
        ruff
    };
    runner.run(&mut ruff()).context("ruff has found problems")?;
    let sources = root().canonicalize()?;
    for file in shell::output(ruff().arg("--show-files"))?.lines() {
        let file = Path::new(file).strip_prefix(&sources)?;
        if needs_types(file) {
            // One run for each file, because mypy rejects two scripts with the same name.
            runner
                .run(tool("mypy").arg("--cache-dir").arg(environment.join("mypy-cache")).arg(file))
                .with_context(|| format!("mypy has found problems in {}", file.display()))?;
        }
    }
    let report = target_dir().join("test-results/python.xml");
    runner
        .run(tool("pytest").args(["--quiet", "-p", "no:cacheprovider", "--junit-xml"]).arg(report))
        .context("the Python tests have failed")
}

/// Returns whether mypy checks a file, given relative to the workspace root.
fn needs_types(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "py") && !file.iter().any(|name| name == "tests")
}

/// Returns a virtual environment with the packages. It is recreated when they or the interpreter change.
fn ensure_tools(runner: &Runner) -> Result<PathBuf> {
    // Debian's python3 package alone lacks ensurepip.
    let version =
        || shell::output(Command::new("python3").args(["-c", "import ensurepip, sys; print(sys.version)"]));
    let version = version().or_else(|_| {
        setup::ensure(&[])?;
        setup::install(&[&PYTHON])?;
        version()
    })?;
    let environment = target_dir().join("tools/python");
    let stamp = environment.join(".packages");
    let wanted = version + &PACKAGES.join(" ");
    if !fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        println!("installing {} with pip into {}", PACKAGES.join(", "), environment.display());
        runner.run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&environment))?;
        let mut pip = module(&environment, "pip");
        pip.args([
            "install",
            "--quiet",
            "--disable-pip-version-check",
            "--no-compile",
            "--only-binary=:all:",
        ]);
        runner.run(pip.args(PACKAGES)).context("cannot install the Python tools")?;
        fs::write(&stamp, wanted).with_context(|| format!("cannot write {}", stamp.display()))?;
    }
    Ok(environment)
}

/// Returns the command that runs a module in the workspace root, without writing bytecode.
fn module(environment: &Path, name: &str) -> Command {
    let mut command = Command::new(environment.join("bin/python"));
    command.args(["-B", "-m", name]).current_dir(root());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_need_types_and_tests_do_not() {
        assert!(needs_types(Path::new("templates/postgres/cluster.py")));
        for file in ["crates/a/tests/b.py", "pyproject.toml"] {
            assert!(!needs_types(Path::new(file)), "{file}");
        }
    }
}
