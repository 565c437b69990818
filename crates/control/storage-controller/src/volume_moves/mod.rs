//! Runs VolumeMoves and the syncs of StandbyCopies, and keeps each PV pointed at its volume's writable copy.
//!
//! A task that needs both kinds of lock takes those of its [`transfers`] before those of its volumes' [`placement`],
//! each in the order of the PVCs' names.

mod checks;
mod execute;
mod images;
mod kept;
mod locks;
mod placement;
mod reverts;
mod standby;
mod survey;
mod transfers;
mod unbound;

use std::sync::Arc;

use apimachinery::inject::Clock;
use informers::{Clients, Executor, Informers, Recorder};
use jiff::Timestamp;
use storage_plan::operation::milliseconds;
use tokio::sync::{Mutex, Notify, Semaphore};

pub(crate) use images::{Error as ImageError, fetch as fetch_images, fetch_for_servers};
pub(crate) use kept::keep_trashed;
pub(crate) use standby::commit::before_listing as complete_standby_commit;
pub(crate) use standby::run as run_standby;
pub(crate) use survey::run as run_surveys;
pub(crate) use unbound::{copy_and_trash, discard_copy};

use locks::Locks;

/// The number of moves that make their first copy at the same time.
const MAX_CONCURRENT_COPIES: usize = 4;

/// The state that the tasks of one leader share.
pub(crate) struct Shared {
    /// The client of [`storage_plan::placement::USER`].
    client: kube::Client,
    executor: Executor,
    /// Held while a move starts, so that two replicas cannot both find that it is their turn.
    starting: Mutex<()>,
    first_copies: Semaphore,
    /// The idle transfers, by volume and target node. They know what the target has, which makes the next sync cheap.
    transfers: Locks<(String, String), Option<transfers::Transfer>>,
    /// Held while the copies of a volume are read and changed.
    placements: Locks<String, ()>,
    survey_needed: Arc<Notify>,
    early_checks: checks::EarlyChecks,
}

impl Shared {
    pub(crate) fn new(clients: &Clients, informers: &Arc<Informers>, host: &str, clock: &Clock) -> Self {
        let client = clients.for_user(storage_plan::placement::USER);
        let recorder = Recorder::new(client.clone(), "volume-move-controller", host, clock.clone());
        Self {
            executor: Executor::new(client.clone(), Arc::clone(informers), recorder),
            client,
            starting: Mutex::default(),
            first_copies: Semaphore::new(MAX_CONCURRENT_COPIES),
            transfers: Locks::new(),
            placements: Locks::new(),
            survey_needed: Arc::default(),
            early_checks: checks::EarlyChecks::default(),
        }
    }

    /// Has the nodes' copies read again, after one was removed.
    pub(crate) fn request_survey(&self) {
        self.survey_needed.notify_one();
    }
}

/// Returns a capture time in the form that replicas record.
fn nanoseconds(time: Timestamp) -> i64 {
    i64::try_from(time.as_nanosecond()).unwrap_or(i64::MAX)
}
