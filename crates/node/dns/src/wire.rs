//! Decodes queries, and encodes responses within the transport's size limit.

use hickory_proto::op::{Edns, Message, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};

use crate::zone::{Answer, Zone};

/// The maximum UDP response size, which avoids fragmentation on common links (DNS Flag Day 2020).
const MAX_UDP: u16 = 1232;

/// The maximum UDP response size without EDNS (RFC 1035).
const PLAIN_UDP: u16 = 512;

/// The bytes of the OPT record that EDNS adds (RFC 6891), without options.
const OPT_BYTES: u16 = 11;

/// The bytes of a header (RFC 1035, section 4.1.1).
const HEADER_BYTES: usize = 12;

/// The transport of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// The action for a received packet.
#[derive(Debug)]
pub(crate) enum Step {
    /// Drop the packet: it is not a query, and replying could cause a loop.
    Ignore,
    Reply(Vec<u8>),
    /// Forward the query unchanged to the host's resolvers.
    Forward,
    /// Query the host's resolvers for the rest of an answer, then [`Unfinished::finish`] it.
    Complete(Box<Unfinished>),
}

/// A response that ends in a CNAME for a name outside the cluster domain.
#[derive(Debug)]
pub(crate) struct Unfinished {
    response: Message,
    limit: u16,
    /// The query for the alias target.
    pub(crate) query: Message,
}

impl Unfinished {
    /// Appends the resolvers' records for the alias, and encodes the response.
    pub(crate) fn finish(mut self, found: Option<&Message>) -> Vec<u8> {
        match found {
            Some(found) => {
                self.response.answers.extend(found.answers.iter().cloned());
                self.response.metadata.response_code = found.metadata.response_code;
            }
            None => {
                self.response.answers.clear();
                self.response.metadata.response_code = ResponseCode::ServFail;
            }
        }
        encode(self.response, self.limit)
    }
}

/// Returns the action for a packet.
pub(crate) fn handle(packet: &[u8], transport: Transport, zone: &Zone, rotation: usize) -> Step {
    let is_response = packet.get(2).is_none_or(|flags| flags & 0x80 != 0);
    if packet.len() < HEADER_BYTES || is_response {
        return Step::Ignore;
    }
    let Ok(request) = Message::from_vec(packet) else {
        return Step::Reply(failure(packet, ResponseCode::FormErr));
    };
    let limit = limit(&request, transport);
    let refuse = |code| Step::Reply(encode(response(&request, Answer::with_code(code)), limit));
    if request.metadata.op_code != OpCode::Query {
        return refuse(ResponseCode::NotImp);
    }
    if request.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
        return refuse(ResponseCode::BADVERS);
    }
    let [query] = request.queries.as_slice() else {
        return refuse(ResponseCode::FormErr);
    };
    if matches!(query.query_type(), RecordType::AXFR | RecordType::IXFR) {
        return refuse(ResponseCode::Refused);
    }
    let Some(mut answer) = zone.answer(query, rotation) else {
        return Step::Forward;
    };
    let outside = answer.external_alias.take();
    let response = response(&request, answer);
    match outside {
        None => Step::Reply(encode(response, limit)),
        Some(name) => {
            let mut query = Message::query();
            query.metadata.recursion_desired = true;
            query.add_query(Query::query(name, request.queries[0].query_type()));
            Step::Complete(Box::new(Unfinished { response, limit, query }))
        }
    }
}

/// Builds an error response for any packet that has a header.
pub(crate) fn failure(packet: &[u8], code: ResponseCode) -> Vec<u8> {
    let id = match packet {
        [high, low, ..] => u16::from_be_bytes([*high, *low]),
        _ => 0,
    };
    let mut message = Message::error_msg(id, OpCode::Query, code);
    if let Ok(request) = Message::from_vec(packet) {
        message = response(&request, Answer::with_code(code));
    }
    encode(message, PLAIN_UDP)
}

fn limit(request: &Message, transport: Transport) -> u16 {
    match (transport, &request.edns) {
        (Transport::Tcp, _) => u16::MAX,
        (Transport::Udp, Some(edns)) => edns.max_payload().clamp(PLAIN_UDP, MAX_UDP),
        (Transport::Udp, None) => PLAIN_UDP,
    }
}

fn response(request: &Message, answer: Answer) -> Message {
    let mut message = Message::response(request.metadata.id, request.metadata.op_code);
    message.metadata = Metadata::response_from_request(&request.metadata);
    message.metadata.authoritative = matches!(answer.code, ResponseCode::NoError | ResponseCode::NXDomain);
    message.metadata.recursion_available = true;
    message.metadata.response_code = answer.code;
    message.queries.clone_from(&request.queries);
    message.answers = answer.answers;
    message.authorities = answer.authorities;
    message.additionals = answer.additionals;
    if request.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_UDP);
        message.edns = Some(edns);
    }
    message
}

/// Encodes at most `limit` bytes. Additional records may be dropped silently; dropping an answer sets the TC flag (RFC
/// 2181, section 9).
fn encode(mut message: Message, limit: u16) -> Vec<u8> {
    let full = emit(&message, u16::MAX);
    if full.len() <= usize::from(limit) && !is_truncated(&full) {
        return full;
    }
    message.additionals = Vec::<Record>::new();
    let edns = message.edns.take();
    let available = if edns.is_some() { limit - OPT_BYTES } else { limit };
    let fitting = emit(&message, available);
    if let [_, _, _, _, _, _, high, low, ..] = fitting[..] {
        message.answers.truncate(usize::from(u16::from_be_bytes([high, low])));
    }
    message.metadata.truncation = is_truncated(&fitting);
    message.edns = edns;
    emit(&message, limit)
}

fn is_truncated(bytes: &[u8]) -> bool {
    bytes.get(2).is_some_and(|flags| flags & 0x02 != 0)
}

/// The message in at most `limit` bytes, with the TC flag when records had to be left out.
fn emit(message: &Message, limit: u16) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(usize::from(PLAIN_UDP));
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(limit);
    if let Err(error) = message.emit(&mut encoder) {
        tracing::debug!(%error, "an answer cannot be encoded");
        let code = ResponseCode::ServFail;
        let failed = Message::error_msg(message.metadata.id, message.metadata.op_code, code);
        return failed.to_vec().unwrap_or_default();
    }
    bytes
}

#[cfg(test)]
mod tests;
