//! `cargo xtask lint`: runs the checks that need no build of stead.

use anyhow::Result;

use crate::shell::Runner;
use crate::test::report::Report;
use crate::{bpf, cargo, deny, python, quick_build, root, setup, tidy, workflows, xtask};

/// Runs every linter, even after one has failed.
pub(crate) fn run() -> Result<()> {
    let runner = &Runner::new()?;
    let mut report = Report::new(runner);
    report.step("toolchain", || {
        setup::ensure_components()?;
        // actionlint uses shellcheck.
        setup::ensure_to_build(&[setup::SHELLCHECK])
    });
    report.step("format", || runner.run(cargo().args(["fmt", "--all", "--check"])));
    report.step("tidy", || tidy::run(&root()));
    report.step("features", quick_build::check_features);
    let clippy = ["clippy", "--workspace", "--all-targets", "--locked", "--", "--deny=warnings"];
    report.step("clippy", || runner.run(cargo().args(clippy)));
    report.step("Python", || python::check(runner));
    report.step("web UI", || runner.run(xtask().arg("ui")));
    report.step_unless(workflows::skip_reason(), "workflows", || workflows::check(runner));
    report.step_unless(bpf::skip_reason(), bpf::STEP, || bpf::run(false));
    report.step_unless(deny::skip_reason(), "cargo-deny", || deny::check(runner));
    report.finish()
}
