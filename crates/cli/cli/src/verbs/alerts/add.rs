//! `alerts add`: creates a receiver with its Secret, and keeps them if a test message is accepted.

use std::path::PathBuf;

use apimachinery::meta::ObjectExt;
use planner::alert::{AlertReceiver, CA_KEY, ReceiverFormat, URL_KEY};
use serde_json::{Value, json};
use storage_plan::backup::API_VERSION;

use super::receivers::{secret_url, secret_value, test, test_annotation, wait_for_test};
use super::{Context, RECEIVERS, collection, coverage, typed, url_of};
use crate::api::{PatchType, Url, segment};
use crate::error::Error;
use crate::session::Session;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Add {
    /// An http(s) URL, or smtp(s)://USER:PASSWORD@HOST?to=ADDRESS; - reads it from stdin
    url: String,
    /// Format of the notifications; default: webhook, unless the URL implies another
    #[arg(long, value_parser = ReceiverFormat::ALL.map(ReceiverFormat::as_str))]
    format: Option<String>,
    /// Request the URL every minute, so that its service can report when stead is down
    #[arg(long, conflicts_with = "format")]
    heartbeat: bool,
    /// Name of the receiver; default: its format
    #[arg(long)]
    name: Option<String>,
    /// CA or self-signed certificate to trust, in addition to the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

impl Add {
    pub(super) async fn run(&self, cx: &Context<'_>) -> Result<(), Error> {
        let url = if self.url == "-" { std::io::read_to_string(std::io::stdin())? } else { self.url.clone() };
        let (session, url, ca) = (cx.session, url.trim(), self.read_ca()?);
        let implied = implied_format(url)?;
        let format = if self.heartbeat { ReceiverFormat::Heartbeat } else { implied };
        let format = self.format.as_deref().unwrap_or(format.as_str());
        let home = cx.home(RECEIVERS).await?;
        let existing = cx.list(RECEIVERS, home).await?;
        for receiver in &existing {
            let name = receiver.name();
            let is_same = typed::<AlertReceiver>(receiver).spec.format.as_str() == format
                && secret_value(session, receiver, URL_KEY).await.as_deref() == Some(url);
            if is_same && (ca.is_none() || ca == secret_value(session, receiver, CA_KEY).await) {
                test(session, receiver).await?;
                let text = format!("receiver {name} already exists, and accepted a test message\n");
                return cx.print(vec![receiver.clone()], &text);
            } else if is_same || self.name.as_deref() == Some(name) {
                let remove = format!("{} alerts remove {name} -n {home}", session.flags.program());
                return Err(Error::plain(format!(
                    "receiver {name} exists with other settings: run `{remove}` first"
                )));
            }
        }
        let mut names = (1..).map(|n| if n == 1 { format.to_owned() } else { format!("{format}-{n}") });
        let free = names.find(|name| existing.iter().all(|receiver| receiver.name() != name));
        let name = self.name.clone().or(free).unwrap_or_default();
        let mut data = json!({URL_KEY: url});
        if let Some(ca) = ca {
            data[CA_KEY] = ca.into();
        }
        let receiver = json!({"apiVersion": API_VERSION, "kind": "AlertReceiver", "spec": {"format": format},
            "metadata": {"name": name, "namespace": home, "annotations": test_annotation()}});
        let receiver = create(session, receiver, &data).await?;
        cx.print(
            vec![receiver],
            &format!("receiver {name} added for {}; it accepted a test message\n", coverage(home)),
        )
    }

    fn read_ca(&self) -> Result<Option<String>, Error> {
        let Some(path) = &self.ca_file else { return Ok(None) };
        let pem = crate::text::read(path).map_err(Error::plain)?;
        if !pem.contains("-----BEGIN CERTIFICATE-----") {
            return Err(Error::plain(format!(
                "--ca-file {} has no certificate: use a PEM file",
                path.display()
            )));
        }
        Ok(Some(pem.trim().to_owned()))
    }
}

/// Returns the format that a URL implies. The server validates the rest of the URL.
fn implied_format(url: &str) -> Result<ReceiverFormat, Error> {
    let uri = url.parse::<http::Uri>().unwrap_or_default();
    let scheme = url.split_once("://").unwrap_or_default().0.to_ascii_lowercase();
    let (host, path) =
        (uri.host().unwrap_or_default().to_ascii_lowercase(), uri.path().trim_end_matches('/'));
    match scheme.as_str() {
        "smtp" | "smtps" => Ok(ReceiverFormat::Email),
        "http" | "https" => Ok(match ReceiverFormat::of_host(&host) {
            Some(ReceiverFormat::Discord) if path.ends_with("/slack") => ReceiverFormat::Slack,
            Some(format) => format,
            None if path.ends_with("/api/v2/alerts") => ReceiverFormat::Alertmanager,
            None => ReceiverFormat::Webhook,
        }),
        _ => Err(Error::plain(
            "the URL must start with https:// or http://; for email, use smtp://HOST?to=ADDRESS",
        )),
    }
}

/// Creates and tests the receiver. After a failure or an interrupt, deletes what it created.
async fn create(session: &Session, mut receiver: Value, data: &Value) -> Result<Value, Error> {
    let api = &session.api;
    let secrets = Url::new(format!("/api/v1/namespaces/{}/secrets", segment(receiver.namespace())));
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"generateName": "alert-receiver-"}, "stringData": data});
    receiver["spec"]["secretName"] = api.create(&secrets, &secret).await?.name().into();
    let mut created = vec![secret_url(&receiver)];
    let attempt = async {
        let receiver = api.create(&collection(RECEIVERS, receiver.namespace()), &receiver).await?;
        created.push(url_of(RECEIVERS, &receiver));
        let owner = json!({"apiVersion": API_VERSION, "kind": "AlertReceiver", "name": receiver.name(), "uid": receiver.uid()});
        api.patch(
            &secret_url(&receiver),
            PatchType::Merge,
            &json!({"metadata": {"ownerReferences": [owner]}}),
        )
        .await?;
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => return Err(Error::plain("interrupted")),
            result = wait_for_test(session, &receiver) => result?,
        }
        Ok(receiver)
    };
    let result = attempt.await;
    if result.is_err() {
        for url in &created {
            if let Err(error) = api.delete(url, &json!({})).await
                && !error.is_not_found()
            {
                session.eprintln(format!("Warning: cannot delete {}: {error}", url.as_str()))?;
                return result;
            }
        }
        session.eprintln("the receiver was not added")?;
    }
    result
}
