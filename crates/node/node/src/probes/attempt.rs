//! A single probe attempt: exec, httpGet, tcpSocket or grpc (`pkg/probe`).

use std::collections::HashMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ExecAction, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use node_plan::write_report::WriteReport;
use tokio::net::TcpStream;

use super::Target;

/// The number of attempts for a command that fails to start (upstream: `maxProbeRetries`).
const MAX_TRIES: usize = 3;

/// The result of one attempt.
pub(super) struct Outcome {
    /// An optional warning on success, or an error message.
    pub(super) result: Result<Option<String>, String>,
    /// The report in a command's output.
    pub(super) writes: Option<WriteReport>,
}

impl From<Result<Option<String>, String>> for Outcome {
    fn from(result: Result<Option<String>, String>) -> Self {
        Self { result, writes: None }
    }
}

/// Runs the probe once.
pub(super) async fn attempt(
    probe: &Probe,
    ports: &HashMap<String, u16>,
    target: &Target,
    timeout: Duration,
) -> Outcome {
    let try_once = async {
        match &probe.exec {
            Some(exec) => run_command(exec, target).await,
            None => send_request(probe, ports, target).await.into(),
        }
    };
    let outcome = tokio::time::timeout(timeout, try_once).await;
    outcome.unwrap_or_else(|_| Err(format!("timed out after {} s", timeout.as_secs())).into())
}

async fn run_command(exec: &ExecAction, target: &Target) -> Outcome {
    let command = exec.command.clone().unwrap_or_default();
    let mut tries = 1;
    let mut output = loop {
        match target.exec.exec(command.clone()).await {
            Ok(output) => break output,
            Err(_) if tries < MAX_TRIES => tries += 1,
            Err(error) => return Err(error).into(),
        }
    };
    let writes = WriteReport::take_from(&mut output.text);
    let result = match output.exit_code {
        0 => Ok(None),
        code => Err(format!("command exited with {code}: {}", output.text.trim())),
    };
    Outcome { result, writes }
}

async fn send_request(
    probe: &Probe,
    ports: &HashMap<String, u16>,
    target: &Target,
) -> Result<Option<String>, String> {
    if let Some(http) = &probe.http_get {
        return super::http::check(http, ports, target).await;
    }
    if let Some(tcp) = &probe.tcp_socket {
        let port = port(&tcp.port, ports)?;
        return connect(tcp.host.as_deref(), port, target).await.map(|_| None);
    }
    if let Some(grpc) = &probe.grpc {
        return super::grpc::check(grpc, target).await.map(|()| None);
    }
    Err("the probe specifies no exec, httpGet, tcpSocket or grpc".to_owned())
}

pub(super) fn port(port: &IntOrString, ports: &HashMap<String, u16>) -> Result<u16, String> {
    match port {
        IntOrString::Int(number) => {
            u16::try_from(*number).map_err(|_| format!("invalid port number: {number}"))
        }
        IntOrString::String(name) => {
            let named = ports.get(name).copied().or_else(|| name.parse().ok());
            named.ok_or_else(|| format!("the container has no port named {name:?}"))
        }
    }
}

pub(super) async fn connect(host: Option<&str>, port: u16, target: &Target) -> Result<TcpStream, String> {
    let stream = match host.filter(|h| !h.is_empty()) {
        Some(host) => TcpStream::connect((host, port)).await.map_err(|e| (host.to_owned(), e)),
        None => TcpStream::connect((target.ip, port)).await.map_err(|e| (target.ip.to_string(), e)),
    };
    stream.map_err(|(host, error)| format!("tcp {host}:{port}: {}", error_text(&error)))
}

/// Formats an I/O error without the errno suffix.
fn error_text(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_lowercase()
}

/// Aborts a task when its probe attempt finishes or times out.
pub(super) struct AbortOnDrop<T>(pub(super) tokio::task::JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::container_command::{ExecInContainer, Output};

    pub(in crate::probes) struct NoExec;

    #[async_trait::async_trait]
    impl ExecInContainer for NoExec {
        async fn exec(&self, _: Vec<String>) -> Result<Output, String> {
            Err("no commands here".to_owned())
        }

        async fn is_running(&self) -> bool {
            true
        }
    }

    /// Serves one request with `status`, optionally over TLS with a self-signed certificate.
    async fn server(status: u16, tls: bool) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            if tls {
                respond(acceptor().accept(stream).await.unwrap(), status).await;
            } else {
                respond(stream, status).await;
            }
        });
        port
    }

    async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, status: u16) {
        let mut request = [0; 1024];
        let length = stream.read(&mut request).await.unwrap();
        assert!(request[..length].starts_with(b"GET /healthz HTTP/1.1"));
        let response = format!("HTTP/1.1 {status} Word\r\ncontent-length: 0\r\n\r\n");
        stream.write_all(response.as_bytes()).await.unwrap();
    }

    fn acceptor() -> tokio_rustls::TlsAcceptor {
        let generated = rcgen::generate_simple_self_signed(["nobody.test".to_owned()]).unwrap();
        let provider = Arc::new(tls::ring_provider());
        let key = rustls::pki_types::PrivateKeyDer::try_from(generated.signing_key.serialize_der()).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![generated.cert.der().clone()], key)
            .unwrap();
        Arc::new(config).into()
    }

    async fn get(port: u16, scheme: &str) -> Result<Option<String>, String> {
        let probe = json!({"httpGet": {"port": port, "path": "/healthz", "scheme": scheme}});
        let probe: Probe = serde_json::from_value(probe).unwrap();
        let target = Target { ip: [127, 0, 0, 1].into(), exec: Arc::new(NoExec) };
        attempt(&probe, &HashMap::new(), &target, Duration::from_secs(10)).await.result
    }

    #[tokio::test]
    async fn any_status_from_200_to_399_is_a_success_with_or_without_tls() {
        for (scheme, tls) in [("HTTP", false), ("HTTPS", true)] {
            assert_eq!(get(server(204, tls).await, scheme).await, Ok(None), "{scheme}");
            let port = server(302, tls).await;
            let warning =
                format!("Probe terminated redirects: GET /healthz on port {port} was redirected (302)");
            assert_eq!(get(port, scheme).await, Ok(Some(warning)), "{scheme}");
            let port = server(503, tls).await;
            let expected = format!("HTTP probe failed with statuscode: 503 (GET /healthz on port {port})");
            assert_eq!(get(port, scheme).await, Err(expected));
        }
    }

    #[tokio::test]
    async fn connection_refused_names_the_port() {
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
        assert_eq!(get(port, "HTTP").await, Err(format!("tcp 127.0.0.1:{port}: connection refused")));
    }
}
