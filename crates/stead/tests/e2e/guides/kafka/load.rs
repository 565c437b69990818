//! Clients outside the cluster, with Java and with librdkafka, that write to the cluster `events` and check the result.
//!
//! With `write FIRST`, a client counts from there. It sends each number to one topic and prints `acknowledged N`, and
//! then sends it twice to another topic in a transaction and prints `committed N` or `aborted N`. With `read GROUP`, it
//! prints the group's unread messages as `plain N` and `pair N`, and commits its offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use crate::clients::{clients_dir, successful_stdout};
use crate::harness::{Stead, TIMEOUT_SECS, command, poll_for, until};

const LIBRARIES: [&str; 2] = ["java", "librdkafka"];
const PARTITIONS: u32 = 15;
/// The distance between the numbers of two runs of a writer.
const NUMBERS_PER_RUN: usize = 1_000_000;

/// Both clients.
pub(super) struct Load {
    clients: Vec<Client>,
    runs: usize,
}

struct Client {
    library: &'static str,
    environment: [(&'static str, String); 3],
    writer: Option<Child>,
    /// The output of the writer.
    log: PathBuf,
    /// How often the consumer group has read each of its lines.
    seen: BTreeMap<String, usize>,
}

/// The numbers that each client has had acknowledged up to some time.
pub(super) struct Promises(Vec<String>);

impl Load {
    /// Creates the topics, and starts the writers on the host of `stead`.
    pub(super) fn start(stead: &Stead) -> Self {
        let url = stead.run("connect events --url");
        let (login, address) = url.trim().split_once('@').expect("a URL");
        let environment = [
            ("SERVERS", address.to_owned()),
            ("PASSWORD", login.rsplit(':').next().expect("a password").to_owned()),
            ("CA", stead.run("connect events --ca")),
        ];
        let clients = LIBRARIES.map(|library| {
            for topic in ["plain", "pairs"] {
                stead.run(&format!(
                    "connect events -- topics --create --topic {library}-{topic} --partitions {PARTITIONS}"
                ));
            }
            let log = tempfile::NamedTempFile::new().expect("a file").keep().expect("a path").1;
            Client { library, environment: environment.clone(), writer: None, log, seen: BTreeMap::new() }
        });
        let mut load = Self { clients: clients.into(), runs: 0 };
        load.start_writers(stead);
        load
    }

    fn start_writers(&mut self, stead: &Stead) {
        self.runs += 1;
        for client in &mut self.clients {
            let log = File::options().append(true).open(&client.log).expect("a file");
            let mut writer = client.command(stead, "write", &(self.runs * NUMBERS_PER_RUN).to_string());
            client.writer = Some(writer.stdout(log).spawn().expect("the client runs"));
        }
        self.wait_for_writes();
    }

    pub(super) fn stop_writers(&mut self) {
        for mut writer in self.clients.iter_mut().filter_map(|client| client.writer.take()) {
            writer.kill().and_then(|()| writer.wait()).expect("the client stops");
        }
    }

    /// Waits until both clients have committed several more transactions.
    pub(super) fn wait_for_writes(&self) {
        for client in &self.clients {
            let count = || numbers(&client.promises(), "committed").len();
            let target = count() + 5;
            until(&format!("{} writes", client.library), || count() >= target);
        }
    }

    pub(super) fn promises(&self) -> Promises {
        Promises(self.clients.iter().map(Client::promises).collect())
    }

    /// Checks that writes continue, and that the consumer groups get each acknowledged message exactly once.
    pub(super) fn check(&mut self, stead: &Stead) {
        self.wait_for_writes();
        for client in &mut self.clients {
            client.check(stead, &format!("{}-{}", client.library, self.runs));
        }
    }

    /// Starts the stopped clients after a restore, which has kept `kept`. Returns the number of later messages that it
    /// has discarded.
    pub(super) fn resume_after_restore(&mut self, stead: &Stead, kept: &Promises) -> usize {
        let before = self.promises();
        for (client, promises) in self.clients.iter_mut().zip(&kept.0) {
            fs::write(&client.log, promises).expect("a file");
            client.seen.clear();
        }
        self.start_writers(stead);
        self.check(stead);
        let discarded = self.clients.iter().zip(&before.0).map(|(client, promises)| {
            numbers(promises, "acknowledged")
                .iter()
                .filter(|number| client.count("plain", number) == 0)
                .count()
        });
        discarded.sum()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop_writers();
        self.clients.iter().for_each(|client| drop(fs::remove_file(&client.log)));
    }
}

impl Client {
    fn command(&self, stead: &Stead, mode: &str, argument: &str) -> Command {
        let sources = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/guides/kafka");
        let mut command = stead.program("env");
        if self.library == "java" {
            command.args(["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"]);
            command.arg(clients_dir().join("java/kafka/*")).arg(sources.join("Client.java"));
        } else {
            command.arg(clients_dir().join("librdkafka/bin/python")).arg(sources.join("client.py"));
        }
        command.args([mode, argument]).envs(self.environment.clone());
        command
    }

    /// Returns the complete lines of the writer's output.
    fn promises(&self) -> String {
        let mut text = fs::read_to_string(&self.log).expect("a file");
        text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
        text
    }

    fn count(&self, topic: &str, number: &str) -> usize {
        self.seen.get(&format!("{topic} {number}")).copied().unwrap_or(0)
    }

    /// Lost data is a failed assertion, not a timeout, so that the test is not retried.
    fn check(&mut self, stead: &Stead, group: &str) {
        let promises = self.promises();
        let missing = poll_for(Duration::from_secs(TIMEOUT_SECS), || {
            for line in successful_stdout(&command::run(&mut self.command(stead, "read", group))).lines() {
                *self.seen.entry(line.to_owned()).or_default() += 1;
            }
            let mut missing = numbers(&promises, "acknowledged");
            missing.retain(|number| self.count("plain", number) == 0);
            missing.extend(
                numbers(&promises, "committed").into_iter().filter(|number| self.count("pair", number) < 2),
            );
            if missing.is_empty() { Ok(()) } else { Err(missing) }
        });
        let library = self.library;
        assert_eq!(missing, Ok(()), "{library} has lost messages");
        for number in numbers(&promises, "aborted") {
            assert_eq!(self.count("pair", number), 0, "{library} reads the aborted transaction {number}");
        }
        for (line, count) in &self.seen {
            let copies = if line.starts_with("pair") { 2 } else { 1 };
            assert!(*count <= copies, "{library} has read {line:?} {count} times");
        }
        println!("measured: {library} has read {} messages", self.seen.values().sum::<usize>());
    }
}

fn numbers<'a>(log: &'a str, outcome: &str) -> BTreeSet<&'a str> {
    log.lines().filter_map(|line| line.strip_prefix(outcome)).map(str::trim).collect()
}
