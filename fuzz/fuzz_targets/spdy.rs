//! SPDY frames and their compressed header blocks.

#![cfg_attr(fuzzing, no_main)]
#![allow(dead_code, unreachable_pub, reason = "included modules are used only in part")]

#[path = "../../crates/api/apiserver/src/spdy/dictionary.rs"]
mod dictionary;
#[path = "../../crates/api/apiserver/src/spdy/frame.rs"]
mod frame;
#[path = "../../crates/api/apiserver/src/spdy/headers.rs"]
mod headers;

use frame::{Decoder, Encoder, Frame};

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let mut decoder = Decoder::new();
    for chunk in input.chunks(13) {
        decoder.buffer().extend_from_slice(chunk);
        while decoder.next().ok()?.is_some() {}
    }
    Some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let headers = vec![("streamtype".to_owned(), "stdin".to_owned())];
    let frames = [
        Frame::SynStream { stream: 1, headers: headers.clone(), fin: false },
        Frame::Headers { stream: 1, headers, fin: false },
        Frame::Settings { initial_window: Some(1) },
        Frame::Data { stream: 1, data: "data".into(), fin: true },
        Frame::GoAway { last_stream: 1, status: 0 },
    ];
    let (mut encoder, mut session) = (Encoder::new(), Vec::new());
    for frame in &frames {
        encoder.encode(frame, &mut session).unwrap();
    }
    // An uncompressed deflate block lets mutations reach the header parser.
    let stored =
        b"\x80\x03\0\x02\0\0\0\x19\0\0\0\x01\x78\x01\0\x0e\0\xf1\xff\0\0\0\x01\0\0\0\x01a\0\0\0\x01b";
    vec![session, stored.to_vec()]
}
