//! Databases, mount points, owners and comparisons.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::chown;
use std::process::{Child, Command, Stdio};

use node_rpc::files::Difference;
use storage_plan::file_access::owner::Adoption;

use super::*;

const POSTGRES: [(&str, &str); 6] = [
    ("pg/PG_VERSION", "17"),
    ("pg/base/1", "new"),
    ("pg/base/2/newer", "new"),
    ("pg/pg_wal/2", "new"),
    ("pg/dump.sql", "kept"),
    ("photo", "kept"),
];

fn old_postgres() -> Vec<Message> {
    let dirs = ["", "pg", "pg/base", "pg/pg_wal"].map(|path| (path, "/"));
    tree(&[&dirs[..], &[("pg/PG_VERSION", "17"), ("pg/base/1", "old"), ("pg/pg_wal/1", "old")]].concat())
}

const RESTORED: &str = "pg pg/PG_VERSION pg/base pg/base/1 pg/dump.sql pg/pg_wal pg/pg_wal/1 photo";

impl Live {
    fn names(&self) -> String {
        Vec::from_iter(contents(&self.data).into_keys()).join(" ")
    }

    fn refusal(&self, path: &str, purpose: Purpose, messages: Vec<Message>) -> String {
        let before = contents(&self.data);
        let failure = self.write(path, purpose, messages).unwrap_err();
        assert_eq!(contents(&self.data), before);
        failure.message
    }
}

/// A process that has printed a line, and ends with its stdin.
struct Process(Child);

impl Process {
    fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        assert!(BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap() > 0);
        Self(child)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.wait();
    }
}

#[test]
fn database_returns_as_a_whole_and_so_does_its_undo() {
    for purpose in [Purpose::Restore, UPLOAD] {
        let live = Live::with(&POSTGRES);
        let before = contents(&live.data);
        let outcome = live.write("", purpose, old_postgres()).unwrap();
        assert_eq!((outcome.replaced, outcome.removed), (2, 2));
        assert_eq!(outcome.databases, ["the PostgreSQL database \"/pg\""]);
        assert_eq!(live.names(), RESTORED);
        assert_eq!(fs::metadata(live.data.join("pg")).unwrap().mode() & 0o777, 0o750);
        fs::create_dir(live.data.join("pg/base/3")).unwrap();
        fs::write(live.data.join("pg/base/3/later"), "later").unwrap();
        let later = contents(&live.data);
        live.undo().unwrap();
        assert_eq!(contents(&live.data), before);
        live.undo().unwrap();
        assert_eq!(contents(&live.data), later);
    }
}

#[test]
fn logs_of_a_database_in_one_file_are_set_aside() {
    let live = Live::with(&[("a.db", "new"), ("a.db-wal", "new"), ("b.db", "new"), ("b.db-wal", "new")]);
    let before = contents(&live.data);
    live.write("a.db", UPLOAD, tree(&[("a.db", "old")])).unwrap();
    assert_eq!(live.names(), "a.db b.db b.db-wal");
    fs::write(live.data.join("a.db-journal"), "later").unwrap();
    live.undo().unwrap();
    assert_eq!(contents(&live.data), before);
}

#[test]
fn files_that_an_upload_has_replaced_expire_after_a_day() {
    let live = Live::with(&[("a", "0")]);
    for purpose in [Purpose::Restore, UPLOAD] {
        let id = live.write("", purpose, tree(&[("", "/"), ("a", "1")])).unwrap().changes.remove(0).id;
        let journal = File::open(live.data.with_file_name(CHANGES).join(id).join(journal::JOURNAL)).unwrap();
        journal.set_modified(SystemTime::now() - Duration::from_hours(25)).unwrap();
    }
    live.volumes.expire_file_changes(&|_, _| false);
    let kept = live.volumes.file_changes("live").unwrap();
    assert_eq!(Vec::from_iter(kept.iter().map(|change| change.is_upload)), [false]);
}

#[test]
fn part_of_a_database_is_refused_but_not_its_settings() {
    let live = Live::with(&[&POSTGRES[..], &[("a.db", "new")]].concat());
    for path in ["pg/base/1", "pg/PG_VERSION", "a.db-wal"] {
        let message = live.refusal(path, UPLOAD, tree(&[(path, "old")]));
        assert!(message.starts_with(&format!("\"/{path}\" is only a part of the")), "{message}");
    }
    let without_marker = tree(&[("", "/"), ("pg", "/"), ("pg/base", "/"), ("pg/base/1", "old")]);
    assert!(live.refusal("", Purpose::Restore, without_marker).contains("is only a part"));
    let outcome = live.write("", UPLOAD, tree(&[("", "/"), ("pg", "/"), ("pg/pg_hba.conf", "1")])).unwrap();
    assert_eq!((outcome.removed, outcome.databases.len()), (0, 0));
    fs::create_dir(live.data.join("pg/pg_tblspc")).unwrap();
    symlink("/other", live.data.join("pg/pg_tblspc/16400")).unwrap();
    assert!(live.refusal("", Purpose::Restore, old_postgres()).contains("has data in another place"));
}

#[test]
fn running_database_is_refused_even_if_it_has_no_file_open() {
    let live = Live::with(&POSTGRES);
    let server =
        Process::start(Command::new("sh").args(["-c", "echo; read _"]).current_dir(live.data.join("pg")));
    assert!(live.refusal("", Purpose::Restore, old_postgres()).contains("is in use by a process"));
    drop(server);
    let _newer = File::open(live.data.join("pg/pg_wal/2")).unwrap();
    assert!(live.refusal("", Purpose::Restore, old_postgres()).contains("is open in a process"));
}

#[test]
fn file_that_a_pod_creates_before_its_freeze_is_set_aside() {
    let live = Live::with(&POSTGRES);
    let change = stage(&live.volumes, "", Purpose::Restore, old_postgres()).unwrap();
    change.commit(|| Ok(fs::write(live.data.join("pg/pg_wal/3"), "new")?)).unwrap();
    assert_eq!(live.names(), RESTORED);
}

#[test]
fn interrupted_change_of_a_database_is_completed_before_a_container_starts() {
    for (limit, is_undone) in (0..5).flat_map(|limit| [(limit, false), (limit, true)]) {
        let live = Live::with(&POSTGRES);
        let before = contents(&live.data);
        let mut change = stage(&live.volumes, "", Purpose::Restore, old_postgres()).unwrap();
        change.exclude_containers().unwrap();
        change.commit_steps(limit).unwrap();
        drop(change);
        if is_undone {
            live.undo().unwrap();
            assert_eq!(contents(&live.data), before, "{limit}");
        } else {
            live.volumes.finish_file_changes("live").unwrap();
            assert_eq!((&*live.names(), &*contents(&live.data)["pg/base/1"]), (RESTORED, "old"), "{limit}");
        }
    }
}

#[test]
fn database_that_changes_during_a_download_fails_it() {
    let live = Live::with(&POSTGRES);
    let selection = Selection { path: b"", extent: Extent::Tree, companions: &[] };
    let download = |written: &str| {
        let mut sink = |_: Message| fs::write(live.data.join(written), "longer");
        read_plain::send(&Target::open(&live.data).unwrap(), selection, &mut sink)
    };
    download("photo").unwrap();
    assert!(download("pg/base/1").unwrap_err().message.contains("so the copy is not usable"));
}

#[test]
fn copy_differs_by_its_content_or_by_newer_files_of_a_database_but_not_by_times() {
    let live = Live::with(&POSTGRES);
    let difference = |live: &Live| {
        let mut entries = old_postgres();
        entries.retain(|message| !matches!(message, Message::Data(_)));
        match live.write("", Purpose::Check, entries).unwrap().difference {
            Difference::InContentAtMost => {
                let mut messages = old_postgres().into_iter();
                live.volumes.compare_files("live", &mut || Ok(messages.next().unwrap())).unwrap().difference
            }
            other => other,
        }
    };
    assert_eq!(difference(&live), Difference::Found);
    live.write("", Purpose::Restore, old_postgres()).unwrap();
    for (path, content, expected) in [
        ("pg/base/1", "bad", Difference::Found),
        ("pg/base/1", "old", Difference::None),
        ("another", "new", Difference::None),
        ("pg/base/4", "new", Difference::Found),
    ] {
        fs::write(live.data.join(path), content).unwrap();
        assert_eq!(difference(&live), expected, "{path}: {content}");
    }
}

#[test]
#[ignore = "needs root"]
fn mount_points_of_a_container_stay() {
    let live = Live::with(&[&POSTGRES[..], &[("pg/config", ""), ("pg/newer-config", "")]].concat());
    let script = "mkdir mnt; echo mounted > config; mount --bind \"$0/pg\" mnt
        for name in config newer-config; do mount --bind config mnt/$name; done
        mount -t tmpfs none mnt/base/2; echo; read _";
    let mut command = Command::new("unshare");
    let container = Process::start(
        command.args(["-m", "sh", "-ec", script]).arg(&live.data).current_dir(live.dir.path()),
    );
    let mount_count = || {
        fs::read_to_string(format!("/proc/{}/mountinfo", container.0.id()))
            .unwrap()
            .matches(&format!("{}/mnt/", live.dir.path().display()))
            .count()
    };
    let mut messages = old_postgres();
    messages.insert(2, Message::Entry(entry("pg/config", Kind::File(0))));
    live.write("", Purpose::Restore, messages).unwrap();
    assert_eq!((mount_count(), &*contents(&live.data)["pg/base/1"]), (3, "old"));
    live.undo().unwrap();
    assert_eq!(mount_count(), 3);
    let live = Live::with(&[("pg/config", ""), ("pg/newer-config", ""), ("pg/base/2/a", "")]);
    let mut command = Command::new("unshare");
    let _container = Process::start(
        command.args(["-m", "sh", "-ec", script]).arg(&live.data).current_dir(live.dir.path()),
    );
    assert!(
        live.refusal("pg/config", UPLOAD, tree(&[("pg/config", "1")])).contains("another volume mounted")
    );
}

#[test]
#[ignore = "needs root"]
fn uploads_get_the_user_of_the_pod_or_of_the_first_one() {
    let live = Live::with(&[("www/index", "1"), ("of-root", "1")]);
    chown(live.data.join("www"), Some(33), Some(33)).unwrap();
    let owner =
        |path: &str| fs::metadata(live.data.join(path)).map(|found| (found.uid(), found.gid())).unwrap();
    let upload = |path: &str, owners| {
        let file = Message::Entry(Entry { user: 501, group: 20, ..entry(path, Kind::File(0)) });
        live.write(path, Purpose::Upload(owners), vec![file, Message::Done(Ok(Outcome::default()))]).unwrap();
        owner(path)
    };
    assert_eq!((upload("new/a", Owners::Pod(7, 8)), owner("new")), ((7, 8), (7, 8)));
    assert_eq!(upload("www/a", Owners::Pod(0, 0)), (33, 33));
    assert_eq!(upload("fresh", Owners::Pod(0, 0)), (501, 20));
    assert_eq!(upload("of-root", Owners::Pod(0, 0)), (0, 0));
    assert_eq!(upload("www/b", Owners::Sender), (501, 20));
    assert_eq!(upload("early/a", Owners::FirstPod), (501, 20));
    live.volumes.adopt_uploads("live", 5, 6, Adoption::Temporary).unwrap();
    assert_eq!(owner("early/a"), (5, 6));
    for user in [7, 9] {
        live.volumes.adopt_uploads("live", user, 8, Adoption::Final).unwrap();
        assert_eq!(["early/a", "early", "www/b", "www"].map(owner), [(7, 8), (7, 8), (501, 20), (33, 33)]);
    }
}
