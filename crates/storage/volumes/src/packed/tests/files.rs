//! Single files of snapshots and of the trash, on real file systems.

use std::time::{Duration, SystemTime};

use node_rpc::files::Message;
use node_rpc::files::node::{CopyKind, Extent};

use super::damage::{FIRST, damage, with_distinct_blocks};
use super::*;
use crate::Purpose;
use crate::file_access::tests::{read, stage};

const TRASH: CopyKind = CopyKind::Trash { not_before: None };
const TREE: &str = "mkdir -p a/dir/sub; echo 1 > a/a-first; ln a/a-first a/dir/one; ln a/a-first a/dir/two; echo 2 > a/dir/sub/own
    ln a/dir/sub/own a/dir/z-own; truncate -s 1000001 a/dir/sparse; echo 3 >> a/dir/sparse; ln -s ../none a/dir/link
    chown -hR 999:998 a; chmod 2750 a/dir; chmod 640 a/dir/one; touch -h -d @1000.5 a/dir/* a/dir";
const DESCRIBE: &str =
    "{ find a/dir -printf '%p %y %m %U %G %T@ %l\\n' | sort; cat a/dir/one a/dir/z-own a/dir/sparse | cksum
    [ a/dir/one -ef a/dir/two ] && [ a/dir/sub/own -ef a/dir/z-own ] && stat -c %u a; }";

fn restore(disk: &Disk, messages: Vec<Message>) {
    stage(&disk.volumes, "a/dir", Purpose::Restore, messages).unwrap().commit(|| Ok(())).unwrap();
}

#[test]
#[ignore = "needs root"]
fn directory_returns_with_its_metadata_from_snapshots_and_the_trash() {
    for (file_system, kind) in [("ext4", DIRECTORY), ("xfs", DIRECTORY), ("ext4", KINDS[1])] {
        let disk = Disk::new(file_system, kind, 16);
        let saved = disk.dir.path().join("saved");
        shell(&disk.data(), &format!("{TREE}; {DESCRIBE} > {}", saved.display()));
        disk.snapshot("first", &|_| ()).unwrap();
        assert_eq!(is_packed(&disk.volumes.dir.join("first")), file_system == "ext4");
        let listing = read(&disk.volumes, "first", CopyKind::Stored, "a/dir", Extent::Listing).unwrap();
        assert_eq!(listing.len(), 2 + 1 + 6 + 1, "the ancestors, the directory, its entries and Done");
        assert!(
            read(&disk.volumes, "first", CopyKind::Stored, "a/di", Extent::Tree).unwrap_err().is_path_missing
        );
        let from_snapshot = read(&disk.volumes, "first", CopyKind::Stored, "a/dir", Extent::Tree).unwrap();
        for name in ["first", "live"] {
            disk.volumes.delete(name, SystemTime::now()).unwrap();
        }
        let from_trash =
            ["first", "live"].map(|name| read(&disk.volumes, name, TRASH, "a/dir", Extent::Tree).unwrap());
        assert_eq!(disk.volumes.empty_trash(SystemTime::now(), Duration::ZERO).unwrap().len(), 2);
        disk.volumes.provision(&disk.spec).unwrap();
        for messages in from_trash.into_iter().chain([from_snapshot]) {
            shell(&disk.data(), "rm -rf a");
            restore(&disk, messages);
            shell(&disk.data(), &format!("{DESCRIBE} | diff - {}", saved.display()));
        }
    }
}

#[test]
#[ignore = "needs root"]
fn database_file_of_a_snapshot_returns_with_its_log() {
    for file_system in ["ext4", "xfs"] {
        let disk = Disk::new(file_system, DIRECTORY, 16);
        shell(&disk.data(), "echo 1 | tee db db-wal other");
        disk.snapshot("first", &|_| ()).unwrap();
        shell(&disk.data(), "echo 2 | tee db db-wal db-shm other");
        let messages = read(&disk.volumes, "first", CopyKind::Stored, "db", Extent::Tree).unwrap();
        stage(&disk.volumes, "db", Purpose::Restore, messages).unwrap().commit(|| Ok(())).unwrap();
        shell(&disk.data(), "[ \"$(cat db db-wal other | xargs)\" = '1 1 2' ] && [ ! -e db-shm ]");
    }
}

#[test]
#[ignore = "needs root"]
fn damaged_file_of_a_snapshot_is_not_sent() {
    for file_system in ["ext4", "xfs"] {
        let (disk, snapshot) = with_distinct_blocks(file_system);
        shell(&disk.data(), "rm table");
        damage(&snapshot, FIRST, b"wrong");
        let failure = read(&disk.volumes, "first", CopyKind::Stored, "table", Extent::Tree).unwrap_err();
        assert!(failure.message.contains("is damaged at byte"), "{failure}");
    }
}

#[test]
#[ignore = "needs root"]
fn restored_file_reaches_the_next_snapshot_unless_it_is_mounted() {
    let disk = with_table("ext4", DIRECTORY);
    disk.snapshot("first", &|_| ()).unwrap();
    update_pages(&disk, 2);
    disk.snapshot("second", &|_| ()).unwrap();
    let messages = read(&disk.volumes, "first", CopyKind::Stored, "table", Extent::Tree).unwrap();
    let restore =
        || stage(&disk.volumes, "table", Purpose::Restore, messages.clone()).unwrap().commit(|| Ok(()));
    shell(disk.dir.path(), "touch point; mount --bind mount/volumes/live/data/table point");
    assert!(restore().unwrap_err().message.starts_with("\"/table\" is mounted as a single file"));
    shell(disk.dir.path(), "umount point");
    let id = restore().unwrap().changes.remove(0).id;
    assert!(!disk.volumes.is_unchanged("live", "second", &|| true).unwrap());
    let table =
        |name| read(&disk.volumes, name, CopyKind::Stored, "table", Extent::Tree).unwrap().split_off(1);
    disk.snapshot("third", &|_| ()).unwrap();
    assert!(table("third") == table("first"));
    disk.volumes.undo_files("live", &id, 2).unwrap().commit(|| Ok(())).unwrap();
    disk.snapshot("fourth", &|_| ()).unwrap();
    assert!(table("fourth") == table("second") && table("second") != table("first"));
}
