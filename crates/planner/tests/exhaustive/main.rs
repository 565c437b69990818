//! Exhaustive model checking of every state that a StatefulSet or Job with a few pods can reach.
//!
//! A state is a few bytes, and the real planner runs on it. The transitions are the full plan, each prefix of it, and
//! every action of users, nodes and other controllers, interleaved before, between and after the writes of a plan that
//! has not observed it. In every state the plan must satisfy the invariants, including the planner's own checker in
//! debug builds. From every state, an undisturbed run must converge, whichever side acts first ([`search`]).
//!
//! Each model documents its bounds ([`stateful_sets`], [`jobs`], [`rebuilds`]). A cache is at most one event behind.
//! The number of events is unbounded.

mod jobs;
mod rebuilds;
mod search;
mod stateful_sets;

use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use search::{Model, Visited, search};

/// Uses stead's allocator, because a search allocates and frees many small objects.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

static STATES: AtomicUsize = AtomicUsize::new(0);
static TRANSITIONS: AtomicUsize = AtomicUsize::new(0);

/// Runs a search, and asserts that it visited at least `min_states` states.
fn explore(model: impl Model, min_states: usize) {
    let (start, name) = (Instant::now(), model.name());
    let Some(visited) = search(model) else {
        return println!("skipped: another search has failed");
    };
    let seconds = start.elapsed().as_secs_f64();
    let Visited { states, transitions } = visited;
    let total_states = STATES.fetch_add(states, Ordering::Relaxed) + states;
    let total_transitions = TRANSITIONS.fetch_add(transitions, Ordering::Relaxed) + transitions;
    // Bypass `println!`, whose output the test runner captures.
    let written = writeln!(
        std::io::stdout(),
        "{name:<44} {states:>6} states, {transitions:>8} transitions, {seconds:>5.1} s; so far {total_states} and {total_transitions}"
    );
    written.expect("somewhere to print");
    assert!(states >= min_states, "{name}: only {visited:?}");
}
