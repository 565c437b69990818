//! `connect`: runs a database's client in one of its pods, or prints what an application needs to connect.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::net::Ipv4Addr;

use apimachinery::meta::ObjectExt;
use serde_json::Value;
use templates::{Account, CONNECT_ANNOTATION, ConnectInfo};

use crate::error::Error;
use crate::pods;
use crate::remote::{self, Streams};
use crate::session::Session;

/// Keeps a forwarded port apart from that of a database on the user's own machine.
const LOCAL_PORT_OFFSET: u64 = 10_000;

/// Flags of `connect`.
#[derive(Clone, Debug, clap::Args)]
pub struct Connect {
    /// The name that was given to `stead new`
    name: String,
    /// Log in as the administrator instead of the application's user
    #[arg(long, conflicts_with = "print")]
    admin: bool,
    /// Log in as a user that `stead new` has added with --user or --database
    #[arg(long, value_name = "NAME", conflicts_with = "admin")]
    user: Option<String>,
    /// Use the Service for reads
    #[arg(long)]
    read: bool,
    /// Print the application's connection string, with the external address if the database is exposed, and with a
    /// forwarded port in a branch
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
        let account = self.find_account(session, name, &info).await?;
        if self.url {
            let external = self.exposed_read_service(session, &info).await?;
            let url =
                self.connection_string(session, &set, &info, external.unwrap_or(service), account).await?;
            session.restrict_stdout()?;
            return session.print_escaped(url + "\n");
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
        let role = match account {
            Some(account) => format!("user:{}", account.user),
            None if self.admin => "admin".to_owned(),
            None => "app".to_owned(),
        };
        let command = [&info.command[..], &[role, dns_name(session, service)], &self.args].concat();
        // A terminal would add carriage returns and error messages to redirected output.
        let streams = Streams { stdin: true, tty: io::stdin().is_terminal() && io::stdout().is_terminal() };
        let url = remote::command_url(session, &pod, &container, &command, streams).await?;
        remote::run(session, &url, streams).await
    }

    /// Returns the Service of `--expose-reads`, if it is open and the flags request it.
    async fn exposed_read_service<'a>(
        &self,
        session: &Session,
        info: &'a ConnectInfo,
    ) -> Result<Option<&'a String>, Error> {
        let Some(name) = info.external_read_service.as_ref().filter(|_| self.read && !self.internal) else {
            return Ok(None);
        };
        let service = session.api.find(&session.url("services", name).await?).await?;
        Ok(service.is_some_and(|service| service["spec"]["type"] != "ClusterIP").then_some(name))
    }

    /// Returns the user that `--user` names, unless that is the application's own.
    async fn find_account(
        &self,
        session: &Session,
        name: &str,
        info: &ConnectInfo,
    ) -> Result<Option<Account>, Error> {
        let Some(user) = &self.user else { return Ok(None) };
        let keys = read_secret(session, &info.secret).await?;
        if keys.get("username") == Some(user) {
            return Ok(None);
        }
        let mut accounts = Account::all(name, &keys);
        // The client of a template without further users would mistake the role for another one.
        accounts.retain(|account| !account.is_removed && info.account_command.is_some());
        let users = keys.get("username").into_iter().chain(accounts.iter().map(|account| &account.user));
        let users = Vec::from_iter(users.map(String::as_str)).join(", ");
        match accounts.into_iter().find(|account| account.user == *user) {
            None => Err(Error::plain(format!("invalid --user {user:?}: use one of {users}"))),
            found => Ok(found),
        }
    }

    async fn connection_string(
        &self,
        session: &Session,
        set: &Value,
        info: &ConnectInfo,
        service: &str,
        account: Option<Account>,
    ) -> Result<String, Error> {
        let service = session.api.get(&session.url("services", service).await?).await?;
        let port = &service["spec"]["ports"][0];
        let mut ports = service["spec"]["ports"].as_array().into_iter().flatten();
        let external = info.external_port.as_ref().and_then(|name| ports.find(|port| port["name"] == *name));
        let external = external.unwrap_or(port);
        let local_port;
        let (host, port, pattern) = match service["spec"]["type"].as_str().filter(|_| !self.internal) {
            Some(_) if is_isolated(session).await => {
                let remote = external["port"].as_u64().unwrap_or_default();
                local_port = Value::from(LOCAL_PORT_OFFSET + remote % LOCAL_PORT_OFFSET);
                let forward =
                    session.suggest(&format!("port-forward svc/{} {local_port}:{remote}", service.name()));
                session.eprintln(format!(
                    "the namespace is isolated, so this URL works while `{forward}` runs"
                ))?;
                (Ipv4Addr::LOCALHOST.to_string(), &local_port, info.external_url.as_ref())
            }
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
        if let Some(account) = account {
            let password = variables.remove(&account.password_key()).unwrap_or_default();
            let login = [("username", account.user), ("password", password), ("database", account.database)];
            variables.extend(login.map(|(name, value)| (name.to_owned(), value)));
        }
        let address = [("host", host), ("port", port.to_string()), ("namespace", session.namespace.clone())];
        variables.extend(address.map(|(name, value)| (name.to_owned(), value)));
        Ok(templates::expand_url(pattern.unwrap_or(&info.url), &variables)?)
    }
}

/// Returns whether the namespace is a copy, which no client outside it can reach.
async fn is_isolated(session: &Session) -> bool {
    let Ok(url) = session.url("networkpolicies", stead_api::restore::ISOLATION_POLICY).await else {
        return false;
    };
    session.api.quiet().get(&url).await.is_ok()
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
pub(super) async fn running_pod(session: &Session, set: &Value) -> Result<Value, Error> {
    let reference = format!("sts/{}", set.name());
    let mut pods = pods::resolve_pods(session, &reference).await?.into_iter();
    pods.find(|pod| pod["status"]["phase"] == "Running").ok_or_else(|| {
        Error::plain(format!(
            "{reference} has no running pod: see {}",
            session.suggest(&format!("why {reference}"))
        ))
    })
}
