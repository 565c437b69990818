//! Checks a history of compare-and-swap registers with the Wing-Gong-Lowe checker of `todc-utils`.
//!
//! Every write has a unique value, and every register's history ends with a read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use todc_utils::{Action, History, Specification, WGLChecker};

/// The value of a register that does not exist.
pub(super) const ABSENT: u64 = 0;

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Read(u64),
    Swap { from: u64, to: u64, outcome: Outcome },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Applied,
    Conflict,
    /// The request failed or timed out, and may take effect at any later time.
    Unknown,
}

/// An operation as its client saw it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    pub(super) server: usize,
    pub(super) register: u64,
    pub(super) operation: Operation,
    pub(super) called: Instant,
    pub(super) returned: Instant,
}

/// A watch event, with the value that the watcher had for the register until then.
#[derive(Clone, Copy, Debug)]
pub(super) struct Event {
    pub(super) from: u64,
    pub(super) to: u64,
}

struct Register;

impl Specification for Register {
    type State = u64;
    type Operation = Operation;

    fn init() -> u64 {
        ABSENT
    }

    fn apply(operation: &Operation, state: &u64) -> (bool, u64) {
        match *operation {
            Operation::Read(value) => (value == *state, *state),
            Operation::Swap { from, outcome: Outcome::Conflict, .. } => (from != *state, *state),
            Operation::Swap { from, to, .. } => (from == *state, to),
        }
    }
}

/// Returns a description of the first anomaly.
pub(super) fn check(records: &[Record], events: &[Event]) -> Result<(), String> {
    let observed = records.iter().map(|record| match record.operation {
        Operation::Read(value) | Operation::Swap { from: value, .. } => value,
    });
    let observed: BTreeSet<u64> = observed.collect();
    let (mut registers, mut applied) = (BTreeMap::<u64, Vec<Record>>::new(), BTreeSet::new());
    for record in records {
        match record.operation {
            // An applied value is read before it is replaced, or at the end. Omitting the other writes keeps the
            // search from growing exponentially.
            Operation::Swap { to, outcome: Outcome::Unknown, .. } if !observed.contains(&to) => continue,
            Operation::Swap { from, to, outcome } if outcome != Outcome::Conflict => {
                applied.extend([(from, to)]);
            }
            _ => {}
        }
        registers.entry(record.register).or_default().push(*record);
    }
    if let Some(records) = registers.values().find(|records| !is_linearizable(records)) {
        let lines: Vec<_> = records.iter().map(|record| format!("{record:?}")).collect();
        return Err(format!("this history is not linearizable:\n{}", lines.join("\n")));
    }
    match events.iter().find(|event| !applied.contains(&(event.from, event.to))) {
        Some(event) => Err(format!("a watch skipped, repeated or invented a write: {event:?}")),
        None => Ok(()),
    }
}

fn is_linearizable(records: &[Record]) -> bool {
    let mut actions = Vec::new();
    for (process, record) in records.iter().enumerate() {
        let is_open = matches!(record.operation, Operation::Swap { outcome: Outcome::Unknown, .. });
        actions.push(((false, record.called), (process, Action::Call(record.operation))));
        actions.push(((is_open, record.returned), (process, Action::Response(record.operation))));
    }
    actions.sort_by_key(|(order, _)| *order);
    let actions = actions.into_iter().map(|(_, action)| action).collect();
    WGLChecker::<Register>::is_linearizable(History::from_actions(actions))
}

#[test]
fn anomalies_are_detected() {
    use Operation::Read;
    use Outcome::{Applied, Conflict, Unknown};
    let swap = |from, to, outcome| Operation::Swap { from, to, outcome };
    let start = Instant::now();
    let accepts = |operations: &[Operation], events: &[(u64, u64)]| {
        let sequential = operations.iter().zip(0..).map(|(&operation, second)| {
            let called = start + Duration::from_secs(second);
            Record { server: 0, register: 0, operation, called, returned: called + Duration::from_millis(1) }
        });
        let events: Vec<_> = events.iter().map(|&(from, to)| Event { from, to }).collect();
        check(&sequential.collect::<Vec<_>>(), &events).is_ok()
    };
    let two_writes = [swap(0, 1, Applied), swap(1, 2, Applied), Read(2)];
    assert!(accepts(&two_writes, &[(0, 1), (1, 2)]));
    assert!(accepts(&[swap(0, 1, Unknown), swap(0, 2, Unknown), Read(0), Read(1)], &[]), "late write");
    assert!(!accepts(&[swap(0, 1, Applied), Read(0), Read(1)], &[]), "stale read");
    assert!(!accepts(&[swap(0, 1, Applied), swap(0, 2, Applied), Read(2)], &[]), "lost write");
    assert!(!accepts(&[swap(0, 1, Conflict), Read(0)], &[]), "false conflict");
    assert!(!accepts(&[swap(0, 1, Unknown), Read(1), Read(0)], &[]), "reverted write");
    assert!(!accepts(&two_writes, &[(0, 2)]), "skipped event");
    assert!(!accepts(&two_writes, &[(0, 1), (1, 1)]), "repeated event");
    assert!(!accepts(&[swap(0, 1, Unknown), Read(0)], &[(0, 1)]), "uncommitted event");
}
