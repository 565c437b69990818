//! `port-forward`: forwards local ports to a pod.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use apimachinery::meta::ObjectExt;
use futures::stream::{FuturesUnordered, SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use outbound::KeepAlive;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

use crate::api::Url;
use crate::error::Error;
use crate::pods;
use crate::remote;
use crate::session::Session;

/// The channel that carries the port's data.
const DATA_CHANNEL: u8 = 0;
/// The channel that carries the port's errors.
const ERROR_CHANNEL: u8 = 1;
/// The channel that the next byte names is closed (`v5.channel.k8s.io`).
const CLOSE_CHANNEL: u8 = 255;
/// The size of the read buffer, in bytes.
const BUFFER_SIZE: usize = 32 << 10;
/// The maximum number of concurrent connections; further ones wait in the backlog.
const MAX_CONNECTIONS: usize = 1024;

/// Flags of `port-forward`.
#[derive(Clone, Debug, clap::Args)]
pub struct PortForward {
    /// POD or TYPE/NAME
    #[arg(value_name = "POD")]
    pod: String,
    /// Ports: REMOTE, LOCAL:REMOTE, or :REMOTE for any free local port
    #[arg(value_name = "[LOCAL:]REMOTE", required = true)]
    ports: Vec<String>,
    /// Addresses to listen on: localhost or IP addresses
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', default_value = "localhost")]
    address: Vec<String>,
}

/// A local port and its remote port.
#[derive(Debug, PartialEq, Eq)]
struct Mapping {
    /// The local port; 0 selects a free one.
    local: u16,
    remote: u16,
}

impl PortForward {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let pod = pods::resolve_pods(session, &self.pod).await?.swap_remove(0);
        let phase = pod["status"]["phase"].as_str().unwrap_or_default();
        if phase != "Running" {
            return Err(Error::plain(format!(
                "unable to forward port because pod is not running. Current status={phase}"
            )));
        }
        let service = self.service(session).await?;
        let mappings = self.ports.iter().map(|arg| parse_mapping(arg, &pod, service.as_ref()));
        let mappings: Vec<Mapping> = mappings.collect::<Result<_, _>>()?;
        let listeners = self.listen(session, &mappings).await?;
        let resource = session.resource("pods").await?;
        let url = resource.subresource_url(pod.namespace(), pod.name(), "portforward");
        serve(session, &url, &listeners).await
    }

    /// Returns the Service if the target is one. Remote ports then refer to its ports.
    async fn service(&self, session: &Session) -> Result<Option<Value>, Error> {
        let Some((kind, name)) = self.pod.split_once('/') else { return Ok(None) };
        let resource = session.resource(kind).await?;
        if resource.kind != "Service" {
            return Ok(None);
        }
        session.api.get(&resource.url(&session.namespace, name)).await.map(Some)
    }

    async fn listen(
        &self,
        session: &Session,
        mappings: &[Mapping],
    ) -> Result<Vec<(TcpListener, u16)>, Error> {
        let mut listeners = Vec::new();
        for mapping in mappings {
            let mut local = mapping.local;
            for (address, needed) in addresses(&self.address)? {
                match TcpListener::bind((address, local)).await {
                    Ok(listener) => {
                        let bound = listener.local_addr()?;
                        // The same free port on every address.
                        local = bound.port();
                        session.println(format!("Forwarding from {bound} -> {}", mapping.remote))?;
                        listeners.push((listener, mapping.remote));
                    }
                    // localhost means IPv4 and IPv6; one of them is enough.
                    Err(_) if !needed && !listeners.is_empty() => {}
                    Err(error) => {
                        return Err(Error::plain(format!(
                            "unable to listen on {address} port {local}: {error}; choose another local port, as in \
                             {}:{}",
                            local.wrapping_add(1),
                            mapping.remote
                        )));
                    }
                }
            }
        }
        Ok(listeners)
    }
}

/// Parses the listen addresses, each with whether binding it is required.
fn addresses(names: &[String]) -> Result<Vec<(IpAddr, bool)>, Error> {
    let mut all = Vec::new();
    for name in names {
        if name == "localhost" {
            all.extend([(Ipv4Addr::LOCALHOST.into(), true), (Ipv6Addr::LOCALHOST.into(), false)]);
            continue;
        }
        let address = name
            .parse()
            .map_err(|_| Error::plain(format!("{name} is not a valid IP: name addresses, or localhost")))?;
        all.push((address, true));
    }
    Ok(all)
}

/// Parses `REMOTE`, `LOCAL:REMOTE` or `:REMOTE`. The remote port may be a name, and refers to `service` if given.
fn parse_mapping(arg: &str, pod: &Value, service: Option<&Value>) -> Result<Mapping, Error> {
    let invalid = |cause: &str| Error::plain(format!("invalid port {arg:?}: {cause}"));
    let (local, remote) = match arg.split_once(':') {
        None => (None, arg),
        Some((local, remote)) => (Some(local), remote),
    };
    let number = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
    let numeric = number(remote);
    let (requested, target_port) = match service {
        Some(service) => service_port(service, remote, pod),
        None => numeric.or_else(|| pod_port(pod, remote)).map(|port| (port, port)),
    }
    .ok_or_else(|| invalid(&format!("{remote:?} is neither a port number nor a known port name")))?;
    let local = match local {
        None => numeric.unwrap_or(requested),
        Some("") => 0,
        Some(local) => {
            number(local).ok_or_else(|| invalid("LOCAL must be 1 to 65535, or nothing for any free one"))?
        }
    };
    Ok(Mapping { local, remote: target_port })
}

/// Returns a Service port and its target port in the pod.
fn service_port(service: &Value, arg: &str, pod: &Value) -> Option<(u16, u16)> {
    let ports = service["spec"]["ports"].as_array()?;
    let number: Option<u64> = arg.parse().ok();
    let matches_arg =
        |port: &&Value| port["name"] == arg || number.is_some_and(|number| port["port"] == number);
    let port = ports.iter().find(matches_arg)?;
    let exposed = u16::try_from(port["port"].as_u64()?).ok()?;
    let target_port = match &port["targetPort"] {
        Value::String(name) => pod_port(pod, name)?,
        Value::Number(number) => u16::try_from(number.as_u64()?).ok()?,
        _ => exposed,
    };
    // A headless Service does not translate ports.
    let headless = service["spec"]["clusterIP"] == "None";
    Some((exposed, if headless && port["name"] != arg { exposed } else { target_port }))
}

/// Resolves a named container port.
fn pod_port(pod: &Value, name: &str) -> Option<u16> {
    let containers = pod["spec"]["containers"].as_array()?.iter();
    let mut ports = containers.filter_map(|container| container["ports"].as_array()).flatten();
    ports.find(|port| port["name"] == name)?["containerPort"].as_u64()?.try_into().ok()
}

async fn serve(session: &Session, url: &Url, listeners: &[(TcpListener, u16)]) -> Result<(), Error> {
    let mut forwards = FuturesUnordered::new();
    loop {
        let accepting = listeners
            .iter()
            .map(|(listener, remote)| Box::pin(async move { (listener.accept().await, *remote) }));
        let full = forwards.len() >= MAX_CONNECTIONS;
        let accepted = async {
            if full {
                return std::future::pending().await;
            }
            futures::future::select_all(accepting).await.0
        };
        tokio::select! {
            (accepted, remote) = accepted => {
                let (connection, _) = accepted?;
                let local_port = connection.local_addr()?.port();
                session.println(format!("Handling connection for {local_port}"))?;
                forwards.push(forward(session, url, connection, (local_port, remote)));
            }
            Some(ended) = forwards.next(), if !forwards.is_empty() => ended?,
        }
    }
}

/// Forwards one connection. Its own errors are only printed; an error is returned if the pod is unreachable.
async fn forward(
    session: &Session,
    url: &Url,
    connection: TcpStream,
    (local_port, remote): (u16, u16),
) -> Result<(), Error> {
    let url = url.clone().with("ports", remote.to_string());
    let pod = remote::connect(session, &url)
        .await
        .map_err(|error| Error::plain(format!("lost connection to pod: {error}")))?;
    let can_close = pod.supports_stream_close();
    let (sink, stream) = pod.into_stream().split();
    let (from, to) = tokio::io::split(KeepAlive::new(connection));
    let receiving = receive(stream, to);
    let sending = async {
        // A client that half-closes still expects the response.
        let _ = send(from, sink, can_close).await;
        std::future::pending::<()>().await;
    };
    let failure = tokio::select! {
        failure = receiving => failure,
        () = sending => None,
    };
    if let Some(failure) = failure {
        session
            .eprintln(format!("error: an error occurred forwarding {local_port} -> {remote}: {failure}"))?;
    }
    Ok(())
}

type Socket<S> = WebSocketStream<S>;

async fn send<S>(
    mut from: ReadHalf<KeepAlive>,
    mut sink: SplitSink<Socket<S>, Message>,
    can_close: bool,
) -> Result<(), tokio_tungstenite::tungstenite::Error>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let mut buffer = vec![0; BUFFER_SIZE];
    buffer[0] = DATA_CHANNEL;
    let end = loop {
        match from.read(&mut buffer[1..]).await {
            Ok(0) if can_close => break Message::binary(vec![CLOSE_CHANNEL, DATA_CHANNEL]),
            Ok(0) | Err(_) => break Message::Close(None),
            Ok(count) => sink.send(Message::binary(buffer[..=count].to_vec())).await?,
        }
    };
    sink.send(end).await
}

/// Copies the pod's data to the local connection. Returns the remote error, if any.
async fn receive<S>(mut stream: SplitStream<Socket<S>>, mut to: WriteHalf<KeepAlive>) -> Option<String>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    // The first message on each channel contains its port number.
    let mut has_header = [false; 2];
    let mut failure = None;
    while let Some(Ok(message)) = stream.next().await {
        let Message::Binary(bytes) = message else {
            if message.is_close() {
                break;
            }
            continue;
        };
        let Some((channel @ (&DATA_CHANNEL | &ERROR_CHANNEL), bytes)) = bytes.split_first() else { continue };
        let first = !std::mem::replace(&mut has_header[usize::from(*channel)], true);
        match *channel {
            _ if first => {}
            ERROR_CHANNEL => failure = Some(String::from_utf8_lossy(bytes).into_owned()),
            _ if to.write_all(bytes).await.is_err() => return failure,
            _ => {}
        }
    }
    let _ = to.shutdown().await;
    failure
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ports_are_numbers_or_names_of_the_pod_or_the_service() {
        let pod = json!({"spec": {"containers": [{"name": "a"},
            {"name": "b", "ports": [{"name": "sql", "containerPort": 5432}]}]}});
        let service = json!({"spec": {"ports": [{"name": "db", "port": 5000, "targetPort": "sql"},
            {"port": 80, "targetPort": 8080}]}});
        let check = |arg, service| {
            parse_mapping(arg, &pod, service).map(|m| (m.local, m.remote)).map_err(|error| error.to_string())
        };
        assert_eq!(check("5432", None), Ok((5432, 5432)));
        assert_eq!(check("15432:5432", None), Ok((15432, 5432)));
        assert_eq!(check(":sql", None), Ok((0, 5432)));
        assert_eq!(check("sql", None), Ok((5432, 5432)));
        assert_eq!(check("5000", Some(&service)), Ok((5000, 5432)));
        assert_eq!(check(":db", Some(&service)), Ok((0, 5432)));
        assert_eq!(check("8000:80", Some(&service)), Ok((8000, 8080)));
        for (arg, service) in [("81", Some(&service)), ("http", None), ("1:0", None), ("x:80", None)] {
            let error = check(arg, service).expect_err(arg);
            assert!(error.starts_with(&format!("error: invalid port {arg:?}: ")), "{error}");
        }
    }

    #[test]
    fn addresses_are_localhost_or_numbers() {
        let check = |name: &str| addresses(&[name.to_owned()]).map_err(|error| error.to_string());
        assert_eq!(check("0.0.0.0"), Ok(vec![(Ipv4Addr::UNSPECIFIED.into(), true)]));
        assert_eq!(check("localhost").map(|all| all.len()), Ok(2));
        assert_eq!(
            check("here"),
            Err("error: here is not a valid IP: name addresses, or localhost".to_owned())
        );
    }
}
