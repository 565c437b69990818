//! Runs the test binaries. The end-to-end tests run beside the compiler, which uses the CPU while they wait. All others
//! run afterwards: under that load, tests with real timeouts (etcd's leases, for example) would starve.

use std::iter::from_fn;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::Places;
use super::beside::Aside;
use super::compile::{NICE, Program, cargo_with_clippy};
use super::results::Results;
use crate::clients::CLIENTS;
use crate::kernel::KERNEL;
use crate::setup;
use crate::shell::Runner;
use crate::sweep::TEST_ROOT;

/// Names the folder with images to the tests.
const IMAGES: &str = "STEAD_IMAGES";

/// Of what a test says as it fails, the summary repeats so much.
const PANIC_LINES: usize = 12;

/// The test that runs an etcd member in QEMU. Beside other tests the emulated member cannot keep up with its peers.
const POWER_CUT: &str = "chaos::power::";

/// Tests that say nothing for so long wait for what never comes: none of them is as patient.
const SILENCE: Duration = Duration::from_secs(20 * 60);

/// Runs the end-to-end tests beside something else.
pub(super) fn wait(runner: &Runner, surroundings: &Surroundings, program: &Program) -> Aside {
    // Most wait most of the time.
    let at_once = std::thread::available_parallelism().map_or(1, usize::from) + 2;
    let arguments = [&format!("--test-threads={at_once}"), "--skip", POWER_CUT];
    end_to_end(runner, surroundings, program, "end-to-end tests", &arguments)
}

/// Runs the end-to-end test that needs an otherwise idle machine.
pub(super) fn power_cut(runner: &Runner, surroundings: &Surroundings, program: &Program) -> Aside {
    end_to_end(runner, surroundings, program, "power cut of a server", &[POWER_CUT])
}

/// Runs end-to-end tests. Those that time out are retried once, one at a time; no other test is ever retried.
fn end_to_end(
    runner: &Runner,
    surroundings: &Surroundings,
    program: &Program,
    name: &'static str,
    arguments: &[&str],
) -> Aside {
    let run = |name, command: &mut Command| surroundings.run(runner, name, command.arg("--show-output"));
    run(name, program.command().args(arguments)).explained(gist).retry_timeouts(|tests| {
        run("retry", program.command().args(["--exact", "--test-threads=1"]).args(tests)).remembered()
    })
}

/// A program that computed, and what became of it.
pub(super) struct Ended {
    name: String,
    took: Duration,
    aside: Aside,
}

/// Runs all other binaries, even if some fail, and sends each outcome to `ended`. Those that wait for etcd, the disk or
/// the kernel run two at a time; the CPU-bound ones run beside them, one at a time and at a lower priority.
pub(super) fn compute(
    runner: &Runner,
    surroundings: &Surroundings,
    programs: Receiver<Program>,
    ended: &Sender<Ended>,
) {
    let computing = |program: &Program| {
        let mut command = Command::new("nice");
        let nice = if program.is_busy() { NICE } else { "0" };
        command.args(["-n", nice]).arg(&program.path).arg("--show-output").current_dir(&program.folder);
        command
    };
    let run = |lane: &'static str, program: Program| {
        let start = Instant::now();
        let aside = surroundings.run(runner, lane, &mut computing(&program));
        let aside = aside.explained(gist).remembered();
        // Nobody waits for it any more after an interrupt.
        let _ = ended.send(Ended { name: program.source, took: start.elapsed(), aside });
    };
    let (at_once, left) = channel();
    let left = Mutex::new(left);
    let next = || left.lock().expect("no lane panics").recv().ok();
    let lane = |lane| from_fn(next).for_each(|program| run(lane, program));
    std::thread::scope(|scope| {
        scope.spawn(|| lane("tests"));
        scope.spawn(|| lane("more tests"));
        let mut busy = Vec::new();
        for program in programs {
            match program.is_busy() {
                true => busy.push(program),
                false => at_once.send(program).expect("the lanes' end is kept here"),
            }
        }
        drop(at_once);
        busy.into_iter().for_each(|program| run("busy tests", program));
        lane("other tests");
    });
}

/// Runs what documentation shows, which cargo builds when it has built the others.
pub(super) fn documentation(runner: &Runner, surroundings: &Surroundings) -> Ended {
    let (mut command, start) = (cargo_with_clippy(), Instant::now());
    command.args(["test", "--workspace", "--locked", "--no-fail-fast", "--doc"]);
    let aside = surroundings.run(runner, "documentation", &mut command).explained(gist);
    Ended { name: "what documentation shows".to_owned(), took: start.elapsed(), aside }
}

/// Prints what programs that computed said, as they end. Their outcomes are added to `results`.
///
/// # Errors
///
/// When a program failed; all that did are named.
pub(super) fn tell(ended: impl Iterator<Item = Ended>, results: &mut Results) -> Result<()> {
    let mut failed = Vec::new();
    for Ended { name, took, aside } in ended {
        println!("\n-- {name}");
        results.add(aside.results());
        failed.extend(aside.into_result().err().map(|error| format!("{name}: {error}")));
        println!("-- {name}: {:.1} s", took.as_secs_f64());
    }
    if failed.is_empty() { Ok(()) } else { bail!("{}", failed.join("\n")) }
}

/// What the summary repeats of a program that failed.
fn gist(said: &str) -> String {
    panics(&super::results::for_display(said)) + &unfinished(said)
}

/// The tests that a program called slow and never named again, a line below the other.
fn unfinished(said: &str) -> String {
    let slow =
        said.lines().filter_map(|line| line.strip_prefix("test ")?.split_once(" has been running for"));
    let unfinished = slow.filter(|(test, _)| !said.contains(&format!("test {test} ... ")));
    unfinished.map(|(test, _)| format!("\n  {test} did not end")).collect()
}

/// Who panicked, where and with which words, a line below the other; without the stack, which is above.
fn panics(said: &str) -> String {
    let is_rest = |line: &&str| !line.starts_with("stack backtrace:") && !line.starts_with("note: ");
    let panics = said.split("\nthread ").skip(1).filter(|words| words.contains(" panicked at "));
    let lines = panics.flat_map(|words| {
        words.lines().take_while(is_rest).filter(|line| !line.is_empty()).take(PANIC_LINES)
    });
    lines.map(|line| format!("\n  {line}")).collect()
}

/// What tests find in their environment.
pub(super) struct Surroundings<'a> {
    places: &'a Places,
    clients: PathBuf,
    path: std::ffi::OsString,
}

impl<'a> Surroundings<'a> {
    pub(super) fn new(places: &'a Places) -> Result<Self> {
        let clients = places.tools.join("clients");
        let programs = [
            ("docker-registry", "docker-registry", "tests pull images from it"),
            ("etcd", "etcd-server", "tests keep state in it"),
            ("restic", "restic", "tests compare backups with its own"),
        ];
        let path = setup::path_with(&programs, &places.tools)?;
        let path =
            std::env::join_paths([clients.join("bin")].into_iter().chain(std::env::split_paths(&path)))?;
        Ok(Self { places, clients, path })
    }

    /// Runs a program with tests beside others.
    fn run(&self, runner: &Runner, name: &'static str, command: &mut Command) -> Aside {
        Aside::run_while_heard(runner, name, &self.places.run, self.of(command), SILENCE)
    }

    pub(super) fn of<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        command.env(IMAGES, &self.places.images).env(TEST_ROOT, &self.places.run);
        // kubectl is run hundreds of times, and collects garbage several times over before it begins.
        command.env("GOGC", "400");
        command
            .env(CLIENTS, &self.clients)
            .env(KERNEL, self.places.tools.join("kernel"))
            .env("PATH", &self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_did_not_end_is_named() {
        let said = "test a has been running for over 60 seconds\ntest b has been running for over 60 seconds\n\
                    test a ... ok\ntest c ... ok\n";
        assert_eq!(gist(said), "\n  b did not end");
    }

    #[test]
    fn of_a_test_that_fails_its_words_are_repeated_and_not_the_stack() {
        let said = "test a ... FAILED\n\n---- a stdout ----\n\nthread 'a' (7) panicked at src/a.rs:4:5:\nno row\n\nin t\n\
                    stack backtrace:\n   0: begin\n\nthread b has ended\n\
                    thread 'b' (8) panicked at src/b.rs:1:1:\nodd\nnote: run with `RUST_BACKTRACE=1`\n";
        assert_eq!(
            panics(said),
            "\n  'a' (7) panicked at src/a.rs:4:5:\n  no row\n  in t\n  'b' (8) panicked at src/b.rs:1:1:\n  odd"
        );
    }
}
