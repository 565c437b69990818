//! The requests that a server sends to a node, and the node's error responses.

use std::io;
use std::net::SocketAddr;

use apimachinery::status::Status;
use serde::{Deserialize, Serialize};

use crate::node_streams::{ContainerRef, ExecOptions, LogOptions, StreamOptions};

/// Numbers the requests of one connection, for [`TunnelRequest::Cancel`].
pub(crate) const SESSION_HEADER: &str = "stead-session";

/// A request from the server. An older node rejects requests that it does not know.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum TunnelRequest {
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
    #[serde(rename = "Figures")]
    Metrics,
    /// Ends the session whose request had this [`SESSION_HEADER`].
    Cancel {
        session: u64,
    },
    NodeUsage,
    PodsUsage,
    Summary {
        node: String,
        with_disk: bool,
    },
    Service {
        name: String,
        /// The sessions of earlier [`TunnelRequest::Lane`]s, which all further frames use in turn with this stream.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        lanes: Vec<u64>,
    },
    /// Reserves this stream for a [`TunnelRequest::Service`].
    Lane,
}

/// Reports that a command has started, and which streams it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SessionStarted {
    pub(crate) stdin: bool,
    pub(crate) stdout: bool,
    pub(crate) stderr: bool,
    pub(crate) resize: bool,
}

/// An error response with the node's message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemoteError {
    /// The HTTP status code.
    code: u16,
    message: String,
    /// The kind of I/O error, for callers that distinguish them.
    #[serde(default)]
    kind: Cause,
}

/// The error kinds for which clients get specific messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Cause {
    Refused,
    Unreachable,
    TimedOut,
    /// Any other kind, including unknown ones from a newer release.
    #[default]
    #[serde(other)]
    Other,
}

impl From<&Status> for RemoteError {
    fn from(status: &Status) -> Self {
        Self { code: status.code, message: status.message.clone(), kind: Cause::Other }
    }
}

impl From<&io::Error> for RemoteError {
    fn from(error: &io::Error) -> Self {
        let kind = match error.kind() {
            io::ErrorKind::ConnectionRefused => Cause::Refused,
            io::ErrorKind::HostUnreachable => Cause::Unreachable,
            io::ErrorKind::TimedOut => Cause::TimedOut,
            _ => Cause::Other,
        };
        let code = if error.kind() == io::ErrorKind::Unsupported { 501 } else { 500 };
        Self { code, message: error.to_string(), kind }
    }
}

impl From<RemoteError> for Status {
    fn from(remote_error: RemoteError) -> Self {
        let reason = match remote_error.code {
            400 => "BadRequest",
            404 => "NotFound",
            501 => "NotImplemented",
            503 => "ServiceUnavailable",
            _ => "InternalError",
        };
        Self::new(remote_error.code, reason, remote_error.message)
    }
}

impl From<RemoteError> for io::Error {
    fn from(remote_error: RemoteError) -> Self {
        let kind = match remote_error.kind {
            Cause::Refused => io::ErrorKind::ConnectionRefused,
            Cause::Unreachable => io::ErrorKind::HostUnreachable,
            Cause::TimedOut => io::ErrorKind::TimedOut,
            Cause::Other if remote_error.code == 501 => io::ErrorKind::Unsupported,
            Cause::Other => io::ErrorKind::Other,
        };
        Self::new(kind, remote_error.message)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use jiff::Timestamp;

    use super::*;
    use crate::metrics::{Usage, UsageSample};
    use crate::node_streams::{LogSource, TerminalSize};

    #[test]
    fn remote_error_round_trips() {
        let round_trip = |remote_error: RemoteError| -> RemoteError {
            serde_json::from_slice(&serde_json::to_vec(&remote_error).expect("JSON")).expect("a refusal")
        };
        for status in [Status::bad_request("container not found (\"db\")"), Status::internal("no such file")]
        {
            assert_eq!(Status::from(round_trip(RemoteError::from(&status))), status);
        }
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        let decoded = io::Error::from(round_trip(RemoteError::from(&refused)));
        assert_eq!((decoded.kind(), decoded.to_string()), (refused.kind(), refused.to_string()));
    }

    /// The wire format of the first multi-node release. Never change these texts; only add new ones.
    fn first_release_requests() -> Vec<(&'static str, TunnelRequest)> {
        let owned = str::to_owned;
        let container = ContainerRef {
            node: owned("b"),
            namespace: owned("default"),
            pod: owned("db-0"),
            uid: owned("1"),
            container: owned("db"),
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
        let command = ExecOptions { command: vec![owned("ls")], streams };
        vec![
            (
                r#"{"Logs":{"container":{"node":"b","namespace":"default","pod":"db-0","uid":"1","container":"db"},"options":{"follow":true,"previous":true,"since":"1970-01-01T00:00:00Z","timestamps":true,"tail_lines":5,"limit_bytes":6,"stream":"Stderr"}}}"#,
                TunnelRequest::Logs { container: container.clone(), options: log },
            ),
            (
                r#"{"Exec":{"container":{"node":"b","namespace":"default","pod":"db-0","uid":"1","container":"db"},"options":{"command":["ls"],"streams":{"stdin":true,"stdout":true,"stderr":false,"tty":true}}}}"#,
                TunnelRequest::Exec { container: container.clone(), options: command },
            ),
            (
                r#"{"Attach":{"container":{"node":"b","namespace":"default","pod":"db-0","uid":"1","container":"db"},"options":{"stdin":true,"stdout":true,"stderr":false,"tty":true}}}"#,
                TunnelRequest::Attach { container: container.clone(), options: streams },
            ),
            (
                r#"{"PortForward":{"pod":{"node":"b","namespace":"default","pod":"db-0","uid":"1","container":"db"},"port":80}}"#,
                TunnelRequest::PortForward { pod: container, port: 80 },
            ),
            (
                r#"{"Dial":{"address":"10.42.0.7:80","with_tls":true}}"#,
                TunnelRequest::Dial { address: ([10, 42, 0, 7], 80).into(), with_tls: true },
            ),
            (r#""Figures""#, TunnelRequest::Metrics),
            (r#""NodeUsage""#, TunnelRequest::NodeUsage),
            (r#""PodsUsage""#, TunnelRequest::PodsUsage),
            (
                r#"{"Summary":{"node":"b","with_disk":true}}"#,
                TunnelRequest::Summary { node: owned("b"), with_disk: true },
            ),
        ]
    }

    #[test]
    fn requests_are_compatible_across_releases() {
        for (text, request) in first_release_requests() {
            assert_eq!(serde_json::from_str::<TunnelRequest>(text).expect(text), request);
            // An older node requires all fields that it knows.
            let encoded = serde_json::to_value(&request).expect("JSON");
            assert!(
                is_superset(&encoded, &serde_json::from_str(text).expect("JSON")),
                "{encoded} has all of {text}"
            );
            // A newer server may send additional fields.
            let extended = text.replace("{\"", "{\"new\":[{}],\"").replacen("\"new\":[{}],", "", 1);
            assert_eq!(serde_json::from_str::<TunnelRequest>(&extended).expect(&extended), request);
        }
        assert!(
            serde_json::from_str::<TunnelRequest>(r#"{"Rewind":{"to":1}}"#).is_err(),
            "it is refused in a sentence"
        );
    }

    fn is_superset(encoded: &serde_json::Value, first: &serde_json::Value) -> bool {
        match (encoded.as_object(), first.as_object()) {
            (Some(encoded), Some(first)) => first
                .iter()
                .all(|(field, value)| encoded.get(field).is_some_and(|encoded| is_superset(encoded, value))),
            _ => encoded == first,
        }
    }

    #[test]
    fn responses_are_compatible_across_releases() {
        let started: SessionStarted =
            serde_json::from_str(r#"{"stdout":true,"new":1}"#).expect("a beginning");
        assert_eq!(started, SessionStarted { stdout: true, ..SessionStarted::default() });
        let remote_error = r#"{"code":404,"message":"no such pod","kind":"Asleep","new":1}"#;
        let remote_error: RemoteError = serde_json::from_str(remote_error).expect("a refusal");
        assert_eq!(Status::from(remote_error).message, "no such pod");
        let size: TerminalSize = serde_json::from_str(r#"{"width":80,"height":24,"new":1}"#).expect("a size");
        assert_eq!((size.width, size.height), (80, 24));
        let measured = r#"{"b":{"at":"1970-01-01T00:00:00Z","window":{"secs":1,"nanos":0},"usage":{"":{"cpu_nanocores":5,"memory":6,"new":1}},"new":1}}"#;
        let measured: BTreeMap<String, UsageSample> = serde_json::from_str(measured).expect("figures");
        let usage = [(String::new(), Usage { cpu_nanocores: 5, memory: 6 })].into();
        assert_eq!(
            measured["b"],
            UsageSample { timestamp: Timestamp::UNIX_EPOCH, window: Duration::from_secs(1), usage }
        );
    }
}
