//! A backup has exactly the state of the freeze, and skips only unchanged files.

use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::process::{Command, Stdio};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::fs::{FallocateFlags, XattrFlags, fallocate, getxattr, setxattr};

use super::*;
use crate::format::pack;
use crate::inventory::Inventory;
use crate::storage::Kind;

#[test]
#[ignore = "needs root"]
fn only_changed_files_and_lost_blobs_are_read() {
    let fixture = Fixture::new("ext4");
    fixture.create("large", &noise(5 << 20));
    fixture.create("small", b"one");
    setxattr(fixture.path("large"), "user.colour", b"blue", XattrFlags::empty()).unwrap();
    shell(&fixture.path(""), "mkdir -p a/b; ln large a/b/link; ln -s /nowhere a/link; touch $(seq 100)");
    assert_eq!(fixture.back_up().1, (5 << 20) + 3);
    let (unchanged, read) = fixture.back_up();
    assert_eq!((read, unchanged.added_bytes), (0, 0));
    let restored = fixture.restore(&unchanged).unwrap();
    assert_eq!(getxattr(restored.join("large"), "user.colour", &mut [0_u8; 9][..]), Ok(4));

    shell(&fixture.path(""), "cp -p small ../old; printf two 1<> small; touch -r ../old small");
    let (with_old_mtime, read) = fixture.back_up();
    assert_eq!(read, 3);
    fixture.assert_restores(&with_old_mtime, "volume");

    shell(&fixture.dir, "find repository/data -size +1M -delete");
    let (repaired, read) = fixture.back_up();
    assert_eq!(read, 5 << 20);
    fixture.assert_restores(&repaired, "volume");
}

#[test]
#[ignore = "needs root"]
fn corrupt_trees_of_the_parent_are_replaced() {
    let fixture = Fixture::new("ext4");
    shell(&fixture.path(""), "mkdir -p a/b/c d; echo row > a/row");
    let files = &fixture.repository.files;
    fixture.back_up();
    // Each round leaves one more corrupt copy that a reader could choose.
    for _ in 0..4 {
        let inventory = Inventory::read(files).unwrap();
        for pack in inventory.load_packs().iter().filter(|pack| pack.blobs[0].kind == pack::Kind::Tree) {
            let path = fixture.dir.join("repository").join(Kind::Pack.path(&pack.id).as_ref());
            let mut bytes = std::fs::read(&path).unwrap();
            pack.blobs.iter().for_each(|blob| bytes[blob.offset as usize..][..16].fill(1));
            std::fs::write(path, bytes).unwrap();
        }
        fixture.assert_restores(&fixture.back_up().0, "volume");
    }
}

#[test]
#[ignore = "needs root"]
fn writes_to_a_dirty_mapped_page_are_detected() {
    const WRITER: &str = "import mmap, os\nm = mmap.mmap(os.open('mapped', os.O_RDWR), 0)\n\
        while byte := os.read(0, 1): m[0:1] = byte; os.write(1, byte)";
    // With many changed files, the whole file system is synced.
    for (file_system, other_files) in [("ext4", 1), ("xfs", 100), ("tmpfs", 1)] {
        let fixture = Fixture::new(file_system);
        shell(&fixture.path(""), &format!("seq 999 > mapped; touch $(seq {other_files})"));
        let mut command = Command::new("python3");
        command.args(["-c", WRITER]).current_dir(fixture.path(""));
        let mut writer = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut write = |byte| {
            writer.stdin.as_mut().unwrap().write_all(&[byte]).unwrap();
            writer.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        };
        write(1);
        let run = fixture.begin();
        write(2);
        fixture.assert_restores(&run.freeze().commit().0, "volume");
        for byte in [3, 4] {
            write(byte);
            fixture.assert_restores(&fixture.back_up().0, "volume");
        }
        assert!(writer.wait().unwrap().success());
    }
}

#[test]
#[ignore = "needs root"]
fn writes_in_the_same_clock_tick_are_detected() {
    // Timestamps in these inodes have whole seconds.
    let fixture = Fixture::new("ext4 -I 128");
    let file = fixture.create("file", b"0");
    for _ in 0..2 {
        let mut run = fixture.begin();
        file.write_all_at(b"1", 0).unwrap();
        run.session.copy_live().unwrap();
        file.write_all_at(b"2", 0).unwrap();
        let run = run.freeze();
        file.write_all_at(b"3", 0).unwrap();
        assert_eq!(fs::read(fixture.restore(&run.commit().0).unwrap().join("file")).unwrap(), b"2");
        fixture.assert_restores(&fixture.back_up().0, "volume");
    }
}

/// Overwrites, extends, truncates, links, renames and removes a few files.
fn modify(fixture: &Fixture, random: &mut StdRng) {
    for _ in 0..12 {
        let [path, other] = [(); 2].map(|()| fixture.path(&random.random_range(0..5).to_string()));
        let file = File::options().create(true).truncate(false).write(true).open(&path).unwrap();
        let offset = random.random_range(0..3_u64 << 20) & (u64::MAX << random.random_range(0..20));
        let length = random.random_range(1..2_u64 << 20).div_ceil(1 << random.random_range(0..12));
        match random.random_range(0..14) {
            0 => fs::remove_file(path).unwrap(),
            1 => fs::rename(path, other).unwrap(),
            2 if !other.exists() => fs::hard_link(path, other).unwrap(),
            3..=5 => file.set_len(offset).unwrap(),
            6 => fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, length)
                .unwrap(),
            _ => file.write_all_at(&noise(length as usize), offset).unwrap(),
        }
    }
}

#[test]
#[ignore = "needs root"]
fn backup_has_the_state_of_the_last_freeze() {
    check_random_operations(&Fixture::new("ext4"), 0..8);
}

#[test]
#[ignore = "needs root"]
fn tracked_backup_has_the_state_of_the_last_freeze() {
    check_random_operations(&Fixture::new("ext4").tracked(), 0..6);
}

#[test]
#[ignore = "needs root"]
fn nightly_tracked_backups_are_exact_for_many_seeds() {
    check_random_operations(&Fixture::new("ext4").tracked(), 6..26);
    check_random_operations(&Fixture::new("xfs").tracked(), 26..46);
}

fn check_random_operations(fixture: &Fixture, seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let random = &mut StdRng::seed_from_u64(seed);
        // The first pass races with the writer.
        let mut run = std::thread::scope(|scope| {
            let first_pass = scope.spawn(|| fixture.begin());
            while seed % 4 == 1 && !first_pass.is_finished() {
                modify(fixture, random);
            }
            first_pass.join().unwrap()
        });
        for _ in 0..seed % 3 {
            modify(fixture, random);
            run = run.freeze();
            modify(fixture, random);
            run.session.copy_live().unwrap();
        }
        modify(fixture, random);
        shell(&fixture.dir, "rm -rf expected; cp -a volume expected");
        let run = run.freeze();
        modify(fixture, random);
        fixture.assert_restores(&run.commit().0, "expected");
    }
    fixture.check_with_restic();
}

#[test]
#[ignore = "needs root"]
fn large_changes_are_staged_on_disk_or_reflinked() {
    for file_system in ["ext4", "xfs"] {
        let fixture = Fixture::new(file_system);
        let table = fixture.create("table", &noise(1 << 20));
        let idle = fixture.create("idle", &vec![2; 130 << 20]);
        fixture.back_up();
        table.set_len(40 << 20).unwrap();
        let mut run = fixture.begin();
        table.write_all_at(&noise(20 << 20), 1000).unwrap();
        idle.write_all_at(b"1", 0).unwrap();
        let is_staged = run.session.copy_frozen(true).unwrap();
        assert_eq!(is_staged, file_system == "xfs", "only a reflink avoids copying all of `idle`");
        if !is_staged {
            run.session.copy_live().unwrap();
            table.write_all_at(&noise(4 << 20), 15 << 20).unwrap();
            run = run.freeze();
        }
        shell(&fixture.dir, "cp -a volume expected; : > volume/table; : > volume/idle");
        fixture.assert_restores(&run.commit().0, "expected");
    }
}

#[test]
#[ignore = "needs root"]
fn path_is_reused_from_a_parent_only_while_it_is_complete() {
    let fixture = Fixture::new("tmpfs");
    fixture.create("table", &noise(1 << 20));
    let parents = [fixture.back_up().0];
    let begin = || fixture.repository.begin(&parents, Transfer::default()).unwrap();
    let writer = begin();
    assert!(writer.reuse("/data".as_ref()).unwrap() && !writer.reuse("/other".as_ref()).unwrap());
    fixture.assert_restores(&writer.commit("node", "", Vec::new()).unwrap(), "volume");
    shell(&fixture.dir, "find repository/data -type f -size +1000k -delete");
    assert!(!begin().reuse("/data".as_ref()).unwrap());
}
