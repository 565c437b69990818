//! Formats volumes for output.

use std::fmt::Write;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use apimachinery::size::format_bytes;
use cli::data::volume::Format;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::World;
use plan_core::storage::inventory::{self, VolumeUse};
use serde_json::{Value, json};
use storage_plan::standby::{self, StandbyCopy};
use volumes::{Backing, VolumeSpec, Volumes};

/// The state of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The PV's phase: Bound, Released, Available or Failed.
    Phase(String),
    /// Deleted at the first time, and not removed yet. It expires at the second, if any.
    InTrash(SystemTime, Option<SystemTime>),
    /// On disk without a PV.
    Orphaned,
    /// On disk. Nothing more is known, because stead is not running.
    OnDisk,
    /// The PV exists, but its data does not.
    Missing,
    /// The PV exists, and its disk is not available.
    Unmounted,
    /// The PV's phase, and the other node that stores the data.
    OnOtherNode(String, String),
    /// Snapshot data, with the name of its VolumeSnapshot if there is one.
    Snapshot(Option<String>),
}

/// A volume.
#[derive(Clone, Debug)]
pub(super) struct Row {
    name: String,
    claim: Option<String>,
    stateful_set: Option<String>,
    pods: Vec<String>,
    size: Option<u64>,
    used: Option<u64>,
    /// `directory`, `ext4`, `xfs` or `block`.
    backing: &'static str,
    /// The `--volume-path` of its disk.
    disk: Option<PathBuf>,
    standby: Option<StandbyCopy>,
    state: State,
}

impl Row {
    /// Returns whether the disk and the API objects disagree.
    pub(super) fn is_inconsistent(&self) -> bool {
        matches!(self.state, State::Orphaned | State::Missing)
    }

    fn new(name: &str, spec: Option<&VolumeSpec>, used: Option<u64>, state: State) -> Self {
        Self {
            name: name.to_owned(),
            claim: spec.map(|spec| format!("{}/{}", spec.namespace, spec.claim)),
            stateful_set: None,
            pods: Vec::new(),
            size: spec.map(|spec| spec.capacity_bytes),
            used,
            backing: spec.map_or("-", backing),
            disk: spec.and_then(|spec| spec.disk.clone()),
            standby: None,
            state,
        }
    }
}

fn backing(spec: &VolumeSpec) -> &'static str {
    match (spec.backing, spec.fs_type) {
        (Backing::Directory, _) => "directory",
        (Backing::Image, Some(fs_type)) => fs_type.name(),
        (Backing::Image, None) => "block",
    }
}

/// Returns the volumes on the disk of node `local_node`, those missing from it, and those on other nodes.
pub(super) fn rows(volumes: &Volumes, world: Option<&World>, local_node: &str) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    let on_disk = volumes.list()?;
    for volume in &on_disk {
        let usage = world.and_then(|world| inventory::volume_use(world, &volume.name));
        let state = match (world, &usage) {
            (None, _) => State::OnDisk,
            (Some(world), _) if volume.spec.as_ref().is_some_and(|spec| spec.snapshot.is_some()) => {
                State::Snapshot(inventory::snapshot_for_handle(world, &volume.name))
            }
            (Some(world), None) if is_provisioning(world, &volume.name) => State::Phase("Pending".to_owned()),
            (_, None) => State::Orphaned,
            (_, Some(usage)) => State::Phase(usage.phase.clone()),
        };
        let mut row = Row::new(&volume.name, volume.spec.as_ref(), volumes.used(&volume.name)?, state);
        if let Some(VolumeUse { claim, stateful_set, pods, .. }) = usage {
            (row.claim, row.stateful_set, row.pods) = (claim.or(row.claim), stateful_set, pods);
        }
        rows.push(row);
    }
    let trash = volumes.trash()?;
    for trashed in &trash {
        let used = volumes.used_in_trash(trashed);
        rows.push(Row::new(
            &trashed.name,
            trashed.spec.as_ref(),
            Some(used),
            State::InTrash(trashed.deleted_at, trashed.expires_at()),
        ));
    }
    if let Some(world) = world {
        // The data of a volume goes to the trash before its object is deleted.
        let is_local =
            |name: &str| on_disk.iter().any(|v| v.name == name) || trash.iter().any(|t| t.name == name);
        let disks = volumes.available_disks();
        for name in inventory::provisioned_volumes(world).filter(|name| !is_local(name)) {
            let mut row = Row::new(name, None, None, State::Missing);
            row.disk = world.volumes.get("", name).and_then(|volume| VolumeSpec::from_volume(volume).disk);
            if !disks.iter().any(|disk| disk.disk() == row.disk.as_deref()) {
                row.state = State::Unmounted;
            }
            if let Some(VolumeUse { phase, claim, stateful_set, pods }) = inventory::volume_use(world, name) {
                (row.claim, row.stateful_set, row.pods) = (claim, stateful_set, pods);
                if let Some(owner_node) =
                    inventory::volume_node(world, name).filter(|owner_node| *owner_node != local_node)
                {
                    row.state = State::OnOtherNode(phase, owner_node.to_owned());
                }
            }
            rows.push(row);
        }
        for row in &mut rows {
            row.standby = world
                .volumes
                .get("", &row.name)
                .and_then(|volume| standby::of_volume(world, volume))
                .cloned();
        }
    }
    Ok(rows)
}

/// Returns whether the node is populating the volume for a PVC and has yet to create the PV.
fn is_provisioning(world: &World, volume: &str) -> bool {
    let Some(uid) = volume.strip_prefix("pvc-") else { return false };
    let is_unbound =
        |claim: &PersistentVolumeClaim| claim.spec.as_ref().is_none_or(|spec| spec.volume_name.is_none());
    world.claims.iter().any(|claim| claim.metadata.uid.as_deref() == Some(uid) && is_unbound(claim))
}

/// Formats a list of volumes. Each line ends with a newline.
pub(super) fn format_list(rows: &[Row], format: Option<Format>, now: SystemTime) -> String {
    match format {
        None => table(rows, now) + &advice(rows),
        Some(Format::Name) => rows.iter().fold(String::new(), |out, row| out + &row.name + "\n"),
        Some(Format::Json) => {
            let all: Vec<Value> = rows.iter().map(to_json).collect();
            format!("{:#}\n", Value::from(all))
        }
    }
}

fn to_json(row: &Row) -> Value {
    let deleted = match row.state {
        State::InTrash(since, _) => jiff::Timestamp::try_from(since).ok().map(|at| at.to_string()),
        _ => None,
    };
    json!({
        "name": row.name, "claim": row.claim, "set": row.stateful_set, "pods": row.pods, "size": row.size,
        "used": row.used, "backing": row.backing, "state": state_name(&row.state), "deleted": deleted,
        "disk": row.disk,
        "standby": row.standby.as_ref().map(|copy| json!({"node": copy.spec.node_name, "syncTime": copy.status.sync_time})),
    })
}

fn state_name(state: &State) -> &str {
    match state {
        State::Phase(phase) | State::OnOtherNode(phase, _) => phase,
        State::InTrash(..) => "InTrash",
        State::Orphaned => "Found",
        State::OnDisk => "OnDisk",
        State::Missing => "Missing",
        State::Unmounted => "Unmounted",
        State::Snapshot(_) => "Snapshot",
    }
}

fn table(rows: &[Row], now: SystemTime) -> String {
    let bytes = |bytes: Option<u64>| bytes.map_or_else(|| "-".to_owned(), format_bytes);
    let or_dash = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
    let lines = rows.iter().map(|row| {
        let state = match &row.state {
            State::InTrash(_, Some(end)) => format!("InTrash ({} left)", trash_time_left(*end, now)),
            State::InTrash(_, None) => "InTrash (held)".to_owned(),
            State::Snapshot(Some(snapshot)) => format!("Snapshot ({snapshot})"),
            State::OnOtherNode(phase, node) => format!("{phase} (on {node})"),
            _ => state_name(&row.state).to_owned(),
        };
        [
            row.name.clone(),
            or_dash(row.claim.as_deref().unwrap_or_default()),
            or_dash(row.stateful_set.as_deref().unwrap_or_default()),
            or_dash(&row.pods.join(",")),
            bytes(row.size),
            bytes(row.used),
            match &row.disk {
                Some(disk) => format!("{} ({})", row.backing, disk.display()),
                None => row.backing.to_owned(),
            },
            state,
            row.standby.as_ref().map_or_else(|| "-".to_owned(), |copy| standby_age(copy, now)),
        ]
    });
    let header =
        ["NAME", "CLAIM", "SET", "POD", "SIZE", "USED", "BACKING", "STATE", "STANDBY"].map(str::to_owned);
    let lines: Vec<_> = std::iter::once(header).chain(lines).collect();
    let width = |column: usize| lines.iter().map(|line| line[column].len()).max().unwrap_or(0);
    let columns = lines[0].len() - usize::from(rows.iter().all(|row| row.standby.is_none()));
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut out = String::new();
    for line in &lines {
        let padded = line.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        let padded = padded.collect::<Vec<_>>().join("   ");
        // Writing to a string cannot fail.
        let _ = writeln!(out, "{}", padded.trim_end());
    }
    out
}

fn standby_age(copy: &StandbyCopy, now: SystemTime) -> String {
    let age = copy.sync_time().map(|time| now.duration_since(time.into()).unwrap_or_default());
    match (&*copy.spec.node_name, age) {
        ("", _) => "no node".to_owned(),
        (node, None) => format!("copying to {node}"),
        (node, Some(age)) => format!("{} old on {node}", apimachinery::time::human_duration(age)),
    }
}

/// Returns one line of advice for each volume that needs attention.
fn advice(rows: &[Row]) -> String {
    let mut out = String::new();
    for row in rows {
        let name = &row.name;
        let hint = match row.state {
            State::Orphaned => {
                format!("{name} has no PersistentVolume: `stead volume adopt {name}` returns it to its PVC\n")
            }
            State::InTrash(..) => {
                format!("{name} is deleted: `stead volume undelete {name}` restores it\n")
            }
            State::Missing => format!(
                "{name} has a PersistentVolume, but no data on this disk: restore its folder from a backup\n"
            ),
            State::Unmounted => {
                format!("{name} is on a disk that is not mounted: its pods wait until it is\n")
            }
            State::Snapshot(None) => {
                format!("{name} has no VolumeSnapshot: `stead volume adopt {name}` creates one\n")
            }
            State::Phase(ref phase) if phase == "Released" => format!(
                "{name} is kept without its PVC: `stead volume adopt {name}` returns it, `stead volume rm {name}` \
                 deletes it\n"
            ),
            State::OnOtherNode(ref phase, ref node) if phase == "Released" => format!(
                "{name} is kept without its PVC: `volume adopt` and `volume rm` work for it on node {node}\n"
            ),
            State::Phase(_) | State::OnOtherNode(..) | State::OnDisk | State::Snapshot(Some(_)) => continue,
        };
        out += &hint;
    }
    if out.is_empty() { out } else { format!("\n{out}") }
}

/// Formats the time that a deleted volume has left in the trash.
pub(super) fn trash_time_left(expires_at: SystemTime, now: SystemTime) -> String {
    let minutes = expires_at.duration_since(now).unwrap_or(Duration::ZERO).as_secs() / 60;
    match minutes / 60 {
        0 => format!("{minutes} min"),
        hours @ 1..48 => format!("{hours} h"),
        hours => format!("{} days", hours / 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str, state: State) -> Row {
        Row {
            name: name.to_owned(),
            claim: Some("default/data-db-0".to_owned()),
            stateful_set: Some("db".to_owned()),
            pods: vec!["db-0".to_owned()],
            disk: None,
            standby: None,
            size: Some(10 << 30),
            used: Some(1_500_000),
            backing: "ext4",
            state,
        }
    }

    #[test]
    fn list_includes_advice() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(100_000);
        let rows = [
            row("pvc-a", State::Phase("Bound".to_owned())),
            row(
                "pvc-b",
                State::InTrash(now - Duration::from_secs(3600), Some(now + Duration::from_hours(23))),
            ),
            Row { stateful_set: None, pods: Vec::new(), size: None, ..row("pvc-c", State::Orphaned) },
            Row { used: None, ..row("pvc-d", State::Missing) },
            Row {
                stateful_set: None,
                pods: Vec::new(),
                ..row("snapshot-e", State::Snapshot(Some("default/e".to_owned())))
            },
            Row { stateful_set: None, pods: Vec::new(), ..row("snapshot-f", State::Snapshot(None)) },
            Row { stateful_set: None, pods: Vec::new(), ..row("pvc-g", State::Phase("Released".to_owned())) },
            Row { used: None, ..row("pvc-h", State::OnOtherNode("Bound".to_owned(), "b".to_owned())) },
            Row { used: None, ..row("pvc-i", State::OnOtherNode("Released".to_owned(), "b".to_owned())) },
        ];
        insta::assert_snapshot!(format_list(&rows, None, now), @r"
        NAME         CLAIM               SET   POD    SIZE   USED    BACKING   STATE
        pvc-a        default/data-db-0   db    db-0   10Gi   1.4Mi   ext4      Bound
        pvc-b        default/data-db-0   db    db-0   10Gi   1.4Mi   ext4      InTrash (23 h left)
        pvc-c        default/data-db-0   -     -      -      1.4Mi   ext4      Found
        pvc-d        default/data-db-0   db    db-0   10Gi   -       ext4      Missing
        snapshot-e   default/data-db-0   -     -      10Gi   1.4Mi   ext4      Snapshot (default/e)
        snapshot-f   default/data-db-0   -     -      10Gi   1.4Mi   ext4      Snapshot
        pvc-g        default/data-db-0   -     -      10Gi   1.4Mi   ext4      Released
        pvc-h        default/data-db-0   db    db-0   10Gi   -       ext4      Bound (on b)
        pvc-i        default/data-db-0   db    db-0   10Gi   -       ext4      Released (on b)

        pvc-b is deleted: `stead volume undelete pvc-b` restores it
        pvc-c has no PersistentVolume: `stead volume adopt pvc-c` returns it to its PVC
        pvc-d has a PersistentVolume, but no data on this disk: restore its folder from a backup
        snapshot-f has no VolumeSnapshot: `stead volume adopt snapshot-f` creates one
        pvc-g is kept without its PVC: `stead volume adopt pvc-g` returns it, `stead volume rm pvc-g` deletes it
        pvc-i is kept without its PVC: `volume adopt` and `volume rm` work for it on node b
        ");
        assert_eq!(format_list(&rows[..1], Some(Format::Name), now), "pvc-a\n");
        let parsed: Value = serde_json::from_str(&format_list(&rows, Some(Format::Json), now)).unwrap();
        assert_eq!(parsed[1]["state"], "InTrash");
        assert_eq!(parsed[1]["deleted"], "1970-01-02T02:46:40Z");
        assert_eq!(parsed[2]["size"], Value::Null);
    }

    #[test]
    fn provisioning_and_deleted_volumes_are_not_inconsistent() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(&dir.path().join("volumes")).unwrap();
        for name in ["pvc-deleted", "pvc-new", "pvc-odd"] {
            volumes.provision(&VolumeSpec { name: name.into(), ..VolumeSpec::default() }).unwrap();
        }
        volumes.delete("pvc-deleted", SystemTime::now()).unwrap();
        let mut world = World::default();
        let volume = |name: &str| {
            json!({"metadata": {"name": name, "uid": name,
                "annotations": {"pv.kubernetes.io/provisioned-by": "stead.dev/local"}},
                "spec": {"persistentVolumeReclaimPolicy": "Delete"}, "status": {"phase": "Released"}})
        };
        let mut remote = volume("pvc-far");
        let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["b"]});
        remote["spec"]["nodeAffinity"] =
            json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}});
        let claim = json!({"metadata": {"namespace": "default", "name": "data", "uid": "new"}, "spec": {}});
        for (kind, objects) in [
            (("v1", "PersistentVolume"), vec![volume("pvc-deleted"), volume("pvc-lost"), remote]),
            (("v1", "PersistentVolumeClaim"), vec![claim]),
        ] {
            assert!(world.replace(kind, objects, 0).1.is_empty());
        }
        let rows = rows(&volumes, Some(&world), "a").unwrap();
        let states: Vec<_> = rows.iter().map(|row| (row.name.as_str(), state_name(&row.state))).collect();
        let expected = [
            ("pvc-new", "Pending"),
            ("pvc-odd", "Found"),
            ("pvc-deleted", "InTrash"),
            ("pvc-far", "Released"),
            ("pvc-lost", "Missing"),
        ];
        assert_eq!(states, expected);
    }
}
