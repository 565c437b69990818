//! Reads the counters of many cgroups in one pass.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use super::Hierarchies;
use super::usage::find_stat;
use crate::metrics::{self, CgroupMetrics, DiskMetrics, InterfaceMetrics, Stall};

/// The maximum number of bytes read from one file.
const MAX_FILE_SIZE: usize = 16 << 10;
/// The unit of `cpuacct.stat` (`USER_HZ`).
const NANOSECONDS_PER_TICK: u64 = 10_000_000;

/// The state that the reads of one scrape share.
pub(crate) struct MetricsReader {
    buffer: Vec<u8>,
    /// The paths of block devices, by `MAJOR:MINOR`.
    devices: BTreeMap<String, String>,
}

impl MetricsReader {
    pub(crate) fn new() -> Self {
        Self { buffer: vec![0; MAX_FILE_SIZE], devices: BTreeMap::new() }
    }

    /// Returns the counters of the cgroup at `path`, or `None` if it does not exist.
    pub(crate) fn cgroup(&mut self, hierarchies: &Hierarchies, path: String) -> Option<CgroupMetrics> {
        let counters = if hierarchies.unified() {
            self.v2(&hierarchies.v2_dir(&path)?)
        } else {
            self.v1(hierarchies, &path)
        };
        Some(CgroupMetrics { path, ..counters? })
    }

    /// Reads a file such as `io.pressure`. The v2 hierarchy has these files even if v1 has the controllers.
    pub(crate) fn stall(&mut self, hierarchies: &Hierarchies, path: &str, file: &str) -> Stall {
        let Some(dir) = hierarchies.v2_dir(path) else { return Stall::default() };
        let full = self.read(&dir, file).lines().find(|line| line.starts_with("full ")).unwrap_or_default();
        let percent = |key: &str| {
            let average = full
                .split(' ')
                .find_map(|word| word.strip_prefix(key)?.split_once('.')?.0.parse::<u8>().ok());
            average.unwrap_or(0)
        };
        Stall { last_minute: percent("avg60="), last_five_minutes: percent("avg300=") }
    }

    /// Returns the interfaces in the network namespace of a process.
    pub(crate) fn interfaces(&mut self, pid: u32) -> Vec<InterfaceMetrics> {
        metrics::interfaces(self.read(Path::new("/proc"), &format!("{pid}/net/dev")))
    }

    fn v1(&mut self, hierarchies: &Hierarchies, path: &str) -> Option<CgroupMetrics> {
        let dir = |controller| hierarchies.v1_dir(controller, path);
        let (cpuacct, memory_dir) = (dir("cpuacct")?, dir("memory")?);
        let total = self.number(&cpuacct, "cpuacct.usage")?;
        let ticks = self.stats(&cpuacct, "cpuacct.stat", ["user", "system"]);
        let [user_nanoseconds, system_nanoseconds] = ticks.map(|ticks| Some(ticks? * NANOSECONDS_PER_TICK));
        let names = ["nr_periods", "nr_throttled", "throttled_time"];
        let [periods, throttled_periods, throttled_nanoseconds] =
            dir("cpu").map(|cpu| self.stats(&cpu, "cpu.stat", names)).unwrap_or_default();
        let memory = self.number(&memory_dir, "memory.usage_in_bytes");
        let names = ["total_rss", "total_cache", "total_swap", "total_inactive_file"];
        let [rss, cache, swap, inactive] = self.stats(&memory_dir, "memory.stat", names);
        Some(CgroupMetrics {
            cpu_nanoseconds: Some(total),
            user_nanoseconds,
            system_nanoseconds,
            periods,
            throttled_periods,
            throttled_nanoseconds,
            memory,
            working_set: memory.zip(inactive).map(|(memory, inactive)| memory.saturating_sub(inactive)),
            rss,
            cache,
            swap,
            oom_kills: find_stat(self.read(&memory_dir, "memory.oom_control"), "oom_kill"),
            threads: dir("pids").and_then(|pids| self.number(&pids, "pids.current")),
            ..CgroupMetrics::default()
        })
    }

    fn v2(&mut self, dir: &Path) -> Option<CgroupMetrics> {
        let names =
            ["usage_usec", "user_usec", "system_usec", "throttled_usec", "nr_periods", "nr_throttled"];
        let [times @ .., periods, throttled_periods] = self.stats(dir, "cpu.stat", names);
        let [total, user_nanoseconds, system_nanoseconds, throttled_nanoseconds] =
            times.map(|microseconds| Some(microseconds? * 1000));
        let memory = self.number(dir, "memory.current");
        let [rss, cache, inactive] = self.stats(dir, "memory.stat", ["anon", "file", "inactive_file"]);
        Some(CgroupMetrics {
            cpu_nanoseconds: Some(total?),
            user_nanoseconds,
            system_nanoseconds,
            periods,
            throttled_periods,
            throttled_nanoseconds,
            memory,
            working_set: memory.zip(inactive).map(|(memory, inactive)| memory.saturating_sub(inactive)),
            rss,
            cache,
            swap: self.number(dir, "memory.swap.current"),
            oom_kills: find_stat(self.read(dir, "memory.events"), "oom_kill"),
            threads: self.number(dir, "pids.current"),
            disks: self.disks(dir),
            ..CgroupMetrics::default()
        })
    }

    fn disks(&mut self, dir: &Path) -> Vec<DiskMetrics> {
        let table = self.read(dir, "io.stat").to_owned();
        let disk = |line: &str| {
            let value =
                |key: &str| line.split(' ').find_map(|word| word.strip_prefix(key)?.parse::<u64>().ok());
            // Some kernels omit the line break after a device without counters.
            let number = line.split(' ').rfind(|word| word.contains(':'))?;
            Some(DiskMetrics {
                device: self.devices.entry(number.to_owned()).or_insert_with(|| device_path(number)).clone(),
                reads: value("rios=")?,
                writes: value("wios=")?,
                read_bytes: value("rbytes=")?,
                written_bytes: value("wbytes=")?,
            })
        };
        table.lines().filter_map(disk).collect()
    }

    fn number(&mut self, dir: &Path, file: &str) -> Option<u64> {
        self.read(dir, file).trim().parse().ok()
    }

    fn stats<const N: usize>(&mut self, dir: &Path, file: &str, names: [&str; N]) -> [Option<u64>; N] {
        let list = self.read(dir, file);
        names.map(|name| find_stat(list, name))
    }

    /// Returns a file's content, or nothing if it is unreadable. The kernel returns these files in a single read.
    fn read(&mut self, dir: &Path, file: &str) -> &str {
        let length = File::open(dir.join(file)).and_then(|mut file| file.read(&mut self.buffer));
        str::from_utf8(&self.buffer[..length.unwrap_or(0)]).unwrap_or_default()
    }
}

fn device_path(number: &str) -> String {
    let link = fs::read_link(format!("/sys/dev/block/{number}")).unwrap_or_default();
    link.file_name().map_or_else(|| number.to_owned(), |name| format!("/dev/{}", name.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_is_that_of_all_processes_and_zero_without_psi() {
        let dir = tempfile::tempdir().unwrap();
        let text = "some avg10=99.00 avg60=98.00 avg300=97.00 total=9\nfull avg10=70.10 avg60=61.99 avg300=8.00 total=5\n";
        fs::write(dir.path().join("io.pressure"), text).unwrap();
        let hierarchies = Hierarchies { v1: Vec::new(), v2: Some(dir.path().to_owned()) };
        let stall = |file| MetricsReader::new().stall(&hierarchies, "/", file);
        assert_eq!(stall("io.pressure"), Stall { last_minute: 61, last_five_minutes: 8 });
        assert_eq!(stall("memory.pressure"), Stall::default());
    }

    #[test]
    fn v2_counters_are_converted_and_missing_ones_stay_unknown() {
        let dir = tempfile::tempdir().unwrap();
        let cpu =
            "usage_usec 3\nuser_usec 2\nsystem_usec 1\nnr_periods 9\nnr_throttled 4\nthrottled_usec 5\n";
        let files = [
            ("cpu.stat", cpu),
            ("memory.current", "1000\n"),
            ("memory.stat", "anon_thp 1\nanon 700\nfile_mapped 2\nfile 300\ninactive_file 250\n"),
            ("memory.events", "oom 2\noom_kill 1\n"),
            ("io.stat", "0:1 \n0:2 0:3 rbytes=10 wbytes=20 rios=1 wios=2 dbytes=0 dios=0\n"),
        ];
        for (file, text) in files {
            fs::write(dir.path().join(file), text).unwrap();
        }
        let disk =
            DiskMetrics { device: "0:3".to_owned(), reads: 1, writes: 2, read_bytes: 10, written_bytes: 20 };
        let expected = CgroupMetrics {
            cpu_nanoseconds: Some(3000),
            user_nanoseconds: Some(2000),
            system_nanoseconds: Some(1000),
            periods: Some(9),
            throttled_periods: Some(4),
            throttled_nanoseconds: Some(5000),
            memory: Some(1000),
            working_set: Some(750),
            rss: Some(700),
            cache: Some(300),
            oom_kills: Some(1),
            disks: vec![disk],
            ..CgroupMetrics::default()
        };
        assert_eq!(MetricsReader::new().v2(dir.path()), Some(expected));
        assert_eq!(MetricsReader::new().v2(&dir.path().join("gone")), None);
    }
}
