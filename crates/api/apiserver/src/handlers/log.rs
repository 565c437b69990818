//! GET of a pod's `/log`.

mod history;

use apimachinery::field::{FieldError, Path};
use apimachinery::status::Status;
use apimachinery::time;
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use tunnel::node_streams::{LogOptions, LogSource, LogStream};

use super::socket::{Handshake, MessageEncoding};
use crate::api::ApiServer;
use crate::container;
use crate::endpoints::body::Body;
use crate::endpoints::query::Query;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::objects::codec;

const TEXT: &str = "text/plain";
/// The header that lists the containers in a log history, which clients cannot read from a deleted pod.
const CONTAINERS_HEADER: &str = "stead-containers";

/// The WebSocket subprotocols for logs, and their encodings (upstream: `wsstream.NewDefaultReaderProtocols`).
const PROTOCOLS: [(&str, MessageEncoding); 2] =
    [("binary.k8s.io", MessageEncoding::Bytes), ("base64.binary.k8s.io", MessageEncoding::Base64)];

/// A log and the headers of its response.
struct Log {
    body: LogStream,
    warnings: Vec<String>,
    containers: Vec<String>,
}

pub(crate) async fn log(
    api: &ApiServer,
    mut request: Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    let options = log_options(&request.query, &target.name, request.clock.now())?;
    let socket = match Handshake::from_request(&mut request)? {
        Some(handshake) => Some((negotiate_protocol(&handshake.offered)?, handshake)),
        None => None,
    };
    let container = request.query.get("container");
    let Log { body, warnings, containers } = if request.query.flag("history") {
        history::read(api, target, container, options).await?
    } else {
        current_log(api, &codec::decode(&api.storage().read(target).await?)?, container, options).await?
    };
    let log = body.take_until(api.shutdown_token().clone().cancelled_owned()).boxed();
    if let Some(((protocol, encoding), handshake)) = socket {
        // An empty first message signals that the connection is established.
        let first_message = stream::once(async { Ok(Bytes::new()) });
        return Ok(handshake.serve(protocol, encoding, first_message.chain(log).boxed()));
    }
    let mut response = respond::typed(StatusCode::OK, TEXT, Bytes::new());
    *response.body_mut() = Body::stream(log);
    if !containers.is_empty()
        && let Ok(names) = containers.join(",").parse()
    {
        response.headers_mut().insert(CONTAINERS_HEADER, names);
    }
    Ok(respond::with_warnings(response, &warnings))
}

/// Opens the log of an existing pod.
async fn current_log(
    api: &ApiServer,
    pod: &Value,
    container: Option<&str>,
    options: LogOptions,
) -> Result<Log, Status> {
    let container = container::choose(pod, container)?;
    // Like upstream, return an empty log for an unscheduled pod.
    let body = match container.node.is_empty() {
        true => stream::empty().boxed(),
        false => api.nodes().node(&container.node)?.logs(&container, options).await?.boxed(),
    };
    Ok(Log { body, warnings: Vec::new(), containers: Vec::new() })
}

/// Selects the client's most preferred supported subprotocol, or none if it offered none.
fn negotiate_protocol(offered: &[String]) -> Result<(Option<&'static str>, MessageEncoding), Status> {
    let supported = |offered: &String| PROTOCOLS.into_iter().find(|(protocol, _)| protocol == offered);
    match offered.iter().find_map(supported) {
        Some((protocol, encoding)) => Ok((Some(protocol), encoding)),
        None if offered.is_empty() => Ok((None, MessageEncoding::Bytes)),
        None => {
            let supported = PROTOCOLS.map(|(protocol, _)| protocol).join(", ");
            Err(Status::bad_request(format!(
                "unsupported WebSocket subprotocol for logs: use one of {supported}"
            )))
        }
    }
}

/// Reads `core/v1.PodLogOptions` (upstream: `ValidatePodLogOptions`).
fn log_options(query: &Query, pod: &str, now: Timestamp) -> Result<LogOptions, Status> {
    let mut errors = Vec::new();
    let mut at_least = |min: i64, name: &str, detail: &str| -> Result<Option<i64>, Status> {
        let value = query.number(name)?;
        if let Some(n) = value.filter(|n| *n < min) {
            errors.push(FieldError::invalid(&Path::new(name), n, detail));
        }
        Ok(value)
    };
    let tail_lines = at_least(0, "tailLines", "must be greater than or equal to 0")?;
    let limit_bytes = at_least(1, "limitBytes", "must be greater than 0")?;
    let since_seconds = at_least(1, "sinceSeconds", "must be greater than 0")?;
    if since_seconds.is_some() && query.get("sinceTime").is_some() {
        let detail = "at most one of `sinceTime` or `sinceSeconds` may be specified";
        errors.push(FieldError::forbidden(&Path::new("sinceTime"), detail));
    }
    let since_time = match query.get("sinceTime") {
        None => None,
        Some(text) => Some(time::parse(text).ok_or_else(|| {
            Status::bad_request(format!("sinceTime: Invalid value: {text:?}: must be an RFC 3339 timestamp"))
        })?),
    };
    let stream = parse_stream(&mut errors, query.get("stream"), tail_lines.is_some());
    if !errors.is_empty() {
        return Err(Status::invalid("PodLogOptions", pod, &errors));
    }
    let since_ago =
        since_seconds.map(|s| now.checked_sub(SignedDuration::from_secs(s)).unwrap_or(Timestamp::MIN));
    Ok(LogOptions {
        follow: query.flag("follow"),
        previous: query.flag("previous"),
        since: since_time.or(since_ago),
        timestamps: query.flag("timestamps"),
        tail_lines: tail_lines.map(i64::unsigned_abs),
        limit_bytes: limit_bytes.map(i64::unsigned_abs),
        stream,
    })
}

/// Parses the `stream` option. A single stream cannot be tailed, because its share of the last lines is unknown.
fn parse_stream(errors: &mut Vec<FieldError>, requested: Option<&str>, has_tail: bool) -> LogSource {
    let path = Path::new("stream");
    let source = match requested {
        None | Some("All") => return LogSource::All,
        Some("Stdout") => LogSource::Stdout,
        Some("Stderr") => LogSource::Stderr,
        Some(other) => {
            errors.push(FieldError::not_supported(&path, other, &["All", "Stderr", "Stdout"]));
            return LogSource::All;
        }
    };
    if has_tail {
        let detail = "`tailLines` and specific `stream` are mutually exclusive for now";
        errors.push(FieldError::forbidden(&path, detail));
    }
    source
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_options_are_rejected_with_field_name() {
        let check = |query: &str| log_options(&Query::parse(query), "db-0", Timestamp::UNIX_EPOCH);
        assert_eq!(
            check("tailLines=-1&stream=Stdout").expect_err("negative").message,
            "PodLogOptions \"db-0\" is invalid: [tailLines: Invalid value: -1: must be greater than or equal to 0, \
             stream: Forbidden: `tailLines` and specific `stream` are mutually exclusive for now]"
        );
        assert_eq!(
            check("sinceTime=yesterday").expect_err("no time").message,
            "sinceTime: Invalid value: \"yesterday\": must be an RFC 3339 timestamp"
        );
        assert!(check("sinceTime=2026-01-01T00:00:00Z&sinceSeconds=5").is_err());
        let options = check("follow=true&tailLines=0&sinceSeconds=5").expect("sensible options");
        assert!(options.follow && !options.timestamps);
        assert_eq!(options.tail_lines, Some(0));
        assert_eq!(options.since, Some(Timestamp::from_second(-5).expect("a time")));
    }
}
