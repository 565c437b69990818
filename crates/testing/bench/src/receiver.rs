//! An HTTP server on loopback that accepts alert notifications and heartbeats.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

/// Starts the server and returns its URL. It has its own thread, because commands block the benchmark's.
pub(crate) fn start() -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}", listener.local_addr()?);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            if let Err(error) = stream.and_then(|stream| respond(&stream)) {
                eprintln!("bench: the alert receiver failed: {error}");
            }
        }
    });
    Ok(url)
}

fn respond(mut stream: &TcpStream) -> io::Result<()> {
    let mut request = BufReader::new(stream);
    let head: Vec<String> =
        (&mut request).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    io::copy(&mut request.take(length.unwrap_or(0)), &mut io::sink())?;
    stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
}
