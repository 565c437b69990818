//! The tests: run in lanes. The end-to-end tests wait for containers much of the time, and others fill these gaps:
//! first the compiler, then the programs that only compute, one after the other. Programs that take turns on a
//! processor find its caches emptied by each other at every turn, and need much more of its time.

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
use crate::clients::CLIENTS;
use crate::kernel::KERNEL;
use crate::setup;
use crate::shell::Runner;
use crate::sweep::TEST_ROOT;

/// Names the folder with images to the tests.
const IMAGES: &str = "STEAD_IMAGES";

/// Of what a test says as it fails, the summary repeats so much.
const PANIC_LINES: usize = 12;

/// So many tests of one program may fail, and pass when they are run again alone, before the run counts as failed.
const UNSTEADY: usize = 2;

/// Tests that say nothing for so long wait for what never comes: none of them is as patient.
const SILENCE: Duration = Duration::from_secs(20 * 60);

/// Runs the end-to-end tests beside something else.
pub(super) fn wait(runner: &Runner, surroundings: &Surroundings, program: &Program) -> Aside {
    let mut command = program.command();
    // Most wait most of the time.
    let at_once = std::thread::available_parallelism().map_or(1, usize::from) + 2;
    command.arg(format!("--test-threads={at_once}"));
    let aside = surroundings.run(runner, "end-to-end tests", &mut command);
    let again =
        |failed: &[String]| again(runner, surroundings, "end-to-end tests again", program.command(), failed);
    aside.explained(gist).or_again(|said| steady(said, again))
}

/// Whether the tests that failed pass when each is run again alone: then something beside them disturbed them, which
/// is no reason to hold back what everybody else waits for. Answers with their names, to be looked into.
fn steady(said: &str, again: impl Fn(&[String]) -> bool) -> Option<Vec<String>> {
    let failed = failed(said);
    (1..=UNSTEADY).contains(&failed.len()).then_some(failed).filter(|failed| again(failed))
}

/// The tests that a program names at its end as failed.
fn failed(said: &str) -> Vec<String> {
    let Some((_, names)) = said.rsplit_once("\nfailures:\n") else { return Vec::new() };
    names.lines().take_while(|line| !line.is_empty()).map(|line| line.trim().to_owned()).collect()
}

/// Runs some tests of a program again, one at a time.
fn again(
    runner: &Runner,
    surroundings: &Surroundings,
    name: &'static str,
    mut command: Command,
    tests: &[String],
) -> bool {
    command.args(["--exact", "--test-threads=1"]).args(tests);
    surroundings.run(runner, name, &mut command).is_ok()
}

/// A program that computed, and what became of it.
pub(super) struct Ended {
    name: String,
    took: Duration,
    aside: Aside,
}

/// Runs all other programs, whatever becomes of some: those that also wait, for etcd, the disk or the kernel, as they
/// come and two at a time, and those that only compute when the last one has come. `ended` hears of each.
pub(super) fn compute(
    runner: &Runner,
    surroundings: &Surroundings,
    programs: Receiver<Program>,
    ended: &Sender<Ended>,
) {
    let computing = |program: &Program| {
        let mut command = Command::new("nice");
        let nice = if program.gives_way() { NICE } else { "0" };
        command.args(["-n", nice]).arg(&program.path).current_dir(&program.folder);
        command
    };
    let run = |lane: &'static str, lane_again: &'static str, program: Program| {
        let start = Instant::now();
        let aside = surroundings.run(runner, lane, &mut computing(&program));
        let again = |failed: &[String]| again(runner, surroundings, lane_again, computing(&program), failed);
        let aside = aside.explained(gist).or_again(|said| steady(said, again)).remembered();
        // Nobody waits for it any more after an interrupt.
        let _ = ended.send(Ended { name: program.source, took: start.elapsed(), aside });
    };
    let (at_once, left) = channel();
    let left = Mutex::new(left);
    let next = || left.lock().expect("no lane panics").recv().ok();
    let lane = |lane, lane_again| from_fn(next).for_each(|program| run(lane, lane_again, program));
    std::thread::scope(|scope| {
        scope.spawn(|| lane("tests", "tests again"));
        scope.spawn(|| lane("more tests", "more tests again"));
        let mut busy = Vec::new();
        for program in programs {
            match program.is_busy() {
                true => busy.push(program),
                false => at_once.send(program).expect("the lanes' end is kept here"),
            }
        }
        drop(at_once);
        busy.into_iter().for_each(|program| run("busy tests", "busy tests again", program));
        lane("other tests", "other tests again");
    });
}

/// Runs what documentation shows, which cargo builds when it has built the others.
pub(super) fn documentation(runner: &Runner, surroundings: &Surroundings) -> Ended {
    let (mut command, start) = (cargo_with_clippy(), Instant::now());
    command.args(["test", "--workspace", "--locked", "--no-fail-fast", "--doc"]);
    let aside = surroundings.run(runner, "documentation", &mut command).explained(gist);
    Ended { name: "what documentation shows".to_owned(), took: start.elapsed(), aside }
}

/// Prints what programs that computed said, as they end. Tests that passed at their second try go to `unsteady`.
///
/// # Errors
///
/// When a program failed; all that did are named.
pub(super) fn tell(ended: impl Iterator<Item = Ended>, unsteady: &mut Vec<String>) -> Result<()> {
    let mut failed = Vec::new();
    for Ended { name, took, aside } in ended {
        println!("\n-- {name}");
        unsteady.extend_from_slice(aside.unsteady());
        failed.extend(aside.into_result().err().map(|error| format!("{name}: {error}")));
        println!("-- {name}: {:.1} s", took.as_secs_f64());
    }
    if failed.is_empty() { Ok(()) } else { bail!("{}", failed.join("\n")) }
}

/// What the summary repeats of a program that failed.
fn gist(said: &str) -> String {
    panics(said) + &unfinished(said)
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
    fn a_test_that_passes_alone_does_not_hold_back_a_run_but_three_do() {
        let said = |failures: &str| {
            format!(
                "test a ... FAILED\n\nfailures:\n\n---- a stdout ----\nwords\n\nfailures:\n{failures}\ntest result: FAILED."
            )
        };
        let steady = |failures, passes| steady(&said(failures), |_: &[String]| passes);
        assert_eq!(steady("    a::b\n    c\n", true), Some(vec!["a::b".to_owned(), "c".to_owned()]));
        assert_eq!(steady("    a::b\n", false), None, "it fails again");
        assert_eq!(steady("    a\n    b\n    c\n", true), None, "too many");
        assert_eq!(super::steady("killed", |_| true), None, "it did not come to its end");
    }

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
