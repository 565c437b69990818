//! From an invitation to a node's certificate.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use http::Request;
use http::header::DATE;
use http_body_util::BodyExt;
use jiff::{SignedDuration, Timestamp};
use kube::client::Body;
use kube::{Client, Config};
use rustls::pki_types::CertificateDer;
use serde_json::Value;
use tokio::time::sleep;

use super::authority;
use super::{Invitation, Membership, certificate};
use crate::instance::Instance;

/// How far two clocks may be apart: logs, events and tokens of pods go by them.
const SKEW: SignedDuration = SignedDuration::from_mins(1);
/// How long it may take until another server has taken over, and how often it is asked meanwhile.
const TAKEN_OVER: Duration = Duration::from_secs(10);
const AGAIN: Duration = Duration::from_millis(500);

/// Makes this machine the node `name` of the server that the invitation names. Nothing is kept here before that is so.
///
/// # Errors
/// One sentence; nothing has changed then, here or there.
pub(crate) async fn enter(invitation: &Invitation, name: &str, instance: &Instance) -> Result<Membership> {
    let authority = authority::find(invitation).await?;
    let client = stranger(invitation, &authority)?;
    check_server(&client, invitation).await?;
    let given = certificate::obtain(&client, name).await.map_err(|error| refused(error, invitation))?;
    Membership::begin(instance, &invitation.server, &authority, name, &given).await
}

/// A client with nothing but the token.
pub(super) fn stranger(invitation: &Invitation, authority: &CertificateDer<'_>) -> Result<Client> {
    let mut config = Config::new(invitation.server.0.clone());
    config.root_cert = Some(vec![authority.to_vec()]);
    config.auth_info.token = Some(invitation.token.clone().into());
    Ok(proxy::kube_client(config, proxy::Route::within_cluster(&invitation.server.0.to_string()))?)
}

fn refused(error: anyhow::Error, invitation: &Invitation) -> anyhow::Error {
    match error.downcast_ref::<kube::Error>() {
        Some(kube::Error::Api(status)) if status.code == 401 => token_is_over(invitation),
        _ => error,
    }
}

fn token_is_over(invitation: &Invitation) -> anyhow::Error {
    anyhow!(
        "{} does not take this token any more: tokens end after an hour; run `stead node token` there for a new one",
        invitation.server
    )
}

/// Looks at the server's clock and version, before anything is made there.
async fn check_server(client: &Client, invitation: &Invitation) -> Result<()> {
    let began = Instant::now();
    let answer = loop {
        match client.send(Request::get("/version").body(Body::empty())?).await {
            // It has shown its certificate a moment ago: another server takes over just now.
            Err(_) if began.elapsed() < TAKEN_OVER => sleep(AGAIN).await,
            answer => break answer.with_context(|| format!("{} does not answer", invitation.server))?,
        }
    };
    if answer.status() == 401 {
        return Err(token_is_over(invitation));
    }
    let date = answer.headers().get(DATE).and_then(|date| date.to_str().ok()).unwrap_or_default().to_owned();
    let body = answer.into_body().collect().await?.to_bytes();
    let version: Value = serde_json::from_slice(&body).unwrap_or_default();
    check_version(env!("CARGO_PKG_VERSION"), version["gitVersion"].as_str().unwrap_or_default())?;
    check_clock(Timestamp::now(), &date)
}

/// A machine runs the server's release or the one before, as upstream's nodes do, so that servers are upgraded first.
fn check_version(ours: &str, server: &str) -> Result<()> {
    let Some((_, theirs)) = server.split_once("+stead") else {
        bail!("the server is no stead ({server}): its nodes join in another way");
    };
    let release = |version: &str| {
        let mut numbers = version.split(['.', '-']).map(|part| part.parse::<u32>().unwrap_or_default());
        (numbers.next().unwrap_or_default(), numbers.next().unwrap_or_default())
    };
    let (here, there) = (release(ours), release(theirs));
    if here.0 == there.0 && (here.1 == there.1 || here.1 + 1 == there.1) {
        return Ok(());
    }
    bail!("this is stead {ours}, and the server is {theirs}: install stead {theirs} here, and join again")
}

/// `date` is what the server's answer said (RFC 9110 section 6.6.1).
fn check_clock(now: Timestamp, date: &str) -> Result<()> {
    let Ok(there) = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date) else { return Ok(()) };
    let ahead = now.duration_since(there);
    if ahead.abs() <= SKEW {
        return Ok(());
    }
    let apart = apimachinery::time::human_duration(ahead.unsigned_abs());
    let side = if ahead.is_positive() { "ahead of" } else { "behind" };
    bail!("the clock of this machine is {apart} {side} the server's: set both by NTP, and join again")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_may_be_one_release_behind_the_server_and_never_ahead() {
        let check = |ours, server| check_version(ours, server).map_err(|error| error.to_string());
        assert_eq!(check("0.1.0", "v1.36.0+stead0.1.7"), Ok(()));
        assert_eq!(check("0.1.0", "v1.36.0+stead0.2.0"), Ok(()));
        let refusal = check("0.3.0", "v1.36.0+stead0.2.0").unwrap_err();
        assert!(refusal.contains("install stead 0.2.0 here"), "{refusal}");
        assert!(check("0.1.0", "v1.36.0+stead0.3.0").is_err());
        assert!(check("0.1.0", "v1.36.0").unwrap_err().contains("no stead"));
    }

    #[test]
    fn clocks_that_are_far_apart_are_told_with_which_is_ahead() {
        let now: Timestamp = "2026-12-22T12:00:00Z".parse().unwrap();
        let check = |date| check_clock(now, date).map_err(|error| error.to_string());
        assert_eq!(check("Tue, 22 Dec 2026 12:00:30 GMT"), Ok(()));
        let refusal = check("Tue, 22 Dec 2026 15:00:00 GMT").unwrap_err();
        assert!(refusal.contains("is 3h behind the server's"), "{refusal}");
        assert!(check("Mon, 21 Dec 2026 12:00:00 GMT").unwrap_err().contains("ahead of"));
    }
}
