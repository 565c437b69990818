//! The contract for file fidelity that every use of `fs-tree` meets. This is the lowest crate that can reach them all.

mod fixture;
mod uses;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::process::{Command, Stdio};

use volumes::{FsType, Volumes};

use super::harness::{Nodes, directory, image, sync};
use crate::Error;
use fixture::{Nested, assert_same, set_xattr, shell};
use uses::{USES, Use};

/// Returns nodes whose source is a directory on a new file system. Copies go to ext4 images of 16Mi.
pub(super) fn nodes_on(file_system: &str) -> Nodes {
    let mut nodes = Nodes::with(&directory(), image(Some(FsType::Ext4)));
    let mount = match file_system {
        "tmpfs" => "mount -t tmpfs -o size=320M tmpfs disk".to_owned(),
        other => format!("truncate -s 320M image; mkfs.{other} -q image; mount -o loop image disk"),
    };
    shell(nodes.dir.path(), &format!("mkdir disk; {mount}"));
    [nodes.a, nodes.b] = ["disk/a", "disk/b"].map(|dir| Volumes::open(&nodes.dir.path().join(dir)).unwrap());
    nodes.source = nodes.a.provision(&directory()).unwrap();
    nodes
}

pub(super) fn for_each_use(file_systems: &[&str], test: impl Fn(Use, &Nodes)) {
    for file_system in file_systems {
        for (name, copy) in USES {
            println!("{name} on {file_system}");
            test(copy, &nodes_on(file_system));
        }
    }
}

#[test]
#[ignore = "needs root"]
fn copy_has_all_properties_and_all_changes_up_to_the_freeze() {
    for_each_use(&["ext4 -b 4096", "xfs"], |copy, nodes| {
        for dir in ["unchanged", "changed"] {
            fixture::create(&nodes.source.join(dir));
        }
        fixture::create_compressed_table(&nodes.source.join("table"));
        let copied = copy(nodes, &|| {
            fixture::change(&nodes.source.join("changed"));
            fixture::create(&nodes.source.join("new"));
            shell(&nodes.source, "chown 7:8 .; chmod 2750 .");
        });
        assert_same(&copied.unwrap(), &nodes.source);
    });
}

/// Copies a tree that is below `depth` nested directories with the same name.
fn check_nested(name: &str, depth: usize) {
    for (label, copy) in USES {
        println!("{label}");
        let mut nodes = nodes_on("ext4 -b 4096");
        nodes.spec = directory();
        let source = Nested::create(&nodes.source, name, depth);
        for dir in ["unchanged", "changed"] {
            fixture::create(&source.path().join(dir));
        }
        let copied = copy(&nodes, &|| fixture::change(&source.path().join("changed"))).unwrap();
        let [copied, source] = [&copied, &nodes.source].map(|root| Nested::open(root, name, depth));
        assert!(copied.levels == source.levels, "a directory has other metadata");
        for dir in ["unchanged", "changed"] {
            assert_same(&copied.path().join(dir), &source.path().join(dir));
        }
        if label == "backup" {
            shell(nodes.dir.path(), "RESTIC_PASSWORD=secret restic --no-cache --repo disk/repository check");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn copy_has_entries_whose_paths_exceed_path_max() {
    // The paths of the tree are on both sides of the limit.
    check_nested(&"n".repeat(254), 16);
}

#[test]
#[ignore = "needs root"]
fn full_size_copy_has_entries_below_thousands_of_directories() {
    check_nested("d", 2100);
}

#[test]
#[ignore = "needs root"]
fn full_size_copy_has_entries_with_paths_of_almost_64ki() {
    check_nested(&"n".repeat(255), 254);
}

#[test]
#[ignore = "needs root"]
fn copy_has_writes_that_need_not_change_a_timestamp() {
    const WRITER: &str = "import mmap, os\nm = mmap.mmap(os.open('mapped', os.O_RDWR), 0)\n\
        while byte := os.read(0, 1): m[0:1] = byte; os.write(1, byte)";
    // Inodes of 128 bytes store whole seconds.
    for_each_use(&["ext4 -I 128", "tmpfs"], |copy, nodes| {
        fs::write(nodes.source.join("mapped"), "0").unwrap();
        let file = File::create(nodes.source.join("written")).unwrap();
        let mut python = Command::new("python3");
        python.args(["-c", WRITER]).current_dir(&nodes.source).stdin(Stdio::piped()).stdout(Stdio::piped());
        let writer = std::cell::RefCell::new(python.spawn().unwrap());
        let write = |byte| {
            writer.borrow_mut().stdin.as_mut().unwrap().write_all(&[byte]).unwrap();
            writer.borrow_mut().stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            file.write_all_at(&[byte], 0).unwrap();
        };
        write(1);
        assert_same(&copy(nodes, &|| write(2)).unwrap(), &nodes.source);
        assert!(writer.into_inner().wait().unwrap().success());
    });
}

#[test]
#[ignore = "needs root"]
fn oversized_attribute_is_copied_or_named() {
    for_each_use(&["xfs"], |copy, nodes| {
        nodes.write("share", 0, 1);
        set_xattr(&nodes.source.join("share"), "security.NTACL", &[1; 20_000]);
        match copy(nodes, &|| ()) {
            // A snapshot stays on XFS.
            Ok(copied) => {
                let length = rustix::fs::getxattr(
                    copied.join("share"),
                    "security.NTACL",
                    &mut vec![0_u8; 1 << 16][..],
                );
                assert_eq!(length, Ok(20_000));
            }
            Err(error) => {
                let expected = "share: its extended attributes do not fit in the target's file system \
                                (\"security.NTACL\" has 20000 bytes): remove";
                assert!(error.to_string().contains(expected), "{error}");
                assert!(
                    !matches!(error.downcast_ref(), Some(volumes::VolumeError::Io { .. })),
                    "it would be retried"
                );
                assert!(
                    !matches!(error.downcast_ref(), Some(restic_repo::Error::Node(_))),
                    "it would be retried"
                );
            }
        }
    });
}

/// A move retries all errors but `NoSpace`.
#[tokio::test]
#[ignore = "needs root"]
async fn oversized_attributes_are_a_permanent_error_and_keep_the_last_commit() {
    let nodes = nodes_on("xfs");
    nodes.synced().await;
    for (count, expected) in [(1, "do not fit"), (20, "but a transfer allows 880Ki")] {
        (0..count).for_each(|number| set_xattr(&nodes.source, &format!("trusted.{number}"), &[1; 60_000]));
        let error = sync(&mut nodes.session().await, 2).await.unwrap_err();
        assert!(matches!(&error, Error::NoSpace(text) if text.contains(expected)), "{error:?}");
        assert_eq!(nodes.instants(), (Some(1), None));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn replica_without_an_attribute_keeps_syncing_and_gets_it_in_the_next_session() {
    let nodes = Nodes::new();
    set_xattr(&nodes.source, "security.NTACL", b"acl");
    let mut session = nodes.synced().await;
    rustix::fs::removexattr(nodes.copy(), "security.NTACL").unwrap();
    assert_eq!(sync(&mut session, 2).await, Ok(0));
    nodes.synced().await;
    assert_same(&nodes.copy(), &nodes.source);
}
