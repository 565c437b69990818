//! `top`: shows the resource usage of nodes and pods (`k8s.io/kubectl/pkg/cmd/top`).

mod history;

use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use serde_json::Value;

use self::history::{Period, Selection};
use crate::api::Url;
use crate::error::Error;
use crate::output::table::align;
use crate::session::Session;

const METRICS: &str = "/apis/metrics.k8s.io/v1beta1";

/// Flags of `top`.
#[derive(Clone, Debug, clap::Args)]
#[command(arg_required_else_help = true)]
pub struct Top {
    #[command(subcommand)]
    kind: Option<Kind>,
    #[command(flatten)]
    period: Period,
}

/// Subcommands of `top`.
#[derive(Clone, Debug, clap::Subcommand)]
enum Kind {
    /// Show the usage of pods
    #[command(alias = "pods", alias = "po")]
    Pod(TopPod),
    /// Show the usage of nodes
    #[command(alias = "nodes", alias = "no")]
    Node(TopNode),
}

/// Flags of `top pod`.
#[derive(Clone, Debug, Default, clap::Args)]
struct TopPod {
    /// Only this pod
    name: Option<String>,
    /// Pods of all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Only pods with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with = "name")]
    selector: Option<String>,
    /// Show each container
    #[arg(long)]
    containers: bool,
    /// Sort by usage: cpu, memory
    #[arg(long, value_name = "RESOURCE", value_parser = ["cpu", "memory"])]
    sort_by: Option<String>,
    /// Print no headings
    #[arg(long)]
    no_headers: bool,
}

/// Flags of `top node`.
#[derive(Clone, Debug, clap::Args)]
struct TopNode {
    /// Only this node
    name: Option<String>,
    /// Only nodes with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with = "name")]
    selector: Option<String>,
    /// Sort by usage: cpu, memory
    #[arg(long, value_name = "RESOURCE", value_parser = ["cpu", "memory"])]
    sort_by: Option<String>,
    /// Print no headings
    #[arg(long)]
    no_headers: bool,
}

/// CPU usage in millicores, and memory usage in bytes.
#[derive(Clone, Copy, Default)]
struct Usage {
    cpu: i64,
    memory: i64,
}

impl Usage {
    fn from_value(usage: &Value) -> Self {
        let amount = |name: &str| Quantity::from_value(&usage[name]).ok();
        Self {
            cpu: amount("cpu").map_or(0, Quantity::milli_value),
            memory: amount("memory").map_or(0, Quantity::value),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self { cpu: self.cpu + other.cpu, memory: self.memory + other.memory }
    }

    fn key(self, by: Option<&str>) -> i64 {
        match by {
            Some("cpu") => -self.cpu,
            Some(_) => -self.memory,
            None => 0,
        }
    }

    fn cells(self) -> [String; 2] {
        [format!("{}m", self.cpu), format!("{}Mi", self.memory >> 20)]
    }
}

impl Top {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        match (&self.kind, self.period.is_set()) {
            (Some(Kind::Pod(top)), false) => top.run(session).await,
            (Some(Kind::Node(top)), false) => top.run(session).await,
            (None, false) => {
                Err(Error::plain("specify what to show: top pod, top node, or top --since TIME"))
            }
            (Some(Kind::Pod(top)), true) => self.period.show(session, top.selection(session)?).await,
            (Some(Kind::Node(top)), true) => self.period.show(session, top.selection()?).await,
            (None, true) => self.period.show(session, TopPod::default().selection(session)?).await,
        }
    }
}

/// Fetches a list's items, or the one named object.
async fn items(
    session: &Session,
    url: Url,
    name: Option<&str>,
    selector: Option<&str>,
) -> Result<Vec<Value>, Error> {
    if let Some(name) = name {
        return Ok(vec![session.api.get(&Url::new(format!("{}/{name}", url.as_str()))).await?]);
    }
    let found = session.api.get(&url.with("labelSelector", selector.unwrap_or_default())).await?;
    Ok(found["items"].as_array().cloned().unwrap_or_default())
}

/// Rejects a flag that the history cannot serve.
fn reject_with_period(flag: &str, is_set: bool) -> Result<(), Error> {
    if is_set {
        return Err(Error::plain(format!(
            "{flag} applies only to the current usage, because the history has just the names and totals: omit it"
        )));
    }
    Ok(())
}

impl TopPod {
    fn selection(&self, session: &Session) -> Result<Selection, Error> {
        reject_with_period("--selector", self.selector.is_some())?;
        reject_with_period("--containers", self.containers)?;
        if self.all_namespaces && self.name.is_some() {
            return Err(Error::plain("a pod is in one namespace: omit its name or --all-namespaces"));
        }
        Ok(Selection {
            kind: "Pod",
            namespace: (!self.all_namespaces).then(|| session.namespace.clone()),
            name: self.name.clone(),
            with_namespaces: self.all_namespaces,
            sort_by: self.sort_by.clone(),
            no_headers: self.no_headers,
        })
    }

    async fn run(&self, session: &Session) -> Result<(), Error> {
        let namespace = session.namespace.clone();
        let url = if self.all_namespaces {
            Url::new(format!("{METRICS}/pods"))
        } else {
            Url::new(format!("{METRICS}/namespaces/{namespace}/pods"))
        };
        let pods = items(session, url, self.name.as_deref(), self.selector.as_deref()).await?;
        let mut rows: Vec<(i64, Vec<String>)> = Vec::new();
        for pod in &pods {
            let containers = pod["containers"].as_array().map(Vec::as_slice).unwrap_or_default();
            let namespace_cell = self.all_namespaces.then(|| pod.namespace().to_owned());
            let mut row = |used: Usage, names: Vec<String>| {
                let cells = namespace_cell.clone().into_iter().chain(names).chain(used.cells());
                rows.push((used.key(self.sort_by.as_deref()), cells.collect()));
            };
            let name = pod.name().to_owned();
            if self.containers {
                for container in containers {
                    let inner = container["name"].as_str().unwrap_or_default().to_owned();
                    row(Usage::from_value(&container["usage"]), vec![name.clone(), inner]);
                }
            } else {
                let all = containers.iter().map(|c| Usage::from_value(&c["usage"]));
                row(all.fold(Usage::default(), Usage::plus), vec![name]);
            }
        }
        if rows.is_empty() {
            return report_no_resources(session, if self.all_namespaces { None } else { Some(&namespace) });
        }
        let names: &[&str] = if self.containers { &["POD", "NAME"] } else { &["NAME"] };
        let namespace_cell = self.all_namespaces.then_some("NAMESPACE");
        let headings =
            namespace_cell.into_iter().chain(names.iter().copied()).chain(["CPU(cores)", "MEMORY(bytes)"]);
        print(session, headings.map(str::to_owned).collect(), rows, self.no_headers)
    }
}

impl TopNode {
    fn selection(&self) -> Result<Selection, Error> {
        reject_with_period("--selector", self.selector.is_some())?;
        Ok(Selection {
            kind: "Node",
            namespace: None,
            name: self.name.clone(),
            with_namespaces: false,
            sort_by: self.sort_by.clone(),
            no_headers: self.no_headers,
        })
    }

    async fn run(&self, session: &Session) -> Result<(), Error> {
        let url = Url::new(format!("{METRICS}/nodes"));
        let measured = items(session, url, self.name.as_deref(), self.selector.as_deref()).await?;
        let mut rows = Vec::new();
        for metrics in &measured {
            let node = session.api.get(&Url::new(format!("/api/v1/nodes/{}", metrics.name()))).await?;
            let (used, all) =
                (Usage::from_value(&metrics["usage"]), Usage::from_value(&node["status"]["allocatable"]));
            let percentage = |used: i64, all: i64| match all {
                0 => "<unknown>".to_owned(),
                all => format!("{}%", used * 100 / all),
            };
            let [cpu, memory] = used.cells();
            let cells = [
                metrics.name().to_owned(),
                cpu,
                percentage(used.cpu, all.cpu),
                memory,
                percentage(used.memory, all.memory),
            ];
            rows.push((used.key(self.sort_by.as_deref()), cells.to_vec()));
        }
        if rows.is_empty() {
            return report_no_resources(session, None);
        }
        let headings = ["NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)"];
        print(session, headings.map(str::to_owned).to_vec(), rows, self.no_headers)
    }
}

fn report_no_resources(session: &Session, namespace: Option<&str>) -> Result<(), Error> {
    session.eprintln(match namespace {
        Some(namespace) => format!("No resources found in {namespace} namespace."),
        None => "No resources found".to_owned(),
    })
}

fn print(
    session: &Session,
    headings: Vec<String>,
    mut rows: Vec<(i64, Vec<String>)>,
    no_headers: bool,
) -> Result<(), Error> {
    rows.sort();
    let headings = (!no_headers).then_some(headings);
    let all: Vec<Vec<String>> = headings.into_iter().chain(rows.into_iter().map(|(_, row)| row)).collect();
    session.print(align(&all))
}
