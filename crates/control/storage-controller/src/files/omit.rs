//! Omits from a download the content that the client already has ([`node_rpc::files::reuse`]).

use node_rpc::files::Message;
use node_rpc::files::reuse::{Digest, Query, Same};

/// The limits of the messages that wait for one response.
const MAX_BYTES: usize = 8 << 20;
const MAX_MESSAGES: usize = 8192;

/// The messages of a tree that wait for the client's digests.
#[derive(Default)]
pub(super) struct Pending {
    /// Each message, and whether the query covers it.
    messages: Vec<(Message, bool)>,
    bytes: usize,
    query: Query,
    /// The last entry, and the offset of its next content.
    path: Vec<u8>,
    offset: u64,
}

impl Pending {
    pub(super) fn push(&mut self, message: Message) {
        let mut is_queried = false;
        match &message {
            Message::Entry(entry) => {
                self.path.clone_from(&entry.path);
                self.offset = 0;
                let attributes = entry.attributes.iter().map(|(name, value)| name.len() + value.len());
                self.bytes += entry.path.len() + attributes.sum::<usize>();
            }
            Message::Data(data) => {
                is_queried = self.query.add(&self.path, self.offset, data.len() as u64);
                self.offset = self.offset.saturating_add(data.len() as u64);
                self.bytes += data.len();
            }
            Message::Hole(length) => self.offset = self.offset.saturating_add(*length),
            _ => {}
        }
        self.messages.push((message, is_queried));
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES || self.messages.len() >= MAX_MESSAGES || self.query.is_full()
    }

    /// Returns the query for the messages, unless they have no content that could be omitted.
    pub(super) fn take_query(&mut self) -> Option<Query> {
        Some(std::mem::take(&mut self.query)).filter(|query| *query != Query::default())
    }

    /// Removes the messages, and replaces the data that has the client's digest.
    pub(super) fn drain(&mut self, digests: Vec<Option<Digest>>) -> impl Iterator<Item = Message> {
        self.bytes = 0;
        let mut digests = digests.into_iter();
        self.messages.drain(..).map(move |(message, is_queried)| {
            let digest = if is_queried { digests.next().flatten() } else { None };
            let same = match (&message, digest) {
                (Message::Data(data), Some(digest)) => Same::new(data, digest),
                _ => None,
            };
            same.map_or(message, Message::Same)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use node_rpc::files::{Entry, Kind};

    use super::*;

    #[test]
    fn only_the_data_that_the_client_has_at_its_offset_is_omitted() {
        let mut local = tempfile::tempfile().unwrap();
        local.write_all(&[[1; 500], [0; 500], [2; 500], [3; 500]].concat()).unwrap();
        let file = |path: &str| {
            Message::Entry(Entry { path: path.into(), kind: Kind::File(2000), ..Entry::default() })
        };
        let data = |byte| Message::Data(vec![byte; 500]);
        let short = Message::Data(vec![0; 100]);
        let mut pending = Pending::default();
        let mut sent = Vec::new();
        // The second batch starts within a file.
        for batch in [
            vec![file("new"), data(1), file("old"), data(1), short],
            vec![Message::Hole(400), data(2), data(4)],
        ] {
            batch.into_iter().for_each(|message| pending.push(message));
            let query = pending.take_query().unwrap();
            let digests = query.answer(|path| (path == b"old").then(|| local.try_clone().unwrap()));
            sent.extend(pending.drain(digests).map(|message| matches!(message, Message::Same(_))));
        }
        assert_eq!(sent, [false, false, false, true, false, false, true, false]);
        assert_eq!(pending.take_query(), None);
    }
}
