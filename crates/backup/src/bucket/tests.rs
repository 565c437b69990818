use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use super::*;
use crate::{Content, Part, Repository, RepositoryLocation};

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
}

/// A mock bucket with Object Lock and without DeleteObjects.
#[derive(Default)]
struct Bucket(Mutex<BTreeMap<String, Vec<u8>>>);

impl Bucket {
    /// Returns the response's status, headers and body.
    fn respond(&self, request: &Request) -> (u16, String, Vec<u8>) {
        let mut objects = self.0.lock().unwrap();
        let mut request_line = request.head.split(' ');
        let (method, target) = (request_line.next().unwrap(), request_line.next().unwrap());
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let key = path.strip_prefix("/bucket").unwrap().trim_start_matches('/');
        let empty = |status| (status, String::new(), Vec::new());
        match (method, objects.get(key)) {
            ("PUT", _) => {
                let checksum = BASE64.encode(Md5::digest(&request.body));
                if request.header("content-md5") != Some(checksum.as_str()) {
                    return empty(400);
                }
                objects.insert(key.to_owned(), request.body.clone());
                empty(200)
            }
            ("DELETE", _) => {
                objects.remove(key);
                empty(204)
            }
            ("GET", None) if key.is_empty() => {
                let prefix = query.split('&').find_map(|part| part.strip_prefix("prefix=")).unwrap();
                let prefix = prefix.replace("%2F", "/");
                let found = objects.iter().filter(|(key, _)| key.starts_with(&prefix));
                let found: String = found.map(|(key, bytes)| entry(key, bytes.len())).collect();
                (200, String::new(), format!("<ListBucketResult>{found}</ListBucketResult>").into())
            }
            ("GET" | "HEAD", Some(bytes)) => match request.header("range") {
                Some(range) => {
                    let range = range.strip_prefix("bytes=").unwrap();
                    let (from, to) = range.split_once('-').unwrap();
                    let part = &bytes[from.parse().unwrap()..=to.parse().unwrap()];
                    (206, format!("Content-Range: bytes {range}/{}\r\n", bytes.len()), part.to_vec())
                }
                None => (200, String::new(), bytes.clone()),
            },
            ("GET" | "HEAD", None) => empty(404),
            _ => empty(501),
        }
    }

    /// Serves all requests on a connection.
    fn serve(&self, stream: TcpStream) {
        let mut stream = BufReader::new(stream);
        while let Some(request) = Request::read(&mut stream) {
            let (status, headers, content) = self.respond(&request);
            let head = format!(
                "HTTP/1.1 {status} \r\nETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
                 {headers}Content-Length: {}\r\n\r\n",
                content.len()
            );
            let content = if request.head.starts_with("HEAD") { Vec::new() } else { content };
            if stream.get_mut().write_all(&[head.into_bytes(), content].concat()).is_err() {
                return;
            }
        }
    }
}

fn entry(key: &str, length: usize) -> String {
    let modified = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
    format!("<Contents><Key>{key}</Key><Size>{length}</Size>{modified}</Contents>")
}

#[test]
fn works_with_required_checksum_and_no_bulk_delete() {
    // Install the crypto provider, as stead does at startup.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let bucket = Arc::new(Bucket::default());
    let serving = Arc::clone(&bucket);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let serving = Arc::clone(&serving);
            std::thread::spawn(move || serving.serve(stream.unwrap()));
        }
    });
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let endpoint = format!("http://{address}");
    let settings = [
        ("AWS_ENDPOINT_URL", &*endpoint),
        ("AWS_ACCESS_KEY_ID", "somebody"),
        ("AWS_SECRET_ACCESS_KEY", "swordfish"),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let location =
        RepositoryLocation::with_settings("s3://bucket/of/one", &settings, runtime.handle()).unwrap();
    let repository = Repository::create(&location, "secret").unwrap();
    let part = Part { path: "/a".into(), content: Content::Bytes(vec![7; 3 << 20]) };
    repository.store("node", "", [Ok(part)]).unwrap();
    let backup = repository.find(None).unwrap();
    assert_eq!(repository.contents(&backup).unwrap().read("/a".as_ref()).unwrap(), vec![7; 3 << 20]);
    let names = bucket.0.lock().unwrap().keys().cloned().collect::<Vec<_>>();
    assert!(!names.iter().any(|name| name.contains("/locks/")), "the lock was removed: {names:?}");
}

#[test]
fn upload_timeout_allows_slow_links() {
    assert_eq!(upload_timeout(0), READ_TIMEOUT);
    assert!(upload_timeout(16 << 20) > Duration::from_hours(2), "2 KiB a second");
}
