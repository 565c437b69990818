//! Words that name kinds. The kinds that are built in have theirs in the program; those of definitions come while it
//! runs, and are kept as these are, so that a name is a pointer everywhere.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// The word, for as long as the program runs. It is kept once, however often it comes: a definition that comes and
/// goes leaves its names behind, some hundred bytes, and nothing when it comes again. For names alone: what can be as
/// long as somebody likes is no word.
pub fn intern(name: &str) -> &'static str {
    static INTERNED: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut interned = INTERNED.lock().unwrap_or_else(PoisonError::into_inner);
    match interned.get(name) {
        Some(existing) => existing,
        None => {
            let name: &'static str = Box::leak(name.into());
            interned.insert(name);
            name
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_strings_are_interned_once() {
        let first = intern("crontabs");
        assert_eq!(first, "crontabs");
        assert!(std::ptr::eq(first, intern(&["cron", "tabs"].concat())));
    }
}
