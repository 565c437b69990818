//! Checks which files are tracked when there are too many.

use std::sync::{Arc, Mutex};

use fs_tree::Tracker;
use write_tracking::{Refusal, Tracking, Untracked};

use crate::fixture::{Disk, EXT4, Replica};

/// The name of each refused file, and whether it is changing.
type Refused = Arc<Mutex<Vec<(String, bool)>>>;

fn start_with_two_slots(disk: &Disk, refused: &Refused) -> Arc<dyn Tracker> {
    let tracking = Arc::new(Tracking::with_max_files(2));
    tracking.persist(disk.path("logs"), disk.path("pins"));
    let refused = Arc::clone(refused);
    let record = move |refusal: Refusal<'_>| {
        assert!(matches!(refusal.reason, Untracked::NoSlot { .. }), "{refusal:?}");
        let name = refusal.file.path.file_name().unwrap().display().to_string();
        refused.lock().unwrap().push((name, refusal.is_changing));
    };
    tracking.reporting_tracker(&disk.path("mnt"), record).unwrap()
}

#[test]
#[ignore = "needs root"]
fn large_and_written_files_take_the_slots_of_idle_ones() {
    let disk = Disk::new(EXT4);
    let refused = Refused::default();
    let take_refused = || std::mem::take(&mut *refused.lock().unwrap());
    let write = |name: &str| {
        disk.run(&format!("dd if=/dev/urandom of=mnt/{name} bs=4096 seek=3 count=1 conv=notrunc"));
    };
    let [mut first, mut second, mut small, mut late, mut large] =
        ["first", "second", "small", "late", "large"].map(|name| {
            disk.create(&format!("mnt/{name}"));
            Replica::new(disk.path(&format!("mnt/{name}")))
        });
    disk.run("truncate -s 4M mnt/large; touch -d -1hour mnt/*");
    let tracker = start_with_two_slots(&disk, &refused);
    for replica in [&mut first, &mut second, &mut small, &mut large] {
        replica.sync(&*tracker);
    }
    assert_eq!(take_refused(), [("small".to_owned(), false)]);
    write("small");
    assert_eq!(small.sync(&*tracker), None);
    for (name, replica) in [("small", &mut small), ("large", &mut large)] {
        write(name);
        assert_eq!(replica.sync(&*tracker), Some(vec![3]), "{name}");
    }
    assert_eq!(take_refused(), []);

    // The files that have lost their slots are read completely, and a restart keeps the ranks of the others.
    drop(tracker);
    let tracker = start_with_two_slots(&disk, &refused);
    write("first");
    assert_eq!([first.sync(&*tracker), second.sync(&*tracker)], [None, None]);
    late.sync(&*tracker);
    take_refused();
    write("late");
    assert_eq!(late.sync(&*tracker), None);
    assert_eq!(take_refused(), [("late".to_owned(), true)]);
    assert_eq!([small.sync(&*tracker), large.sync(&*tracker)], [Some(vec![]), Some(vec![])]);
}
