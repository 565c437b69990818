//! A wall clock that a test can step without changing the machine's.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::sync::atomic::{AtomicI64, Ordering};

use jiff::{SignedDuration, Timestamp};

use super::stead::assert_success;
use super::{Stead, command, root};

const LIBRARY: &str = "libwall_clock.so";

/// The wall clock of attached daemons and their commands. Shims, containers, etcd and kubectl keep the real time, and
/// monotonic clocks are not affected. Declare it before the steads, so that it outlives them.
pub(crate) struct WallClock {
    dir: tempfile::TempDir,
    file: File,
    offset: AtomicI64,
}

impl WallClock {
    /// Returns a clock that shows the real time.
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir_in(root()).expect("a directory");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-xc", "-", "-o"]).arg(dir.path().join(LIBRARY));
        assert_success(&command::run_with_stdin(&mut compiler, include_bytes!("wall_clock.c")), "cc");
        let file = File::create(dir.path().join("offset")).expect("a file");
        let clock = Self { dir, file, offset: AtomicI64::new(0) };
        clock.step(0);
        clock
    }

    /// Restarts a running stead with this clock. Its pods keep running.
    pub(crate) fn attach(&self, stead: &mut Stead) {
        let dir = self.dir.path().display();
        // LD_PRELOAD cannot hold a path with a space.
        stead.set_env([
            ("LD_LIBRARY_PATH", dir.to_string()),
            ("LD_PRELOAD", LIBRARY.to_owned()),
            ("WALL_CLOCK_OFFSET", format!("{dir}/offset")),
        ]);
        stead.stop();
        stead.up();
    }

    /// Returns whether the daemon has loaded the clock, which a statically linked one cannot.
    pub(crate) fn is_attached(stead: &Stead) -> bool {
        std::fs::read_to_string(format!("/proc/{}/maps", stead.pid()))
            .is_ok_and(|maps| maps.contains(LIBRARY))
    }

    /// Steps the clock forward, or backward if `seconds` is negative.
    pub(crate) fn step(&self, seconds: i64) {
        let offset = self.offset.fetch_add(seconds, Ordering::Relaxed) + seconds;
        self.file.write_all_at(&offset.to_ne_bytes(), 0).expect("the offset is written");
    }

    /// Returns the time on this clock.
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::now() + SignedDuration::from_secs(self.offset.load(Ordering::Relaxed))
    }
}
