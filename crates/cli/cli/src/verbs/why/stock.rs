//! Reports the stock database servers that run, but not as their manifest suggests.

use explain::Chain;
use explain::stock::{self, Unreplicated};
use plan_core::World;
use plan_core::configuration::SECRET;
use plan_core::workload::{Workload, WorkloadRef};
use serde_json::{Value, json};

use crate::error::Error;
use crate::manifests::ResolvedObject;
use crate::resource::Resource;
use crate::session::Session;

/// Adds the stock servers of the world, optionally of one kind of workload, to the text and the data of `why`.
pub(super) fn report(
    session: &Session,
    world: &World,
    kind: Option<&str>,
    text: &mut String,
    data: &mut Value,
) {
    let mut chain = stock::problems(world, kind);
    if !chain.causes.is_empty() {
        chain.map_commands(&|command| session.flags.add_to(command));
        text.push_str(&chain.to_string());
        data["stockServers"] = json!(chain.causes);
    }
}

/// Warns about the applied workloads whose servers do not replicate.
pub(crate) async fn warn_after_apply(session: &Session, applied: &[ResolvedObject]) -> Result<(), Error> {
    for manifest in applied {
        if let Some(mut chain) = unreplicated(session, manifest).await {
            chain.map_commands(&|command| session.flags.add_to(command));
            format!("Warning: {chain}").lines().try_for_each(|line| session.eprintln(line))?;
        }
    }
    Ok(())
}

async fn unreplicated(session: &Session, manifest: &ResolvedObject) -> Option<Chain> {
    let reference = WorkloadRef::new(&manifest.resource.kind, &manifest.name)?;
    let ns = &*manifest.namespace;
    let containers = manifest.object["spec"]["template"]["spec"]["containers"].as_array()?;
    containers.iter().find_map(|container| stock::StockImage::of(container["image"].as_str()?))?;
    // The stored object also has the replicas and the annotation that other commands have set.
    let mut world = World::default();
    load(session, &mut world, &manifest.resource.kind, ns, &manifest.name).await?;
    let inputs = Unreplicated::inputs(Workload::find(&world, ns, reference)?);
    let inputs = Vec::from_iter(inputs.into_iter().map(|(resource, name)| (resource, name.to_owned())));
    for (resource, name) in inputs {
        let kind = if resource == SECRET { "Secret" } else { "ConfigMap" };
        load(session, &mut world, kind, ns, &name).await;
    }
    let found = Unreplicated::find(&world, Workload::find(&world, ns, reference)?)?;
    Some(Chain { causes: vec![found.cause()] })
}

/// Adds an object to the world, if it exists and the user may read it.
async fn load(session: &Session, world: &mut World, kind: &str, ns: &str, name: &str) -> Option<()> {
    let kind = *World::KINDS.iter().find(|known| known.1 == kind)?;
    let resource = Resource::from(registry::by_gvk(kind.0, kind.1)?);
    let object = session.api.quiet().get(&resource.url(ns, name)).await.ok()?;
    world.apply(kind, object).ok().map(drop)
}
