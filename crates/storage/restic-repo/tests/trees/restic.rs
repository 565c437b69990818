//! Checks that restic can read and verify stead's repositories, and vice versa.

use std::fs;
use std::io::Write;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use restic_repo::{Content, Error, Part, Repository};

use super::{TestEnv, describe_tree, fixture, part, random_bytes};

/// `restic …`, which `cargo xtask test` puts into the PATH.
fn restic(world: &TestEnv, args: &[&str]) -> Output {
    let mut command = Command::new("restic");
    command.args(["--no-cache", "--repo"]).arg(world.path("repository")).args(args);
    command.env("RESTIC_PASSWORD", "secret").output().expect("restic: apt-get install restic")
}

pub(super) fn works(world: &TestEnv, args: &[&str]) {
    let output = restic(world, args);
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// A tree with large files, which are cut into pieces, and odd ones.
fn tree(world: &TestEnv) -> PathBuf {
    let tree = world.path("tree");
    fixture::create_tree(&tree, 1);
    // restic 0.14 does not support symlink targets that are not UTF-8.
    fs::remove_file(tree.join("names").join(fixture::NON_UTF8_LINK)).unwrap();
    fs::write(tree.join("large"), random_bytes(12 << 20, 2)).unwrap();
    tree
}

#[test]
#[ignore = "needs root"]
fn restic_checks_and_restores_what_is_stored() {
    let world = TestEnv::new();
    let tree = tree(&world);
    let repository = Repository::create(&world.location(), "secret").unwrap();
    repository.store("node", "a tree", [part("/volumes/x", &tree)]).unwrap();
    works(&world, &["check", "--read-data"]);
    let restored = world.path("back");
    works(&world, &["restore", "latest", "--target", restored.to_str().unwrap()]);
    assert_eq!(describe_tree(&restored.join("volumes/x")), describe_tree(&tree));
}

#[test]
#[ignore = "needs root"]
fn restic_data_is_readable_and_deduplicated() {
    for version in ["1", "2"] {
        let world = TestEnv::new();
        let tree = tree(&world);
        works(&world, &["init", "--repository-version", version]);
        works(&world, &["backup", tree.to_str().unwrap()]);
        let repository = Repository::open(&world.location(), "secret").unwrap();
        let theirs = repository.find(None).unwrap();
        repository.contents(&theirs).unwrap().restore(&tree, &world.path("back")).unwrap();
        assert_eq!(describe_tree(&world.path("back")), describe_tree(&tree));
        let ours = repository.store("node", "", [part("/data", &tree)]).unwrap();
        assert!(ours.size > 12 << 20 && ours.added_bytes < 16 << 10, "cut at the same places: {ours:?}");
        works(&world, &["check", "--read-data"]);
    }
}

#[test]
#[ignore = "needs root, restic"]
fn snapshots_of_restic_are_neither_listed_nor_removed() {
    let world = TestEnv::new();
    let tree = world.tree(&[("file", b"1")]);
    let repository = Repository::create(&world.location(), "secret").unwrap().own_only("/marker");
    let backup = ["backup", tree.to_str().unwrap(), "--host=node"];
    works(&world, &[&backup[..], &["--tag=unfinished", "--time=2020-01-01 00:00:00"]].concat());
    repository.store_tagged("node", "ours", vec!["first".to_owned()], [part("/marker", &tree)]).unwrap();
    works(&world, &backup);
    assert_eq!(repository.find(None).unwrap().description, "ours");
    // restic rewrites the snapshot without the fields that it does not know.
    works(&world, &["tag", "--add=second"]);
    let tags: Vec<_> = repository.list().unwrap().into_iter().map(|backup| backup.tags).collect();
    assert_eq!(tags, [["first", "second"]]);
    assert_eq!(Repository::open(&world.location(), "secret").unwrap().list().unwrap().len(), 3);

    fs::remove_file(world.path("repository/config")).unwrap();
    let error = Repository::create(&world.location(), "secret").unwrap_err().to_string();
    assert!(error.contains("`config` is missing"), "{error}");
}

#[test]
#[ignore = "needs root, restic"]
fn restic_removes_nothing_while_a_backup_is_made() {
    let world = TestEnv::new();
    let repository = Repository::create(&world.location(), "secret").unwrap();
    let store = |path: &str| Ok(Part { path: path.into(), content: Content::Bytes(random_bytes(9999, 3)) });
    let parts = std::iter::once_with(|| {
        let refusal = restic(&world, &["prune"]);
        let output = String::from_utf8_lossy(&refusal.stderr).into_owned();
        assert!(!refusal.status.success() && output.contains("already locked"), "{output}");
        store("/a")
    });
    repository.store("node", "", parts).unwrap();
    works(&world, &["forget", "--keep-last", "1", "--prune"]);
    assert_eq!(repository.list().unwrap().len(), 1);
}

#[test]
#[ignore = "needs root, restic"]
fn prune_honours_the_locks_and_keeps_the_data_of_restic() {
    let world = TestEnv::new();
    let repository = Repository::create(&world.location(), "secret").unwrap().own_only("/marker");
    repository.store("node", "", [part("/marker", &world.tree(&[("file", b"1")]))]).unwrap();
    let mut writer = Command::new("restic");
    writer.args(["backup", "--stdin", "--quiet", "--no-cache", "--repo"]).arg(world.path("repository"));
    let mut writer = writer.env("RESTIC_PASSWORD", "secret").stdin(Stdio::piped()).spawn().unwrap();
    // This exceeds the pipe's capacity, so it returns only once restic has its lock and reads.
    writer.stdin.as_mut().unwrap().write_all(&random_bytes(2 << 20, 4)).unwrap();
    let refused = repository.prune(Ok, false, &|_, _| ControlFlow::Continue(()));
    assert!(writer.wait().unwrap().success());
    assert!(matches!(refused, Err(Error::Locked { .. })), "{refused:?}");

    let all = |backups| {
        let refusal = restic(&world, &["backup", "--stdin"]);
        assert!(String::from_utf8_lossy(&refusal.stderr).contains("locked exclusively"), "{refusal:?}");
        Ok::<_, Error>(backups)
    };
    assert_eq!(repository.prune(all, false, &|_, _| ControlFlow::Continue(())).unwrap().removed.len(), 1);
    assert!(restic(&world, &["dump", "latest", "/stdin"]).stdout == random_bytes(2 << 20, 4));
    works(&world, &["check", "--read-data"]);
}
