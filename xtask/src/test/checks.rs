//! The parts of the tiers that are not tests of a crate.

use anyhow::Result;

use super::network::User;
use super::session::Session;
use super::tiers::Tier;
use crate::host::{self, Access};
use crate::sweep::TEST_ROOT;
use crate::{cargo, demo, deny, docs, kernel, macos, xtask};

/// A step of a test run.
pub(super) struct Check {
    pub(super) name: &'static str,
    pub(super) tier: Tier,
    /// Its estimated duration on two cores, including its own builds.
    pub(super) seconds: u32,
    /// The reason why it cannot run on this host, if there is one.
    pub(super) obstacle: Option<String>,
    pub(super) run: fn(&Session) -> Result<()>,
}

/// Returns all checks, in the order of execution.
pub(super) fn all(session: &Session) -> Vec<Check> {
    let check = |tier, name, seconds, obstacle: Option<&str>, run| Check {
        name,
        tier,
        seconds,
        obstacle: obstacle.map(str::to_owned),
        run,
    };
    let unprivileged = session.unprivileged();
    // Without privileges, the demo's virtual machine is the only test that runs containers.
    let demo_tier = if unprivileged.is_some() { Tier::Default } else { Tier::Full };
    let no_images =
        host::acquire_root("build images").err().map(|_| "building its images needs root or sudo");
    let no_guest =
        unprivileged.or(kernel::emulator().is_none().then_some("the guest needs Debian on x86-64"));
    vec![
        check(demo_tier, "demo", 40, no_images, |it| run_demo(it, it.unprivileged().is_some())),
        check(Tier::Full, "CLI reference", 10, None, |it| docs::cli_reference::check(&it.stead)),
        check(Tier::Full, "doctests", 60, None, run_doctests),
        check(Tier::Full, "book", 10, docs::book::skip_reason(), |_| docs::book::build()),
        check(Tier::Full, "packages", 120, unprivileged, |it| try_packages(it, "here")),
        check(Tier::Nightly, "advisories", 30, deny::skip_reason(), |it| deny::check_advisories(&it.runner)),
        check(Tier::Nightly, "macOS client", 300, macos::skip_reason(), |it| macos::check(&it.runner)),
        check(Tier::Nightly, "demo in a VM", 400, no_images, |it| run_demo(it, true)),
        check(Tier::Nightly, "fuzzing", 1500, None, |it| {
            it.runner.run(xtask().args(["fuzz", "--seconds=60"]))
        }),
        check(Tier::Nightly, "container image", 600, unprivileged, |it| try_packages(it, "podman")),
        check(Tier::Nightly, "systemd", 480, no_guest, |it| try_packages(it, "reboot")),
        check(Tier::Nightly, "crowded host", 600, no_guest, |it| try_packages(it, "crowded")),
        check(Tier::Nightly, "upgrade", 1800, unprivileged, |it| run_with_program(it, &["upgrade"])),
        check(Tier::Nightly, "instructions", 2100, unprivileged, |it| {
            it.runner.run(xtask().arg("instructions"))
        }),
        check(Tier::Nightly, "soak", 1300, unprivileged, |it| {
            run_with_program(it, &["soak", "--minutes=20"])
        }),
        check(Tier::Nightly, "arm64", 5400, unprivileged, |it| {
            it.runner.run(xtask().arg("package"))?;
            it.runner.run(&mut host::as_root(xtask().arg("arm64")))
        }),
    ]
}

fn run_doctests(session: &Session) -> Result<()> {
    session.runner.run(cargo().args([
        "test",
        "--workspace",
        "--locked",
        "--no-fail-fast",
        "--doc",
        "--quiet",
    ]))
}

/// Runs an xtask command on the stead of the tests.
fn run_with_program(session: &Session, args: &[&str]) -> Result<()> {
    session.runner.run(xtask().args(args).arg("--program").arg(&session.stead))
}

/// Packages the stead of the tests, and installs the packages on the systems of `scope`, which have their own networks.
fn try_packages(session: &Session, scope: &str) -> Result<()> {
    if session.access == Access::Sudo {
        // The SBOM needs all crates. Root must not be the one that writes them to the user's cache.
        session.runner.run(cargo().args(["fetch", "--locked"]))?;
    }
    let mut command = xtask();
    command.args(["package", "--try", scope, "--program"]).arg(&session.stead);
    command.arg("--out").arg(session.dir.join("package")).env(TEST_ROOT, &session.dir);
    session.runner.run(&mut session.privileged(command))
}

fn run_demo(session: &Session, vm: bool) -> Result<()> {
    demo::prefetch(vm)?;
    let [up, down] =
        demo::test_commands(&session.stead, &session.dir.join("demo"), vm)?.map(|mut command| {
            command.env(TEST_ROOT, &session.dir);
            session.runner.run(&mut session.isolated(command, User::Current))
        });
    up.and(down)
}
