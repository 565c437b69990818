//! Backs up file trees to an encrypted repository in a directory, an S3 bucket, or on an SFTP or REST server.
//!
//! A [`Repository`] holds [`Backup`]s, each a complete tree, with shared data deduplicated. It uses restic's format, so
//! the data can be read without stead. `format` implements that without I/O, `storage` accesses files through
//! a `backend`, and `packer` encrypts and uploads. `capture` reads files, `restore` writes them back with all their
//! metadata, and [`remote`] runs both on the node that has the volume. The crate is independent of Kubernetes. All
//! calls block, so do not make them from an async task.
//!
//! **Invariant: an unreadable or corrupt file is an error and is never skipped.**
//!
//! The format is hand-written, and tested against restic. So is pruning, because `rustic_core` deletes a used blob if a
//! file and a directory listing have the same bytes.
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! use restic_repo::{Content, Part, Repository, RepositoryLocation};
//!
//! let runtime = tokio::runtime::Runtime::new()?;
//! let place = RepositoryLocation::prepare(&dir.path().join("backups").display().to_string(), runtime.handle())?;
//! let repository = Repository::create(&place, "correct horse")?;
//! let hello = Part { path: "/hello".into(), content: Content::Bytes(b"world".to_vec()) };
//! let stored = repository.store("node-1", "one file", [Ok(hello)])?;
//! assert_eq!(repository.contents(&stored)?.read("/hello".as_ref())?, b"world");
//! # Ok(())
//! # }
//! ```

mod attributes;
mod backdate;
mod backend;
mod blob_table;
mod bucket;
mod capture;
mod error;
mod fault;
pub mod folder;
mod format;
mod index;
mod inspect;
mod inventory;
mod journal;
mod keys;
mod lock;
mod maintenance;
mod origin;
mod packer;
mod parent;
mod passwords;
mod probe;
pub mod remote;
mod repository;
mod repository_location;
mod rest;
mod restore;
mod retry;
mod scratch;
mod sftp;
mod storage;
mod store;
mod transfer;
mod transport;
mod tree_reader;
mod writer;

pub use restic_location::{endpoint, settings};

pub use error::Error;
pub use lock::Lock;
pub use maintenance::{Copied, Excerpt, Observer, Pruned, Share, Verified};
pub use origin::Origin;
pub use passwords::RemainingKeys;
pub use remote::Source;
pub use repository::{Backup, Repository};
pub use repository_location::RepositoryLocation;
pub use restore::Contents;
pub use store::Part;
pub use transfer::{Progress, Transfer};
pub use writer::{Checkpoint, Content, Writer};

/// Yields the results of `next` up to its first `None` or error.
fn until_error<T>(
    mut next: impl FnMut() -> Result<Option<T>, Error>,
) -> impl Iterator<Item = Result<T, Error>> {
    let mut has_failed = false;
    std::iter::from_fn(
        move || if has_failed { None } else { next().inspect_err(|_| has_failed = true).transpose() },
    )
}
