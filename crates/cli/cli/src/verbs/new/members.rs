//! Checks a database's number of members against its pods and the nodes.

use apimachinery::annotations::REPLICATION;
use apimachinery::meta::ObjectExt;
use codec::Codec;
use serde_json::Value;
use templates::{Existing, Manifest, Request};

use crate::error::Error;
use crate::session::Session;
use crate::verbs::why::items;

/// Returns why it is unsafe to remove members now: those that stay might lack the latest writes, or a quorum.
pub(super) async fn unsafe_scale_down(
    session: &Session,
    request: &Request<'_>,
    existing: Option<&Existing>,
) -> Result<Option<String>, Error> {
    let counts = existing.and_then(Existing::replicas).zip(request.options.replicas);
    let Some((current, wanted)) = counts.filter(|(current, wanted)| wanted < current) else {
        return Ok(None);
    };
    let pods = session.resource("pods").await?.collection(Some(request.namespace));
    let pods = items(session.api.get(&pods).await?);
    let name = |ordinal: u32| format!("{}-{ordinal}", request.name);
    let find = |ordinal: u32| pods.iter().find(|pod| pod.name() == name(ordinal));
    let is_ready = |pod: &Value| {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        !pod.is_terminating() && conditions.any(|c| c["type"] == "Ready" && c["status"] == "True")
    };
    let claims = session.resource("persistentvolumeclaims").await?.collection(Some(request.namespace));
    let claims = items(session.api.get(&claims).await?);
    let has_no_volume = |ordinal: u32| {
        let own = format!("data-{}", name(ordinal));
        claims.iter().any(|claim| claim.name() == own && claim["status"]["phase"] == "Pending")
    };
    // A member that restarts during a growth can wait for new ones that no node has room for.
    let cancels_growth = (wanted..current).all(has_no_volume);
    let unready = (0..wanted).find(|ordinal| !find(*ordinal).is_some_and(is_ready));
    let (pod, problem) = match unready.filter(|_| !cancels_growth) {
        Some(ordinal) => (name(ordinal), "is not Ready, so it may lack the latest writes"),
        None if find(current).is_some() => (name(current), "has not left the database yet"),
        None => return Ok(None),
    };
    let why = session.suggest(&format!("why pod/{pod}"));
    Ok(Some(format!("--replicas {wanted} is unsafe while pod/{pod} {problem}: see {why}")))
}

/// Warns if the engine needs a majority of its members, and one of two nodes will have at least half of them.
pub(super) async fn warn_about_majority(session: &Session, manifest: &Manifest) -> Result<(), Error> {
    let needs_majority = |set: &&Value| {
        set["spec"]["replicas"].as_i64() > Some(1)
            && set.annotation(REPLICATION).is_some_and(|value| value.contains("failover=majority"))
    };
    let Some(set) = manifest.objects.iter().find(needs_majority) else { return Ok(()) };
    let Ok(nodes) = session.api.get(&session.resource("nodes").await?.collection(None)).await else {
        return Ok(());
    };
    let nodes = items(nodes).into_iter().filter_map(|node| Codec::read(node.into()).ok());
    if nodes.filter(|node| !plan_core::nodes::is_witness(node)).count() == 2 {
        session.eprintln(format!(
            "Warning: {} needs a majority of its own members, so with two nodes the loss of one can stop it, even \
             with a witness: add a third node, or use --replicas 1 with a standby copy",
            set.name()
        ))?;
    }
    Ok(())
}
