//! A local SMTP server with a private certificate.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

/// `AUTH PLAIN` for the user `ops` and the password `p@ss`.
const LOGIN: &str = "AUTH PLAIN AG9wcwBwQHNz";

pub(super) struct MailServer {
    /// The certificate, as PEM.
    pub(super) certificate: String,
    /// Everything that clients sent over TLS.
    encrypted: Arc<Mutex<String>>,
}

impl MailServer {
    /// Listens with STARTTLS on port 587 and with TLS on port 465, in the thread's network namespace.
    pub(super) fn start(ip: &str) -> Self {
        let generated = rcgen::generate_simple_self_signed([ip.to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into());
        let builder = ServerConfig::builder_with_provider(tls::provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = Arc::new(builder.with_single_cert(vec![generated.cert.der().clone()], key).unwrap());
        let encrypted = Arc::<Mutex<String>>::default();
        for port in [587, 465] {
            let (listener, config, log) =
                (TcpListener::bind((ip, port)).unwrap(), Arc::clone(&config), Arc::clone(&encrypted));
            std::thread::spawn(move || {
                while let Ok((stream, _)) = listener.accept() {
                    // Clients disconnect from an untrusted certificate.
                    let _ = serve(stream, port == 587, &config, &log);
                }
            });
        }
        Self { certificate: generated.cert.pem(), encrypted }
    }

    /// Returns the commands and messages that arrived over TLS, without soft line breaks.
    pub(super) fn transcript(&self) -> String {
        self.encrypted.lock().unwrap().replace("=\r\n", "")
    }
}

fn serve(
    mut stream: TcpStream,
    is_starttls: bool,
    config: &Arc<ServerConfig>,
    log: &Mutex<String>,
) -> io::Result<()> {
    const GREETING: &str = "220 ready\r\n";
    if is_starttls {
        converse(&mut stream, GREETING, &Mutex::default())?;
    }
    let stream = StreamOwned::new(ServerConnection::new(Arc::clone(config)).unwrap(), stream);
    converse(stream, if is_starttls { "" } else { GREETING }, log)
}

/// Responds to commands until `STARTTLS` or `QUIT`.
fn converse(mut stream: impl Read + Write, greeting: &str, log: &Mutex<String>) -> io::Result<()> {
    stream.write_all(greeting.as_bytes())?;
    let (mut stream, mut is_data) = (BufReader::new(stream), false);
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line)? == 0 {
            return Ok(());
        }
        log.lock().unwrap().push_str(&line);
        let reply = match line.trim_end() {
            line if is_data && line != "." => continue,
            "STARTTLS" | "QUIT" => return stream.get_mut().write_all(b"220 ok\r\n"),
            "DATA" => "354 ok\r\n",
            LOGIN => "235 ok\r\n",
            line if line.starts_with("AUTH") => "535 no\r\n",
            line if line.starts_with("EHLO") => "250-mail\r\n250-STARTTLS\r\n250 AUTH PLAIN\r\n",
            _ => "250 ok\r\n",
        };
        is_data = reply.starts_with("354");
        stream.get_mut().write_all(reply.as_bytes())?;
    }
}
