//! Measures restores in place after 1% of the data has changed, by turns with restic and `cp -a`.
//!
//! All data is on one ext4 file system with write tracking, and is evicted from the page cache before each step. The
//! repositories are behind a REST server on loopback.

use std::fs::{self, File};
use std::io::Read;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::backup::{database_set, seconds};
use crate::daemon::{BenchPaths, Daemon, run};
use crate::loop_disk::Disk;
use crate::moves::wait_for;
use crate::report::{Goal, Report, Unit};
use crate::usage::Usage;
use crate::{disk, usage};

const PAGE_BYTES: u64 = 8 << 10;
const LARGE_FILE_BYTES: u64 = 20 << 20;
const SMALL_FILE_BYTES: u64 = 2 << 10;
/// The free space that stead leaves on the disk.
const HEADROOM_BYTES: u64 = 1 << 30;
/// Appends the time to a file outside the volume.
const LOG_TIME: &str = "read -r now rest </proc/uptime; echo $now >>/clock/times";

/// The sizes of the data sets.
#[derive(clap::Args)]
#[group(id = "restores")]
pub(crate) struct Sizes {
    /// Number of files of 20Mi to restore
    #[arg(long, value_name = "N", default_value_t = 100)]
    restored_large_files: u64,
    /// Number of files of 2Ki to restore
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    restored_small_files: u64,
}

pub(crate) async fn measure(paths: &BenchPaths, sizes: &Sizes, runs: u32, report: &mut Report) -> Result<()> {
    let help = Command::new("restic").args(["restore", "--help"]).output().context("cannot run restic")?;
    if !String::from_utf8_lossy(&help.stdout).contains("--overwrite") {
        eprintln!("restore: skipped because it needs restic 0.17 or newer");
        return Ok(());
    }
    for (files, file_bytes) in
        [(sizes.restored_large_files, LARGE_FILE_BYTES), (sizes.restored_small_files, SMALL_FILE_BYTES)]
    {
        let disk = Disk::new(paths.work())?;
        let mut daemon = Daemon::prepare_in(paths, disk.path(), "restore", None)?;
        daemon.start(&[]).await?;
        let scratch = tempfile::tempdir_in(disk.path())?;
        let server = Server::start(scratch.path()).await?;
        let data_set = DataSet { daemon: &daemon, scratch: scratch.path(), server, files, file_bytes };
        data_set.create()?;
        for _ in 0..runs {
            data_set.compare(report).await?;
        }
        data_set.restore_on_full_disk(&disk, report).await?;
        daemon.shut_down()?;
    }
    Ok(())
}

/// A pod whose volume has files of one size, with a snapshot, a backup, and the copies of the peers.
struct DataSet<'a> {
    daemon: &'a Daemon,
    scratch: &'a Path,
    server: Server,
    files: u64,
    file_bytes: u64,
}

pub(crate) fn random(length: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open("/dev/urandom")?.take(length).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn file_path(root: &Path, number: u64) -> PathBuf {
    root.join(format!("{}/{number}", number / 500))
}

/// Removes the files of a tree from the page cache.
fn evict(dir: &Path) -> Result<()> {
    nix::unistd::sync();
    crate::large::limits::evict(dir)
}

/// A REST server for repositories, which counts the bytes that its clients download.
struct Server {
    process: tokio::process::Child,
    address: SocketAddr,
}

impl Server {
    async fn start(dir: &Path) -> Result<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let mut rclone = tokio::process::Command::new("rclone");
        rclone.args(["serve", "restic", "--quiet", "--config=", "--addr", &address.to_string()]).arg(dir);
        let process = rclone.kill_on_drop(true).spawn().context("cannot run rclone")?;
        wait_for("the REST server", || Ok(TcpStream::connect(address).is_ok())).await?;
        Ok(Self { process, address })
    }

    fn url(&self, repository: &str) -> String {
        format!("rest:http://{}/{repository}", self.address)
    }

    fn sent_bytes(&self) -> Result<f64> {
        usage::written_bytes(self.process.id().context("the REST server has ended")?)
    }
}

impl DataSet<'_> {
    fn create(&self) -> Result<()> {
        eprintln!("restore: writing {} files", self.files);
        let script = format!("trap exit TERM; while :; do {LOG_TIME}; usleep 50000; done");
        let mut set = database_set("busybox", &["sh", "-c", &script]);
        let pod = &mut set["spec"]["template"]["spec"];
        pod["volumes"] = serde_json::json!([{"name": "clock", "hostPath": {"path": self.scratch}}]);
        let mounts = pod["containers"][0]["volumeMounts"].as_array_mut().context("no mounts")?;
        mounts.push(serde_json::json!({"name": "clock", "mountPath": "/clock"}));
        self.daemon.apply(&set)?;
        self.wait_for_pod()?;
        let volume = self.volume()?;
        for number in 0..self.files {
            let path = file_path(&volume, number);
            fs::create_dir_all(path.parent().context("no parent")?)?;
            fs::write(path, random(self.file_bytes)?)?;
        }
        fs::write(self.path("password"), "benchmark")?;
        self.stead(&["volume", "snapshot", "sts/db", "--name", "first"])?;
        self.stead(&[
            "backup",
            "create",
            "--init",
            "--password-file",
            &self.path("password"),
            &self.server.url("stead"),
        ])?;
        run(Command::new("cp").arg("-a").arg(volume).arg(self.path("original")))?;
        self.restic(&["init"])?;
        self.restic(&["backup", &self.path("original")])?;
        self.restore_with_restic()
    }

    /// Overwrites a hundredth of the files, or if it `is_scattered`, of the pages in each large file.
    fn change(&self, root: &Path, is_scattered: bool) -> Result<()> {
        let pages = self.file_bytes / PAGE_BYTES;
        let is_scattered = is_scattered && pages > 0;
        for number in (0..self.files).step_by(if is_scattered { 1 } else { 100 }) {
            let file = File::options().write(true).open(file_path(root, number))?;
            if is_scattered {
                for page in (0..pages).step_by(100) {
                    file.write_all_at(&random(PAGE_BYTES)?, page * PAGE_BYTES)?;
                }
            } else {
                file.write_all_at(&random(self.file_bytes)?, 0)?;
            }
        }
        Ok(())
    }

    async fn compare(&self, report: &mut Report) -> Result<()> {
        let target = PathBuf::from(self.path("restored"));
        let backup =
            self.stead(&["get", "backups.stead.dev", "-A", "-o", "jsonpath={.items[0].status.id}"])?;
        for (label, source, is_scattered) in [("snapshot", "first", true), ("backup", backup.as_str(), false)]
        {
            self.change(&target, is_scattered)?;
            evict(self.scratch)?;
            let label = format!("1% from a {label}");
            let sent = self.server.sent_bytes()?;
            let theirs = seconds(|| self.restore_with_restic()).await?;
            let sent = self.server.sent_bytes()? - sent;
            self.record(report, &label, "restic downloads", Unit::Megabytes, Goal::NONE, sent / 1e6);
            self.change(&self.volume()?, is_scattered)?;
            let ours = self.restore(&label, &["--from", source], report).await?;
            self.record(report, &label, "stead / restic", Unit::Ratio, Goal::target(0.5), ours / theirs);
        }
        evict(self.scratch)?;
        let theirs =
            seconds(|| run(Command::new("cp").args(["-a", &self.path("original"), &self.path("copy")])))
                .await?;
        fs::remove_dir_all(self.path("copy"))?;
        let volume = self.volume()?;
        (0..self.files).try_for_each(|number| fs::remove_file(file_path(&volume, number)))?;
        let label = "all from a snapshot";
        let ours = self.restore(label, &["--from", "first"], report).await?;
        self.record(report, label, "stead / cp -a", Unit::Ratio, Goal::target(0.5), ours / theirs);
        Ok(())
    }

    async fn restore_on_full_disk(&self, disk: &Disk, report: &mut Report) -> Result<()> {
        self.change(&self.volume()?, true)?;
        let _ballast = disk.fill(HEADROOM_BYTES + self.files * self.file_bytes / 2)?;
        self.restore("1% from a snapshot, on a full disk", &["--from", "first"], report).await?;
        self.stead(&["delete", "sts/db", "pvc/data-db-0"])?;
        self.restore("from the trash, on a full disk", &[], report).await.map(drop)
    }

    /// Restores the volume, compares it with the original, records the costs, and returns the duration in seconds.
    async fn restore(&self, label: &str, flags: &[&str], report: &mut Report) -> Result<f64> {
        eprintln!("restore: {} files, {label}", self.files);
        evict(&self.daemon.dir().join("volumes"))?;
        evict(self.scratch)?;
        let times = fs::read_to_string(self.path("times"))?;
        let last_time = times.trim_end().rfind('\n').unwrap_or(0);
        let pid = self.daemon.pid()?;
        let read = usage::read_bytes(pid)?;
        let written = usage::written_bytes(pid)?;
        let sent = self.server.sent_bytes()?;
        let cpu = Usage::sample(&[pid])?.cpu;
        let elapsed =
            seconds(|| self.stead(&[&["restore", "sts/db", "--yes"], flags].concat()).map(drop)).await?;
        let read = usage::read_bytes(pid)? - read;
        let written = usage::written_bytes(pid)? - written;
        let sent = self.server.sent_bytes()? - sent;
        let cpu = Usage::sample(&[pid])?.cpu.saturating_sub(cpu);
        self.wait_for_pod()?;
        run(Command::new("diff").arg("-rq").arg(self.path("original")).arg(self.volume()?))?;
        self.stead(&["exec", "db-0", "--", "sh", "-c", LOG_TIME])?;
        let down = crate::snapshots::longest_pause(&fs::read_to_string(self.path("times"))?[last_time..])?;
        for (what, unit, value) in [
            ("stead", Unit::Seconds, elapsed),
            ("the pod is down", Unit::Seconds, down.as_secs_f64()),
            ("CPU time", Unit::Seconds, cpu.as_secs_f64()),
            ("downloaded", Unit::Megabytes, sent / 1e6),
            ("read", Unit::Megabytes, read / 1e6),
            ("written", Unit::Megabytes, written / 1e6),
        ] {
            self.record(report, label, what, unit, Goal::NONE, value);
        }
        Ok(elapsed)
    }

    fn record(&self, report: &mut Report, label: &str, what: &str, unit: Unit, goal: Goal, value: f64) {
        eprintln!("  {what}: {value:.2}");
        let row = report.row(
            format!("{} files of {}Ki, {label}: {what}", self.files, self.file_bytes >> 10),
            unit,
            goal,
        );
        report.add(row, value);
    }

    fn wait_for_pod(&self) -> Result<()> {
        self.stead(&["rollout", "status", "sts/db"]).map(drop)
    }

    fn volume(&self) -> Result<PathBuf> {
        let volume = self.stead(&["get", "pvc/data-db-0", "-o", "jsonpath={.spec.volumeName}"])?;
        Ok(disk::volume_dir(self.daemon.dir(), &volume))
    }

    fn path(&self, name: &str) -> String {
        self.scratch.join(name).display().to_string()
    }

    fn stead(&self, args: &[&str]) -> Result<String> {
        self.daemon.run_cli(args)
    }

    fn restore_with_restic(&self) -> Result<()> {
        let snapshot = format!("latest:{}", self.path("original"));
        self.restic(&["restore", &snapshot, "--target", &self.path("restored"), "--overwrite", "if-changed"])
    }

    fn restic(&self, args: &[&str]) -> Result<()> {
        let mut restic = Command::new("restic");
        restic.args(["--repo", &self.server.url("restic"), "--cache-dir", &self.path("cache")]);
        run(restic.args(["--password-file", &self.path("password")]).args(args))
    }
}
