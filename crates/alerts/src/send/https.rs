//! The formats that use HTTP.

use http::header::CONTENT_TYPE;
use planner::alert::ReceiverFormat;
use planner::objects::name;
use proxy::Proxy;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, RequestBuilder};

use super::{Destination, INVALID_CA, connection_error};
use crate::message::Message;

const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

pub(super) async fn send(destination: &Destination<'_>, messages: &[Message]) -> Result<(), String> {
    let proxy =
        proxy::for_url(&destination.url.origin().ascii_serialization()).map_err(|error| error.to_string())?;
    let proxy = proxy.filter(|_| destination.service_address().is_none());
    let client = client(destination, proxy.as_ref()).await?;
    let describe = |error: reqwest::Error| {
        let route = proxy.as_ref().map(|proxy| format!(" (through {proxy})")).unwrap_or_default();
        connection_error(&error.without_url()) + &route
    };
    let mut status = request(&client, destination, messages).send().await.map_err(describe)?.status();
    // Some heartbeat services accept only GET.
    if destination.receiver.spec.format == ReceiverFormat::Heartbeat
        && matches!(status.as_u16(), 404 | 405 | 501)
    {
        status = client.get(destination.url.clone()).send().await.map_err(describe)?.status();
    }
    let hint = match status.as_u16() {
        200..300 => return Ok(()),
        300..400 => ", and redirects are not followed: use the final URL",
        400 | 405 | 415 | 422 => ": check the URL and the format",
        401 | 403 | 404 => ": check the URL and its credentials",
        _ => "",
    };
    Err(format!("the receiver responded with {status}{hint}"))
}

/// Builds a client for one message, so that no connections or CA certificates stay in memory.
async fn client(destination: &Destination<'_>, proxy: Option<&Proxy>) -> Result<Client, String> {
    let mut builder = Client::builder()
        .no_proxy()
        .redirect(Policy::none())
        .user_agent(concat!("stead/", env!("CARGO_PKG_VERSION")));
    // Behind a proxy, the host may be unable to resolve external names.
    if proxy.is_none() || !destination.is_cluster_wide() {
        let port = destination.url.port_or_known_default().unwrap_or_default();
        builder = builder.resolve_to_addrs(destination.host(), &destination.resolve(port).await?);
    }
    if let Some(proxy) = proxy {
        builder = builder.proxy(
            reqwest::Proxy::all(proxy.url_with_credentials()).map_err(|_| format!("cannot use {proxy}"))?,
        );
    }
    let certificates = Certificate::from_pem_bundle(&destination.ca).map_err(|_| INVALID_CA)?;
    let may_use_tls = destination.url.scheme() == "https" || proxy.is_some();
    let builder =
        if may_use_tls { builder.tls_certs_merge(certificates) } else { builder.tls_certs_only([]) };
    builder.build().map_err(|error| connection_error(&error))
}

/// Builds the request. reqwest turns the URL's user and password into basic authentication.
fn request(client: &Client, destination: &Destination<'_>, messages: &[Message]) -> RequestBuilder {
    let (mut url, receiver) = (destination.url.clone(), destination.receiver);
    match (receiver.spec.format, messages) {
        (ReceiverFormat::Alertmanager, _) => {
            let base = destination.url.path().trim_end_matches('/').trim_end_matches(ALERTMANAGER_PATH);
            url.set_path(&format!("{base}{ALERTMANAGER_PATH}"));
            client.post(url).json(&messages.iter().map(Message::postable_alert).collect::<Vec<_>>())
        }
        (ReceiverFormat::Webhook, [message]) => {
            client.post(url).json(&message.webhook(name(&receiver.metadata)))
        }
        (ReceiverFormat::Slack, [message]) => client.post(url).json(&message.slack()),
        (ReceiverFormat::Ntfy, [message]) => {
            let (headers, body) = message.ntfy();
            let request = client.post(url).header(CONTENT_TYPE, "text/plain; charset=utf-8").body(body);
            headers.into_iter().fold(request, |request, (name, value)| request.header(name, value))
        }
        _ => client
            .post(url)
            .json(&serde_json::json!({"heartbeat": true, "sender": destination.cx.config.host})),
    }
}
