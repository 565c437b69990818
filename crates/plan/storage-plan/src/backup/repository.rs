//! The rules for referring to a BackupRepository.

use std::fmt;
use std::sync::Arc;

use plan_core::World;
use plan_core::objects::name;

use super::{BackupRepository, BackupScheduleSpec, SYSTEM_NAMESPACE};

/// The reason why a reference selects no repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepositoryError {
    /// No repository has this name or URL; if it is empty, there is none at all.
    NotFound(String),
    /// The repository's `spec.namespaces` lacks this namespace.
    NotAllowed(String),
    /// Several repositories, with these names, match.
    Ambiguous(Vec<String>),
}

impl fmt::Display for RepositoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound(reference) if reference.is_empty() => {
                f.write_str("no BackupRepository is configured")
            }
            Self::NotFound(reference) => write!(f, "no BackupRepository has the name or URL {reference:?}"),
            Self::NotAllowed(namespace) => write!(
                f,
                "namespace {namespace} may not use the repository: add it to spec.namespaces of the BackupRepository"
            ),
            Self::Ambiguous(names) => {
                write!(f, "there are several repositories: specify one of {}", names.join(", "))
            }
        }
    }
}

impl std::error::Error for RepositoryError {}

/// Returns the repository that an object in `namespace` refers to by name or URL. An empty reference selects the only
/// repository that the namespace may use, or else the [`default_repository`].
///
/// # Errors
///
/// Fails unless exactly one repository matches and allows the namespace.
pub fn resolve_repository<'w>(
    world: &'w World,
    namespace: &str,
    reference: &str,
) -> Result<&'w Arc<BackupRepository>, RepositoryError> {
    let all = world.backup_repositories.iter();
    let mut found: Vec<_> =
        all.filter(|repository| reference.is_empty() || repository.matches(reference)).collect();
    if found.is_empty() {
        return Err(RepositoryError::NotFound(reference.to_owned()));
    }
    found.retain(|repository| repository.allows(namespace));
    if reference.is_empty() && found.len() > 1 {
        let schedules = [namespace, SYSTEM_NAMESPACE].map(|one| world.backup_schedules.in_namespace(one));
        let specs: Vec<_> = schedules.into_iter().flatten().map(|schedule| &schedule.spec).collect();
        let candidates: Vec<_> = found.iter().map(|repository| &***repository).collect();
        if let Some(index) = default_repository(&candidates, &specs) {
            return Ok(found[index]);
        }
    }
    match found[..] {
        [] => Err(RepositoryError::NotAllowed(namespace.to_owned())),
        [only] => Ok(only),
        _ => Err(RepositoryError::Ambiguous(
            found.iter().map(|each| name(&each.metadata).to_owned()).collect(),
        )),
    }
}

/// Returns the index of the repository that serves if none is named: the only one that is no schedule's second one, or
/// the only such one that a schedule names.
pub fn default_repository(all: &[&BackupRepository], schedules: &[&BackupScheduleSpec]) -> Option<usize> {
    let is_second = |index: &usize| {
        schedules.iter().filter_map(|spec| spec.also_to.as_ref()).any(|second| all[*index].matches(second))
    };
    let is_scheduled = |index: &usize| {
        schedules.iter().any(|spec| !spec.repository.is_empty() && all[*index].matches(&spec.repository))
    };
    let mut candidates: Vec<usize> = (0..all.len()).filter(|index| !is_second(index)).collect();
    if candidates.len() > 1 {
        candidates.retain(is_scheduled);
    }
    candidates.pop().filter(|_| candidates.is_empty())
}
