//! Tests that a backup is either restored exactly or fails.

mod files;
mod fixture;
mod folder;
mod restic;
mod servers;
mod storage;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use restic_repo::{Backup, Content, Error, Part, Repository, RepositoryLocation};
use tokio::runtime::Runtime;

struct TestEnv {
    runtime: Runtime,
    dir: tempfile::TempDir,
}

impl TestEnv {
    fn new() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        Self { runtime: runtime.unwrap(), dir: tempfile::tempdir().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn location(&self) -> RepositoryLocation {
        RepositoryLocation::prepare(&self.path("repository").display().to_string(), self.runtime.handle())
            .unwrap()
    }

    /// Creates a source directory with these files.
    fn tree(&self, files: &[(&str, &[u8])]) -> PathBuf {
        let tree = self.path("tree");
        for (name, bytes) in files {
            let path = tree.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
        tree
    }
}

fn part(path: &str, from: &Path) -> Result<Part, Error> {
    Ok(Part { path: path.into(), content: Content::Disk(from.to_owned()) })
}

fn random_bytes(length: usize, seed: u64) -> Vec<u8> {
    let mut state = seed;
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56).to_le_bytes()[0]
    };
    std::iter::repeat_with(next).take(length).collect()
}

/// Returns the metadata and content of every entry in a tree, by path.
fn describe_tree(tree: &Path) -> BTreeMap<PathBuf, String> {
    let mut entries = BTreeMap::new();
    let mut pending = vec![tree.to_owned()];
    while let Some(path) = pending.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        let content = match () {
            () if meta.is_dir() => {
                pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
                String::new()
            }
            () if meta.is_symlink() => format!("{:?}", fs::read_link(&path).unwrap()),
            () if meta.is_file() => format!("{:?}", fs::read(&path).unwrap()),
            () => format!("device {}", meta.rdev()),
        };
        let attributes =
            (meta.mode(), meta.uid(), meta.gid(), meta.mtime(), meta.mtime_nsec(), meta.nlink(), content);
        entries.insert(path.strip_prefix(tree).unwrap().to_owned(), format!("{attributes:?}"));
    }
    entries
}

#[test]
#[ignore = "needs root"]
fn restore_preserves_content_and_metadata() {
    let world = TestEnv::new();
    let large = random_bytes(3 << 20, 1);
    let tree =
        world.tree(&[("a/large", &large), ("a/b/empty", b""), ("a/set-uid", b"#!"), ("zero", &[0; 1 << 20])]);
    fs::set_permissions(tree.join("a/set-uid"), Permissions::from_mode(0o4751)).unwrap();
    fs::set_permissions(tree.join("a/b"), Permissions::from_mode(0o3770)).unwrap();
    std::os::unix::fs::lchown(tree.join("a/large"), Some(999), Some(998)).unwrap();
    fs::hard_link(tree.join("a/large"), tree.join("other-name")).unwrap();
    symlink("../nowhere", tree.join("a/link")).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, tree.join("pipe"), rustix::fs::Mode::RUSR).unwrap();
    let flags = rustix::fs::XattrFlags::empty();
    rustix::fs::setxattr(tree.join("zero"), c"user.colour", b"\x00blue", flags).unwrap();

    let repository = Repository::create(&world.location(), "secret").unwrap();
    let stored = repository.store("node", "a tree", [part("/volumes/x/data", &tree)]).unwrap();
    let contents = repository.contents(&stored).unwrap();
    assert_eq!(contents.list_dir("/volumes/x/data".as_ref()).unwrap(), ["a", "other-name", "pipe", "zero"]);
    let restored = world.path("back");
    contents.restore("/volumes/x/data".as_ref(), &restored).unwrap();
    assert_eq!(describe_tree(&restored), describe_tree(&tree));
    let mut value = [0; 16];
    let length = rustix::fs::getxattr(restored.join("zero"), c"user.colour", &mut value[..]).unwrap();
    assert_eq!(&value[..length], b"\x00blue");
    assert!(fs::metadata(restored.join("zero")).unwrap().blocks() < 8, "zeros take no room");
}

#[test]
fn blobs_of_lost_pack_are_stored_again() {
    let world = TestEnv::new();
    let tree = world.tree(&[("large", &random_bytes(8 << 20, 4))]);
    let repository = Repository::create(&world.location(), "secret").unwrap();
    let store = || repository.store("node", "", [part("/data", &tree)]).unwrap();
    store();
    let size = |path: &PathBuf| fs::metadata(path).unwrap().len();
    let packs = describe_tree(&world.path("repository/data"))
        .into_keys()
        .map(|path| world.path("repository/data").join(path));
    let largest = packs.filter(|path| path.is_file()).max_by_key(size).unwrap();
    fs::remove_file(largest).unwrap();
    let second = store();
    let restored = world.path("back");
    repository.contents(&second).unwrap().restore("/data".as_ref(), &restored).unwrap();
    assert_eq!(describe_tree(&restored), describe_tree(&tree));
}

#[test]
fn unindexed_packs_are_reused_and_index_is_rebuilt() {
    let world = TestEnv::new();
    let tree = world.tree(&[("large", &random_bytes(8 << 20, 4)), ("sub/small", b"1")]);
    let repository = Repository::create(&world.location(), "secret").unwrap();
    let first = repository.store("node", "", [part("/data", &tree)]).unwrap();
    fs::remove_dir_all(world.path("repository/index")).unwrap();
    let second = repository.store("node", "", [part("/data", &tree)]).unwrap();
    assert_eq!(second.added_bytes, 0);
    restore_data(&world, &repository, &first).unwrap();
    assert_eq!(describe_tree(&world.path("back")), describe_tree(&tree));
}

#[test]
fn unchanged_data_is_deduplicated() {
    let world = TestEnv::new();
    let mut large = random_bytes(24 << 20, 2);
    let tree = world.tree(&[("large", &large), ("sub/same", &random_bytes(1 << 20, 3))]);
    let repository = Repository::create(&world.location(), "secret").unwrap();
    let store = || repository.store("node", "", [part("/data", &tree)]).unwrap();
    let first = store();
    assert!(first.added_bytes > 24 << 20 && first.size == 25 << 20, "{first:?}");
    large[12 << 20] ^= 1;
    fs::write(tree.join("large"), &large).unwrap();
    let second = store();
    // Chunk boundaries differ per repository, and chunks are at most 8 MiB.
    assert!(
        second.added_bytes < 17 << 20 && second.size == 25 << 20,
        "a piece or two and their folder: {second:?}"
    );
    assert!(store().added_bytes < 4096, "nothing has changed");
    let ids: Vec<String> = repository.list().unwrap().into_iter().map(|entry| entry.id).collect();
    assert_eq!((ids.len(), &ids[..2]), (3, &[first.id.clone(), second.id.clone()][..]));
    assert_eq!(repository.find(None).unwrap().id, ids[2]);
    assert_eq!(repository.find(Some(&first.id[..6])).unwrap().id, first.id);
    let restored = world.path("back");
    repository.contents(&second).unwrap().restore("/data".as_ref(), &restored).unwrap();
    assert_eq!(fs::read(restored.join("large")).unwrap(), large);
}

#[test]
fn unreadable_source_leaves_no_snapshot() {
    let world = TestEnv::new();
    let tree = world.tree(&[("a", b"1"), ("b", b"2")]);
    let repository = Repository::create(&world.location(), "secret").unwrap();
    let missing = part("/x", &world.path("gone"));
    let error = repository.store("node", "", [part("/a", &tree), missing]).unwrap_err().to_string();
    assert!(error.starts_with("cannot read ") && error.contains("gone"), "{error}");
    let error = repository.store("node", "", [Err(Error::Source("the pod does not answer".into()))]);
    assert_eq!(error.unwrap_err().to_string(), "the pod does not answer");
    assert!(repository.list().unwrap().is_empty());
    let snapshots = fs::read_dir(world.path("repository/snapshots"));
    assert_eq!(snapshots.map_or(0, Iterator::count), 0, "nor is it one for restic");
    let complete = repository.store("node", "", [part("/a", &tree)]).unwrap();
    assert_eq!(repository.list().unwrap().len(), 1);
    assert_eq!(repository.contents(&complete).unwrap().list_dir("/".as_ref()).unwrap(), ["a"]);
}

#[test]
fn failed_backup_does_not_affect_concurrent_one() {
    let world = TestEnv::new();
    let tree = world.tree(&[("a", b"1")]);
    let repository = Repository::create(&world.location(), "secret").unwrap();
    // Simulates another host with the same name.
    let other = Repository::open(&world.location(), "secret").unwrap();
    let half = part("/half", &tree);
    let missing = part("/x", &world.path("gone"));
    let complete = std::iter::once_with(move || {
        other.store("node", "", [half, missing]).unwrap_err();
        part("/whole", &tree)
    });
    let stored = repository.store("node", "", complete).unwrap();
    assert_eq!(repository.contents(&stored).unwrap().list_dir("/".as_ref()).unwrap(), ["whole"]);
    assert_eq!(repository.list().unwrap().len(), 1);
}

/// Returns the largest pack, which holds the file data.
fn largest_pack(world: &TestEnv) -> PathBuf {
    let dirs = fs::read_dir(world.path("repository/data")).unwrap();
    let files = dirs.flat_map(|dir| fs::read_dir(dir.unwrap().path()).unwrap());
    files.map(|file| file.unwrap().path()).max_by_key(|path| fs::metadata(path).unwrap().len()).unwrap()
}

fn restore_data(world: &TestEnv, repository: &Repository, backup: &Backup) -> Result<(), Error> {
    repository.contents(backup)?.restore("/data".as_ref(), &world.path("back"))
}

#[test]
fn a_damaged_pack_is_found_by_its_checksum() {
    let world = TestEnv::new();
    let tree = world.tree(&[("rows", &random_bytes(1 << 20, 4))]);
    let repository = Repository::create(&world.location(), "secret").unwrap();
    let stored = repository.store("node", "", [part("/data", &tree)]).unwrap();
    let pack = largest_pack(&world);
    let mut bytes = fs::read(&pack).unwrap();
    bytes[1000] ^= 1;
    fs::write(&pack, bytes).unwrap();
    let error = restore_data(&world, &repository, &stored).unwrap_err();
    assert!(matches!(&error, Error::Damaged { path, .. } if path.ends_with("rows")), "{error}");
    fs::remove_file(&pack).unwrap();
    fs::remove_dir_all(world.path("back")).unwrap();
    let error = restore_data(&world, &repository, &stored).unwrap_err();
    assert!(matches!(error, Error::Damaged { .. }), "{error}");
    let list = fs::read_dir(world.path("repository/snapshots")).unwrap().next().unwrap().unwrap().path();
    fs::write(list, random_bytes(300, 5)).unwrap();
    let error = repository.list().unwrap_err().to_string();
    assert!(error.ends_with("MAC check failed") && error.lines().count() == 1, "{error}");
}

#[test]
fn open_requires_valid_location_and_password() {
    let world = TestEnv::new();
    let typo = world.path("no-such-folder");
    let missing = RepositoryLocation::parse(&typo.display().to_string(), world.runtime.handle())
        .unwrap_err()
        .to_string();
    assert!(missing.starts_with("there are no backups in ") && !typo.exists(), "{missing}");
    let missing = Repository::open(&world.location(), "secret").unwrap_err().to_string();
    assert!(missing.starts_with("there are no backups in "), "{missing}");
    Repository::create(&world.location(), "secret").unwrap();
    let wrong = Repository::open(&world.location(), "guess").unwrap_err().to_string();
    assert!(wrong.starts_with("wrong password for the backups in "), "{wrong}");
    Repository::open(&world.location(), "secret").unwrap();
    let duplicate = Repository::create(&world.location(), "secret").unwrap_err().to_string();
    assert!(duplicate.contains("already exists"), "{duplicate}");
    let forms = "use a directory, s3://BUCKET/PREFIX, s3:HOST/BUCKET/PREFIX, sftp:USER@HOST:PATH or rest:https://HOST/PATH";
    for text in ["", "ftp://host/x", "s3://"] {
        let error = RepositoryLocation::parse(text, world.runtime.handle()).unwrap_err().to_string();
        assert!(error.ends_with(forms), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, ..ProptestConfig::default() })]

    /// Containers can use arbitrary bytes in file names.
    #[test]
    fn any_name_that_a_file_can_have_comes_back(
        names in prop::collection::btree_set(prop::collection::vec(1u8..=255, 1..40), 1..20),
    ) {
        let usable = |name: &Vec<u8>| !name.contains(&b'/') && name != b"." && name != b"..";
        let names: Vec<OsString> = names.into_iter().filter(usable).map(OsString::from_vec).collect();
        let world = TestEnv::new();
        let tree = world.tree(&[("folder/file", b"")]);
        for name in &names {
            fs::write(tree.join(name), name.as_bytes()).unwrap();
        }
        let repository = Repository::create(&world.location(), "secret").unwrap();
        let stored = repository.store("node", "", [part("/data", &tree)]).unwrap();
        restore_data(&world, &repository, &stored).unwrap();
        prop_assert_eq!(describe_tree(&world.path("back")), describe_tree(&tree));
    }
}
