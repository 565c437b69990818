//! Runs the test binaries. While the end-to-end tests wait, the CPU is used by the compiler and then by the tests that
//! need no real clock. All others run afterwards: under that load, their timeouts (etcd's leases, for example) expire.

use std::iter::from_fn;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::RunPaths;
use super::background::BackgroundStep;
use super::compile::{NICE, TestBinary, cargo_with_clippy};
use super::results::Results;
use crate::clients::CLIENTS_ENV;
use crate::kernel::KERNEL;
use crate::setup;
use crate::shell::Runner;
use crate::sweep::TEST_ROOT;

/// The environment variable that passes the image directory to tests.
const IMAGES: &str = "STEAD_IMAGES";

/// The number of lines of a panic message that the summary repeats.
const PANIC_LINES: usize = 12;

/// The test that runs an etcd member in QEMU. Beside other tests the emulated member cannot keep up with its peers.
const POWER_CUT: &str = "chaos::power::";

/// A test binary without output for this long is hung; no test has a longer timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// Runs the end-to-end tests in the background.
pub(super) fn run_e2e(runner: &Runner, environment: &TestEnv, program: &TestBinary) -> BackgroundStep {
    // These tests are mostly idle, so use more threads than cores.
    let at_once = std::thread::available_parallelism().map_or(1, usize::from) + 2;
    let arguments = [&format!("--test-threads={at_once}"), "--skip", POWER_CUT];
    end_to_end(runner, environment, program, "end-to-end tests", &arguments)
}

/// Runs the end-to-end test that needs an otherwise idle machine.
pub(super) fn power_cut(runner: &Runner, environment: &TestEnv, program: &TestBinary) -> BackgroundStep {
    end_to_end(runner, environment, program, "power cut of a server", &[POWER_CUT])
}

/// Runs end-to-end tests. Those that time out are retried once, one at a time; no other test is ever retried.
fn end_to_end(
    runner: &Runner,
    environment: &TestEnv,
    program: &TestBinary,
    name: &'static str,
    arguments: &[&str],
) -> BackgroundStep {
    let run = |name, command: &mut Command| environment.run(runner, name, command.arg("--show-output"));
    run(name, program.command().args(arguments)).with_failure_summary(failure_summary).retry_timeouts(
        |tests| {
            run("retry", program.command().args(["--exact", "--test-threads=1"]).args(tests))
                .with_failure_summary(failure_summary)
                .buffered()
        },
    )
}

/// A finished test binary and its result.
pub(super) struct FinishedSuite {
    name: String,
    elapsed: Duration,
    step: BackgroundStep,
}

/// Runs a test binary, at a lower priority if it is CPU-bound. Binaries that run at once need different `lane`s.
pub(super) fn run_binary(
    runner: &Runner,
    environment: &TestEnv,
    lane: &'static str,
    program: TestBinary,
) -> FinishedSuite {
    let (mut command, start) = (Command::new("nice"), Instant::now());
    let nice = if program.is_cpu_bound() { NICE } else { "0" };
    command.args(["-n", nice]).arg(&program.path).arg("--show-output").current_dir(&program.dir);
    let step = environment.run(runner, lane, &mut command).with_failure_summary(failure_summary).buffered();
    FinishedSuite { name: program.source, elapsed: start.elapsed(), step }
}

/// Runs all other binaries, even if some fail, and sends each outcome to `finished`. Those that wait for etcd, the disk
/// or the kernel run two at a time; the CPU-bound ones run beside them, one at a time.
pub(super) fn run_others(
    runner: &Runner,
    environment: &TestEnv,
    programs: Vec<TestBinary>,
    finished: &Sender<FinishedSuite>,
) {
    // The receiver is gone after an interrupt.
    let run = |lane, program| drop(finished.send(run_binary(runner, environment, lane, program)));
    let (at_once, left) = channel();
    let left = Mutex::new(left);
    let next = || left.lock().expect("no lane panics").recv().ok();
    let lane = |lane| from_fn(next).for_each(|program| run(lane, program));
    std::thread::scope(|scope| {
        scope.spawn(|| lane("tests"));
        scope.spawn(|| lane("more tests"));
        let mut busy = Vec::new();
        for program in programs {
            match program.is_cpu_bound() {
                true => busy.push(program),
                false => at_once.send(program).expect("the lanes' end is kept here"),
            }
        }
        drop(at_once);
        busy.into_iter().for_each(|program| run("busy tests", program));
        lane("other tests");
    });
}

/// Builds and runs the doctests.
pub(super) fn run_doctests(runner: &Runner, environment: &TestEnv) -> FinishedSuite {
    let (mut command, start) = (cargo_with_clippy(), Instant::now());
    command.args(["test", "--workspace", "--locked", "--no-fail-fast", "--doc"]);
    let step = environment.run(runner, "documentation", &mut command).with_failure_summary(failure_summary);
    FinishedSuite { name: "doctests".to_owned(), elapsed: start.elapsed(), step }
}

/// Prints each binary's output as it finishes, and adds its outcomes to `results`.
///
/// # Errors
///
/// Fails with the names of all failed binaries.
pub(super) fn print_results(
    finished: impl Iterator<Item = FinishedSuite>,
    results: &mut Results,
) -> Result<()> {
    let mut failed = Vec::new();
    for FinishedSuite { name, elapsed, step } in finished {
        println!("\n-- {name}");
        results.add(step.results());
        failed.extend(step.into_result().err().map(|error| format!("{name}: {error}")));
        println!("-- {name}: {:.1} s", elapsed.as_secs_f64());
    }
    if failed.is_empty() { Ok(()) } else { bail!("{}", failed.join("\n")) }
}

/// Summarizes the output of a failed test binary.
fn failure_summary(output: &str) -> String {
    panics(&super::results::for_display(output)) + &unfinished(output)
}

/// Lists the tests that were reported as slow and never finished.
fn unfinished(output: &str) -> String {
    let slow =
        output.lines().filter_map(|line| line.strip_prefix("test ")?.split_once(" has been running for"));
    let unfinished = slow.filter(|(test, _)| !output.contains(&format!("test {test} ... ")));
    unfinished.map(|(test, _)| format!("\n  {test} did not end")).collect()
}

/// Lists each panic's thread, location and message, without the backtrace.
fn panics(output: &str) -> String {
    let is_rest = |line: &&str| !line.starts_with("stack backtrace:") && !line.starts_with("note: ");
    let panics = output.split("\nthread ").skip(1).filter(|words| words.contains(" panicked at "));
    let lines = panics.flat_map(|words| {
        words.lines().take_while(is_rest).filter(|line| !line.is_empty()).take(PANIC_LINES)
    });
    lines.map(|line| format!("\n  {line}")).collect()
}

/// The environment of test processes.
pub(super) struct TestEnv<'a> {
    paths: &'a RunPaths,
    clients: PathBuf,
    path: std::ffi::OsString,
}

impl<'a> TestEnv<'a> {
    pub(super) fn new(paths: &'a RunPaths) -> Result<Self> {
        let clients = paths.tools.join("clients");
        let programs = [
            ("docker-registry", "docker-registry", "tests pull images from it"),
            ("etcd", "etcd-server", "tests keep state in it"),
            ("prometheus", "prometheus", "a test scrapes metrics with it"),
            ("restic", "restic", "tests compare backups with its own"),
            ("runc", "runc", "tests run containers with it"),
        ];
        let path = setup::path_with(&programs, &paths.tools)?;
        let path =
            std::env::join_paths([clients.join("bin")].into_iter().chain(std::env::split_paths(&path)))?;
        Ok(Self { paths, clients, path })
    }

    /// Runs a test binary in the background.
    fn run(&self, runner: &Runner, name: &'static str, command: &mut Command) -> BackgroundStep {
        BackgroundStep::run_with_idle_timeout(
            runner,
            name,
            &self.paths.run,
            self.apply_to(command),
            IDLE_TIMEOUT,
        )
    }

    pub(super) fn apply_to<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        command.env(IMAGES, &self.paths.images).env(TEST_ROOT, &self.paths.run);
        // kubectl is run hundreds of times, and collects garbage several times over before it begins.
        command.env("GOGC", "400");
        command
            .env(CLIENTS_ENV, &self.clients)
            .env(KERNEL, self.paths.tools.join("kernel"))
            .env("PATH", &self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_did_not_end_is_named() {
        let output = "test a has been running for over 60 seconds\ntest b has been running for over 60 seconds\n\
                    test a ... ok\ntest c ... ok\n";
        assert_eq!(failure_summary(output), "\n  b did not end");
    }

    #[test]
    fn summary_has_panic_message_without_backtrace() {
        let output = "test a ... FAILED\n\n---- a stdout ----\n\nthread 'a' (7) panicked at src/a.rs:4:5:\nno row\n\nin t\n\
                    stack backtrace:\n   0: begin\n\nthread b has ended\n\
                    thread 'b' (8) panicked at src/b.rs:1:1:\nodd\nnote: run with `RUST_BACKTRACE=1`\n";
        assert_eq!(
            panics(output),
            "\n  'a' (7) panicked at src/a.rs:4:5:\n  no row\n  in t\n  'b' (8) panicked at src/b.rs:1:1:\n  odd"
        );
    }
}
