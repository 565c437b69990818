//! Tests projected volumes as a process in a pod sees them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use volumes::{
    Medium, MountPointKind, ProjectedFile, VolumeError, create_projected_mount_point, projected_sub_path,
    set_up_projected, tear_down, write_projected,
};

fn file(path: &str, text: &str) -> ProjectedFile {
    ProjectedFile { path: path.into(), bytes: text.into(), mode: 0o644, owner: 0 }
}

fn volume() -> (tempfile::TempDir, std::path::PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let volume = dir.path().join("config");
    set_up_projected(&volume, Medium::Disk).unwrap();
    (dir, volume)
}

/// Returns the top-level symlinks of the volume with their targets.
fn top_level_links(volume: &Path) -> Vec<String> {
    let mut names: Vec<String> = fs::read_dir(volume)
        .unwrap()
        .map(|entry| entry.unwrap())
        .filter(|entry| !entry.file_name().to_str().unwrap().starts_with("..2"))
        .map(|entry| {
            let target = fs::read_link(entry.path()).unwrap().to_str().unwrap().to_owned();
            let target = if target.starts_with("..2") { "..<time>".into() } else { target };
            format!("{} -> {target}", entry.file_name().to_str().unwrap())
        })
        .collect();
    names.sort();
    names
}

fn timestamped_dir_count(volume: &Path) -> usize {
    let entries = fs::read_dir(volume).unwrap();
    entries.filter(|entry| entry.as_ref().unwrap().file_name().to_str().unwrap().starts_with("..2")).count()
}

#[test]
fn files_are_seen_through_the_data_link() {
    let (_dir, volume) = volume();
    let key = ProjectedFile { mode: 0o400, ..file("tls/server.key", "secret") };
    assert!(write_projected(&volume, &[file("app.conf", "a=1"), key], None).unwrap());
    assert_eq!(
        top_level_links(&volume),
        ["..data -> ..<time>", "app.conf -> ..data/app.conf", "tls -> ..data/tls"]
    );
    assert_eq!(fs::read_to_string(volume.join("app.conf")).unwrap(), "a=1");
    assert_eq!(fs::read_to_string(volume.join("tls/server.key")).unwrap(), "secret");
    assert_eq!(fs::metadata(volume.join("tls/server.key")).unwrap().mode() & 0o7777, 0o400);
    assert_eq!(fs::metadata(volume.join("..data")).unwrap().mode() & 0o7777, 0o755);
}

#[test]
fn update_replaces_all_files_atomically() {
    let (_dir, volume) = volume();
    write_projected(&volume, &[file("a", "1"), file("b", "1"), file("gone/x", "1")], None).unwrap();
    let before = fs::read_link(volume.join("..data")).unwrap();
    assert!(write_projected(&volume, &[file("a", "2"), file("b", "1"), file("new", "2")], None).unwrap());
    assert_ne!(fs::read_link(volume.join("..data")).unwrap(), before);
    assert_eq!(
        top_level_links(&volume),
        ["..data -> ..<time>", "a -> ..data/a", "b -> ..data/b", "new -> ..data/new"]
    );
    assert_eq!(fs::read_to_string(volume.join("a")).unwrap(), "2");
    assert_eq!(timestamped_dir_count(&volume), 1, "the old one is gone");
}

#[test]
#[ignore = "needs root"]
fn writing_identical_files_is_a_noop() {
    let (_dir, volume) = volume();
    let files = [file("a", "1"), file("d/b", "2")];
    assert!(write_projected(&volume, &files, None).unwrap());
    let before = fs::read_link(volume.join("..data")).unwrap();
    assert!(!write_projected(&volume, &files, None).unwrap());
    assert_eq!(fs::read_link(volume.join("..data")).unwrap(), before);
    for other in [
        vec![file("a", "1")],
        vec![file("a", "1"), file("d/b", "other")],
        vec![file("a", "1"), ProjectedFile { mode: 0o600, ..file("d/b", "other") }],
    ] {
        assert!(write_projected(&volume, &other, None).unwrap(), "{other:?}");
    }
}

#[test]
fn an_empty_volume_has_only_its_data_link() {
    let (_dir, volume) = volume();
    assert!(write_projected(&volume, &[], None).unwrap());
    assert!(!write_projected(&volume, &[], None).unwrap());
    assert_eq!(top_level_links(&volume), ["..data -> ..<time>"]);
}

#[test]
#[ignore = "needs root"]
fn interrupted_update_is_completed() {
    let (_dir, volume) = volume();
    write_projected(&volume, &[file("a", "1")], None).unwrap();
    // Simulate stead being killed before the rename, and after the rename but before creating the links.
    std::os::unix::fs::symlink("..2001_01_01_00_00_00.0", volume.join("..data_tmp")).unwrap();
    fs::remove_file(volume.join("a")).unwrap();
    assert!(!write_projected(&volume, &[file("a", "1")], None).unwrap());
    assert_eq!(fs::read_to_string(volume.join("a")).unwrap(), "1");
    assert!(write_projected(&volume, &[file("a", "2")], None).unwrap());
    assert_eq!(fs::read_to_string(volume.join("a")).unwrap(), "2");
}

#[test]
fn escaping_paths_are_rejected_without_changes() {
    let (dir, volume) = volume();
    write_projected(&volume, &[file("a", "1")], None).unwrap();
    for path in ["", "/etc/passwd", "../x", "a/../../x", "..data", "..x/y", "a//b", "./a", "x\0y"] {
        let result = write_projected(&volume, &[file(path, "2")], None);
        assert!(matches!(result, Err(VolumeError::ProjectedPath { .. })), "{path:?}");
    }
    let clash = write_projected(&volume, &[file("a", "2"), file("a/b", "2")], None).unwrap_err();
    assert_eq!(clash.to_string(), "path \"a\" is both a file and a parent directory of another file");
    assert_eq!(top_level_links(&volume), ["..data -> ..<time>", "a -> ..data/a"]);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn escaping_data_link_is_replaced_and_its_target_kept() {
    let (dir, volume) = volume();
    let outside_dir = dir.path().join("precious");
    fs::create_dir(&outside_dir).unwrap();
    for target in ["../precious", outside_dir.to_str().unwrap(), "..", "."] {
        let _ = fs::remove_file(volume.join("..data"));
        std::os::unix::fs::symlink(target, volume.join("..data")).unwrap();
        assert!(write_projected(&volume, &[file("a", target)], None).unwrap());
        assert!(outside_dir.exists(), "{target}");
        assert_eq!(fs::read_to_string(volume.join("a")).unwrap(), target);
    }
}

#[test]
#[ignore = "needs root"]
fn fs_group_can_read_files() {
    let (_dir, volume) = volume();
    let key = ProjectedFile { mode: 0o400, ..file("key", "secret") };
    assert!(write_projected(&volume, std::slice::from_ref(&key), Some(4242)).unwrap());
    let metadata = fs::metadata(volume.join("key")).unwrap();
    assert_eq!((metadata.gid(), metadata.mode() & 0o7777), (4242, 0o440));
    assert!(!write_projected(&volume, &[key], Some(4242)).unwrap());
}

#[test]
fn teardown_removes_all_contents() {
    let (dir, volume) = volume();
    write_projected(&volume, &[file("a", "1"), file("d/b", "2")], None).unwrap();
    tear_down(&volume).unwrap();
    tear_down(&volume).unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn mount_points_are_kept_through_updates() {
    let (_dir, volume) = volume();
    write_projected(&volume, &[file("a", "1"), file("tls/ca/old", "1"), file("tls/key", "1")], None).unwrap();
    let points = [("conf.d/x", MountPointKind::Directory), ("tls/ca/own", MountPointKind::File)];
    let create = |(path, kind): (&str, MountPointKind)| {
        create_projected_mount_point(&volume, Path::new(path), kind).unwrap();
        let metadata = fs::symlink_metadata(volume.join(path)).unwrap();
        assert_eq!(metadata.is_dir(), kind == MountPointKind::Directory);
        metadata.ino()
    };
    let inodes = points.map(create);
    let read = |path: &str| fs::read_to_string(volume.join(path)).unwrap();
    assert_eq!([read("tls/ca/old"), read("tls/key")], ["1", "1"]);

    // The new key `conf.d` has the name of a mount point.
    let files = [file("conf.d", "2"), file("tls/ca/new", "2"), file("tls/key", "2")];
    write_projected(&volume, &files, None).unwrap();
    assert_eq!(points.map(|(path, _)| fs::symlink_metadata(volume.join(path)).unwrap().ino()), inodes);
    assert_eq!(points.map(create), inodes);
    assert_eq!([read("tls/ca/new"), read("tls/key")], ["2", "2"]);
    assert!(!volume.join("a").is_symlink() && !volume.join("tls/ca/old").is_symlink());
    assert_eq!(projected_sub_path(&volume, "tls"), "..data/tls");
    assert_eq!(projected_sub_path(&volume, "."), ".");
}

#[test]
fn mount_points_neither_replace_files_nor_leave_the_volume() {
    let (dir, volume) = volume();
    write_projected(&volume, &[file("a", "1")], None).unwrap();
    let before = top_level_links(&volume);
    for path in ["a", "a/below", "../outside", "x/../../outside", "..data/x"] {
        create_projected_mount_point(&volume, Path::new(path), MountPointKind::Directory).unwrap();
    }
    assert_eq!(top_level_links(&volume), before);
    assert!(!dir.path().join("outside").exists() && !volume.join("..data/x").exists());
}
