mod databases;
mod unchanged;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use node_rpc::files::node::{Action, Extent, Options};
use node_rpc::files::{Change, Entry, Kind, Message};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use storage_plan::file_access::owner::Owners;

use super::changes::CHANGES;
use super::*;
use crate::persistent::tests::{open, spec};

const UPLOAD: Purpose = Purpose::Upload(Owners::Sender);

/// Returns the messages of a tree in the volume or copy `name`, with its `Done`.
pub(crate) fn read(
    volumes: &Volumes,
    name: &str,
    place: CopyKind,
    path: &str,
    extent: Extent,
) -> Result<Vec<Message>, Failure> {
    let VolumeSpec { namespace, claim, .. } = spec(name);
    let action = Action::Read(place, extent);
    let request = Request {
        namespace,
        claim,
        volume: name.into(),
        path: path.into(),
        action,
        options: Options::default(),
    };
    let companions = &storage_plan::file_access::databases::companions(path);
    let mut messages = Vec::new();
    let outcome = volumes.read_files(
        &request,
        place,
        Selection { path: path.as_bytes(), extent, companions },
        &mut |message| {
            messages.push(message);
            Ok(())
        },
    )?;
    assert!(matches!(messages.remove(0), Message::Start(_)));
    messages.push(Message::Done(Ok(outcome)));
    Ok(messages)
}

pub(crate) fn stage(
    volumes: &Volumes,
    path: &str,
    purpose: Purpose,
    messages: Vec<Message>,
) -> Result<FileChange, Failure> {
    let mut messages = messages.into_iter();
    let change = Change { path: path.to_owned(), time: 1, ..Change::default() };
    volumes.stage_files("live", change, purpose, &mut || {
        messages.next().ok_or(std::io::ErrorKind::UnexpectedEof.into())
    })
}

struct Live {
    dir: tempfile::TempDir,
    volumes: Volumes,
    data: PathBuf,
}

impl Live {
    fn with(files: &[(&str, &str)]) -> Self {
        let (dir, volumes) = open();
        let data = volumes.provision(&spec("live")).unwrap();
        for (path, content) in files {
            fs::create_dir_all(data.join(path).parent().unwrap()).unwrap();
            fs::write(data.join(path), content).unwrap();
        }
        Self { dir, volumes, data }
    }

    fn write(&self, path: &str, purpose: Purpose, messages: Vec<Message>) -> Result<Outcome, Failure> {
        stage(&self.volumes, path, purpose, messages)?.commit(|| Ok(()))
    }

    fn undo(&self) -> Result<Outcome, Failure> {
        let id = &self.volumes.file_changes("live")?[0].id;
        self.volumes.undo_files("live", id, 2)?.commit(|| Ok(()))
    }

    fn changes(&self) -> usize {
        fs::read_dir(self.data.with_file_name(CHANGES)).unwrap().count()
    }
}

/// Returns the content of each file below a directory, and `/` for each directory.
fn contents(root: &Path) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut pending = vec![root.to_owned()];
    while let Some(dir) = pending.pop() {
        for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
            let name = path.strip_prefix(root).unwrap().display().to_string();
            if path.is_symlink() {
                found.insert(name, format!("-> {}", fs::read_link(path).unwrap().display()));
            } else if path.is_dir() {
                found.insert(name, "/".to_owned());
                pending.push(path);
            } else {
                found.insert(name, fs::read_to_string(path).unwrap());
            }
        }
    }
    found
}

fn entry(path: &str, kind: Kind) -> Entry {
    let user = rustix::process::getuid().as_raw();
    let group = rustix::process::getgid().as_raw();
    Entry { path: path.into(), kind, mode: 0o750, user, group, modified: (1_000, 5), attributes: Vec::new() }
}

/// Returns the messages of a tree, in which the content `/` stands for a directory.
fn tree(entries: &[(&str, &str)]) -> Vec<Message> {
    let mut messages = Vec::new();
    for (path, content) in entries {
        if *content == "/" {
            messages.push(Message::Entry(entry(path, Kind::Directory)));
        } else {
            messages.push(Message::Entry(entry(path, Kind::File(content.len() as u64))));
            messages.push(Message::Data(content.as_bytes().to_vec()));
        }
    }
    messages.push(Message::Done(Ok(Outcome::default())));
    messages
}

fn restored_tree() -> Vec<Message> {
    tree(&[("", "/"), ("a", "old a"), ("b", "old b"), ("new", "/"), ("new/c", "old c")])
}

#[test]
fn upload_deletes_nothing_and_grants_no_privileges() {
    let live = Live::with(&[("in/kept", "kept"), ("in/replaced", "before")]);
    let before = fs::metadata(live.data.join("in")).unwrap().mode();
    let capability = ("security.capability".to_owned(), [&[1, 0, 0, 2][..], &[0xff; 4], &[0; 12]].concat());
    let mut messages = tree(&[("in", "/"), ("in/replaced", "after")]);
    let more = [
        Entry { mode: 0o6755, attributes: vec![capability], ..entry("in/su", Kind::File(0)) },
        entry("in/device", Kind::Special),
        entry("in/link", Kind::Symlink(b"/etc".to_vec())),
        entry("in/hard", Kind::HardLink(b"in/replaced".to_vec())),
    ];
    messages.splice(1..1, more[..3].iter().cloned().map(Message::Entry));
    messages.insert(messages.len() - 1, Message::Entry(more[3].clone()));
    let outcome = live.write("in", UPLOAD, messages).unwrap();
    assert_eq!((outcome.totals.files, outcome.replaced, outcome.warnings.len()), (4, 1, 2));
    let expected =
        [("hard", "after"), ("kept", "kept"), ("link", "-> /etc"), ("replaced", "after"), ("su", "")];
    assert_eq!(contents(&live.data.join("in")), expected.map(|(a, b)| (a.to_owned(), b.to_owned())).into());
    let stat = |path: &str| fs::metadata(live.data.join(path)).unwrap();
    assert_eq!((stat("in").mode(), stat("in/su").mode() & 0o7777), (before, 0o755));
    assert!(rustix::fs::getxattr(live.data.join("in/su"), "security.capability", &mut [0; 64]).is_err());
    assert_eq!(
        (stat("in/hard").nlink(), stat("in/hard").mtime(), stat("in/hard").mtime_nsec()),
        (2, 1_000, 5)
    );
    live.write("x/y/file", UPLOAD, tree(&[("x/y/file", "1")])).unwrap();
    assert_eq!(stat("x/y").mode() & 0o7777, 0o777, "like the root, so that any pod can write there");
    let first =
        live.volumes.file_changes("live").unwrap().into_iter().find(|change| change.path == "in").unwrap();
    assert!(first.is_upload);
    live.volumes.undo_files("live", &first.id, 2).unwrap().commit(|| Ok(())).unwrap();
    assert_eq!(Vec::from_iter(contents(&live.data.join("in")).into_values()), ["kept", "before"]);
}

#[test]
fn malformed_or_incomplete_tree_changes_nothing() {
    let live = Live::with(&[("in/a", "kept"), ("other", "kept")]);
    let before = contents(live.dir.path());
    let with = |kind: Kind, more: &[Message]| {
        let mut messages = tree(&[("in", "/"), ("in/a", "new")]);
        messages.splice(3..3, [&[Message::Entry(entry("in/b", kind))][..], more].concat());
        messages
    };
    let mut cut = tree(&[("in", "/"), ("in/a", "new")]);
    cut.pop();
    let mut through_link = with(Kind::Symlink(b"..".to_vec()), &[]);
    through_link.insert(4, Message::Entry(entry("in/b/other", Kind::File(0))));
    for messages in [
        cut,
        through_link,
        tree(&[]),
        tree(&[("in", "/"), ("other", "new")]),
        tree(&[("in", "/"), ("in/../other", "new")]),
        tree(&[("in", "/"), ("in/..", "/")]),
        tree(&[("in", "/"), ("/in/a", "new")]),
        tree(&[("in", "/"), ("in/a", "new"), ("in/a", "again")]),
        with(Kind::HardLink(b"other".to_vec()), &[]),
        with(Kind::File(1), &[]),
        with(Kind::File(1), &[Message::Data(vec![1, 2])]),
        with(Kind::File(1), &[Message::Hole(u64::MAX)]),
    ] {
        assert!(live.write("in", UPLOAD, messages.clone()).is_err(), "{messages:?}");
        let mut after = contents(live.dir.path());
        after.remove("volumes/live/file-changes");
        assert_eq!(after, before, "{messages:?}");
    }
}

#[test]
fn files_in_use_or_of_another_type_are_refused_before_any_change() {
    let live = Live::with(&[("a", "now"), ("b", "now"), ("dir/x", "now")]);
    symlink("dir", live.data.join("link")).unwrap();
    let before = contents(&live.data);
    let reader = File::open(live.data.join("b")).unwrap();
    let cases = [
        (vec![("b", "new")], "\"/b\" is open in a process"),
        (vec![("dir", "new")], "\"/dir\" is a directory"),
        (vec![("link", "/"), ("link/x", "new")], "\"/link\" is not a directory"),
    ];
    for (entries, expected) in cases {
        let mut messages = tree(&[&[("", "/"), ("a", "new")][..], &entries].concat());
        for purpose in [UPLOAD, Purpose::Restore, Purpose::Check] {
            if purpose == Purpose::Check {
                messages.retain(|message| !matches!(message, Message::Data(_)));
            }
            let message = live.write("", purpose, messages.clone()).unwrap_err().message;
            assert!(message.starts_with(expected), "{message}");
            assert_eq!((contents(&live.data), live.changes()), (before.clone(), 0));
        }
    }
    drop(reader);
    let failure = read(&live.volumes, "live", CopyKind::Live, "link/x", Extent::Tree).unwrap_err();
    assert!(failure.message.starts_with("\"/link\" is not a directory") && !failure.is_path_missing);
    assert!(read(&live.volumes, "live", CopyKind::Live, "none/x", Extent::Tree).unwrap_err().is_path_missing);
}

#[test]
fn restore_and_undo_survive_a_kill_after_any_rename() {
    for (restore_limit, undo_limit) in
        (0..=3).flat_map(|first| (0..=first).map(move |second| (first, second)))
    {
        let live = Live::with(&[("a", "new a"), ("b", "new b"), ("kept", "kept")]);
        let before = contents(&live.data);
        let mode = fs::metadata(&live.data).unwrap().mode();
        let mut restore = stage(&live.volumes, "", Purpose::Restore, restored_tree()).unwrap();
        restore.commit_steps(restore_limit).unwrap();
        drop(restore);
        let restored = contents(&live.data);
        assert_eq!(restored.values().filter(|content| content.starts_with("old")).count(), restore_limit);
        let change = live.volumes.file_changes("live").unwrap().remove(0);
        assert_eq!(change.is_complete, restore_limit == 3);
        live.volumes.undo_files("live", &change.id, 2).unwrap().commit_steps(undo_limit).unwrap();
        if undo_limit < restore_limit {
            live.undo().unwrap();
        }
        assert_eq!(contents(&live.data), before, "{restore_limit}, {undo_limit}");
        assert_eq!(fs::metadata(&live.data).unwrap().mode(), mode);
        assert!(!live.undo().unwrap().changes[0].is_undone);
        assert_eq!(contents(&live.data), restored);
    }
}

#[test]
fn undo_keeps_what_pods_wrote_after_the_restore() {
    let live = Live::with(&[("a", "new a")]);
    assert_eq!(live.write("", Purpose::Restore, restored_tree()).unwrap().replaced, 1);
    fs::remove_file(live.data.join("a")).unwrap();
    for path in ["a", "new/c", "new/d"] {
        fs::write(live.data.join(path), "later").unwrap();
    }
    let later = contents(&live.data);
    let outcome = live.undo().unwrap();
    assert_eq!((outcome.replaced, outcome.removed), (1, 2));
    assert_eq!(Vec::from_iter(contents(&live.data).into_values()), ["new a", "/", "later"]);
    live.undo().unwrap();
    assert_eq!(contents(&live.data), later);
}

#[test]
fn replaced_files_expire_with_the_trash_and_abandoned_ones_at_once() {
    let live = Live::with(&[("a", "new a")]);
    let day = Duration::from_hours(24);
    let id = live.write("", Purpose::Restore, restored_tree()).unwrap().changes.remove(0).id;
    for taken in [&*id, "../data"] {
        let done = &mut || Ok(Message::Done(Ok(Outcome::default())));
        let change = Change { id: taken.to_owned(), ..Change::default() };
        let failure = live.volumes.stage_files("live", change, Purpose::Restore, done).unwrap_err();
        assert!(failure.message.contains("ID"), "{failure}");
    }
    let running = stage(&live.volumes, "", UPLOAD, restored_tree()).unwrap();
    fs::create_dir_all(live.data.with_file_name(CHANGES).join("0123/files")).unwrap();
    live.volumes.empty_trash(SystemTime::now(), day).unwrap();
    assert_eq!(live.changes(), 2);
    live.volumes.empty_trash(SystemTime::now() + 2 * day, day).unwrap();
    assert!(live.volumes.undo_files("live", &id, 2).unwrap_err().message.contains("have expired"));
    running.commit(|| Ok(())).unwrap();
    live.volumes.empty_trash(SystemTime::now() + 2 * day, day).unwrap();
    assert_eq!(live.changes(), 0);
}

#[test]
fn files_for_data_that_a_rollback_has_replaced_are_refused() {
    let live = Live::with(&[]);
    let change = stage(&live.volumes, "", UPLOAD, restored_tree()).unwrap();
    fs::rename(&live.data, live.dir.path().join("replaced")).unwrap();
    fs::create_dir(&live.data).unwrap();
    assert!(change.commit(|| Ok(())).unwrap_err().message.starts_with("its data was replaced"));
}

#[test]
fn trash_of_another_pvc_or_an_earlier_namespace_is_not_read() {
    let live = Live::with(&[("a", "1")]);
    live.volumes.provision(&VolumeSpec { namespace: "other".into(), ..spec("foreign") }).unwrap();
    for name in ["live", "foreign"] {
        live.volumes.delete(name, SystemTime::now()).unwrap();
    }
    let now = jiff::Timestamp::now().as_millisecond();
    let is_read = |name, not_before| {
        read(&live.volumes, name, CopyKind::Trash { not_before }, "", Extent::Tree).is_ok()
    };
    assert!(is_read("live", None) && is_read("live", Some(now - 3_600_000)));
    assert!(!is_read("live", Some(now + 1_000)) && !is_read("foreign", None));
}

/// Stops a thread even if the test panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn no_path_leaves_the_volume_while_a_pod_swaps_links() {
    let live = Live::with(&[("dir/file", "inside"), ("file", "inside")]);
    let outside = live.dir.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("file"), "secret").unwrap();
    symlink(&outside, live.data.join("dir-link")).unwrap();
    symlink(outside.join("file"), live.data.join("file-link")).unwrap();
    let describe_outside = || {
        let stats = [outside.clone(), outside.join("file")].map(|path| fs::metadata(path).unwrap());
        (contents(&outside), stats.map(|stat| (stat.ino(), stat.mode(), stat.ctime(), stat.ctime_nsec())))
    };
    let before = describe_outside();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_done);
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                for (name, link) in [("dir", "dir-link"), ("file", "file-link")] {
                    let _ = renameat_with(
                        CWD,
                        live.data.join(name),
                        CWD,
                        live.data.join(link),
                        RenameFlags::EXCHANGE,
                    );
                    std::thread::yield_now();
                }
            }
        });
        // Both outcomes must occur, or there was no race.
        let mut outcomes = [0; 2];
        while outcomes.iter().any(|count| *count < 200) {
            for path in ["", "dir/file", "file"] {
                let messages = read(&live.volumes, "live", CopyKind::Live, path, Extent::Tree);
                outcomes[usize::from(messages.is_ok())] += 1;
                assert!(!messages.unwrap_or_default().contains(&Message::Data(b"secret".to_vec())));
            }
        }
        // A commit syncs the disk, so its renames are repeated on their own.
        let messages = tree(&[("", "/"), ("dir", "/"), ("dir/file", "new"), ("dir/sub", "/")]);
        let change = stage(&live.volumes, "", Purpose::Restore, messages).unwrap();
        let usage = usage::Usage::default();
        let installer = install::Installer { root: &change.root, slots: &change.slots, usage: &usage };
        let mut outcomes = [0; 2];
        while outcomes.iter().any(|count| *count < 200) {
            for step in &change.journal.dirs {
                let _ = installer.begin_dir(step).and_then(|()| installer.end_dir(step));
            }
            outcomes[usize::from(installer.move_file(&change.journal.files[0]).is_ok())] += 1;
        }
    });
    assert_eq!(describe_outside(), before);
}
