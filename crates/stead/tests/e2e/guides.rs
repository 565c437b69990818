//! Runs the commands of the manual's guides against real databases.

mod applications;
mod compose;
mod drivers;
mod kafka;
mod key_value;
mod limits;
mod mariadb;
mod mongodb;
mod mysql;
mod mysql_import;
mod mysql_lifecycle;
mod mysql_outage;
mod offboarding;
mod passwords;
mod postgres;
mod postgres_import;
mod postgres_lifecycle;
mod postgres_recovery;
mod postgres_replicas;
mod postgres_s3;
mod postgres_upgrade;
mod scaling;
mod users;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::harness::{Hosts, Stead, command, example, output_matches, stead_binary};

/// The timeout of one command, which may wait for several rollouts.
const COMMAND_TIMEOUT_SECS: &str = "600";

/// Returns the output of `stead new ARGS --offline`.
pub(crate) fn generate(args: &str) -> String {
    let output =
        command::run(Command::new(stead_binary()).args(["new", "--offline"]).args(args.split_whitespace()));
    assert!(output.status.success(), "stead new {args}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Starts a server on the first host, and workers on the others.
fn start_cluster(hosts: &Hosts, images: &[&str]) -> (Stead, Vec<Stead>) {
    if hosts.count() == 1 {
        return (hosts.up(0, images, &[]), Vec::new());
    }
    let server = hosts.up(0, images, &["--links=vxlan"]);
    let line = server.run("node token");
    let workers = Vec::from_iter((1..hosts.count()).map(|host| hosts.join(host, &line, images, &[])));
    server.wait("condition=Ready", "nodes --all");
    (server, workers)
}

/// Runs the steps that all engines share to replace a database's certificate.
fn reissue_certificate(stead: &Stead, database: &str) {
    let guide = Guide::open("databases/overview.md").replace("shop-tls", &format!("{database}-tls"));
    guide.run(stead, "Renew the certificate");
}

/// A page whose `console` blocks have commands after `$ `. A command continues after a trailing `\` or `|`, and in a
/// here-document. If output follows, it must match.
pub(crate) struct Guide(String);

impl Guide {
    /// Reads a page of `docs/`.
    pub(crate) fn open(page: &str) -> Self {
        Self(fs::read_to_string(example("../docs").join(page)).expect("a page"))
    }

    /// Replaces a value that a reader would adapt.
    pub(crate) fn replace(self, from: &str, to: &str) -> Self {
        assert!(self.0.contains(from), "the page does not contain {from:?}");
        Self(self.0.replace(from, to))
    }

    /// Returns each code block of a language, with the heading of its section.
    pub(crate) fn blocks(&self, language: &str) -> Vec<(&str, &str)> {
        let (start, mut blocks) = (format!("```{language}\n"), Vec::new());
        for section in self.0.split("\n## ") {
            let codes = section.split(&start).skip(1).filter_map(|block| block.split("\n```").next());
            blocks.extend(codes.map(|code| (section.lines().next().unwrap_or_default(), code)));
        }
        blocks
    }

    /// Returns the commands' working directory, which has a link to `examples`.
    pub(crate) fn dir(&self, stead: &Stead) -> PathBuf {
        let dir = stead.dir().with_extension("guide");
        if fs::create_dir(&dir).is_ok() {
            std::os::unix::fs::symlink(example(""), dir.join("examples")).expect("a link");
        }
        dir
    }

    /// Runs the commands up to the next heading, and returns their output.
    pub(crate) fn run(&self, stead: &Stead, heading: &str) -> String {
        let mut sections = self.0.split("\n##").map(|section| section.trim_start_matches(['#', ' ']));
        let section = sections.find(|section| section.lines().next() == Some(heading));
        Self(section.unwrap_or_else(|| panic!("the page has no section {heading:?}")).to_owned())
            .run_all(stead)
    }

    /// Runs all commands, and returns their output.
    pub(crate) fn run_all(&self, stead: &Stead) -> String {
        let blocks = self.0.split("```console").skip(1).filter_map(|block| block.split("\n```").next());
        let steps: Vec<_> = blocks.flat_map(|block| block.split("\n$ ").skip(1)).map(split_step).collect();
        assert!(!steps.is_empty(), "no commands in:\n{}", self.0);
        let mut all_output = String::new();
        for (command, expected) in steps {
            let output = self.shell(stead, &command);
            assert!(
                expected.is_empty() || output_matches(&expected, &Vec::from_iter(output.trim_end().lines())),
                "`{command}` printed\n{output}instead of\n{}",
                expected.join("\n")
            );
            all_output += &output;
        }
        all_output
    }

    /// Runs a command on the instance's host, and returns its stdout and stderr. It must succeed.
    pub(crate) fn shell(&self, stead: &Stead, command: &str) -> String {
        let bin = Path::new(stead_binary()).parent().expect("a directory");
        let script = format!("exec 2>&1; set -eo pipefail; cd \"$1\"; PATH=$2:$PATH\n{command}");
        let (mut shell, start) = (stead.program("timeout"), Instant::now());
        shell.args([COMMAND_TIMEOUT_SECS, "bash", "-c", &script, "bash"]).arg(self.dir(stead)).arg(bin);
        shell.env("TZ", "UTC");
        let output =
            shell.env("KUBECONFIG", stead.kubeconfig()).stdin(Stdio::null()).output().expect("bash runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        println!("$ {command} ({:.1?})\n{text}", start.elapsed());
        assert!(output.status.code() != Some(124), "timed out: {command}");
        assert!(output.status.success(), "`{command}` failed:\n{text}");
        text
    }
}

/// Splits the text after a prompt into the command and its expected output.
fn split_step(step: &str) -> (String, Vec<&str>) {
    let mut lines: Vec<&str> = step.trim_end().lines().collect();
    let last = lines.iter().position(|line| *line == "EOF");
    let last = last.or_else(|| lines.iter().position(|line| !line.ends_with(['\\', '|'])));
    let expected = lines.split_off(last.expect("a complete command") + 1);
    (lines.join("\n"), expected)
}
