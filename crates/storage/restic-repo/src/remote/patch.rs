//! Stages a restore in place as the difference to a snapshot on its node.
//!
//! The leader first offers all chunks, and so learns how much the node lacks before it downloads anything.

use std::collections::HashSet;
use std::path::Path;

use bytes::Bytes;
use parking_lot::Mutex;

use super::connection::Connection;
use super::message::{Patch, Reply, Request};
use super::restore::RestoringNode;
use crate::error::Error;
use crate::restore::{Contents, Entry, Target, Write};
use crate::transfer::Progress;

impl Contents {
    /// Has a node stage the directory or file `from` for a patch. Returns the reason if it needs a full copy instead:
    /// the node has no snapshot, lacks much of the data, or has failed.
    ///
    /// # Errors
    ///
    /// Fails if the backup cannot be read, or after a cancellation.
    pub fn patch_on_node(
        &self,
        connection: &Connection,
        from: &Path,
        patch: Patch,
        progress: &Progress,
    ) -> Result<Result<(), String>, Error> {
        let bytes = self.size(from, &connection.closed)?.written;
        let own = Progress::default();
        let add_done = |bytes| [progress, &own].iter().for_each(|progress| progress.add_done(bytes));
        [progress, &own].iter().for_each(|progress| progress.add_total(bytes));
        let staged = connection
            .send(&Request::Patch { patch, bytes }, &[])
            .and_then(|()| self.send_difference(connection, from, &add_done));
        match staged {
            Ok(()) => progress.add_done(bytes.saturating_sub(own.done())),
            Err(Error::Node(reason)) => {
                progress.subtract(&own);
                return Ok(Err(reason));
            }
            Err(error) => return Err(error),
        }
        Ok(Ok(()))
    }

    fn send_difference(
        &self,
        connection: &Connection,
        from: &Path,
        add_done: &(dyn Fn(u64) + Sync),
    ) -> Result<(), Error> {
        let budget = loop {
            match connection.receive_reply()?.0 {
                Reply::Progress(_) => {}
                Reply::Budget(bytes) => break bytes,
                Reply::Restored(_) => return Ok(()),
                _ => return Err(Error::unexpected_message()),
            }
        };
        let node = RestoringNode::new(connection, true);
        let survey = Survey { node: &node, budget, missing: Mutex::default(), add_done };
        let send = || {
            self.restore_to(from, &survey, &|_, _| false, &connection.closed)?;
            let missing = std::mem::take(&mut survey.missing.lock().numbers);
            if missing.is_empty() {
                return Ok(());
            }
            let download = Download { node: &node, add_done };
            self.restore_to(from, &download, &|number, _| !missing.contains(&number), &connection.closed)
        };
        let result = node.run(Reply::HasBase, &Progress::default(), send).map(drop);
        if survey.missing.lock().bytes > budget {
            return Err(Error::node("much of its data is neither in a snapshot nor in the volume"));
        }
        result
    }
}

/// The chunks that a node lacks.
#[derive(Default)]
struct Missing {
    numbers: HashSet<u64>,
    bytes: u64,
}

/// The first pass, which sends the entries and the offers.
struct Survey<'a> {
    node: &'a RestoringNode<'a>,
    budget: u64,
    missing: Mutex<Missing>,
    add_done: &'a (dyn Fn(u64) + Sync),
}

impl Target for Survey<'_> {
    fn create(&self, entry: Entry) -> Result<(), Error> {
        self.node.create(entry)
    }

    fn offer(&self, writes: &mut dyn Iterator<Item = Write>) -> Result<Vec<u64>, Error> {
        let mut offered = Vec::new();
        let reused =
            self.node.offer(&mut writes.inspect(|write| offered.push((write.number, write.size()))))?;
        let reused: HashSet<u64> = reused.into_iter().collect();
        let mut missing = self.missing.lock();
        for &(number, size) in &offered {
            if reused.contains(&number) {
                (self.add_done)(size);
            } else {
                missing.numbers.insert(number);
                missing.bytes += size;
            }
        }
        if missing.bytes > self.budget {
            self.node.connection.closed.cancel();
            return Err(Error::Cancelled);
        }
        Ok(offered.into_iter().map(|(number, _)| number).collect())
    }

    fn write(&self, _: Vec<Write>, _: Bytes) -> Result<(), Error> {
        unreachable!("the offers leave nothing to download")
    }
}

/// The second pass, which sends the missing chunks.
struct Download<'a> {
    node: &'a RestoringNode<'a>,
    add_done: &'a (dyn Fn(u64) + Sync),
}

impl Target for Download<'_> {
    fn create(&self, _: Entry) -> Result<(), Error> {
        Ok(())
    }

    fn write(&self, writes: Vec<Write>, chunks: Bytes) -> Result<(), Error> {
        (self.add_done)(writes.iter().map(Write::size).sum());
        self.node.write(writes, chunks)
    }

    fn has_base(&self) -> bool {
        true
    }
}
