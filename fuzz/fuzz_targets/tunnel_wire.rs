//! Frames of the tunnel between a server and a node, and the messages in them.

#![cfg_attr(fuzzing, no_main)]
#![allow(dead_code, unreachable_pub, reason = "included modules are used only in part")]

#[path = "../../crates/tunnel/src/ask.rs"]
mod ask;
#[path = "../../crates/tunnel/src/frames.rs"]
mod frames;

use apimachinery::status::Status;
use frames::Kind;
use tunnel::{node_streams, pieces};

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let mut buffer = bytes::BytesMut::from(input);
    while let Some(frame) = frames::take(&mut buffer).ok()? {
        match frame.kind {
            Kind::Ask => _ = frame.read::<ask::Ask>().ok()?,
            Kind::Begun => _ = frame.read::<ask::Begun>().ok()?,
            Kind::Size => _ = frame.read::<node_streams::TerminalSize>().ok()?,
            Kind::Refused => _ = Status::from(frame.read::<ask::Refusal>().ok()?),
            _ => {}
        }
    }
    buffer.is_empty().then_some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let logs = concat!(
        r#"{"Logs":{"container":{"node":"b","namespace":"a","pod":"a","uid":"1","container":"a"},"options":{"#,
        r#""follow":true,"previous":true,"since":"1970-01-01T00:00:00Z","timestamps":true,"stream":"Stderr"}}}"#
    );
    let messages = [
        (Kind::Ask, logs),
        (Kind::Ask, r#"{"Dial":{"address":"127.0.0.1:80","with_tls":true}}"#),
        (Kind::Begun, r#"{"stdout":true}"#),
        (Kind::Size, r#"{"width":80,"height":24}"#),
        (Kind::Refused, r#"{"code":404,"message":"no such pod"}"#),
    ];
    messages.map(|(kind, json)| [&[kind as u8, 0, 0, 0, json.len() as u8], json.as_bytes()].concat()).to_vec()
}
