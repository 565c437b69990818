//! All small worlds: every state that a set or a job with a few pods can come into, searched without a gap.
//!
//! A state is a few bytes; the real planner plans in it, and from it leads everything that may happen: the plan in full
//! or only its first writes, whatever people, nodes and other controllers do, and each of these before, between and
//! after the writes of a plan that has not heard of it. In every state the plan must keep the rules (and the planner's
//! own checker, which debug builds run on every plan); and from every state a run without disturbances must reach the
//! goal, whoever goes first ([`search`]).
//!
//! What is bounded stands with the worlds ([`stateful_sets`], [`jobs`], [`rebuilds`]); a cache is at most one event
//! late. How often anything happens is not bounded.

mod jobs;
mod rebuilds;
mod search;
mod stateful_sets;

use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use search::{Model, Visited, search};

/// As in stead: a search makes and drops many small objects.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

static STATES: AtomicUsize = AtomicUsize::new(0);
static TRANSITIONS: AtomicUsize = AtomicUsize::new(0);

/// Searches, and makes sure that there was something to search.
fn explore(model: impl Model, min_states: usize) {
    let (start, name) = (Instant::now(), model.name());
    let Some(visited) = search(model) else {
        return println!("skipped: another search has failed");
    };
    let seconds = start.elapsed().as_secs_f64();
    let Visited { states, transitions } = visited;
    let total_states = STATES.fetch_add(states, Ordering::Relaxed) + states;
    let total_transitions = TRANSITIONS.fetch_add(transitions, Ordering::Relaxed) + transitions;
    // Not by `println!`, which the test's runner keeps to itself.
    let written = writeln!(
        std::io::stdout(),
        "{name:<44} {states:>6} states, {transitions:>8} transitions, {seconds:>5.1} s; so far {total_states} and {total_transitions}"
    );
    written.expect("somewhere to print");
    assert!(states >= min_states, "{name}: only {visited:?}");
}
