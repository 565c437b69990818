//! Tests of streams in temporary directories.

use std::path::Path;

use super::*;

const DAY: i64 = 86_400;
const LIMIT: u64 = 32 << 10;

fn open(dir: &Path) -> Stream {
    Stream::new(dir.to_owned(), LIMIT, watch::Sender::new(()))
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(20_000 * DAY + second).unwrap()
}

fn append(stream: &Stream, second: i64, group: &str, data: &str) {
    stream.append(at(second), &[Record { time: at(second), group, data }]).unwrap();
}

fn read(stream: &Stream, group: &str) -> Vec<String> {
    let mut all = Vec::new();
    stream
        .scan(None, None, |record| all.extend((record.group == group).then(|| record.data.to_owned())))
        .unwrap();
    all
}

#[test]
fn torn_record_affects_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let stream = open(dir.path());
    append(&stream, 0, "a", "one\n1\ta\tline");
    append(&stream, 1, "a", "torn");
    let segment = stream.segments().unwrap()[0];
    File::options().write(true).open(stream.path(&segment)).unwrap().set_len(segment.length - 2).unwrap();
    let stream = open(dir.path());
    append(&stream, 2, "a", "restarted");
    assert_eq!(read(&stream, "a"), ["one 1\ta\tline", "restarted"]);
}

#[test]
fn days_expire_one_by_one_even_if_the_clock_steps() {
    let dir = tempfile::tempdir().unwrap();
    let stream = open(dir.path());
    for day in 0..12 {
        append(&stream, day * DAY, "a", &day.to_string());
    }
    assert_eq!(read(&stream, "a").join(" "), "3 4 5 6 7 8 9 10 11");
    let mut times = Vec::new();
    stream.scan(Some(at(4 * DAY + 1)), Some(at(6 * DAY)), |record| times.push(record.time)).unwrap();
    assert_eq!(times, [at(5 * DAY), at(6 * DAY)]);
    for day in [400, -400, 11] {
        stream.maintain(at(day * DAY)).unwrap();
        assert_eq!(read(&stream, "a").join(" "), "4 5 6 7 8 9 10 11");
    }
    (12..20).for_each(|day| stream.maintain(at(day * DAY)).unwrap());
    assert_eq!(read(&stream, "a"), ["11"], "idle days count");
}

#[test]
fn noisy_groups_displace_only_their_own_records() {
    let dir = tempfile::tempdir().unwrap();
    let stream = open(dir.path());
    for second in 0..30 {
        append(&stream, second, "shop/db", &format!("{second:100}"));
    }
    for second in 30..200 {
        append(&stream, second, "shop/cron", &format!("{second:200}"));
        append(&stream, second, &format!("ci/job-{second}"), &format!("{second:200}"));
        let size: u64 =
            fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
        assert!(size <= LIMIT, "{size}");
    }
    assert_eq!(read(&stream, "shop/db").len(), 30);
    let cron: Vec<i64> = read(&stream, "shop/cron").iter().map(|data| data.trim().parse().unwrap()).collect();
    assert!((31..180).contains(&cron[0]), "{cron:?}");
    assert_eq!(cron, (cron[0]..200).collect::<Vec<_>>());
}

#[test]
fn restart_loop_does_not_displace_earlier_segments() {
    let full = Segment { length: 5000, ..Segment::new(at(0)) };
    let starts = (1..3000).map(|second| Segment { length: 100, ..Segment::new(at(second)) });
    let kept = retention::retained(starts.chain([full]).collect(), full.day());
    assert_eq!((kept.len(), kept[0]), (retention::MAX_SEGMENTS, full));
}

#[test]
fn unreadable_segment_is_not_listed_as_removed() {
    let dir = tempfile::tempdir().unwrap();
    let stream = open(dir.path());
    let path = stream.path(&Segment::new(at(0)));
    std::os::unix::fs::symlink(&path, &path).unwrap();
    assert!(stream.segments().is_err());
}
