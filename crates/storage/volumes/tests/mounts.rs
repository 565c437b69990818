//! Tests volume mounts, each test in a private mount namespace.

mod common;

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use common::in_mount_namespace;
use nix::mount::{MsFlags, mount};
use volumes::{
    EmptyDir, FsGroupChangePolicy, Medium, ProjectedFile, VolumeSpec, Volumes, apply_fs_group,
    set_up_empty_dir, set_up_projected, tear_down, unmount_below, write_projected,
};

fn bind(source: &Path, target: &Path) {
    mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
}

fn mounts_below(path: &Path) -> usize {
    let mountinfo = fs::read_to_string("/proc/thread-self/mountinfo").unwrap();
    mountinfo.lines().filter(|line| line.contains(path.to_str().unwrap())).count()
}

fn provision_persistent_volume(dir: &Path) -> std::path::PathBuf {
    let volumes = Volumes::open(&dir.join("volumes")).unwrap();
    let data = volumes
        .provision(&VolumeSpec {
            name: "pvc-1".into(),
            capacity_bytes: 1,
            namespace: "default".into(),
            claim: "data-db-0".into(),
            ..VolumeSpec::default()
        })
        .unwrap();
    fs::write(data.join("row"), "precious").unwrap();
    data
}

fn memory_empty_dir(size_limit: Option<u64>) -> EmptyDir {
    EmptyDir { medium: Medium::Memory, size_limit }
}

#[test]
#[ignore = "needs root"]
fn unmounting_keeps_data_on_disk() {
    in_mount_namespace(|dir| {
        let data = provision_persistent_volume(dir);
        let pod = dir.join("pods/uid/volumes");
        fs::create_dir_all(pod.join("data")).unwrap();
        bind(&data, &pod.join("data"));
        set_up_empty_dir(&pod.join("cache"), &EmptyDir { medium: Medium::Disk, size_limit: None }).unwrap();
        fs::write(pod.join("cache/file"), "kept").unwrap();
        unmount_below(&dir.join("pods")).unwrap();
        unmount_below(&dir.join("nothing")).unwrap();
        assert_eq!(mounts_below(&pod), 0);
        assert_eq!(fs::read_to_string(pod.join("cache/file")).unwrap(), "kept");
        assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "precious");
    });
}

#[test]
#[ignore = "needs root"]
fn mounted_persistent_volume_survives_pod_teardown() {
    in_mount_namespace(|dir| {
        let data = provision_persistent_volume(dir);
        let pod = dir.join("pods/uid/volumes");
        let scratch = pod.join("scratch");
        set_up_empty_dir(&scratch, &EmptyDir::default()).unwrap();
        fs::create_dir_all(scratch.join("deep/inside")).unwrap();
        bind(&data, &scratch.join("deep/inside"));
        assert_eq!(fs::read_to_string(scratch.join("deep/inside/row")).unwrap(), "precious");
        tear_down(&scratch).unwrap();
        assert!(!scratch.exists());
        assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "precious");

        fs::create_dir(pod.join("itself")).unwrap();
        bind(&data, &pod.join("itself"));
        tear_down(&pod.join("itself")).unwrap();
        assert!(!pod.join("itself").exists());
        assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "precious");

        // Files are mounted, too, and one mount may hide another.
        fs::write(pod.join("file"), "").unwrap();
        bind(&data.join("row"), &pod.join("file"));
        bind(&data.join("row"), &pod.join("file"));
        let deep = pod.join("d/".repeat(100));
        fs::create_dir_all(&deep).unwrap();
        for level in deep.ancestors().take(60).step_by(12) {
            bind(&data, level);
        }
        tear_down(&pod).unwrap();
        assert!(!pod.exists());
        assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "precious");
        assert_eq!(mounts_below(dir), 0);
    });
}

#[test]
#[ignore = "needs root"]
fn a_mount_in_the_trash_is_not_emptied() {
    in_mount_namespace(|dir| {
        let data = provision_persistent_volume(dir);
        let outside_dir = dir.join("precious");
        fs::create_dir_all(data.join("sub")).unwrap();
        fs::create_dir(&outside_dir).unwrap();
        fs::write(outside_dir.join("row"), "1").unwrap();
        let volumes = Volumes::open(&dir.join("volumes")).unwrap();
        let long_ago = std::time::UNIX_EPOCH;
        volumes.delete("pvc-1", long_ago).unwrap();
        let trashed_dir = dir.join("volumes/.trash/pvc-1@0/data/sub");
        bind(&outside_dir, &trashed_dir);
        let removed = volumes.empty_trash(std::time::SystemTime::now(), std::time::Duration::ZERO).unwrap();
        assert_eq!(removed, [""; 0]);
        assert_eq!(fs::read_to_string(outside_dir.join("row")).unwrap(), "1");
        assert_eq!(volumes.trash().unwrap(), [], "a partly removed entry is not offered");
        let remaining = dir.join("volumes/.trash/pvc-1@0.removing/data/sub");
        rustix::mount::unmount(&remaining, rustix::mount::UnmountFlags::DETACH).unwrap();
        volumes.empty_trash(long_ago, std::time::Duration::MAX).unwrap();
        assert!(!remaining.exists() && outside_dir.join("row").exists());
    });
}

#[test]
#[ignore = "needs root"]
fn teardown_does_not_follow_symlinks() {
    in_mount_namespace(|dir| {
        let data = provision_persistent_volume(dir);
        let scratch = dir.join("pods/uid/volumes/scratch");
        set_up_empty_dir(&scratch, &EmptyDir::default()).unwrap();
        symlink("/", scratch.join("root")).unwrap();
        symlink(&data, scratch.join("data")).unwrap();
        symlink("..", scratch.join("up")).unwrap();
        tear_down(&scratch).unwrap();
        assert!(Path::new("/proc/self").exists());
        assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "precious");

        // The volume's own path has been replaced by a symlink.
        symlink(&data, &scratch).unwrap();
        tear_down(&scratch).unwrap();
        assert!(!scratch.is_symlink());
        assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "precious");
    });
}

#[test]
#[ignore = "needs root"]
fn empty_dir_is_world_writable_and_setup_is_idempotent() {
    in_mount_namespace(|dir| {
        let scratch = dir.join("pods/uid/volumes/scratch");
        set_up_empty_dir(&scratch, &EmptyDir::default()).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o7777;
        assert_eq!(mode(&scratch), 0o777);
        assert_eq!(mode(&dir.join("pods/uid")), 0o700);
        fs::write(scratch.join("a"), "1").unwrap();
        set_up_empty_dir(&scratch, &EmptyDir::default()).unwrap();
        assert_eq!(fs::read_to_string(scratch.join("a")).unwrap(), "1");
    });
}

#[test]
#[ignore = "needs root"]
fn memory_empty_dir_is_limited_and_freed_on_teardown() {
    in_mount_namespace(|dir| {
        let shm = dir.join("pods/uid/volumes/sh m");
        set_up_empty_dir(&shm, &memory_empty_dir(Some(64 << 10))).unwrap();
        fs::write(shm.join("fits"), vec![0; 16 << 10]).unwrap();
        let full = fs::write(shm.join("too-much"), vec![0; 128 << 10]).unwrap_err();
        assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
        set_up_empty_dir(&shm, &memory_empty_dir(Some(64 << 10))).unwrap();
        assert!(shm.join("fits").exists(), "mounted once only");
        assert_eq!(mounts_below(dir), 1);
        tear_down(&shm).unwrap();
        tear_down(&shm).unwrap();
        assert_eq!((shm.exists(), mounts_below(dir)), (false, 0));
    });
}

#[test]
#[ignore = "needs root"]
fn empty_dir_mode_matches_upstream_for_both_media() {
    in_mount_namespace(|dir| {
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o7777;
        for (name, volume, default_mode, fs_group_mode) in
            [("disk", EmptyDir::default(), 0o777, 0o2777), ("memory", memory_empty_dir(None), 0o1777, 0o3777)]
        {
            let path = dir.join("pods/uid/volumes").join(name);
            set_up_empty_dir(&path, &volume).unwrap();
            assert_eq!(mode(&path), default_mode, "{name}");
            apply_fs_group(&path, 4242, FsGroupChangePolicy::Always, false).unwrap();
            assert_eq!(mode(&path), fs_group_mode, "{name}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn a_secret_is_in_memory_only() {
    in_mount_namespace(|dir| {
        let secret = dir.join("pods/uid/volumes/secret");
        for text in ["one", "two"] {
            set_up_projected(&secret, Medium::Memory).unwrap();
            let file = ProjectedFile { path: "password".into(), bytes: text.into(), mode: 0o400, owner: 0 };
            write_projected(&secret, &[file], None).unwrap();
            assert_eq!(fs::read_to_string(secret.join("password")).unwrap(), text);
        }
        nix::mount::umount(&secret).unwrap();
        assert_eq!(fs::read_dir(&secret).unwrap().count(), 0, "nothing on the disk below");
        tear_down(&secret).unwrap();
    });
}

#[test]
#[ignore = "needs root"]
fn teardown_of_missing_volume_succeeds() {
    in_mount_namespace(|dir| {
        tear_down(&dir.join("pods/uid/volumes/none")).unwrap();
        assert!(tear_down(Path::new("/")).is_err());
    });
}
