//! A long-running command whose output is read line by line.

use std::cell::RefCell;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use super::TIMEOUT_SECS;
use super::poll::timed_out;

/// A running command that is killed on drop.
pub(crate) struct StreamingCommand {
    description: String,
    child: Child,
    lines: Receiver<String>,
    last: RefCell<String>,
    timeout: Duration,
}

impl StreamingCommand {
    /// Starts a command.
    pub(crate) fn new(description: &str, mut command: Command) -> Self {
        let command = command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("the client runs");
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        let (description, timeout) = (description.to_owned(), Duration::from_secs(TIMEOUT_SECS));
        Self { description, child, lines, last: RefCell::default(), timeout }
    }

    /// Sets the timeout for each line.
    pub(crate) fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Waits for the next line and returns it.
    pub(crate) fn line(&self) -> String {
        self.next().unwrap_or_else(|| panic!("`{}` ended without another line", self.description))
    }

    /// Returns all remaining lines once the command exits.
    pub(crate) fn remaining_lines(&self) -> Vec<String> {
        std::iter::from_fn(|| self.next()).collect()
    }

    fn next(&self) -> Option<String> {
        match self.lines.recv_timeout(self.timeout) {
            Ok(line) => {
                // Echo the line, so that it appears in a failing test's output.
                println!("{line}");
                self.last.replace(line.clone());
                Some(line)
            }
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => timed_out(format_args!(
                "`{}` printed nothing after {:?}",
                self.description,
                self.last.borrow()
            )),
        }
    }
}

impl Drop for StreamingCommand {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Print the unread output to help debug the failure.
            self.lines.try_iter().for_each(|line| println!("{line}"));
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
