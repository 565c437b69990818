//! The subset of the Protocol Buffers encoding that etcd's messages use: varint and length-delimited fields.
//!
//! <https://protobuf.dev/programming-guides/encoding/>

use bytes::{Buf, Bytes};

const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const LENGTH: u64 = 2;
const FIXED_32: u64 = 5;

/// A message builder. Zero and empty values are omitted, as the format specifies.
#[derive(Clone, Debug, Default)]
pub(super) struct Message(Vec<u8>);

impl Message {
    pub(super) fn number(mut self, field: u64, value: i64) -> Self {
        if value != 0 {
            self.varint(field << 3 | VARINT);
            self.varint(value.cast_unsigned());
        }
        self
    }

    pub(super) fn bytes(mut self, field: u64, value: &[u8]) -> Self {
        if !value.is_empty() {
            self.delimited(field, value);
        }
        self
    }

    /// Appends a nested message, even an empty one, because its presence is significant.
    pub(super) fn message(mut self, field: u64, value: &Self) -> Self {
        self.delimited(field, &value.0);
        self
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    fn delimited(&mut self, field: u64, value: &[u8]) {
        self.varint(field << 3 | LENGTH);
        self.varint(value.len() as u64);
        self.0.extend_from_slice(value);
    }

    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }
}

/// The value of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Number(i64),
    /// Bytes, a string or a nested message.
    Bytes(Bytes),
}

impl Value {
    pub(super) fn number(self) -> i64 {
        if let Self::Number(number) = self { number } else { 0 }
    }

    pub(super) fn bytes(self) -> Bytes {
        if let Self::Bytes(bytes) = self { bytes } else { Bytes::new() }
    }
}

/// Iterates over a message's fields, stopping at the first malformed one.
pub(super) struct Fields(pub(super) Bytes);

impl Iterator for Fields {
    type Item = (u64, Value);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let tag = self.varint()?;
            let value = match tag & 7 {
                VARINT => Value::Number(self.varint()?.cast_signed()),
                LENGTH => {
                    let length = usize::try_from(self.varint()?).ok()?;
                    let is_complete = length <= self.0.len();
                    Value::Bytes(is_complete.then(|| self.0.split_to(length))?)
                }
                // etcd has no such fields yet: a newer one may.
                FIXED_64 if self.0.len() >= 8 => {
                    self.0.advance(8);
                    continue;
                }
                FIXED_32 if self.0.len() >= 4 => {
                    self.0.advance(4);
                    continue;
                }
                _ => return None,
            };
            return Some((tag >> 3, value));
        }
    }
}

impl Fields {
    fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.0.first().copied()?;
            self.0.advance(1);
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_round_trips() {
        let inner = Message::default().number(3, -1).number(4, 0).bytes(5, b"");
        let message = Message::default().number(1, 300).bytes(2, b"abc").message(64, &inner);
        assert_eq!(message.as_bytes()[..8], [0x08, 0xac, 0x02, 0x12, 0x03, b'a', b'b', b'c']);
        let decoded: Vec<_> = Fields(Bytes::copy_from_slice(message.as_bytes())).collect();
        assert_eq!(decoded[..2], [(1, Value::Number(300)), (2, Value::Bytes(Bytes::from_static(b"abc")))]);
        let (field, inner) = decoded[2].clone();
        assert_eq!((field, Fields(inner.bytes()).collect()), (64, vec![(3, Value::Number(-1))]));
    }

    #[test]
    fn fixed_width_fields_are_skipped() {
        let text = [0x09, 1, 2, 3, 4, 5, 6, 7, 8, 0x0d, 1, 2, 3, 4, 0x10, 7];
        assert_eq!(Fields(Bytes::copy_from_slice(&text)).collect::<Vec<_>>(), [(2, Value::Number(7))]);
    }

    #[test]
    fn truncated_field_ends_message() {
        for text in [&[0x08_u8][..], &[0x12, 5, b'a'], &[0x08, 0x80], &[0x0b], &[0x08; 1]] {
            assert_eq!(Fields(Bytes::copy_from_slice(text)).next(), None, "{text:?}");
        }
    }
}
