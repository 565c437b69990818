//! Kinds are named by `&'static Kind` everywhere, also those that come and go. A definition is lent one that has its
//! names; when nobody knows the definition any more, the kind waits, without rules, for the next one that is called so.
//! What remains of a definition is so what its names take, and nothing more when it comes again.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError, RwLock};

use super::version::CustomVersion;
use crate::kind::{Kind, Scope, Subresource};
use crate::semantics::Semantics;

/// Kinds that nobody has, by their names.
type Free = HashMap<Names, Vec<(&'static Kind, &'static Rules)>>;
static FREE: LazyLock<Mutex<Free>> = LazyLock::new(Mutex::default);

/// All that a kind says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Names {
    pub(super) group: &'static str,
    pub(super) version: &'static str,
    pub(super) kind: &'static str,
    pub(super) plural: &'static str,
    pub(super) singular: &'static str,
    pub(super) short_names: Vec<&'static str>,
    pub(super) categories: Vec<&'static str>,
    pub(super) is_namespaced: bool,
    pub(super) has_status: bool,
    pub(super) has_scale: bool,
}

/// The rules of a custom kind as they are now; `None` when its definition is gone.
#[derive(Debug, Default)]
pub(super) struct Rules(RwLock<Option<Arc<CustomVersion>>>);

impl Rules {
    pub(super) fn now(&self) -> Option<Arc<CustomVersion>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, version: Option<Arc<CustomVersion>>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = version;
    }
}

/// A kind, for as long as its definition is known.
pub(super) struct Lent {
    names: Names,
    kind: &'static Kind,
    rules: &'static Rules,
}

impl Lent {
    pub(super) fn new(names: Names, version: CustomVersion) -> Self {
        let known = FREE.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&names).and_then(Vec::pop);
        let (kind, rules) = known.unwrap_or_else(|| make(&names));
        rules.set(Some(Arc::new(version)));
        Self { names, kind, rules }
    }

    pub(super) fn has(&self, names: &Names) -> bool {
        self.names == *names
    }

    pub(super) fn kind(&self) -> &'static Kind {
        self.kind
    }

    /// Gives the kind other rules, unless they are the same.
    pub(super) fn renew(&self, version: CustomVersion) {
        if self.rules.now().is_none_or(|known| !known.says_the_same(&version)) {
            self.rules.set(Some(Arc::new(version)));
        }
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        self.rules.set(None);
        let mut free = FREE.lock().unwrap_or_else(PoisonError::into_inner);
        free.entry(self.names.clone()).or_default().push((self.kind, self.rules));
    }
}

impl std::fmt::Debug for Lent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.names.fmt(f)
    }
}

/// A kind that there has never been.
fn make(names: &Names) -> (&'static Kind, &'static Rules) {
    let rules: &'static Rules = Box::leak(Box::default());
    let subresources: &[Subresource] = match (names.has_status, names.has_scale) {
        (true, true) => &[Subresource::Status, Subresource::Scale],
        (true, false) => &[Subresource::Status],
        (false, true) => &[Subresource::Scale],
        (false, false) => &[],
    };
    let kind = Kind {
        group: names.group,
        version: names.version,
        kind: names.kind,
        plural: names.plural,
        singular: names.singular,
        short_names: names.short_names.clone().leak(),
        categories: names.categories.clone().leak(),
        scope: if names.is_namespaced { Scope::Namespaced } else { Scope::Cluster },
        subresources,
        ephemeral: false,
        late_status: false,
        has_generation: true,
        semantics: Semantics { allows_unconditional_update: false, ..Semantics::USUAL },
        strategy: rules,
    };
    (Box::leak(Box::new(kind)), rules)
}

/// How many kinds wait for a definition of these names.
#[cfg(test)]
pub(super) fn free(plural: &str) -> usize {
    let free = FREE.lock().unwrap_or_else(PoisonError::into_inner);
    let kinds = free.iter().filter(|(names, _)| names.plural == plural);
    kinds.map(|(_, kinds)| kinds.len()).sum()
}
