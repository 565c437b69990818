//! Sessions without faults.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};

use rustix::fs::{CWD, FileType, Mode, XattrFlags, lsetxattr, makedev, mknodat};
use volumes::{FsType, VolumeSpec, Volumes};

use super::harness::{MIB, NAME, Nodes, describe, directory, image, sync, write};
use crate::{Error, Pass, Session, replica};

#[tokio::test]
#[ignore = "needs root"]
async fn metadata_links_holes_and_special_files_survive_a_change_of_backing() {
    let ext4 = image(Some(FsType::Ext4));
    for (nodes, is_journaled) in
        [(Nodes::with(&ext4, directory()), false), (Nodes::with(&directory(), ext4), true)]
    {
        let mut session = if is_journaled { nodes.synced().await } else { nodes.session().await };
        let path = |name: &str| nodes.source.join(name);
        fs::create_dir_all(path("lost+found/deep")).unwrap();
        nodes.write("file", 0, 3 * MIB + 1);
        nodes.write("sparse", 33_333_333, 10);
        fs::hard_link(path("file"), path("lost+found/deep/same")).unwrap();
        symlink("../elsewhere", path("link")).unwrap();
        mknodat(CWD, path("fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();
        mknodat(CWD, path("null"), FileType::CharacterDevice, Mode::RUSR, makedev(1, 3)).unwrap();
        for name in ["", "file", "link", "fifo"] {
            lchown(path(name), Some(70), Some(71)).unwrap();
            lsetxattr(path(name), "trusted.note", b"kept", XattrFlags::empty()).unwrap();
        }
        lsetxattr(path("file"), "user.note", b"kept", XattrFlags::empty()).unwrap();
        fs::set_permissions(path("file"), Permissions::from_mode(0o6751)).unwrap();
        session.precopy().await.unwrap();
        assert!(session.progress().done_bytes() > 3 * MIB);
        sync(&mut session, 2).await.unwrap();
        assert!(nodes.copy().join("sparse").metadata().unwrap().blocks() <= 8);
        assert!(nodes.b.path(NAME).is_err() && nodes.b.list().unwrap().is_empty());
        assert_eq!(nodes.activate(), describe(&nodes.source));
        assert_eq!(replica::list(&nodes.b), Ok(Vec::new()));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn idle_volume_is_not_read_and_can_be_unmounted() {
    let ext4 = image(Some(FsType::Ext4));
    let nodes = Nodes::with(&ext4, ext4.clone());
    nodes.write("table", 0, 4 * MIB);
    let mut session = nodes.synced().await;
    let unchanged = Ok(Pass { sent_bytes: 0, is_unchanged: true });
    assert_eq!(session.precopy().await, unchanged);
    for data in [&nodes.source, &nodes.copy()] {
        rustix::mount::unmount(data.parent().unwrap(), rustix::mount::UnmountFlags::empty()).unwrap();
    }
    assert_eq!((session.precopy().await, session.progress().total_bytes()), (unchanged.clone(), 0));
    assert_eq!(session.prepare(2).await, unchanged);
    session.commit().await.unwrap();
    assert_eq!(nodes.instants(), (Some(2), None));

    let mut session = nodes.session().await;
    assert_eq!(session.precopy().await, unchanged);
    nodes.write("table", MIB + 4096, 8);
    let sent = session.precopy().await.unwrap().sent_bytes;
    assert!((8192..9000).contains(&sent), "{sent}");
    assert_eq!(session.precopy().await, Ok(Pass { sent_bytes: 0, is_unchanged: false }));
    assert!(session.prepare(3).await.is_err(), "a live copy is not an instant");
    let copy = nodes.copy();
    nodes.b.close_all().unwrap();
    assert!(!copy.exists());
}

#[tokio::test]
#[ignore = "needs root"]
async fn writes_after_the_capture_are_not_committed() {
    // The changes exceed the stage's memory.
    for fs_type in [FsType::Xfs, FsType::Ext4] {
        let mut nodes = Nodes::new();
        nodes.a = Volumes::open(&nodes.disk(fs_type, 320 * MIB)).unwrap();
        nodes.source = nodes.a.provision(&directory()).unwrap();
        nodes.write("table", 0, 33 * MIB);
        let mut session = nodes.session().await;
        session.capture().await.unwrap();
        nodes.write("table", MIB, 100);
        session.capture().await.unwrap();
        let captured = describe(&nodes.source);
        nodes.write("table", MIB, MIB);
        session.prepare(1).await.unwrap();
        session.commit().await.unwrap();
        assert_eq!(nodes.activate(), captured);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn block_volume_is_synced_grown_and_stays_allocated() {
    let mut nodes = Nodes::with(&image(None), image(None));
    let device = nodes.a.device(NAME).unwrap();
    // An open device keeps writes in its cache.
    let _open = fs::File::open(&device).unwrap();
    write(&device, 0, MIB, 1).unwrap();
    let mut session = nodes.session().await;
    assert!((MIB..MIB + 4096).contains(&sync(&mut session, 1).await.unwrap()));
    nodes.a.grow(NAME, 20 * MIB).unwrap();
    write(&device, 19 * MIB, 100, 2).unwrap();
    fs::write(&device, [0; 100_000]).unwrap();
    assert!(matches!(sync(&mut session, 2).await, Err(Error::NoSpace(_))));
    nodes.spec.capacity_bytes = 20 * MIB;
    nodes.synced().await;
    assert!(fs::read(nodes.copy()).unwrap() == fs::read(device).unwrap());
    assert!(nodes.copy().metadata().unwrap().blocks() * 512 >= 20 * MIB);
}

#[tokio::test]
#[ignore = "needs root"]
async fn image_frees_space_first_and_grows_with_its_spec() {
    let mut nodes = Nodes::with(&directory(), image(Some(FsType::Ext4)));
    nodes.write("y", 0, 5 * MIB);
    nodes.write("z", 0, 5 * MIB);
    let mut session = nodes.synced().await;
    fs::remove_file(nodes.source.join("y")).unwrap();
    fs::write(nodes.source.join("z"), "short").unwrap();
    nodes.write("a", 0, 10 * MIB);
    sync(&mut session, 2).await.unwrap();
    nodes.write("b", 0, 8 * MIB);
    let error = sync(&mut session, 3).await.unwrap_err();
    assert!(error.to_string().ends_with("does not fit in a copy of 16Mi: expand the PVC"), "{error}");
    nodes.spec.capacity_bytes = 32 * MIB;
    let mut session = nodes.session().await;
    assert_eq!(nodes.instants(), (Some(2), None));
    assert!(sync(&mut session, 3).await.unwrap() < 9 * MIB);
    assert!(
        nodes.b.replica(NAME).unwrap().unwrap().dir.join("image").metadata().unwrap().blocks() * 512
            >= 32 * MIB
    );
    assert_eq!(nodes.activate(), describe(&nodes.source));
}

#[tokio::test]
#[ignore = "needs root"]
async fn volume_moves_to_another_disk_of_its_node() {
    let nodes = Nodes::new();
    let disk = nodes.disk(FsType::Ext4, 16 * MIB);
    nodes.a.allow_disks(std::slice::from_ref(&disk)).unwrap();
    nodes.write("table", 0, MIB);
    let expected = describe(&nodes.source);
    for spec in
        [image(Some(FsType::Ext4)), directory(), VolumeSpec { disk: Some(disk.clone()), ..directory() }]
    {
        sync(&mut Session::open(&nodes, "a", "a", &spec).await.unwrap(), 1).await.unwrap();
        let only = replica::ReplicaState { spec, captured_at: Some(1), prepared_at: None };
        assert_eq!(replica::list(&nodes.a), Ok(vec![only]));
    }
    assert_eq!(replica::activate(&nodes.a, NAME), Err(Error::LiveVolume { name: NAME.into() }));
    nodes.a.rename(NAME, "retired").unwrap();
    replica::activate(&nodes.a, NAME).unwrap();
    assert!(nodes.a.path(NAME).unwrap().starts_with(disk));
    assert_eq!(describe(&nodes.a.path(NAME).unwrap()), expected);
    assert_eq!(replica::activate(&nodes.a, NAME), Err(Error::NoReplica { name: NAME.into() }));
}

#[tokio::test]
#[ignore = "needs root"]
async fn prepared_instant_outlives_its_session_until_the_next_one() {
    for (reopens, commits) in [(false, true), (false, false), (true, true)] {
        let nodes = Nodes::new();
        let mut session = nodes.synced().await;
        let old = describe(&nodes.source);
        nodes.write("table", 0, 100);
        session.capture().await.unwrap();
        session.prepare(2).await.unwrap();
        assert_eq!(nodes.instants(), (Some(1), Some(2)));
        if reopens {
            nodes.session().await;
        }
        if commits {
            replica::commit_prepared(&nodes.b, NAME).unwrap();
            assert!(matches!(session.commit().await, Err(Error::Disconnected { .. })));
        }
        assert_eq!(nodes.activate(), if commits && !reopens { describe(&nodes.source) } else { old });
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn renamed_file_is_compared_and_not_sent_again() {
    let nodes = Nodes::new();
    nodes.write("wal-1", 0, MIB);
    let mut session = nodes.synced().await;
    fs::rename(nodes.source.join("wal-1"), nodes.source.join("wal-2")).unwrap();
    nodes.write("wal-2", 0, 100);
    assert!(sync(&mut session, 2).await.unwrap() < 9000);
    assert_eq!(nodes.activate(), describe(&nodes.source));
}
