//! An S3 server with the restrictions of several providers. The end-to-end tests verify the signatures themselves.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest, Md5};
use percent_encoding::percent_decode_str;

use crate::format::id::Id;

const REGION: &str = "eu-west-1";

/// A request of S3's protocol, to a bucket called `bucket`.
struct Request {
    head: String,
    body: Vec<u8>,
}

impl Request {
    /// Reads the next request, or returns `None` if the client disconnected.
    fn read(stream: &mut BufReader<TcpStream>) -> Option<Self> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).ok()? == 0 {
                return None;
            }
        }
        let mut request = Self { head, body: Vec::new() };
        let length = request.header("content-length").map_or(0, |length| length.parse().unwrap());
        request.body.resize(length, 0);
        stream.read_exact(&mut request.body).ok()?;
        Some(request)
    }

    fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// Returns the error code of the first rule that the request breaks.
    fn violation(&self) -> Option<&'static str> {
        let authorization = self.header("authorization").unwrap();
        let signed = authorization.split_once("SignedHeaders=").unwrap().1.split(',').next().unwrap();
        let names = || self.head.lines().filter_map(|line| Some(line.split_once(": ")?.0));
        let needs_signature = |name: &&str| {
            name.starts_with("x-amz-") || ["host", "content-md5", "content-type"].contains(name)
        };
        let md5 = BASE64.encode(Md5::digest(&self.body));
        let sha256 = Id::digest(&self.body).to_string();
        let is_put = self.head.starts_with("PUT");
        let rules = [
            ("AuthorizationHeaderMalformed", authorization.contains(&format!("/{REGION}/s3/"))),
            (
                "AccessDenied",
                names().filter(needs_signature).all(|name| signed.split(';').any(|other| other == name)),
            ),
            ("XAmzContentSHA256Mismatch", self.header("x-amz-content-sha256") == Some(&sha256)),
            ("MissingContentLength", !is_put || self.header("content-length").is_some()),
            // Object Lock requires a checksum, and several providers know only MD5.
            ("InvalidRequest", !is_put || self.header("content-md5") == Some(&md5)),
            ("NotImplemented", !names().any(|name| name.contains("checksum") || name == "transfer-encoding")),
        ];
        rules.into_iter().find(|(_, is_met)| !is_met).map(|(code, _)| code)
    }
}

/// The status, headers and body.
type Response = (u16, String, Vec<u8>);

pub(super) fn error(status: u16, code: &str) -> Response {
    let body = format!(
        "<?xml version=\"1.0\"?>\n<Error><Code>{code}</Code><Message>No &amp; no.</Message>\
         <Region>{REGION}</Region><AWSAccessKeyId>somebody</AWSAccessKeyId></Error>"
    );
    (status, String::new(), if code.is_empty() { Vec::new() } else { body.into() })
}

/// The ways in which servers respond to a range request.
#[derive(Clone, Copy, Default)]
pub(super) enum Ranges {
    #[default]
    Standard,
    /// Like `rclone serve s3`.
    Status200,
    Ignored,
    /// The right length from the wrong offset.
    FromStart,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    pub(super) ranges: Ranges,
    /// The version that the responses to writes name.
    pub(super) version: Option<&'static str>,
    /// The response to all requests.
    pub(super) failure: Option<Response>,
    pub(super) refusals: Vec<&'static str>,
}

impl State {
    fn respond(&mut self, request: &Request) -> Response {
        if let Some(code) = request.violation() {
            self.refusals.push(code);
            return error(400, code);
        }
        let mut request_line = request.head.split(' ');
        let method = request_line.next().unwrap();
        let target = request_line.next().unwrap();
        let target = percent_decode_str(target).decode_utf8().unwrap();
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let key = path.strip_prefix("/bucket").unwrap().trim_start_matches('/');
        if let Some(failure) = &self.failure {
            return failure.clone();
        }
        match (method, self.objects.get(key)) {
            ("PUT", _) => _ = self.objects.insert(key.to_owned(), request.body.clone()),
            ("DELETE", _) => _ = self.objects.remove(key),
            ("GET", None) if key.is_empty() => return self.list(query),
            ("GET", None) => return error(404, "NoSuchKey"),
            ("GET", Some(bytes)) => return self.read(bytes, request.header("range")),
            // Google Cloud Storage has no DeleteObjects.
            _ => return error(501, "NotImplemented"),
        }
        let version = self.version.map(|version| format!("x-amz-version-id: {version}\r\n"));
        (200, version.unwrap_or_default(), Vec::new())
    }

    /// Returns one object per page.
    fn list(&self, query: &str) -> Response {
        let parameter = |name: &str| query.split('&').find_map(|part| part.strip_prefix(name)).unwrap_or("");
        let prefix = parameter("prefix=");
        let after = parameter("continuation-token=");
        let next = self.objects.iter().find(|(key, _)| key.starts_with(prefix) && key.as_str() > after);
        let page = next.map(|(key, bytes)| {
            format!(
                "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>\
                 <IsTruncated>true</IsTruncated><NextContinuationToken>{key}</NextContinuationToken>",
                bytes.len()
            )
        });
        (
            200,
            String::new(),
            format!("<ListBucketResult>{}</ListBucketResult>", page.unwrap_or_default()).into(),
        )
    }

    fn read(&self, bytes: &[u8], range: Option<&str>) -> Response {
        let Some(range) = range else { return (200, String::new(), bytes.to_vec()) };
        let (from, to) = range.strip_prefix("bytes=").unwrap().split_once('-').unwrap();
        let Some(part) = bytes.get(from.parse().unwrap()..=to.parse().unwrap()) else {
            return error(416, "InvalidRange");
        };
        let header = format!("Content-Range: bytes {from}-{to}/{}\r\n", bytes.len());
        match self.ranges {
            Ranges::Standard => (206, header, part.to_vec()),
            Ranges::Status200 => (200, header, part.to_vec()),
            Ranges::Ignored => self.read(bytes, None),
            Ranges::FromStart => (206, header, bytes[..part.len()].to_vec()),
        }
    }
}

#[derive(Clone)]
pub(super) struct Bucket {
    pub(super) url: String,
    state: Arc<Mutex<State>>,
}

impl Bucket {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let bucket =
            Self { url: format!("http://{}", listener.local_addr().unwrap()), state: Arc::default() };
        let serving = bucket.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let serving = serving.clone();
                std::thread::spawn(move || serving.serve(stream.unwrap()));
            }
        });
        bucket
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Serves all requests on a connection.
    fn serve(&self, stream: TcpStream) {
        let mut stream = BufReader::new(stream);
        while let Some(request) = Request::read(&mut stream) {
            let (status, headers, content) = self.state().respond(&request);
            let head = format!(
                "HTTP/1.1 {status} \r\nETag: \"1\"\r\n{headers}Content-Length: {}\r\n\r\n",
                content.len()
            );
            if stream.get_mut().write_all(&[head.into_bytes(), content].concat()).is_err() {
                return;
            }
        }
    }
}
