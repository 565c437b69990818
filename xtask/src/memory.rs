//! Limits parallel work to the available memory.

use std::fs;
use std::path::Path;

const MEBIBYTE: u64 = 1 << 20;
/// The memory of one rustc on our largest crates.
const BYTES_PER_BUILD_JOB: u64 = 1700 * MEBIBYTE;
/// The memory of one end-to-end test with several nodes and database servers.
const BYTES_PER_TEST: u64 = 800 * MEBIBYTE;
/// Many tests wait for a timer or another process, so more of them run than there are cores.
const WAITING_TESTS: usize = 2;
/// The most tests that run at once. They share one disk.
const MAX_TESTS: usize = 12;

/// Returns the number of cargo's jobs, if memory allows fewer than one per core.
pub(crate) fn build_job_limit() -> Option<usize> {
    let jobs = workers(available(Path::new("/")), BYTES_PER_BUILD_JOB, cores());
    (jobs < cores()).then_some(jobs)
}

/// Returns the number of tests to run at once.
pub(crate) fn test_threads() -> usize {
    workers(available(Path::new("/")), BYTES_PER_TEST, MAX_TESTS.min(cores() + WAITING_TESTS))
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn workers(available: Option<u64>, bytes_each: u64, max: usize) -> usize {
    available.and_then(|bytes| usize::try_from(bytes / bytes_each).ok()).unwrap_or(max).clamp(1, max)
}

/// Returns the bytes that the host and all of this process's cgroups can still provide.
fn available(root: &Path) -> Option<u64> {
    let host = field(&root.join("proc/meminfo"), "MemAvailable:").map(|kibibytes| kibibytes * 1024);
    let memberships = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    memberships.lines().filter_map(|line| available_in_cgroup(root, line)).chain(host).min()
}

/// Returns the room below the limits of a line of `/proc/self/cgroup`. The page cache counts as available.
fn available_in_cgroup(root: &Path, membership: &str) -> Option<u64> {
    let (controllers, cgroup) = membership.split_once(':')?.1.split_once(":/")?;
    let [mount, limit_file, usage_key] = match controllers {
        "" => ["sys/fs/cgroup", "memory.max", "anon"],
        "memory" => ["sys/fs/cgroup/memory", "memory.limit_in_bytes", "total_rss"],
        _ => return None,
    };
    let room = |cgroup: &Path| {
        let dir = root.join(mount).join(cgroup);
        let limit: u64 = fs::read_to_string(dir.join(limit_file)).ok()?.trim().parse().ok()?;
        Some(limit.saturating_sub(field(&dir.join("memory.stat"), usage_key).unwrap_or(0)))
    };
    Path::new(cgroup).ancestors().filter_map(room).min()
}

/// Returns the number that follows the word `key` in a file.
fn field(file: &Path, key: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    text.split_whitespace().skip_while(|word| *word != key).nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_limit_applies() {
        let root = tempfile::tempdir().unwrap();
        for (file, text, expected) in [
            ("proc/self/cgroup", "4:memory:/docker/1\n1:cpu:/\n0::/user/session\n", None),
            ("proc/meminfo", "MemTotal: 20 kB\nMemAvailable:   10 kB\n", Some(10_240)),
            ("sys/fs/cgroup/user/session/memory.max", "max\n", Some(10_240)),
            ("sys/fs/cgroup/user/memory.max", "9000\n", Some(9000)),
            ("sys/fs/cgroup/user/memory.stat", "anon 1000\nfile 7000\n", Some(8000)),
            // With cgroup v1, a container sees its own cgroup at the mount point.
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "4000\n", Some(4000)),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            assert_eq!(available(root.path()), expected, "{file}");
        }
    }

    #[test]
    fn there_is_at_least_one_worker_and_at_most_the_maximum() {
        assert_eq!([Some(0), Some(25), Some(999), None].map(|bytes| workers(bytes, 10, 8)), [1, 2, 8, 8]);
    }
}
