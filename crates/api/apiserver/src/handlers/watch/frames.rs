//! Converts a watch's JSON lines to protobuf frames for typed clients (upstream: `LengthDelimitedFramer` in
//! `apimachinery/pkg/runtime/serializer/protobuf`).

use std::io;

use apimachinery::protobuf;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;

pub(super) const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf;stream=watch";

/// Re-encodes a stream of events as protobuf. Each input chunk must contain complete lines.
pub(super) fn from_json_lines(
    lines: BoxStream<'static, io::Result<Bytes>>,
) -> BoxStream<'static, io::Result<Bytes>> {
    lines.map(|chunk| chunk.and_then(|chunk| encode_frames(&chunk))).boxed()
}

/// Encodes one chunk. An error ends the watch, and the client relists.
fn encode_frames(chunk: &[u8]) -> io::Result<Bytes> {
    let mut out = Vec::with_capacity(chunk.len());
    for line in chunk.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        match protobuf::encode_event(line) {
            Ok(Some(frame)) => out.extend_from_slice(&frame),
            Ok(None) => return Err(io::Error::other("the event has no protobuf encoding")),
            Err(error) => {
                tracing::warn!(%error, "ending a watch: cannot encode an event as protobuf");
                return Err(io::Error::other(error));
            }
        }
    }
    Ok(out.into())
}
