//! The state that the clusters of a run share, and the run itself.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};

use apimachinery::inject::Random;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::operator::Operator;
use crate::oracle::Oracle;
use crate::report::{Report, Rule, Violation};
use crate::script::{Bug, Fault, Script, Set};
use crate::site::Site;
use crate::{clock, host};

/// The first panic of any thread since the start of the run. Controllers catch theirs.
static PANIC: Mutex<Option<String>> = Mutex::new(None);

pub(crate) struct Sim {
    pub(crate) dir: PathBuf,
    pub(crate) random: Random,
    pub(crate) bug: Option<Bug>,
    /// The next fault, and the number of steps before it.
    pub(crate) fault: Mutex<Option<(Fault, u64)>>,
    /// A machine that a fault has powered off, and whose disk the operator reverts.
    pub(crate) reverted: Mutex<Option<&'static str>>,
    /// A set whose pods bypass the scheduler.
    pub(crate) unscheduled: Mutex<Option<Set>>,
    /// Whether a disk may have changed since the last check.
    pub(crate) is_dirty: AtomicBool,
    pub(crate) is_drilling: AtomicBool,
    /// Whether the pods have stopped writing.
    pub(crate) is_idle: AtomicBool,
    /// Whether the repository has been moved away from its URL.
    pub(crate) is_repository_offline: AtomicBool,
    oracle: Mutex<Oracle>,
    report: Mutex<Report>,
    failed: CancellationToken,
}

impl Sim {
    pub(crate) fn oracle(&self) -> MutexGuard<'_, Oracle> {
        self.oracle.lock()
    }

    pub(crate) fn report(&self) -> MutexGuard<'_, Report> {
        self.report.lock()
    }

    /// Returns the directory that has the repository's files.
    pub(crate) fn repository(&self) -> PathBuf {
        self.dir.join(if self.is_repository_offline.load(Ordering::Relaxed) {
            "offline"
        } else {
            "repository"
        })
    }

    /// Ends the run if a check has failed.
    pub(crate) fn check(&self, result: Result<(), Violation>) {
        if let Err(violation) = result {
            self.report().violation.get_or_insert(violation);
            self.failed.cancel();
        }
    }

    /// Ends the run after an error.
    pub(crate) fn require(&self, result: anyhow::Result<()>) {
        self.check(result.map_err(|error| (Rule::Error, format!("{error:#}"))));
    }
}

/// Runs a script, and lets the cluster settle. Runs in one process take turns, because they share its locks.
pub(crate) fn run(script: Script) -> Report {
    static TURN: Mutex<()> = Mutex::new(());
    static HOOK: Once = Once::new();
    let _turn = TURN.lock();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANIC.lock().get_or_insert_with(|| panic.to_string());
            print(panic);
        }));
    });
    *PANIC.lock() = None;
    let dir = tempfile::tempdir_in("/dev/shm").expect("/dev/shm is writable");
    host::run(script.seed, || run_in(dir.path(), script))
}

fn run_in(dir: &Path, script: Script) -> Report {
    let sim = Arc::new(Sim {
        dir: dir.to_owned(),
        reverted: Mutex::default(),
        unscheduled: Mutex::default(),
        random: Random::seeded(script.seed),
        bug: script.bug,
        fault: Mutex::default(),
        is_dirty: AtomicBool::default(),
        is_drilling: AtomicBool::default(),
        is_idle: AtomicBool::default(),
        is_repository_offline: AtomicBool::default(),
        oracle: Mutex::default(),
        report: Mutex::new(Report { is_verbose: script.is_verbose, ..Report::default() }),
        failed: CancellationToken::new(),
    });
    let site = Site::new(&sim, false);
    let own = Arc::clone(&site);
    let mut operator = Operator::new(Arc::clone(&site));
    let main = async move {
        let result = own.sim.failed.run_until_cancelled(operator.run(&script.events)).await;
        own.sim.require(result.unwrap_or(Ok(())));
        own.stop();
        sleep(clock::TICK * 2).await;
    };
    clock::run(main, || {
        sim.require(crate::monitor::on_idle(&site));
        sim.check(PANIC.lock().take().map_or(Ok(()), |panic| Err((Rule::Error, panic))));
    });
    std::mem::take(&mut *sim.report())
}
