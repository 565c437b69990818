//! Holes are neither read nor counted.

use std::os::unix::fs::{FileExt, MetadataExt};

use super::*;

/// The sizes of the two indexes of a Kafka partition.
const INDEX_SIZES: [u64; 2] = [10 << 20, (10 << 20) - 4];
const PAGE_BYTES: u64 = 4096;

fn create_indexes(fixture: &Fixture, partitions: std::ops::Range<u32>) -> Vec<File> {
    let create = |partition, size| {
        let file = fixture.create(&format!("{partition}-{size}"), &noise(100));
        file.set_len(size).unwrap();
        file
    };
    partitions.flat_map(|partition| INDEX_SIZES.map(|size| create(partition, size))).collect()
}

#[test]
#[ignore = "needs root"]
fn sizes_and_progress_omit_holes() {
    for fixture in [Fixture::new("ext4"), Fixture::new("ext4").tracked()] {
        create_indexes(&fixture, 0..2);
        let (backup, read) = fixture.back_up();
        assert_eq!(backup.size, 4 * PAGE_BYTES);
        assert_eq!(read, 4 * PAGE_BYTES);
        let restored = fixture.restore(&backup).unwrap().join(format!("0-{}", INDEX_SIZES[1]));
        assert_eq!(fs::metadata(restored).unwrap().blocks() * 512, PAGE_BYTES);
        fixture.assert_restores(&backup, "volume");

        let writer = fixture.repository.begin(&[backup], Transfer::default()).unwrap();
        assert!(writer.reuse("/data".as_ref()).unwrap());
        assert_eq!(writer.commit("node", "", Vec::new()).unwrap().size, 4 * PAGE_BYTES);
    }
}

#[test]
#[ignore = "needs root"]
fn new_holes_do_not_postpone_a_freeze_and_later_writes_fill_them() {
    for fixture in [Fixture::new("ext4"), Fixture::new("ext4").tracked()] {
        let run = fixture.begin();
        let indexes = create_indexes(&fixture, 0..2);
        let mut run = run.freeze();
        indexes[0].write_all_at(b"in a staged hole", 5 << 20).unwrap();
        let changed = run.session.copy_live().unwrap();
        assert!(changed < 2 << 20, "{changed}");
        indexes[1].write_all_at(b"during the freeze", (3 << 20) - 5).unwrap();
        fixture.assert_restores(&run.freeze().commit().0, "volume");

        indexes[2].write_all_at(b"in a stored hole", 7 << 20).unwrap();
        fixture.assert_restores(&fixture.back_up().0, "volume");
        fixture.check_with_restic();
    }
}

#[test]
#[ignore = "needs root"]
fn large_holes_take_few_chunks() {
    let fixture = Fixture::new("tmpfs");
    fixture.create("sparse", b"data").set_len(16 << 30).unwrap();
    let backup = fixture.back_up().0;
    let contents = fixture.repository.contents(&backup).unwrap();
    let chunks = contents.find("/data/sparse".as_ref()).unwrap().unwrap().content.unwrap();
    // The first Mi has 64Ki of data, and holes of 64Ki, 128Ki, 256Ki and 512Ki.
    assert_eq!(chunks.len(), (16 << 10) + 4);
    assert_eq!(fs::metadata(fixture.restore(&backup).unwrap().join("sparse")).unwrap().len(), 16 << 30);
}

#[test]
#[ignore = "needs root"]
fn filling_a_large_hole_postpones_the_freeze() {
    let fixture = Fixture::new("ext4").tracked();
    let table = fixture.create("table", b"");
    table.set_len(40 << 20).unwrap();
    let mut run = fixture.begin();
    table.write_all_at(&vec![1; 40 << 20], 0).unwrap();
    assert!(!run.session.copy_frozen(true).unwrap());
}
