//! A compatibility test with a small repository written by `rustic_core`, which early versions of stead used.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, lchown, symlink};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Mode, Timespec, Timestamps, XattrFlags, mkfifoat, setxattr, utimensat};

use restic_repo::{Repository, RepositoryLocation};

use super::{TestEnv, describe_tree, part, random_bytes};

/// The name of a symlink whose target is not valid UTF-8.
pub(super) const NON_UTF8_LINK: &str = "odd link";

/// Creates the tree that the fixture contains. `seed` generates a file that the repository's polynomial splits into
/// several chunks.
pub(super) fn create_tree(tree: &Path, seed: u64) {
    let name = |bytes| tree.join("names").join(OsStr::from_bytes(bytes));
    fs::create_dir_all(tree.join("names")).unwrap();
    fs::create_dir_all(tree.join("sub/empty")).unwrap();
    fs::write(tree.join("rows"), random_bytes(4096, seed).repeat(450)).unwrap();
    fs::write(tree.join("zero"), vec![0; 1 << 20]).unwrap();
    fs::write(tree.join("sub/nothing"), "").unwrap();
    fs::write(tree.join("sub/set-uid"), "#!").unwrap();
    for other in [&b"\xff\xfe"[..], b"new\nline", b"quo\"te\\", "größe".as_bytes(), b"tab\t\x01\x7f", b"a b"]
    {
        fs::write(name(other), other).unwrap();
    }
    symlink("../nowhere", name(b"link")).unwrap();
    symlink(OsStr::from_bytes(b"\xff"), name(NON_UTF8_LINK.as_bytes())).unwrap();
    mkfifoat(CWD, tree.join("pipe"), Mode::RUSR).unwrap();
    setxattr(tree.join("zero"), c"user.colour", b"\x00blue", XattrFlags::empty()).unwrap();
    lchown(tree.join("sub/set-uid"), Some(999), Some(998)).unwrap();
    fs::set_permissions(tree.join("sub/set-uid"), Permissions::from_mode(0o4751)).unwrap();
    fs::set_permissions(tree.join("sub/empty"), Permissions::from_mode(0o3770)).unwrap();
    let time = Timespec { tv_sec: 1_700_000_000, tv_nsec: 120_000_000 };
    let times = Timestamps { last_access: time, last_modification: time };
    let mut pending = vec![tree.to_owned()];
    while let Some(path) = pending.pop() {
        if path.is_dir() && !path.is_symlink() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        utimensat(CWD, &path, &times, AtFlags::SYMLINK_NOFOLLOW).unwrap();
    }
}

/// A random seed for which the fixture's polynomial splits `rows` into several chunks.
const SEED: u64 = 486;

#[test]
#[ignore = "needs root"]
fn rustic_repository_can_be_restored_and_extended() {
    let world = TestEnv::new();
    let dir = world.path("repository");
    copy(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/trees/fixture")), &dir);
    let location = RepositoryLocation::parse(&dir.display().to_string(), world.runtime.handle()).unwrap();
    let repository = Repository::open(&location, "swordfish").unwrap().own_only("/about");
    let backups = repository.list().unwrap();
    let listed: Vec<_> =
        backups.iter().map(|entry| (&*entry.id, &*entry.host, &*entry.description, entry.size)).collect();
    assert_eq!(
        listed,
        [("4b37173a", "node-1", "first", 2_891_816), ("ebe1cfa4", "node-1", "second", 2_891_822)]
    );
    let tree = world.path("tree");
    create_tree(&tree, SEED);
    for (entry, about) in backups.iter().zip(["hello", "hello again"]) {
        let contents = repository.contents(entry).unwrap();
        assert_eq!(contents.read("/about".as_ref()).unwrap(), about.as_bytes());
        let restored = world.path(about);
        contents.restore("/data".as_ref(), &restored).unwrap();
        assert_eq!(describe_tree(&restored), describe_tree(&tree));
    }
    // `rustic_core` hashed one byte fewer at the earliest possible chunk boundary. That affects one chunk in 10,000,
    // but every chunk of a repetitive file.
    fs::remove_file(tree.join("rows")).unwrap();
    let next = repository.store("node-1", "third", [part("/data", &tree)]).unwrap();
    assert!(next.added_bytes < 2048, "the folders above, which have other files now: {next:?}");
    assert_eq!(repository.list().unwrap().len(), 3);
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let from = entry.path();
        let to = to.join(entry.file_name());
        if from.is_dir() {
            copy(&from, &to);
        } else {
            fs::copy(from, to).unwrap();
        }
    }
}
