//! A tree with everything that a container can create, and a comparison that does not use `fs-tree`.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{CWD, FileType, Mode, SeekFrom, XattrFlags, lremovexattr, lsetxattr, mknodat, seek};

use crate::tests::harness::{MIB, describe, write};

pub(super) fn shell(dir: &Path, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

pub(super) fn set_xattr(path: &Path, name: &str, value: &[u8]) {
    lsetxattr(path, name, value, XattrFlags::empty()).unwrap();
}

pub(super) fn create(dir: &Path) {
    // u::rwx, u:7:r--, g::r--, m::r--, o::---
    const ACL: &[u8] = b"\x02\0\0\0\x01\0\x07\0\0\0\0\0\x02\0\x04\0\x07\0\0\0\x04\0\x04\0\0\0\0\0\
        \x10\0\x04\0\0\0\0\0\x20\0\0\0\0\0\0\0";
    const NET_BIND_SERVICE: &[u8] = b"\x01\0\0\x02\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
    fs::create_dir(dir).unwrap();
    mknodat(CWD, dir.join("socket"), FileType::Socket, Mode::RUSR, 0).unwrap();
    write(&dir.join("sparse"), MIB, 4096, 1).unwrap();
    shell(
        dir,
        r#"mkdir -p dir/deep/empty shared lost+found
        for name in program punched shrunk grown renamed dir/deep/file; do seq 9000 > $name; done
        for name in 'a b' 'q"\' größe dir.x "$(printf '\377\n\001')" $(printf %0255d 0); do echo x > "$name"; done
        touch empty shared/plain; truncate -s 2M sparse; truncate -s 5000 hole
        mkfifo fifo; mknod char c 1 3; mknod block b 240 0
        ln -s ../nowhere link; ln -s "$(printf '\377')" odd-link
        ln program second; ln program shared/third; ln fifo second-fifo; ln -P link second-link
        chown -h 70:4000000000 program link fifo dir
        chmod 6751 program; chmod 3770 dir; chmod 0 empty
        touch -h -d @1000000000.000000005 link dir/deep; touch -d @-1.25 empty"#,
    );
    for name in ["program", "dir", "link", "fifo"] {
        set_xattr(&dir.join(name), "trusted.note", b"\0\xff");
        set_xattr(&dir.join(name), "security.NTACL", b"acl");
    }
    set_xattr(&dir.join("program"), "security.capability", NET_BIND_SERVICE);
    set_xattr(&dir.join("empty"), "user.empty", b"");
    set_xattr(&dir.join("grown"), "system.posix_acl_access", ACL);
    set_xattr(&dir.join("shared"), "system.posix_acl_default", ACL);
}

/// The innermost of nested directories, whose path may be too long for a system call.
pub(super) struct Nested {
    innermost: File,
    /// The mode and the modification time of each directory.
    pub(super) levels: Vec<(u32, i64, i64)>,
}

impl Nested {
    pub(super) fn create(root: &Path, name: &str, depth: usize) -> Self {
        Self::descend(root, name, depth, |next| fs::create_dir(next).unwrap())
    }

    pub(super) fn open(root: &Path, name: &str, depth: usize) -> Self {
        Self::descend(root, name, depth, |_| ())
    }

    fn descend(root: &Path, name: &str, depth: usize, prepare: impl Fn(&Path)) -> Self {
        let mut nested = Self { innermost: File::open(root).unwrap(), levels: Vec::new() };
        for _ in 0..depth {
            let next = nested.path().join(name);
            prepare(&next);
            nested.innermost = File::open(next).unwrap();
            let stat = nested.innermost.metadata().unwrap();
            nested.levels.push((stat.mode(), stat.mtime(), stat.mtime_nsec()));
        }
        nested
    }

    /// Returns a short path that leads to the directory, also in a child process.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.innermost.as_raw_fd()).into()
    }
}

/// Creates a table as MariaDB does with `page_compressed`. Without its holes, it would not fit in a copy.
pub(super) fn create_compressed_table(path: &Path) {
    File::create(path).unwrap().set_len(17 * MIB).unwrap();
    (0..17 * MIB).step_by(16 << 10).for_each(|offset| write(path, offset, 4096, offset).unwrap());
}

/// Changes a tree from [`create`] in every way.
pub(super) fn change(dir: &Path) {
    shell(
        dir,
        "fallocate -p -o 4096 -l 12288 punched; truncate -s 9001 shrunk; seq 5000 >> grown
        fallocate -n -o 2M -l 3M sparse
        touch -r größe time; echo y > größe; touch -r time größe; mv time renamed shared
        rm second; cp program second; ln grown another; rm second-link; ln -s ../nowhere second-link
        rm -r dir/deep dir.x odd-link; ln -s .. dir/deep; mkdir dir.x odd-link; touch odd-link/file
        chown 1:2 fifo program; chmod 4755 program",
    );
    write(&dir.join("sparse"), 8192, 4096, 2).unwrap();
    lremovexattr(dir.join("empty"), "user.empty").unwrap();
    set_xattr(&dir.join("dir"), "security.NTACL", b"other");
}

/// Compares names, types, contents, metadata, links and holes.
pub(super) fn assert_same(copy: &Path, source: &Path) {
    let copied = describe(copy);
    let expected = describe(source);
    assert_eq!(Vec::from_iter(copied.keys()), Vec::from_iter(expected.keys()));
    for (path, properties) in &expected {
        assert_eq!(&copied[path], properties, "{path:?}");
        if source.join(path).symlink_metadata().unwrap().is_file() {
            assert_eq!(extents(&copy.join(path)), extents(&source.join(path)), "{path:?} has other holes");
        }
    }
}

fn extents(path: &Path) -> Vec<(u64, u64)> {
    let file = File::open(path).unwrap();
    let next = |offset| {
        let start = seek(&file, SeekFrom::Data(offset)).ok()?;
        Some((start, seek(&file, SeekFrom::Hole(start)).unwrap()))
    };
    std::iter::successors(next(0), |(_, end)| next(*end)).collect()
}
