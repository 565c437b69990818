//! `stead certificate ls`.

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use apimachinery::meta::ObjectExt;
use apimachinery::time::{format_seconds, human_age};
use apiserver::pki::CertificateInfo;
use cluster::certificates::NODE_CERTIFICATE;
use cluster::join::{self, Membership};
use datadir::Instance;
use http::Method;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};
use stead_console::{format_error, outln};

/// The certificates in `DIR/pki`.
const FILES: [&str; 7] =
    ["ca", "server", "admin", "front-proxy-ca", "front-proxy-client", "etcd/ca", "etcd/member"];
const API_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Format {
    /// All fields, as JSON
    Json,
    /// All fields, as YAML
    Yaml,
    /// Names only
    Name,
}

#[derive(Serialize)]
struct Row {
    name: String,
    #[serde(flatten)]
    info: CertificateInfo,
}

pub(super) async fn run(instance: &Instance, format: Option<Format>) -> Result<()> {
    let mut rows = local_rows(instance).await?;
    if rows.is_empty() {
        bail!(
            "{} has no certificates yet: `{}` creates them",
            instance.dir.display(),
            instance.command("up")
        );
    }
    if !instance.role().is_agent() && instance.lock_holder().is_some() {
        match node_rows(instance).await {
            Ok(mut nodes) => {
                nodes.retain(|node| rows.iter().all(|row| row.name != node.name));
                rows.extend(nodes);
            }
            Err(error) => eprintln!("warning: other nodes are not listed: {}", format_error(&error)),
        }
    }
    let text = match format {
        None => table(&rows, Timestamp::now()),
        Some(Format::Json) => format!("{:#}", json!(rows)),
        Some(Format::Yaml) => apimachinery::yaml::to_string(&json!(rows)),
        Some(Format::Name) => rows.into_iter().map(|row| row.name + "\n").collect(),
    };
    outln!("{}", text.trim_end());
    Ok(())
}

async fn local_rows(instance: &Instance) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    // A worker may have the files of its time as a server.
    for name in FILES.into_iter().filter(|_| !instance.role().is_agent()) {
        let path = instance.dir.join(format!("pki/{name}.crt"));
        let pem = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            pem => pem.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let info = CertificateInfo::parse(&pem)
            .with_context(|| format!("{} is damaged: copy it from a backup", path.display()))?;
        rows.push(Row { name: name.to_owned(), info });
    }
    if instance.role().is_member() {
        let membership = Membership::open(instance).await?;
        let ca = CertificateInfo::parse(&membership.ca_bundle()?).filter(|_| instance.role().is_agent());
        rows.extend(ca.map(|info| Row { name: "ca".to_owned(), info }));
        rows.push(Row { name: format!("node/{}", membership.node), info: membership.certificate()? });
    }
    Ok(rows)
}

/// Returns the certificates as the nodes report them.
async fn node_rows(instance: &Instance) -> Result<Vec<Row>> {
    let client = join::local_first_client(instance).await?;
    let request = informers::send_json(&client, Method::GET, "/api/v1/nodes", &Value::Null);
    let nodes = tokio::time::timeout(API_TIMEOUT, request).await.context("the API does not respond")??;
    let row = |node: &Value| {
        node.annotation(plan_core::nodes::JOINED)?;
        let info = serde_json::from_str(node.annotation(NODE_CERTIFICATE)?).ok()?;
        Some(Row { name: format!("node/{}", node.name()), info })
    };
    Ok(nodes["items"].as_array().into_iter().flatten().filter_map(row).collect())
}

fn table(rows: &[Row], now: Timestamp) -> String {
    let line = |Row { name, info }: &Row| {
        let remaining = if info.expires > now { human_age(now, info.expires) } else { "expired".to_owned() };
        // A node is not trusted to write to the terminal.
        let issuer = info.issuer.replace(char::is_control, "?");
        format!(
            "{name}\t{issuer}\t{}\t{remaining}",
            stead_console::local_times(&format_seconds(info.expires))
        )
    };
    let lines: Vec<String> = rows.iter().map(line).collect();
    cli::align_columns(&format!("NAME\tISSUER\tEXPIRES\tREMAINING\n{}", lines.join("\n")), 3)
}
