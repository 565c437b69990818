//! A cache for pure functions. Most sequences of events lead to decisions that others have needed before.

use std::any::{Any, TypeId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The number of results after which the cache starts again.
const MAX_RESULTS: usize = 40_000;

pub(crate) fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns the result of `compute`, or an earlier one of the same type for the same `input`.
pub(crate) fn memoize<T: Clone + 'static>(input: &impl Hash, compute: impl FnOnce() -> T) -> T {
    thread_local!(static RESULTS: RefCell<BTreeMap<u64, Box<dyn Any>>> = RefCell::default());
    let key = fingerprint(&(TypeId::of::<T>(), input));
    if let Some(known) = RESULTS.with_borrow(|results| results.get(&key)?.downcast_ref().cloned()) {
        return known;
    }
    let result = compute();
    RESULTS.with_borrow_mut(|results| {
        if results.len() == MAX_RESULTS {
            results.clear();
        }
        results.insert(key, Box::new(result.clone()));
    });
    result
}
