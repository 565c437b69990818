//! The copier: a program of its own that runs beside the data, in a pod. It speaks through its standard streams alone.
//!
//! It is compiled twice: into a small static program that runs in any image (`helper/main.rs`), and into this crate,
//! for its tests and for what both sides of a stream must know.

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

/// What came of changing a tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Bytes of files that were written.
    pub written: u64,
    /// Whether all names, owners, modes, times and attributes are now as on the other side.
    pub metadata_matches: bool,
}

impl Outcome {
    fn to_bytes(self) -> [u8; 9] {
        let mut bytes = [0; 9];
        bytes[0] = self.metadata_matches.into();
        bytes[1..].copy_from_slice(&self.written.to_be_bytes());
        bytes
    }

    /// Reads the contents of the last frame.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        let Some((metadata_matches, written)) = bytes.split_first() else { return Self::default() };
        let written = written.try_into().map(u64::from_be_bytes).unwrap_or_default();
        Self { written, metadata_matches: *metadata_matches == 1 }
    }
}

/// Does one of the copier's jobs, and tells how it ended in the last frame. Three are for the tree below `root`:
///
/// - `index` tells what is there, with a hash of every block;
/// - `diff` reads the index of another tree, and tells what that one lacks;
/// - `apply` reads this, and changes the tree.
///
/// Two find out whether pods reach each other, and take an address in place of a folder:
///
/// - `listen` tells a port, and waits until another copier has connected;
/// - `meet` connects to that, and `reach` to whoever listens.
///
/// # Errors
/// When nobody reads the answer. All other errors are told there.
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
        _ => Err(io::Error::other(format!("there is no job {job}"))),
    };
    match result {
        Ok(outcome) => out.end(END, &outcome.to_bytes()),
        Err(error) => out.end(ERROR, error.to_string().as_bytes()),
    }
}

/// The program: `JOB FOLDER`. One works on a folder at a time: a copier whose connection broke may not have ended.
///
/// # Errors
/// See [`execute_job`].
pub fn main() -> io::Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [program, job, root] = args.as_slice() else {
        return Err(io::Error::other("usage: copier index|diff|apply FOLDER, or listen|meet|reach ADDRESS"));
    };
    let lock = Path::new(program).with_file_name(format!("{}.lock", root.replace('/', "-")));
    let lock = OpenOptions::new().create(true).append(true).open(lock)?;
    lock.lock()?;
    execute_job(job, Path::new(root), io::stdin().lock(), io::stdout().lock())
}
