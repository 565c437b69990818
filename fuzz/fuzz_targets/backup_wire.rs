//! The messages that a node sends to the leader during a backup or a restore.

#![cfg_attr(fuzzing, no_main)]

use std::io::Cursor;
use std::sync::LazyLock;

use restic_repo::remote::Connection;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

fuzz::target!();

/// Every kind of message is decoded before its kind is checked, so one request covers them all.
fn check(input: &[u8]) -> Option<()> {
    let stream = tokio::io::join(Cursor::new(input.to_vec()), tokio::io::sink());
    Connection::new(stream, RUNTIME.handle(), &CancellationToken::new()).list_images().ok().map(drop)
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let field = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes(), bytes].concat();
    let images = json!({"images": {"refs": {"a": [1]}, "paths": ["blobs/a"]}}).to_string();
    vec![[field(images.as_bytes()), field(b"payload")].concat()]
}
