//! `node token`: manages kubeadm-style bootstrap tokens and prints the join command.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use apimachinery::time;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::net::TcpStream;

use crate::api::Url;
use crate::duration;
use crate::error::Error;
use crate::session::Session;

/// The collection that stores the tokens.
const SECRETS_PATH: &str = "/api/v1/namespaces/kube-system/secrets";
/// The name prefix of token Secrets.
const PREFIX: &str = "bootstrap-token-";
/// The group that may join as a server, and so receives all cluster keys.
const SERVERS_GROUP: &str = "system:bootstrappers:servers";
/// The characters of a token.
const ALPHABET: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";
/// A documentation address (RFC 5737), used to select the default route.
const ROUTE_PROBE_ADDRESS: (Ipv4Addr, u16) = (Ipv4Addr::new(198, 51, 100, 1), 9);
/// The timeout for connecting to this host's own address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Flags of `node token`.
#[derive(Clone, Debug, clap::Args)]
pub struct Token {
    /// Lifetime of the token
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration::parse)]
    ttl: SignedDuration,
    /// Create only a token that can join workers, but not servers
    #[arg(long)]
    worker: bool,
    /// List existing tokens
    #[arg(long, conflicts_with_all = ["delete", "ttl", "worker"])]
    list: bool,
    /// Revoke a token by its ID (the first six characters)
    #[arg(long, value_name = "TOKEN", conflicts_with_all = ["ttl", "worker"])]
    delete: Option<String>,
}

impl Token {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        if self.list {
            return list(session).await;
        }
        if let Some(token) = &self.delete {
            let id = token.split('.').next().unwrap_or_default();
            let deleted =
                session.api.delete(&Url::new(format!("{SECRETS_PATH}/{PREFIX}{id}")), &json!({})).await;
            return match deleted {
                Err(error) if error.is_not_found() => Err(Error::plain(format!(
                    "there is no token {id}: `node token --list` shows the existing tokens"
                ))),
                deleted => deleted.and_then(|_| session.println(format!("token {id} deleted"))),
            };
        }
        self.create(session).await
    }

    async fn create(&self, session: &Session) -> Result<(), Error> {
        session.restrict_stdout()?;
        let server = external_url(session).await?;
        let ca =
            session.api.get(&Url::new("/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt")).await?;
        let hash = certificate_hash(ca["data"]["ca.crt"].as_str().unwrap_or_default())?;
        let command = |token: String| format!("stead join {server} --token {token}.{hash}");
        // A script adds its own flags to the single line.
        if self.worker || !session.out.is_terminal() {
            return session.println(command(self.issue(session, self.worker).await?));
        }
        let for_worker = command(self.issue(session, true).await?);
        let for_server = command(self.issue(session, false).await?);
        session.println(format!(
            "To add a worker, run on it:\n  {for_worker}\n\
             To add a server, run on it (for a witness, replace --control-plane with --witness):\n  \
             {for_server} --control-plane\n\
             The second token gives access to all of the cluster's keys until it expires."
        ))
    }

    /// Stores a new token, and returns its ID and its secret.
    async fn issue(&self, session: &Session, is_for_workers: bool) -> Result<String, Error> {
        let (id, secret) = (random_string(6), random_string(16));
        let end =
            Timestamp::now().saturating_add(self.ttl).map_err(|error| Error::plain(error.to_string()))?;
        let mut object = json!({"apiVersion": "v1", "kind": "Secret", "type": "bootstrap.kubernetes.io/token",
            "metadata": {"name": format!("{PREFIX}{id}"), "namespace": "kube-system"},
            "stringData": {"token-id": id, "token-secret": secret, "expiration": time::format_seconds(end),
                "usage-bootstrap-authentication": "true", "description": "made by `stead node token`"}});
        if is_for_workers {
            object["stringData"]["description"] = "made by `stead node token`, only for workers".into();
        } else {
            object["stringData"]["auth-extra-groups"] = SERVERS_GROUP.into();
        }
        session.api.create(&Url::new(SECRETS_PATH), &object).await?;
        Ok(format!("{id}.{secret}"))
    }
}

async fn list(session: &Session) -> Result<(), Error> {
    let url = Url::new(SECRETS_PATH).with("fieldSelector", "type=bootstrap.kubernetes.io/token");
    let all = session.api.get(&url).await?;
    let rows = rows(&all, Timestamp::now());
    if rows.is_empty() {
        return session.eprintln("No tokens found");
    }
    session.println(format!("{:<8}{:<10}{}", "TOKEN", "ENDS IN", "DESCRIPTION"))?;
    rows.iter().try_for_each(|[id, end, about]| session.println(format!("{id:<8}{end:<10}{about}")))
}

fn rows(all: &Value, now: Timestamp) -> Vec<[String; 3]> {
    let text = |secret: &Value, field: &str| {
        let bytes =
            BASE64_STANDARD.decode(secret["data"][field].as_str().unwrap_or_default()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let row = |secret: &Value| {
        let id = secret.name().trim_start_matches(PREFIX).to_owned();
        let end = match text(secret, "expiration").parse::<Timestamp>() {
            Ok(end) if end <= now => "(over)".to_owned(),
            Ok(end) => time::human_age(now, end),
            Err(_) => "(never)".to_owned(),
        };
        [id, end, text(secret, "description")]
    };
    let secrets = all["items"].as_array().into_iter().flatten();
    secrets.filter(|secret| secret.name().starts_with(PREFIX)).map(row).collect()
}

/// Returns the server's URL for other hosts. The kubeconfig names loopback even if the server listens on all addresses,
/// so in that case the default route's source address is probed, and then the node's IPv6 address.
pub(crate) async fn external_url(session: &Session) -> Result<String, Error> {
    let server = session.api.server();
    let uri: http::Uri = server.parse().map_err(|_| Error::plain(format!("{server} is not a valid URL")))?;
    let is_here = match uri.host().unwrap_or_default().trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.is_loopback(),
        Err(_) => uri.host() == Some("localhost"),
    };
    if !is_here {
        return Ok(server.to_owned());
    }
    let port = uri.port_u16().unwrap_or(443);
    for address in default_source_address().into_iter().chain(local_node_address(session).await) {
        let address = SocketAddr::from((address, port));
        if matches!(tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_))) {
            return Ok(format!("https://{address}"));
        }
    }
    Err(Error::plain(format!(
        "other machines cannot reach stead at {server}: start it with --listen ADDR:{port}, where ADDR is \
         an address that they can reach"
    )))
}

/// Returns the IPv6 address of the node on this machine. Unlike the source address of a socket, it is never temporary.
async fn local_node_address(session: &Session) -> Option<IpAddr> {
    let nodes = session.api.get(&Url::new("/api/v1/nodes")).await.ok()?;
    let address = |node: &Value| node["status"]["addresses"][0]["address"].as_str()?.parse::<IpAddr>().ok();
    nodes["items"]
        .as_array()?
        .iter()
        .filter_map(address)
        .find(|ip| ip.is_ipv6() && UdpSocket::bind((*ip, 0)).is_ok())
}

/// Returns the default route's source address. Connecting a UDP socket selects it without sending a packet.
fn default_source_address() -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(ROUTE_PROBE_ADDRESS).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|address| !address.is_unspecified())
}

/// The SHA-256 of a certificate, as `openssl x509 -fingerprint -sha256` prints it, without colons.
fn certificate_hash(pem: &str) -> Result<String, Error> {
    let certificates = tls::certificates_in(pem)
        .map_err(|error| Error::plain(format!("the cluster's CA bundle is damaged: {error}")))?;
    let der =
        certificates.first().ok_or_else(|| Error::plain("the cluster's CA bundle has no certificate"))?;
    Ok(hex::encode(Sha256::digest(der)))
}

/// Returns `count` random letters and digits.
fn random_string(count: usize) -> String {
    let draws = std::iter::from_fn(|| Some(rand::random::<u8>()));
    // Rejection sampling avoids modulo bias.
    let unbiased = draws.filter(|drawn| usize::from(*drawn) < 256 / ALPHABET.len() * ALPHABET.len());
    unbiased.take(count).map(|drawn| char::from(ALPHABET[usize::from(drawn) % ALPHABET.len()])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_listed_with_the_time_that_is_left() {
        let now: Timestamp = "2026-12-22T10:00:00Z".parse().unwrap();
        let secret = |name: &str, end: &str| json!({"metadata": {"name": name}, "data": {"expiration": BASE64_STANDARD.encode(end)}});
        let all = json!({"items": [secret("bootstrap-token-abcdef", "2026-12-22T10:59:00Z"),
            secret("bootstrap-token-ghijkl", "2026-12-22T09:59:00Z"), secret("bootstrap-token-mnopqr", "")]});
        let lines: Vec<_> = rows(&all, now).into_iter().map(|[id, end, _]| format!("{id} {end}")).collect();
        assert_eq!(lines, ["abcdef 59m", "ghijkl (over)", "mnopqr (never)"]);
    }

    #[test]
    fn certificate_hash_covers_der_bytes() {
        let pem = "-----BEGIN CERTIFICATE-----\neA==\n-----END CERTIFICATE-----\n";
        // printf x | sha256sum
        assert_eq!(
            certificate_hash(pem).unwrap(),
            "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881"
        );
        assert!(certificate_hash("").is_err());
    }

    #[test]
    fn tokens_are_random() {
        let (one, other) = (random_string(16), random_string(16));
        assert!(one != other && one.len() == 16 && one.bytes().all(|letter| ALPHABET.contains(&letter)));
    }
}
