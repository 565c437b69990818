//! What a server asks a node, and how the node refuses.

use std::io;
use std::net::SocketAddr;

use apimachinery::status::Status;
use serde::{Deserialize, Serialize};

use crate::node_streams::{ContainerRef, ExecOptions, LogOptions, StreamOptions};

/// Numbers the requests of one connection, for [`Ask::Cancel`].
pub(crate) const SESSION_HEADER: &str = "stead-session";

/// A question. A node that is older than the server may not know it, and says so.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Ask {
    Logs {
        container: ContainerRef,
        options: LogOptions,
    },
    Exec {
        container: ContainerRef,
        options: ExecOptions,
    },
    Attach {
        container: ContainerRef,
        options: StreamOptions,
    },
    PortForward {
        pod: ContainerRef,
        port: u16,
    },
    Dial {
        address: SocketAddr,
        with_tls: bool,
    },
    Figures,
    /// Ends the session whose request had this [`SESSION_HEADER`]. Older nodes refuse it.
    Cancel {
        session: u64,
    },
    NodeUsage,
    PodsUsage,
    Summary {
        node: String,
        with_disk: bool,
    },
}

/// A command has begun: which streams it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Begun {
    pub(crate) stdin: bool,
    pub(crate) stdout: bool,
    pub(crate) stderr: bool,
    pub(crate) resize: bool,
}

/// Why something is not done: the node's own sentence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Refusal {
    /// As HTTP has it.
    code: u16,
    message: String,
    /// What kind of error it was, where those who read it ask.
    #[serde(default)]
    kind: Cause,
}

/// The kinds of errors that clients are told in words of their own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Cause {
    Refused,
    Unreachable,
    TimedOut,
    /// Also what a newer release says.
    #[default]
    #[serde(other)]
    Other,
}

impl From<&Status> for Refusal {
    fn from(status: &Status) -> Self {
        Self { code: status.code, message: status.message.clone(), kind: Cause::Other }
    }
}

impl From<&io::Error> for Refusal {
    fn from(error: &io::Error) -> Self {
        let kind = match error.kind() {
            io::ErrorKind::ConnectionRefused => Cause::Refused,
            io::ErrorKind::HostUnreachable => Cause::Unreachable,
            io::ErrorKind::TimedOut => Cause::TimedOut,
            _ => Cause::Other,
        };
        Self { code: 500, message: error.to_string(), kind }
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let reason = match refusal.code {
            400 => "BadRequest",
            404 => "NotFound",
            501 => "NotImplemented",
            503 => "ServiceUnavailable",
            _ => "InternalError",
        };
        Self::new(refusal.code, reason, refusal.message)
    }
}

impl From<Refusal> for io::Error {
    fn from(refusal: Refusal) -> Self {
        let kind = match refusal.kind {
            Cause::Refused => io::ErrorKind::ConnectionRefused,
            Cause::Unreachable => io::ErrorKind::HostUnreachable,
            Cause::TimedOut => io::ErrorKind::TimedOut,
            Cause::Other => io::ErrorKind::Other,
        };
        Self::new(kind, refusal.message)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use jiff::Timestamp;

    use super::*;
    use crate::figures::{Measured, Usage};
    use crate::node_streams::{LogSource, TerminalSize};

    #[test]
    fn a_refusal_arrives_as_it_was_said() {
        let carried = |refusal: Refusal| -> Refusal {
            serde_json::from_slice(&serde_json::to_vec(&refusal).expect("JSON")).expect("a refusal")
        };
        for status in [Status::bad_request("container not found (\"db\")"), Status::internal("no such file")]
        {
            assert_eq!(Status::from(carried(Refusal::from(&status))), status);
        }
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        let arrived = io::Error::from(carried(Refusal::from(&refused)));
        assert_eq!((arrived.kind(), arrived.to_string()), (refused.kind(), refused.to_string()));
    }

    /// What the first release with several machines says, and understands. These texts do not change: others are added.
    fn first_words() -> Vec<(&'static str, Ask)> {
        let word = str::to_owned;
        let container = ContainerRef {
            node: word("b"),
            namespace: word("default"),
            pod: word("db-0"),
            uid: word("1"),
            container: word("db"),
        };
        let log = LogOptions {
            follow: true,
            previous: true,
            since: Some(Timestamp::UNIX_EPOCH),
            timestamps: true,
            tail_lines: Some(5),
            limit_bytes: Some(6),
            stream: LogSource::Stderr,
        };
        let streams = StreamOptions { stdin: true, stdout: true, stderr: false, tty: true };
        let command = ExecOptions { command: vec![word("ls")], streams };
        vec![
            (
                r#"{"Logs":{"container":{"node":"b","namespace":"default","pod":"db-0","uid":"1","container":"db"},"options":{"follow":true,"previous":true,"since":"1970-01-01T00:00:00Z","timestamps":true,"tail_lines":5,"limit_bytes":6,"stream":"Stderr"}}}"#,
                Ask::Logs { container: container.clone(), options: log },
            ),
            (
                r#"{"Exec":{"container":{"node":"b","namespace":"default","pod":"db-0","uid":"1","container":"db"},"options":{"command":["ls"],"streams":{"stdin":true,"stdout":true,"stderr":false,"tty":true}}}}"#,
                Ask::Exec { container: container.clone(), options: command },
            ),
            (
                r#"{"Attach":{"container":{"node":"b","namespace":"default","pod":"db-0","uid":"1","container":"db"},"options":{"stdin":true,"stdout":true,"stderr":false,"tty":true}}}"#,
                Ask::Attach { container: container.clone(), options: streams },
            ),
            (
                r#"{"PortForward":{"pod":{"node":"b","namespace":"default","pod":"db-0","uid":"1","container":"db"},"port":80}}"#,
                Ask::PortForward { pod: container, port: 80 },
            ),
            (
                r#"{"Dial":{"address":"10.42.0.7:80","with_tls":true}}"#,
                Ask::Dial { address: ([10, 42, 0, 7], 80).into(), with_tls: true },
            ),
            (r#""Figures""#, Ask::Figures),
            (r#""NodeUsage""#, Ask::NodeUsage),
            (r#""PodsUsage""#, Ask::PodsUsage),
            (
                r#"{"Summary":{"node":"b","with_disk":true}}"#,
                Ask::Summary { node: word("b"), with_disk: true },
            ),
        ]
    }

    #[test]
    fn a_node_understands_older_and_newer_servers_and_older_nodes_understand_it() {
        for (text, ask) in first_words() {
            assert_eq!(serde_json::from_str::<Ask>(text).expect(text), ask);
            // An older node wants all fields that it knows.
            let said = serde_json::to_value(&ask).expect("JSON");
            assert!(has_all(&said, &serde_json::from_str(text).expect("JSON")), "{said} has all of {text}");
            // A newer server may say more.
            let more = text.replace("{\"", "{\"new\":[{}],\"").replacen("\"new\":[{}],", "", 1);
            assert_eq!(serde_json::from_str::<Ask>(&more).expect(&more), ask);
        }
        assert!(
            serde_json::from_str::<Ask>(r#"{"Rewind":{"to":1}}"#).is_err(),
            "it is refused in a sentence"
        );
    }

    fn has_all(said: &serde_json::Value, first: &serde_json::Value) -> bool {
        match (said.as_object(), first.as_object()) {
            (Some(said), Some(first)) => {
                first.iter().all(|(field, value)| said.get(field).is_some_and(|said| has_all(said, value)))
            }
            _ => said == first,
        }
    }

    #[test]
    fn a_server_understands_older_and_newer_nodes() {
        let begun: Begun = serde_json::from_str(r#"{"stdout":true,"new":1}"#).expect("a beginning");
        assert_eq!(begun, Begun { stdout: true, ..Begun::default() });
        let refusal = r#"{"code":404,"message":"no such pod","kind":"Asleep","new":1}"#;
        let refusal: Refusal = serde_json::from_str(refusal).expect("a refusal");
        assert_eq!(Status::from(refusal).message, "no such pod");
        let size: TerminalSize = serde_json::from_str(r#"{"width":80,"height":24,"new":1}"#).expect("a size");
        assert_eq!((size.width, size.height), (80, 24));
        let measured = r#"{"b":{"at":"1970-01-01T00:00:00Z","window":{"secs":1,"nanos":0},"usage":{"":{"cpu_nanocores":5,"memory":6,"new":1}},"new":1}}"#;
        let measured: BTreeMap<String, Measured> = serde_json::from_str(measured).expect("figures");
        let usage = [(String::new(), Usage { cpu_nanocores: 5, memory: 6 })].into();
        assert_eq!(
            measured["b"],
            Measured { at: Timestamp::UNIX_EPOCH, window: Duration::from_secs(1), usage }
        );
    }
}
