//! A deterministic, single-threaded cluster simulation with a fake clock and fault injection.
//!
//! The API server, store, informers, executor and planners are real. The rest is simulated: a network that rejects,
//! delays and drops requests and cuts watches; kubelets whose hosts track the true process state; a user who performs
//! typical operations; and an invariant checker that sees every write. Containers are not tested. **A run depends only
//! on its random seed**, so a failure can be replayed with a full trace.
//!
//! ```
//! use simulator::{RunLength, simulate};
//!
//! let outcome = simulate(7, RunLength::Brief);
//! assert!(outcome.failure.is_none(), "{outcome}");
//! assert_eq!(outcome.trace_hash, simulate(7, RunLength::Brief).trace_hash);
//! ```

mod chaos;
mod checked_planners;
mod convergence;
mod faults;
mod fencing;
mod host;
mod invariants;
mod kubelet;
mod log;
mod manifests;
mod process;
mod rng;
mod run;
mod sabotage;
mod server;
mod sim;
mod transport;
mod user;
mod watch;
mod worker;

pub use fencing::simulate_fencing;
pub use log::{Failure, Outcome};
pub use run::{RunLength, simulate, simulate_broken, simulate_verbose};
pub use sabotage::Sabotage;

/// The same allocator as in stead: a run allocates many small objects.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
