//! Files that the volume already has, wholly or in part.

use std::fs::FileTimes;
use std::os::unix::fs::{FileExt, PermissionsExt};

use fs_tree::SEGMENT_BYTES;
use node_rpc::files::reuse::{Query, Same};
use rustix::fs::{XattrFlags, setxattr};

use super::*;

impl Live {
    fn copy(&self) -> Vec<Message> {
        read(&self.volumes, "live", CopyKind::Live, "", Extent::Tree).unwrap()
    }

    fn inode(&self, path: &str) -> u64 {
        fs::symlink_metadata(self.data.join(path)).unwrap().ino()
    }

    /// Changes a byte of a file, but neither its size nor its time.
    fn damage(&self, path: &str, offset: u64) {
        let file = File::options().write(true).open(self.data.join(path)).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        file.write_all_at(b"!", offset).unwrap();
        file.set_times(FileTimes::new().set_modified(modified)).unwrap();
    }
}

fn written_bytes() -> u64 {
    let text = fs::read_to_string("/proc/thread-self/io").unwrap();
    text.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap().parse().unwrap()
}

#[test]
fn file_with_a_path_beyond_path_max_is_restored_and_uploaded() {
    let live = Live::with(&[("photo", "1")]);
    crate::tree::nest(&live.data, 700);
    let path = ("deeper/".repeat(700) + "row").into_bytes();
    let root = fs_tree::Target::open(&live.data).unwrap();
    root.create(&path, &fs_tree::entry::EntryKind::File(0)).unwrap().unwrap().write_all_at(b"42", 0).unwrap();
    let copy = live.copy();
    for purpose in [Purpose::Restore, UPLOAD] {
        root.remove(&path).unwrap();
        stage(&live.volumes, "", purpose, copy.clone()).unwrap().commit(|| Ok(())).unwrap();
        assert_eq!(std::io::read_to_string(root.open_to_read(&path).unwrap()).unwrap(), "42");
    }
    fs_tree::removal::remove_tree(&live.data).unwrap();
}

#[test]
fn only_files_that_differ_are_staged_and_undone() {
    const FILE_BYTES: u64 = 10_000;
    let content = "x".repeat(FILE_BYTES as usize);
    let names = Vec::from_iter((0..20).map(|number| format!("photos/{number}")));
    for purpose in [Purpose::Restore, UPLOAD] {
        let live = Live::with(&Vec::from_iter(names.iter().map(|name| (&**name, &*content))));
        symlink("photos", live.data.join("link")).unwrap();
        let copy = live.copy();
        let saved = contents(&live.data);
        fs::remove_file(live.data.join("photos/1")).unwrap();
        live.damage("photos/2", FILE_BYTES - 1);
        let damaged = contents(&live.data);
        let inodes = || ["photos/0", "link"].map(|path| live.inode(path));
        let before = (inodes(), written_bytes());
        let _reader = File::open(live.data.join("photos/0")).unwrap();
        let change = stage(&live.volumes, "", purpose, copy).unwrap();
        assert_eq!(written_bytes() - before.1, 2 * FILE_BYTES);
        assert_eq!(fs::read_dir(change.dir.join("files")).unwrap().count(), 2);
        let outcome = change.commit(|| Ok(())).unwrap();
        assert_eq!((outcome.totals.files, outcome.replaced, inodes()), (21, 1, before.0));
        assert_eq!(contents(&live.data), saved);
        live.undo().unwrap();
        assert_eq!(contents(&live.data), damaged);
    }
}

#[test]
fn difference_is_found_in_any_segment_or_hole() {
    let segment = SEGMENT_BYTES as u64;
    // No message ends with a segment.
    let data = |byte| vec![byte; SEGMENT_BYTES - 7];
    let content = [data(b'a'), data(0), data(b'b'), data(0)].concat();
    let hole = Message::Hole(segment - 7);
    let file = Message::Entry(entry("file", Kind::File(content.len() as u64)));
    let done = Message::Done(Ok(Outcome::default()));
    let messages = vec![file, Message::Data(data(b'a')), hole.clone(), Message::Data(data(b'b')), hole, done];
    let live = Live::with(&[]);
    live.write("file", UPLOAD, messages.clone()).unwrap();
    assert!(stage(&live.volumes, "file", UPLOAD, messages.clone()).unwrap().journal.files.is_empty());
    for offset in [0, segment - 1, segment, 2 * segment - 1, 2 * segment, content.len() as u64 - 1] {
        live.damage("file", offset);
        let change = stage(&live.volumes, "file", UPLOAD, messages.clone()).unwrap();
        assert!(fs::read(change.dir.join("files/0")).unwrap() == content, "{offset}");
        fs::rename(change.dir.join("files/0"), live.data.join("file")).unwrap();
    }
}

#[test]
fn file_with_the_same_content_gets_its_metadata_and_its_names_back() {
    let live =
        Live::with(&["mode", "time", "attribute", "first", "one", "two", "kept"].map(|name| (name, "1")));
    let path = |name: &str| live.data.join(name);
    let set_time = |name| File::open(path(name)).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    set_time("one");
    set_time("two");
    for (first, link) in [("first", "lost"), ("first", "other"), ("kept", "kept-too")] {
        fs::hard_link(path(first), path(link)).unwrap();
    }
    let copy = live.copy();
    let kept = live.inode("kept");
    fs::set_permissions(path("mode"), fs::Permissions::from_mode(0o4700)).unwrap();
    set_time("time");
    setxattr(path("attribute"), "user.added", b"1", XattrFlags::empty()).unwrap();
    fs::remove_file(path("lost")).unwrap();
    fs::remove_file(path("two")).unwrap();
    fs::hard_link(path("one"), path("two")).unwrap();
    assert_eq!(live.write("", Purpose::Restore, copy.clone()).unwrap().replaced, 6);
    // The root has the time of the last rename.
    assert_eq!(live.copy()[1..], copy[1..]);
    assert_eq!(live.inode("kept-too"), kept);
}

#[test]
fn unchanged_files_of_a_database_return_to_the_same_instant_and_so_does_their_undo() {
    let live = Live::with(&[("pg/PG_VERSION", "17"), ("pg/a", "old"), ("pg/b", "old"), ("photo", "1")]);
    let copy = live.copy();
    let saved = contents(&live.data);
    let photo = live.inode("photo");
    live.damage("pg/a", 0);
    let change = stage(&live.volumes, "", Purpose::Restore, copy).unwrap();
    live.damage("pg/b", 0);
    let before = contents(&live.data);
    change.commit(|| Ok(())).unwrap();
    assert_eq!((contents(&live.data), live.inode("photo")), (saved, photo));
    live.damage("pg/PG_VERSION", 0);
    live.undo().unwrap();
    assert_eq!(contents(&live.data), before);
}

#[test]
fn content_that_a_pod_changes_after_its_comparison_is_not_staged() {
    let large = "x".repeat(SEGMENT_BYTES + 1);
    // The last message of each copy makes the node read the file again.
    for (files, from_end) in [(vec![("file", &*large)], 2), (vec![("file", "1"), ("file-wal", "1")], 1)] {
        let live = Live::with(&files);
        let mut messages = live.copy();
        if from_end == 2 {
            live.damage("file", SEGMENT_BYTES as u64);
        }
        messages.reverse();
        let mut source = || {
            if messages.len() == from_end {
                live.damage("file", 0);
            }
            Ok(messages.pop().unwrap())
        };
        // A restore would request all of these messages before it compares the first.
        let staged = live.volumes.stage_files("live", Change::default(), UPLOAD, &mut source);
        assert!(staged.unwrap_err().message.starts_with("\"/file\" changed in the volume"));
        assert_eq!(live.changes(), 0);
    }
}

#[test]
fn content_that_a_pod_changes_after_a_restore_has_compared_it_is_not_staged() {
    // A restore reads ahead, so the database's files are compared only if many others follow them.
    let photos = Vec::from_iter((0..300).map(|number| format!("photos/{number}")));
    let mut files = vec![("a.db", "1"), ("a.db-wal", "1"), ("z.db", "1"), ("z.db-wal", "1")];
    files.extend(photos.iter().map(|name| (&**name, "1")));
    let live = Live::with(&files);
    let mut messages = live.copy();
    let is_database =
        |message: &Message| matches!(message, Message::Entry(entry) if entry.path.ends_with(b".db"));
    let Some(Message::Entry(first)) = messages.iter().find(|message| is_database(message)) else { panic!() };
    let first = String::from_utf8(first.path.clone()).unwrap();
    messages.reverse();
    let mut source = || {
        if messages.len() == 1 {
            live.damage(&first, 0);
        }
        Ok(messages.pop().unwrap())
    };
    let staged = live.volumes.stage_files("live", Change::default(), Purpose::Restore, &mut source);
    assert!(staged.unwrap_err().message.starts_with(&format!("\"/{first}\" changed in the volume")));
    assert_eq!(live.changes(), 0);
}

#[test]
fn upload_uses_the_content_in_the_volume_only_while_it_has_the_digest() {
    let old = "x".repeat(1000);
    let live = Live::with(&[("in/log", &old)]);
    let mut query = Query::default();
    for (path, offset) in [("log", 0), ("log", 1), ("missing", 0)] {
        query.add(path.as_bytes(), offset, 1000);
    }
    let [Some(digest), None, None] = live.volumes.answer_query("live", "in", &query).unwrap()[..] else {
        panic!("only the first part exists");
    };
    let mut messages = tree(&[("in", "/"), ("in/log", &format!("{old}more"))]);
    let same = Message::Same(Same::new(old.as_bytes(), digest).unwrap());
    messages.splice(2..3, [same, Message::Data(b"more".to_vec())]);
    live.write("in", UPLOAD, messages.clone()).unwrap();
    assert_eq!(contents(&live.data)["in/log"], format!("{old}more"));
    live.damage("in/log", 0);
    assert!(live.write("in", UPLOAD, messages).unwrap_err().message.contains("changed in the volume"));
}

#[test]
fn check_counts_the_files_that_differ_and_all_of_a_database() {
    let live = Live::with(&["a", "b", "c", "d", "e", "x.db", "x.db-wal"].map(|name| (name, "1")));
    let entries = read(&live.volumes, "live", CopyKind::Live, "", Extent::Entries).unwrap();
    fs::remove_file(live.data.join("a")).unwrap();
    fs::write(live.data.join("b"), "longer").unwrap();
    fs::write(live.data.join("x.db-shm"), "newer").unwrap();
    let outcome = live.write("", Purpose::Check, entries).unwrap();
    assert_eq!((outcome.totals.files, outcome.missing, outcome.replaced, outcome.removed), (7, 1, 3, 1));
}
