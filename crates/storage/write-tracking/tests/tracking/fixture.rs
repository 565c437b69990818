//! Disks, and incremental copies of their files.

use std::fs::{self, File};
use std::io::{Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use fs_tree::{FileKey, Mark, OpenFile, Tracker};
use nix::sched::{CloneFlags, unshare};
use write_tracking::Tracking;

pub(crate) const BLOCK: u64 = 4096;
pub(crate) const SIZE: u64 = 256 * BLOCK;
pub(crate) const EXT4: &str = "ext4 $disk; mount $disk mnt";
pub(crate) const XFS: &str = "mkfs.xfs -q $disk; mount $disk mnt";
pub(crate) const PARTITION: &str = "addpart $disk 1 2051 500000; ext4 ${disk}p1; mount ${disk}p1 mnt";
const PRELUDE: &str = r#"PATH=$PATH:/usr/sbin; disk=$(readlink device || :)
ext4() { mkfs.ext4 -qF -b 4096 -N 256 -J size=4 -E nodiscard "$@"; }"#;

/// A directory in memory with an `image`, a link to its loop `device`, and a mount point `mnt`.
pub(crate) struct Disk(tempfile::TempDir);

impl Disk {
    /// Moves the thread to a new mount namespace, and runs a script.
    pub(crate) fn new(setup: &str) -> Self {
        unshare(CloneFlags::CLONE_NEWNS).expect("tests need root");
        let disk = Self(tempfile::tempdir().unwrap());
        disk.run(r#"mount --make-rprivate /; mount -t tmpfs test "$PWD""#);
        disk.run("mkdir mnt; truncate -s 320M image; ln -s $(losetup -Pf --show image) device");
        disk.run(setup);
        disk
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs a script, with the loop device in `$disk`.
    pub(crate) fn run(&self, script: &str) {
        let output = Command::new("sh")
            .arg("-ec")
            .arg(format!("{PRELUDE}\n{script}"))
            .current_dir(&self.0)
            .output()
            .unwrap();
        assert!(output.status.success() || std::thread::panicking(), "{script}: {output:?}");
    }

    /// Creates a file of [`SIZE`] bytes.
    pub(crate) fn create(&self, name: &str) -> File {
        fs::write(self.path(name), vec![1; SIZE as usize]).unwrap();
        self.open(name)
    }

    pub(crate) fn open(&self, name: &str) -> File {
        File::options().read(true).write(true).open(self.path(name)).unwrap()
    }

    /// Does what stead does when it starts. Nothing is saved on drop, so that is like a kill.
    pub(crate) fn start(&self) -> Arc<Tracking> {
        let tracking = Arc::<Tracking>::default();
        tracking.persist(self.path("logs"), self.path("pins"));
        tracking
    }

    pub(crate) fn tracker(&self) -> Arc<dyn Tracker> {
        self.start().tracker(&self.path("mnt")).unwrap()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.run(r#"losetup -d $disk; umount -l "$PWD""#);
    }
}

pub(crate) fn open(path: &Path) -> OpenFile {
    let mut file = File::open(path).unwrap();
    OpenFile { size: file.seek(SeekFrom::End(0)).unwrap(), file, path: path.to_owned() }
}

/// A copy that reads only what is reported.
pub(crate) struct Replica {
    path: PathBuf,
    content: Vec<u8>,
    pub(crate) mark: Option<Mark>,
}

impl Replica {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, content: Vec::new(), mark: None }
    }

    /// Queries, calls `meanwhile`, and reads. Returns the numbers of the reported blocks.
    pub(crate) fn update(
        &mut self,
        tracker: &dyn Tracker,
        is_live: bool,
        meanwhile: impl FnOnce(),
    ) -> Option<Vec<u64>> {
        let file = open(&self.path);
        let changes = tracker.changes(&file, FileKey { device: 0, inode: 0 }, self.mark, is_live);
        meanwhile();
        self.mark = changes.mark;
        // Growth must be reported even if it is a hole.
        self.content.truncate(file.size as usize);
        self.content.append(&mut vec![0xEE; file.size as usize - self.content.len()]);
        for range in changes.ranges.as_deref().unwrap_or(std::slice::from_ref(&(0..file.size))) {
            file.read_data(&mut self.content[range.start as usize..range.end as usize], range.start).unwrap();
        }
        let blocks = |range: Range<u64>| range.start / BLOCK..range.end.div_ceil(BLOCK);
        Some(changes.ranges?.into_iter().flat_map(blocks).collect())
    }

    /// Updates the copy of a file without writers, and verifies it.
    #[track_caller]
    pub(crate) fn sync(&mut self, tracker: &dyn Tracker) -> Option<Vec<u64>> {
        let blocks = self.update(tracker, false, || {});
        self.verify();
        blocks
    }

    #[track_caller]
    pub(crate) fn verify(&self) {
        let source = fs::read(&self.path).unwrap();
        let difference = || source.iter().zip(&self.content).position(|(a, b)| a != b);
        assert!(source == self.content, "the copy of {} differs at {:?}", self.path.display(), difference());
    }
}
