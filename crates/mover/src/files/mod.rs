//! The copier: a standalone binary that runs in a pod with access to the data and communicates only over its standard
//! streams.
//!
//! This module is compiled twice: into a small static binary that runs in any image (`helper/main.rs`), and into this
//! crate, for tests and for the shared wire format.

mod apply;
mod compare;
mod connectivity;
mod entry;
mod scan;
mod sys;
#[cfg(test)]
mod tests;
pub mod wire;

use std::fs::OpenOptions;
use std::io::{self, BufReader, Read, Write};
use std::path::Path;

use wire::{END, ERROR, FrameWriter};

/// The result of applying changes to a directory tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The number of file bytes written.
    pub written: u64,
    /// Whether all names, owners, modes, times and attributes now match the source.
    pub metadata_matches: bool,
}

impl Outcome {
    fn to_bytes(self) -> [u8; 9] {
        let mut bytes = [0; 9];
        bytes[0] = self.metadata_matches.into();
        bytes[1..].copy_from_slice(&self.written.to_be_bytes());
        bytes
    }

    /// Parses the payload of the final frame.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        let Some((metadata_matches, written)) = bytes.split_first() else { return Self::default() };
        let written = written.try_into().map(u64::from_be_bytes).unwrap_or_default();
        Self { written, metadata_matches: *metadata_matches == 1 }
    }
}

/// Runs a copier job and reports its result in the final frame. Three jobs operate on the tree under `root`:
///
/// - `index` lists the entries, with a hash of every block;
/// - `diff` reads another tree's index and writes the changes that tree needs;
/// - `apply` reads those changes and applies them.
///
/// The others test pod connectivity and take an address instead of a directory:
///
/// - `listen` reports a port and waits for another copier to connect;
/// - `meet` connects to that copier, and `reach` to any listener.
///
/// # Errors
///
/// Fails if the output cannot be written. All other errors are reported in the output.
pub fn execute_job(job: &str, root: &Path, input: impl Read, output: impl Write) -> io::Result<()> {
    let mut input = BufReader::with_capacity(wire::MAX_FRAME_LEN, input);
    let mut out = FrameWriter::new(output);
    let result = match job {
        "index" => compare::index(root, &mut out).map(|()| Outcome::default()),
        "diff" => compare::diff(root, &mut input, &mut out).map(|()| Outcome::default()),
        "apply" => apply::apply(root, &mut input, &mut out),
        "listen" => connectivity::listen(&mut out).map(|()| Outcome::default()),
        "meet" | "reach" => {
            connectivity::check_reachable(&root.to_string_lossy(), job == "meet").map(|()| Outcome::default())
        }
        _ => Err(io::Error::other(format!("unknown job {job}"))),
    };
    match result {
        Ok(outcome) => out.end(END, &outcome.to_bytes()),
        Err(error) => out.end(ERROR, error.to_string().as_bytes()),
    }
}

/// The copier's entry point; the arguments are `JOB DIR`. Takes a lock per directory, because a copier whose connection
/// was lost may still be running.
///
/// # Errors
///
/// See [`execute_job`].
pub fn main() -> io::Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [program, job, root] = args.as_slice() else {
        return Err(io::Error::other("usage: copier index|diff|apply DIR, or listen|meet|reach ADDRESS"));
    };
    let lock = Path::new(program).with_file_name(format!("{}.lock", root.replace('/', "-")));
    let lock = OpenOptions::new().create(true).append(true).open(lock)?;
    lock.lock()?;
    execute_job(job, Path::new(root), io::stdin().lock(), io::stdout().lock())
}
