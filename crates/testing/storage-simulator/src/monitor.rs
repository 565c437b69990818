//! The checks between two ticks, while nothing else runs.

use std::sync::atomic::Ordering;

use anyhow::Result;
use tokio::time::Instant;

use crate::harm::exempt;
use crate::report::Rule;
use crate::script::{Bug, NODES, Set};
use crate::site::Site;
use crate::{disk, repository};

pub(crate) fn on_idle(site: &Site) -> Result<()> {
    let sim = &site.sim;
    for node in NODES {
        let mut machine = site.machine(node);
        if machine.fence.is_some_and(|at| at <= Instant::now()) && sim.bug != Some(Bug::NodeIgnoresFence) {
            machine.pods.clear();
        }
    }
    site.write();
    if !sim.is_dirty.swap(false, Ordering::Relaxed) {
        return Ok(());
    }
    for set in Set::ALL {
        let is_writable = |node: &&str| {
            let is_running = site.machine(node).pods.contains_key(&set);
            is_running || site.agent(node).is_some_and(|agent| agent.mount(set).is_ok())
        };
        let nodes: Vec<&str> = NODES.into_iter().filter(is_writable).collect();
        if nodes.len() > 1 {
            sim.check(Err((Rule::TwoWriters, format!("{set:?} is writable on the nodes {nodes:?}"))));
        }
    }
    let mut copies = Vec::new();
    for node in NODES {
        if let Some(volumes) = &site.machine(node).disk {
            copies.extend(exempt(|| disk::survey(node, volumes))?);
        }
    }
    if sim.bug == Some(Bug::ChecksumsAreLost) {
        copies.iter().try_for_each(|copy| volumes::Checksums::discard(&copy.dir))?;
    }
    let mut oracle = sim.oracle();
    let backups =
        repository::survey(&sim.repository(), &oracle.backups, sim.is_drilling.load(Ordering::Relaxed))?;
    sim.check(oracle.check_backups(backups));
    sim.check(oracle.check_copies(copies));
    Ok(())
}
