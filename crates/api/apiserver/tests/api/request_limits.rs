//! Tests over TLS that oversized requests are rejected and never hang.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::harness::CONFIG_MAPS;
use crate::tls::Server;

/// A generous timeout for a busy host. Passing tests never wait for it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// A size above the server's limit for the request line and headers.
const OVERSIZED_HEADER_BYTES: usize = 80 << 10;

async fn connect(server: &Server, protocol: &str) -> TlsStream<TcpStream> {
    server.connect(protocol, rustls::ALL_VERSIONS).await
}

/// Sends an HTTP/1.1 request and returns everything received until the connection closes.
async fn raw_response(server: &Server, head: &str, rest: &[u8]) -> String {
    let mut stream = connect(server, "http/1.1").await;
    let exchange = async {
        stream.write_all(head.as_bytes()).await.expect("sent");
        // The server may close the connection before the request is fully sent.
        let _ = stream.write_all(rest).await;
        let _ = stream.flush().await;
        let mut received = Vec::new();
        let mut chunk = [0; 4096];
        while let Ok(count @ 1..) = stream.read(&mut chunk).await {
            received.extend_from_slice(&chunk[..count]);
        }
        String::from_utf8_lossy(&received).into_owned()
    };
    tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await.expect("an answer, or the end of the connection")
}

#[tokio::test]
async fn oversized_headers_return_431_and_close_connection() {
    let server = Server::start().await;
    let long = "x".repeat(OVERSIZED_HEADER_BYTES);
    for head in [
        format!("GET {CONFIG_MAPS} HTTP/1.1\r\nhost: stead\r\nx-long: {long}\r\n\r\n"),
        format!("GET {CONFIG_MAPS}?x={long} HTTP/1.1\r\nhost: stead\r\n\r\n"),
        // An unterminated request line.
        format!("GET /{long}"),
    ] {
        let received = raw_response(&server, &head, &[]).await;
        assert!(received.starts_with("HTTP/1.1 431 Request Header Fields Too Large"), "{received}");
    }
    // With megabytes of headers, the client gets either the 431 or a closed connection.
    let received = raw_response(&server, "GET / HTTP/1.1\r\nx-long: ", &vec![b'x'; 20 << 20]).await;
    assert!(received.is_empty() || received.starts_with("HTTP/1.1 431"), "{received}");
    let fits = "x".repeat(48 << 10);
    let head = format!("GET {CONFIG_MAPS}?x={fits} HTTP/1.1\r\nhost: stead\r\nconnection: close\r\n\r\n");
    let received = raw_response(&server, &head, &[]).await;
    assert!(received.starts_with("HTTP/1.1 200"), "{received}");
    server.stop().await;
}

#[tokio::test]
async fn oversized_http2_headers_do_not_affect_other_connections() {
    let server = Server::start().await;
    for (value, path) in
        [("x".repeat(OVERSIZED_HEADER_BYTES), String::new()), (String::new(), "x".repeat(60 << 10))]
    {
        let io = TokioIo::new(connect(&server, "h2").await);
        let (mut sender, driver) = http2::handshake(TokioExecutor::new(), io).await.expect("a handshake");
        tokio::spawn(driver);
        let request = Request::get(format!("https://stead{CONFIG_MAPS}?x={path}"))
            .header("x-long", value + &"y".repeat(8 << 10))
            .body(Full::<Bytes>::default())
            .expect("a request");
        let result = tokio::time::timeout(RESPONSE_TIMEOUT, sender.send_request(request)).await;
        match result.expect("an answer, or the end of the connection") {
            Ok(response) => assert_eq!(response.status(), 431),
            Err(error) => assert!(!error.is_timeout(), "{error}"),
        }
        let io = TokioIo::new(connect(&server, "h2").await);
        let (mut other, driver) = http2::handshake(TokioExecutor::new(), io).await.expect("a handshake");
        tokio::spawn(driver);
        let request = Request::get(format!("https://stead{CONFIG_MAPS}")).body(Full::<Bytes>::default());
        let response = other.send_request(request.expect("a request")).await.expect("answered");
        assert_eq!(response.status(), 200);
    }
    server.stop().await;
}

/// Clients reuse the connection as soon as they have the response.
#[tokio::test]
async fn rejected_request_body_is_drained() {
    let server = Server::start().await;
    let mut stream = connect(&server, "http/1.1").await;
    let head = format!("POST /no/such/path HTTP/1.1\r\nhost: stead\r\ncontent-length: {}\r\n\r\n", 64 << 10);
    for _ in 0..20 {
        stream.write_all(head.as_bytes()).await.expect("a connection");
        // The body comes after the head has been read.
        stream.flush().await.expect("a connection");
        tokio::task::yield_now().await;
        stream.write_all(&vec![b' '; 64 << 10]).await.expect("a connection");
        stream.flush().await.expect("a connection");
        let mut received = Vec::new();
        while !received.trim_ascii_end().ends_with(b"}") {
            let count = tokio::time::timeout(RESPONSE_TIMEOUT, stream.read_buf(&mut received))
                .await
                .expect("an answer");
            assert_ne!(count.expect("a connection"), 0, "closed");
        }
        assert!(received.starts_with(b"HTTP/1.1 404"), "{}", String::from_utf8_lossy(&received));
    }
    server.stop().await;
}

#[tokio::test]
async fn oversized_or_deeply_nested_body_is_rejected() {
    let server = Server::start().await;
    let post = |length: usize| {
        format!(
            "POST {CONFIG_MAPS} HTTP/1.1\r\nhost: stead\r\nconnection: close\r\ncontent-type: application/json\r\n\
             content-length: {length}\r\n\r\n"
        )
    };
    let status_message = |received: &str| -> String {
        let (_, body) = received.split_once("\r\n\r\n").expect("a body");
        let status: Value = serde_json::from_str(body).expect("a Status");
        status["message"].as_str().expect("a message").to_owned()
    };
    let large = vec![b' '; 4 << 20];
    let received = raw_response(&server, &post(large.len()), &large).await;
    assert!(received.starts_with("HTTP/1.1 413"), "{received}");
    assert_eq!(
        status_message(&received),
        "Request entity too large: limit is 3145728 bytes; send less in one request"
    );
    let deep = vec![b'['; 100_000];
    let received = raw_response(&server, &post(deep.len()), &deep).await;
    assert!(received.starts_with("HTTP/1.1 400"), "{received}");
    assert!(!status_message(&received).is_empty());
    // HTTP/2.
    let io = TokioIo::new(connect(&server, "h2").await);
    let (mut sender, driver) = http2::handshake(TokioExecutor::new(), io).await.expect("a handshake");
    tokio::spawn(driver);
    let request = Request::post(format!("https://stead{CONFIG_MAPS}"))
        .header("content-type", "application/json")
        .body(Full::new(Bytes::from(large)))
        .expect("a request");
    let result =
        tokio::time::timeout(RESPONSE_TIMEOUT, sender.send_request(request)).await.expect("an answer");
    let response = result.expect("an answer");
    assert_eq!(response.status(), 413);
    let body = response.into_body().collect().await.expect("a body").to_bytes();
    assert_eq!(serde_json::from_slice::<Value>(&body).expect("a Status")["reason"], "RequestEntityTooLarge");
    server.stop().await;
}
