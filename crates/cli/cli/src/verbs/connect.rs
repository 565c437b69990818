//! `connect`: runs a database's client in one of its pods, or prints what an application needs to connect.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::net::Ipv4Addr;

use apimachinery::meta::ObjectExt;
use serde_json::Value;
use templates::{CONNECT_ANNOTATION, ConnectInfo};

use crate::error::Error;
use crate::pods;
use crate::remote::{self, Streams};
use crate::session::Session;

/// Flags of `connect`.
#[derive(Clone, Debug, clap::Args)]
pub struct Connect {
    /// The name that was given to `stead new`
    name: String,
    /// Log in as the administrator instead of the application's user
    #[arg(long, conflicts_with = "print")]
    admin: bool,
    /// Use the Service for reads
    #[arg(long)]
    read: bool,
    /// Print the application's connection string, with the external address if the database is exposed
    #[arg(long, group = "print")]
    url: bool,
    /// With --url, always use the address within the cluster
    #[arg(long, requires = "url")]
    internal: bool,
    /// Print the CA certificate that verifies the database
    #[arg(long, group = "print")]
    ca: bool,
    /// Arguments for the client, after --
    #[arg(last = true, conflicts_with = "print")]
    args: Vec<String>,
}

impl Connect {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let name = self.name.trim_start_matches("sts/").trim_start_matches("statefulset/");
        let set = session.api.get(&session.url("statefulsets", name).await?).await?;
        let info = ConnectInfo::parse(set.annotation(CONNECT_ANNOTATION).ok_or_else(|| {
            Error::plain(format!(
                "sts/{name} lacks the annotation {CONNECT_ANNOTATION} of generated databases: run its client with {} -- COMMAND",
                session.suggest(&format!("exec -it sts/{name}"))
            ))
        })?)?;
        let service = info.read_service.as_ref().filter(|_| self.read).unwrap_or(&info.service);
        if self.url {
            session.restrict_stdout()?;
            return session
                .print_escaped(self.connection_string(session, &set, &info, service).await? + "\n");
        }
        if self.ca {
            let secret = info.tls_secret.as_ref().unwrap_or(&info.secret);
            let ca = read_secret(session, secret).await?.remove("ca.crt");
            return session.print_escaped(ca.ok_or_else(|| {
                Error::plain(format!(
                    "secret/{secret} has no key ca.crt: get the CA from the certificate's issuer"
                ))
            })?);
        }
        let pod = running_pod(session, &set).await?;
        let (container, _) = pods::container(&pod, None)?;
        let role = if self.admin { "admin" } else { "app" };
        let command =
            [&info.command[..], &[role.to_owned(), dns_name(session, service)], &self.args].concat();
        // A terminal would add carriage returns and error messages to redirected output.
        let streams = Streams { stdin: true, tty: io::stdin().is_terminal() && io::stdout().is_terminal() };
        let url = remote::command_url(session, &pod, &container, &command, streams).await?;
        remote::run(session, &url, streams).await
    }

    async fn connection_string(
        &self,
        session: &Session,
        set: &Value,
        info: &ConnectInfo,
        service: &str,
    ) -> Result<String, Error> {
        let service = session.api.get(&session.url("services", service).await?).await?;
        let port = &service["spec"]["ports"][0];
        let mut ports = service["spec"]["ports"].as_array().into_iter().flatten();
        let external = info.external_port.as_ref().and_then(|name| ports.find(|port| port["name"] == *name));
        let external = external.unwrap_or(port);
        let (host, port, pattern) = match service["spec"]["type"].as_str().filter(|_| !self.internal) {
            Some("LoadBalancer") => {
                (load_balancer_host(&service)?, &external["port"], info.external_url.as_ref())
            }
            Some("NodePort") => {
                // Namespace users cannot read Nodes.
                let host = host_address(&running_pod(session, set).await?["status"]);
                (host, &external["nodePort"], info.external_url.as_ref())
            }
            _ => (
                dns_name(session, service.name()),
                &port["port"],
                info.read_url.as_ref().filter(|_| self.read),
            ),
        };
        let mut variables = read_secret(session, &info.secret).await?;
        let address = [("host", host), ("port", port.to_string()), ("namespace", session.namespace.clone())];
        variables.extend(address.map(|(name, value)| (name.to_owned(), value)));
        Ok(templates::expand_url(pattern.unwrap_or(&info.url), &variables)?)
    }
}

fn dns_name(session: &Session, service: &str) -> String {
    format!("{service}.{}.svc", session.namespace)
}

/// Returns the address of a pod's host. If that has only IPv6, its first address is that of the pods' bridge.
fn host_address(status: &Value) -> String {
    let network = |field: &str| Some(status[field].as_str()?.parse::<Ipv4Addr>().ok()?.to_bits() >> 16);
    let is_bridge = network("hostIP").is_some() && network("hostIP") == network("podIP");
    let second = status["hostIPs"][1]["ip"].as_str().filter(|_| is_bridge);
    second.or(status["hostIP"].as_str()).unwrap_or_default().to_owned()
}

fn load_balancer_host(service: &Value) -> Result<String, Error> {
    let ingress = &service["status"]["loadBalancer"]["ingress"][0];
    ingress["ip"].as_str().or(ingress["hostname"].as_str()).map(str::to_owned).ok_or_else(|| {
        Error::plain(format!(
            "svc/{} has no external address: use --internal, or --expose=NodePort if another Service has its port",
            service.name()
        ))
    })
}

async fn read_secret(session: &Session, name: &str) -> Result<BTreeMap<String, String>, Error> {
    Ok(templates::secret_values(&session.api.get(&session.url("secrets", name).await?).await?)?)
}

/// Returns a running pod of the set, preferably a ready one.
async fn running_pod(session: &Session, set: &Value) -> Result<Value, Error> {
    let reference = format!("sts/{}", set.name());
    let mut pods = pods::resolve_pods(session, &reference).await?.into_iter();
    pods.find(|pod| pod["status"]["phase"] == "Running").ok_or_else(|| {
        Error::plain(format!(
            "{reference} has no running pod: see {}",
            session.suggest(&format!("why {reference}"))
        ))
    })
}
