//! Copies the managed etcd's output to stead's log, and finds the reason for its exit.

use std::io::{BufRead, BufReader, Read, Write};
use std::sync::mpsc::{self, Receiver};

use serde_json::Value;

/// The maximum length of a reason, in characters.
const MAX_REASON: usize = 300;
/// Since 3.6, etcd logs this at the level `error` for each server that ends, also in an orderly shutdown (`errHandler`
/// in `server/embed/etcd.go`).
const SERVING_ENDED: &str = "setting up serving from embedded etcd failed.";
/// The endings of the errors with which Go's servers report that they were closed on purpose.
const CLOSED: [&str; 5] = [
    "http: Server closed",
    "mux: server closed",
    "mux: listener closed",
    "grpc: the server has been stopped",
    "use of closed network connection",
];

/// Copies `output` to stderr in a new thread, unless `is_quiet`. At its end, the receiver gets the first fatal error.
pub(super) fn forward(
    output: impl Read + Send + 'static,
    is_quiet: bool,
) -> std::io::Result<Receiver<String>> {
    let (sender, receiver) = mpsc::channel();
    std::thread::Builder::new().name("etcd-log".into()).spawn(move || {
        let reason = if is_quiet { copy(output, std::io::sink()) } else { copy(output, std::io::stderr()) };
        if let Some(reason) = reason {
            let _ = sender.send(reason.chars().filter(|c| !c.is_control()).take(MAX_REASON).collect());
        }
    })?;
    Ok(receiver)
}

/// Copies all lines except those of an orderly shutdown. Returns the first fatal error.
fn copy(output: impl Read, mut log: impl Write) -> Option<String> {
    let mut reason = None;
    for mut line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
        reason = reason.or_else(|| fatal_error(&String::from_utf8_lossy(&line)));
        if !is_orderly_shutdown(&line) {
            line.push(b'\n');
            let _ = log.write_all(&line);
        }
    }
    reason
}

fn is_orderly_shutdown(line: &[u8]) -> bool {
    let entry: Value = serde_json::from_slice(line).unwrap_or_default();
    let error = entry["error"].as_str().unwrap_or_default();
    entry["msg"] == SERVING_ENDED && CLOSED.iter().any(|ending| error.ends_with(ending))
}

/// Returns the error in a line of etcd's logger, Go's runtime or Go's flag parser, if it ends the process.
fn fatal_error(line: &str) -> Option<String> {
    let Ok(entry) = serde_json::from_str::<Value>(line) else {
        let is_fatal =
            ["panic: ", "fatal error: ", "flag provided "].iter().any(|start| line.starts_with(start));
        return is_fatal.then(|| line.to_owned());
    };
    let parts: Vec<&str> = ["msg", "error"].into_iter().filter_map(|field| entry[field].as_str()).collect();
    matches!(entry["level"].as_str()?, "fatal" | "panic").then(|| parts.join(": "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output of etcd 3.6.14 and 3.7.1 after SIGTERM, with shortened stack traces.
    const SHUTDOWN: &str = r#"{"level":"error","ts":"2027-01-04T14:34:13.129472Z","caller":"embed/etcd.go:912","msg":"setting up serving from embedded etcd failed.","error":"mux: server closed","stacktrace":"go.etcd.io/etcd/server/v3/embed.(*Etcd).errHandler"}
{"level":"error","ts":"2027-01-04T14:34:36.991036Z","caller":"embed/etcd.go:908","msg":"setting up serving from embedded etcd failed.","error":"http: Server closed","stacktrace":"go.etcd.io/etcd/server/v3/embed.(*Etcd).errHandler"}
"#;
    const FAILURES: &str = r#"{"level":"error","msg":"setting up serving from embedded etcd failed.","error":"accept: too many open files"}
{"level":"error","msg":"failed to send a snapshot","error":"use of closed network connection"}
[1]
panic: freepages: failed to get all reachable pages
"#;

    #[test]
    fn orderly_shutdown_is_not_logged_but_failures_are() {
        let mut log = Vec::new();
        let reason = copy([SHUTDOWN, FAILURES].concat().as_bytes(), &mut log);
        assert_eq!(String::from_utf8(log).unwrap(), FAILURES);
        assert_eq!(reason.as_deref(), Some("panic: freepages: failed to get all reachable pages"));
    }
}
