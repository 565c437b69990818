//! `/stead/logs`: runs `stead logs`, and streams its output.

use std::ffi::OsString;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::sync::Arc;

use clap::Parser;
use http::{Request, Response};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde_json::json;
use stead_console::Out;
use tokio::sync::Notify;

use super::lines::{self, Lines, send};
use super::query;
use super::response::Content;
use crate::error::Error;
use crate::session::Session;
use crate::verbs::logs::Logs;

/// The arguments after `stead logs`, without connection flags.
#[derive(Parser)]
#[command(name = "logs")]
struct Line {
    /// The namespace to work in
    #[arg(short = 'n', long)]
    namespace: Option<String>,
    #[command(flatten)]
    logs: Logs,
}

/// The output that has not been sent yet.
#[derive(Clone, Default)]
struct Pending {
    bytes: Arc<Mutex<Vec<u8>>>,
    written: Arc<Notify>,
}

impl Write for Pending {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.lock().extend_from_slice(bytes);
        self.written.notify_one();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Pending {
    async fn send_as(&self, key: &str, lines: &Lines) -> ControlFlow<()> {
        let bytes = std::mem::take(&mut *self.bytes.lock());
        if bytes.is_empty() {
            return ControlFlow::Continue(());
        }
        send(lines, &json!({key: String::from_utf8_lossy(&bytes)})).await
    }
}

/// Handles `/stead/logs?argument=A&argument=B…`. Each message has `stdout` or `stderr`, and the last has `exitCode`.
pub(super) fn handle(session: &Session, request: Request<Incoming>) -> Response<Content> {
    let arguments = query::values(&request, "argument");
    let session = session.clone();
    lines::respond(request, async move |lines| {
        // The stream ends in either case.
        let _ = stream(&session, arguments, &lines).await;
    })
}

async fn stream(session: &Session, arguments: Vec<String>, lines: &Lines) -> ControlFlow<()> {
    let stdout = Pending::default();
    let stderr = Pending::default();
    let mut command = Box::pin(run(session, arguments, Out::new(stdout.clone()), Out::new(stderr.clone())));
    loop {
        // The command does not run while its output is sent, so a slow browser cannot make that pile up.
        let exit_code = tokio::select! {
            biased;
            () = stdout.written.notified() => None,
            () = stderr.written.notified() => None,
            exit_code = &mut command => Some(exit_code),
        };
        stdout.send_as("stdout", lines).await?;
        stderr.send_as("stderr", lines).await?;
        if let Some(exit_code) = exit_code {
            return send(lines, &json!({"exitCode": exit_code})).await;
        }
    }
}

/// Runs the command, and returns its exit code.
async fn run(session: &Session, arguments: Vec<String>, out: Out, err: Out) -> u8 {
    let words = std::iter::once("logs".to_owned()).chain(arguments).map(OsString::from);
    let result = match Line::try_parse_from(words) {
        Ok(Line { namespace, logs }) => logs.run(&session.with_namespace(namespace, out, err.clone())).await,
        Err(error) => Err(Error::plain(error.to_string().trim_start_matches("error: ").trim_end())),
    };
    match result {
        Ok(()) => 0,
        Err(Error::Exit(code)) => code,
        Err(error) => {
            writeln!(err, "{error}");
            error.exit_code()
        }
    }
}
