//! gRPC frames and the etcd responses in them.

#![cfg_attr(fuzzing, no_main)]
#![allow(dead_code, unreachable_pub, reason = "included modules are used only in part")]

#[path = "../../crates/store/src/etcd/grpc.rs"]
mod grpc;
#[path = "../../crates/store/src/etcd/messages.rs"]
mod messages;
#[path = "../../crates/store/src/etcd/wire.rs"]
mod wire;

use wire::Message;

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let mut buffer = bytes::BytesMut::from(input);
    while let Some(message) = grpc::take_message(&mut buffer) {
        messages::RangeResponse::read(message.clone());
        messages::TxnResponse::read(message.clone());
        messages::WatchResponse::read(message.clone());
        messages::alarmed_members(message);
    }
    buffer.is_empty().then_some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let pair = Message::default().bytes(1, b"key").number(3, 7).bytes(5, b"value");
    let range = Message::default().message(1, &Message::default().number(3, 7)).message(2, &pair);
    let txn = Message::default().message(3, &Message::default().message(1, &range));
    let watch = Message::default().message(11, &range);
    let frame =
        |message: Message| [&[0, 0, 0, 0, message.as_bytes().len() as u8], message.as_bytes()].concat();
    [range, txn, watch].map(frame).to_vec()
}
