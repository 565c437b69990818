//! The decisions that only the user can make before a disaster recovery.

use std::path::Path;

use anyhow::Result;
use apimachinery::meta::ObjectExt;
use cli::data::backup::{HostVolumes, RestoreArgs};
use datadir::Instance;
use plan_core::recovery::Purpose;
use stead_console::{Consent, Out, can_ask, gate};
use storage_plan::backup::gaps::{Gap, GapKind};
use storage_plan::backup::recovery::{HostVolume, change_plan};

use super::is_core;
use super::select::Selected;

/// Returns the purpose that the flags declare, or else asks for it at a terminal.
pub(super) fn purpose(request: &RestoreArgs) -> Result<Purpose> {
    let (declared, out) = (request.purpose.purpose(), Out::stdout());
    if declared != Purpose::Unconfirmed || request.yes() || !can_ask(&out) {
        return Ok(declared);
    }
    writeln!(out, "Does this cluster replace the original?");
    writeln!(out, "  replacement  the original is gone for good");
    writeln!(out, "  rehearsal    this is a test: pods cannot connect to the outside, and no CronJob runs");
    loop {
        out.write(b"Type one of these, or press Enter to answer later: ")?;
        let mut response = String::new();
        std::io::stdin().read_line(&mut response)?;
        match response.trim() {
            "replacement" => return Ok(Purpose::Production),
            "rehearsal" => return Ok(Purpose::Rehearsal),
            "" => return Ok(Purpose::Unconfirmed),
            _ => {}
        }
    }
}

/// Fails if the recovery would pass over newer data without the user's consent. Otherwise drops the volumes whose
/// directories are kept.
pub(super) fn settle(
    selected: &mut Selected,
    request: &RestoreArgs,
    purpose: Purpose,
    data_dir: &Path,
) -> Result<()> {
    let surviving = match (request.host_volumes, purpose) {
        // A rehearsal tests the backup, and must not write to the original's directories.
        (Some(HostVolumes::Restore), _) | (None, Purpose::Rehearsal) => Vec::new(),
        _ => surviving_volumes(selected, request, data_dir)?,
    };
    let undecided = if request.host_volumes.is_none() { &surviving[..] } else { &[] };
    let damaged = if request.skip_damaged { &[] } else { &selected.damaged[..] };
    gate(&Out::stdout(), &change_plan(undecided, damaged), Consent::Given)?;
    for HostVolume { name, path, node } in surviving {
        selected.volumes.remove(&name);
        selected.assembly.sources.remove(&name);
        let reason = format!("its directory {path} is kept");
        selected.assembly.gaps.push(Gap {
            kind: GapKind::Skipped,
            name: format!("pv:{name}"),
            volume: name,
            node,
            reason,
        });
    }
    Ok(())
}

/// Returns the volumes in the backup whose directories this machine has, or whose nodes may reconnect.
fn surviving_volumes(selected: &Selected, request: &RestoreArgs, data_dir: &Path) -> Result<Vec<HostVolume>> {
    let (flags, objects) = (&request.nodes, &selected.assembly.objects);
    let mut volumes = HostVolume::all(objects);
    volumes.retain(|volume| selected.volumes.contains_key(&volume.name));
    if volumes.is_empty() {
        return Ok(volumes);
    }
    let local = datadir::node_name(flags.node_name.as_deref(), &Instance::at(data_dir))?;
    let has_old_name = objects.iter().any(|object| is_core(object, "Node") && object.name() == local);
    let replaced = if has_old_name { &local } else { &selected.metadata.node };
    let may_reconnect = |node: &String| {
        flags.keep_nodes && node != replaced && flags.map_node.iter().all(|(old, _)| old != node)
    };
    let has_files = |path: &String| {
        let entries = std::fs::read_dir(path).into_iter().flatten();
        entries.flatten().any(|entry| entry.file_name() != "lost+found")
    };
    volumes.retain(|volume| may_reconnect(&volume.node) || has_files(&volume.path));
    Ok(volumes)
}
