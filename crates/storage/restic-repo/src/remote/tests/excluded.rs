//! Captures that leave paths out.

use std::os::unix::fs::FileExt;

use fs_tree::{Btrfs, Listing};

use super::*;

/// The file that makes a tree ineligible, like that of a database.
const MARKER: &str = "cache/marker";

pub(super) fn unless_marked(listing: &mut Listing, paths: &[String]) -> Excluded {
    if listing.find(MARKER.as_ref()).is_some() {
        return Err("marked".to_owned());
    }
    paths.iter().for_each(|path| listing.remove(path.as_ref()));
    Ok(Vec::new())
}

/// On btrfs, the freeze only takes a snapshot, which is listed afterwards.
fn tracked(file_system: &str) -> Fixture {
    let mut fixture = Fixture::new(file_system);
    if file_system != "btrfs" {
        return fixture.tracked();
    }
    fixture.tracker = Arc::new(Btrfs::open(&fixture.path(""), &fixture.dir.join("state")).unwrap());
    fixture
}

/// Backs up without `cache`, and runs a script between the live pass and the freeze.
fn back_up_excluding(fixture: &Fixture, script: &str) -> (Backup, Excluded) {
    let parents: Vec<_> = fixture.repository.list().unwrap().into_iter().rev().collect();
    let writer = Arc::new(fixture.repository.begin(&parents, Transfer::default()).unwrap());
    let sources = [(Source::Path(fixture.path("")), "/data".into())];
    let paths = vec![vec!["cache".to_owned()]];
    let mut session =
        Session::start_excluding(Arc::clone(&writer), fixture.connect(), false, &sources, paths).unwrap();
    session.copy_live().unwrap();
    shell(&fixture.path(""), script);
    assert!(session.copy_frozen(false).unwrap());
    let tree = session.finish().unwrap().remove(0).unwrap();
    let excluded = tree.excluded.clone().unwrap();
    tree.add_to(&writer, "/data".as_ref()).unwrap();
    (writer.commit("node", "", Vec::new()).unwrap(), excluded)
}

#[test]
#[ignore = "needs root"]
fn files_that_are_included_again_have_the_writes_of_the_meantime() {
    for file_system in ["ext4", "btrfs"] {
        let fixture = tracked(file_system);
        shell(
            &fixture.path(""),
            "mkdir -p cache/deep; echo 1 | tee row cache-2 cache/deep/small; ln row cache/link",
        );
        let large = fixture.create("cache/large", &noise(2 << 20));
        fixture.back_up();
        large.write_all_at(b"first", 4096).unwrap();
        let (backup, excluded) = back_up_excluding(&fixture, "echo 2 > cache/deep/small");
        assert_eq!(excluded, Ok(Vec::new()));
        shell(&fixture.restore(&backup).unwrap(), "test \"$(echo * $(cat row))\" = 'cache-2 row 1'");
        large.write_all_at(b"second", 1 << 20).unwrap();
        fixture.assert_restores(&fixture.back_up().0, "volume");
        fixture.check_with_restic();
    }
}

#[test]
#[ignore = "needs root"]
fn listing_of_the_freeze_decides_what_is_excluded() {
    for file_system in ["ext4", "btrfs"] {
        let fixture = tracked(file_system);
        shell(&fixture.path(""), "mkdir -p cache/deep; echo 1 | tee row cache/deep/small");
        fixture.create("cache/large", &noise(2 << 20));
        let (backup, excluded) = back_up_excluding(&fixture, &format!("touch {MARKER}"));
        assert_eq!(excluded, Err("marked".to_owned()));
        fixture.assert_restores(&backup, "volume");
        let (backup, excluded) = back_up_excluding(&fixture, &format!("rm {MARKER}"));
        assert_eq!(excluded, Ok(Vec::new()));
        shell(&fixture.restore(&backup).unwrap(), "test * = row");
    }
}
