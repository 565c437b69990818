//! The copier: a standalone binary that runs in a pod with access to the data and communicates only over its standard
//! streams.
//!
//! The destination sends an index of block hashes, and the source responds with the blocks that differ
//! ([`execute_job`]). `cluster-move` embeds a static build of the binary; `stead move` uploads it and relays its frames
//! ([`wire`]). Dependencies are kept minimal, because they are compiled twice and uploaded to every pod.
//! `volume-sync` uses the same records ([`change`]) between nodes.
//!
//! **Invariant: a copy may be interrupted at any point.** The copier keeps no state outside the tree, so the next run
//! transfers the remaining differences.

mod apply;
pub mod change;
mod compare;
mod connectivity;
pub mod entry;
mod scan;
#[cfg(test)]
mod tests;
pub mod wire;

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
