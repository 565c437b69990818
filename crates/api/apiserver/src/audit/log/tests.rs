use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::*;

/// Returns the contents of a directory's files, ordered by name.
fn contents(dir: &Path) -> Vec<String> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect()
}

#[test]
fn rotation_keeps_the_newest_files_even_after_the_clock_was_ahead() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["audit-2999-01-01T00-00-00.000.log", "audit-notes.log"] {
        fs::write(dir.path().join(name), name).unwrap();
    }
    let rotation = Rotation { max_bytes: 5, max_backups: 2, max_age_days: 0 };
    let mut file = LogFile::new(dir.path().join("audit.log"), rotation);
    (1..=7).for_each(|line| file.append(format!("{line}\n").as_bytes()).unwrap());
    assert_eq!(contents(dir.path()), ["3\n4\n", "5\n6\n", "audit-notes.log", "7\n"]);
}

#[test]
fn log_expires_old_files_ends_a_torn_line_and_follows_a_rename() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    fs::write(dir.path().join("audit-2001-01-01T00-00-00.000.log"), "old").unwrap();
    fs::write(dir.path().join("audit-2999-01-01T00-00-00.000.log"), "new").unwrap();
    fs::write(&path, "torn").unwrap();
    let mut file = LogFile::new(path.clone(), Rotation { max_age_days: 30, ..Rotation::default() });
    file.append(b"1\n").unwrap();
    fs::rename(&path, dir.path().join("moved")).unwrap();
    file.append(b"2\n").unwrap();
    assert_eq!(contents(dir.path()), ["new", "2\n", "torn\n1\n"]);
    assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn stalled_destination_drops_the_excess_and_recovers() {
    const LINE_BYTES: usize = MAX_QUEUED_BYTES / 4;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
    let log = AuditLog::start(Destination::File(path.clone(), Rotation::default())).unwrap();
    (0..7).for_each(|_| log.append(vec![b'\n'; LINE_BYTES]));
    assert_eq!((log.counters.events.get(), log.counters.dropped.get()), (7, 3));
    fs::File::open(path).unwrap().read_exact(&mut vec![0; MAX_QUEUED_BYTES]).unwrap();
    log.flush().await;
    log.append(b"\n".to_vec());
    assert_eq!(log.counters.dropped.get(), 3);
}

#[tokio::test(start_paused = true)]
async fn rate_limit_starts_again_after_an_hour() {
    let counters = Counters::default();
    assert!(counters.is_within_rate_limit(RATE_LIMIT_BYTES) && !counters.is_within_rate_limit(1));
    tokio::time::advance(Duration::from_hours(1)).await;
    assert!(counters.is_within_rate_limit(1));
}
