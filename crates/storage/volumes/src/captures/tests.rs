use std::fs;
use std::sync::Arc;

use jiff::Timestamp;
use storage_plan::copies::{Relation, compare};

use super::*;
use crate::persistent::tests::{open, spec};
use crate::{Cluster, NoWriters, ReplaceRequest, ReplaceStep, SnapshotSource};

fn capture(volumes: &Volumes) -> Position {
    volumes.begin_capture("v").unwrap().record().unwrap()
}

fn head(volumes: &Volumes, name: &str) -> Position {
    volumes.position(name).unwrap().unwrap()
}

fn snapshot(volumes: &Volumes, name: &str) -> Result<Position, VolumeError> {
    let snapshot = Some(SnapshotSource { volume: "v".into(), taken_at: 0 });
    volumes.copy(&VolumeSpec { snapshot, ..spec(name) }, "v", &NoWriters)?;
    Ok(volumes.describe(name)?.version().position.unwrap())
}

fn with_volume() -> (tempfile::TempDir, Volumes) {
    let (dir, volumes) = open();
    volumes.provision(&spec("v")).unwrap();
    (dir, volumes)
}

fn restart(volumes: &Volumes) -> Volumes {
    Volumes::open(&volumes.dir).unwrap()
}

#[test]
fn captures_are_ordered_by_their_freezes_and_recorded_only_afterwards() {
    let (_dir, volumes) = with_volume();
    let [first, second] = [(); 2].map(|()| volumes.begin_capture("v").unwrap());
    assert_eq!(volumes.position("v").unwrap(), None);
    let second = second.record().unwrap();
    let first = first.record().unwrap();
    assert!(second.follows(&first) && !first.includes(&second));
    assert_eq!(head(&restart(&volumes), "v"), second.open());
}

#[test]
fn each_start_begins_a_branch_and_leaves_few_entries() {
    let (_dir, volumes) = with_volume();
    let captures: Vec<_> = (0..5).map(|_| capture(&restart(&volumes))).collect();
    assert!(captures.iter().all(|earlier| head(&volumes, "v").includes(earlier)));
    assert_eq!(head(&volumes, "v").ancestors.len(), 4);
    assert_eq!(positions::branches(&volumes.dir.join("v")).unwrap().len(), 2);
}

#[test]
fn reverted_disk_does_not_repeat_a_position() {
    for is_restarted in [false, true] {
        let (_dir, volumes) = with_volume();
        let kept = capture(&volumes);
        let lost = capture(&volumes);
        positions::set_head(&volumes.dir.join("v"), Some(kept.point)).unwrap();
        let next = capture(&if is_restarted { restart(&volumes) } else { volumes });
        assert!(next.includes(&kept) && !next.includes(&lost) && !lost.includes(&next));
    }
}

#[test]
#[ignore = "needs root"]
fn full_disk_records_new_branches() {
    nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let script = "mount --make-rprivate / && mount -t tmpfs -o size=64k full \"$0\"";
    assert!(
        std::process::Command::new("sh").args(["-c", script]).arg(dir.path()).status().unwrap().success()
    );
    let volumes = Volumes::open(dir.path()).unwrap();
    let data = volumes.provision(&spec("v")).unwrap();
    let first = capture(&volumes);
    fs::write(data.join("fill"), vec![1; 1 << 20]).unwrap_err();
    let later = [(); 3].map(|()| capture(&restart(&volumes)));
    assert_eq!(head(&volumes, "v"), later[2].clone().open());
    assert!(later[2].includes(&first) && later[2].includes(&later[0]));
    rustix::mount::unmount(dir.path(), rustix::mount::UnmountFlags::DETACH).unwrap();
}

#[test]
fn rollback_follows_the_captures_that_it_gives_up_and_a_late_one_gets_no_position() {
    let (_dir, volumes) = with_volume();
    let kept = snapshot(&volumes, "first").unwrap();
    let given_up = snapshot(&volumes, "second").unwrap();
    let late = volumes.begin_capture("v").unwrap();
    let commit = ReplaceStep::Commit { operation: "rollback".into(), keep_empty: true };
    for step in [ReplaceStep::StageSnapshot("first".into()), commit] {
        let request = ReplaceRequest {
            volume: "v".into(),
            staged: spec("v.replaced-1"),
            step,
            is_disposable: false,
            kept_paths: Vec::new(),
        };
        volumes.replace(&request, None, &NoWriters).unwrap();
    }
    assert_eq!(late.record(), None);
    let next = capture(&volumes);
    assert!(next.includes(&kept) && !next.includes(&given_up) && next.follows(&given_up));
    assert_eq!(volumes.history("v").unwrap().trash[0].version.position, Some(given_up.open()));
}

#[test]
fn volumes_from_one_source_descend_from_it_and_diverge_from_each_other() {
    let (_dir, volumes) = with_volume();
    let source = snapshot(&volumes, "snapshot-1").unwrap();
    volumes.copy(&spec("clone"), "snapshot-1", &NoWriters).unwrap();
    let backup = VolumeSpec { position: Some(source.clone()), ..spec("recovered") };
    volumes.populate::<VolumeError>(&backup, |_| Ok(())).unwrap();
    let [original, clone, recovered] = ["v", "clone", "recovered"].map(|name| head(&volumes, name));
    assert!(clone.includes(&source) && recovered.includes(&source));
    assert!(!clone.includes(&original) && !recovered.includes(&original) && !recovered.includes(&clone));
}

#[test]
fn copy_that_was_set_aside_keeps_its_position_when_it_is_captured() {
    for is_captured in [false, true] {
        let (_dir, volumes) = with_volume();
        let last = Position { is_open: !is_captured, ..capture(&volumes) };
        volumes.record_end("v", Timestamp::now(), is_captured);
        volumes.rename("v", "v-superseded-1").unwrap();
        assert_eq!(volumes.begin_capture("v-superseded-1").unwrap().record(), Some(last));
    }
}

#[test]
fn adopted_copy_follows_the_later_captures_of_its_source() {
    let (_dir, volumes) = with_volume();
    let kept = capture(&volumes);
    volumes.record_end("v", Timestamp::now(), true);
    volumes.rename("v", "v-standby-1").unwrap();
    volumes.reassign(&VolumeSpec { time: None, ..volumes.describe("v-standby-1").unwrap() }).unwrap();
    let adopted = head(&volumes, "v-standby-1");
    assert!(adopted.is_open && adopted.includes(&kept) && adopted.follows(&kept.at(9)));
}

#[test]
fn snapshot_is_not_reused_after_a_divergence() {
    let (_dir, volumes) = with_volume();
    let source = Some(SnapshotSource { volume: "v".into(), taken_at: 0 });
    volumes.copy_on_schedule(&VolumeSpec { snapshot: source, ..spec("snap") }, "v", &NoWriters).unwrap();
    let kept = head(&volumes, "snap").point;
    let lost = capture(&volumes);
    assert!(volumes.is_unchanged("v", "snap", &|| true).unwrap());
    volumes.diverge("v", Some(kept)).unwrap();
    assert!(!capture(&volumes).includes(&lost));
    assert!(!volumes.is_unchanged("v", "snap", &|| true).unwrap());
}

/// A cluster in which `v` and `other` have PVs, and are not writable on this node.
#[derive(Debug)]
struct HandedOver;

impl Cluster for HandedOver {
    fn spec(&self, name: &str) -> Option<VolumeSpec> {
        ["v", "other"].contains(&name).then(|| VolumeSpec { claim: name.into(), ..spec(name) })
    }

    fn check_writable(&self, _: &Volumes, name: &str) -> Result<(), String> {
        self.spec(name).map_or(Ok(()), |_| Err("handed over".into()))
    }
}

#[test]
fn only_the_writable_copy_is_captured() {
    let (_dir, volumes) = with_volume();
    volumes.set_cluster(Arc::new(HandedOver));
    assert_eq!(volumes.begin_capture("v").unwrap_err().to_string(), "handed over");
    assert_eq!(snapshot(&volumes, "snap").unwrap_err().to_string(), "handed over");
}

#[test]
fn damaged_record_is_rebuilt_and_covers_no_copy_by_time() {
    let (_dir, volumes) = with_volume();
    let earlier = VolumeSpec { time: Some(Timestamp::now()), ..spec("v") }.version();
    let last = capture(&volumes);
    volumes.set_cluster(Arc::new(HandedOver));
    fs::write(volumes.dir.join("v/volume.json"), "").unwrap();
    let copy = volumes.copies_of("default", Some("v")).unwrap().remove(0);
    assert_eq!(compare(&copy.version, &earlier), Relation::Diverged);
    assert_eq!(copy.version.position, Some(last.open()));
    assert!(volumes.path("v").unwrap().is_dir());

    fs::remove_dir(volumes.dir.join("v/data")).unwrap();
    fs::write(volumes.dir.join("v/image"), [0; 4096]).unwrap();
    assert!(volumes.describe("v").unwrap().is_device());
}

#[test]
fn unreadable_record_is_an_error_only_for_its_volume() {
    let (_dir, volumes) = with_volume();
    volumes.provision(&HandedOver.spec("other").unwrap()).unwrap();
    volumes.set_cluster(Arc::new(HandedOver));
    // Reading a directory fails.
    let record = volumes.dir.join("v/volume.json");
    fs::remove_file(&record).and_then(|()| fs::create_dir(&record)).unwrap();
    let errors = [
        volumes.history("v").unwrap_err(),
        volumes.copies_of("default", Some("v")).unwrap_err(),
        volumes.provision(&spec("v")).unwrap_err(),
    ];
    assert!(errors.iter().all(|error| error.to_string().contains("v/volume.json")), "{errors:?}");
    assert_eq!(volumes.copies_of("default", Some("other")).unwrap().len(), 1);
    assert!(volumes.history("other").is_ok() && volumes.list().unwrap().len() == 2);
}
