//! Trees of files in an encrypted repository, in a folder or an S3 bucket.
//!
//! A [`Repository`] holds [`Backup`]s, each a tree that is there in full; what several have in common is stored once.
//! Its format is restic's, so that the data can be read without stead: `format` has that without any IO, `storage` the
//! files over `object_store`, `packer` the threads that compress and encrypt. `source` reads files and `restore` writes
//! them back, with everything that they have. It knows nothing of Kubernetes. Everything blocks: call it where that is
//! allowed, and not from a task.
//! **Its one rule: a file that cannot be read, or is not what was stored, is an error and never left out.**
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! use backup::{Content, Part, Place, Repository};
//!
//! let runtime = tokio::runtime::Runtime::new()?;
//! let place = Place::prepare(&dir.path().join("backups").display().to_string(), runtime.handle())?;
//! let repository = Repository::create(&place, "correct horse")?;
//! let hello = Part { path: "/hello".into(), content: Content::Bytes(b"world".to_vec()), hold: None };
//! let stored = repository.store("node-1", "one file", [Ok(hello)])?;
//! assert_eq!(repository.contents(&stored)?.read("/hello".as_ref())?, b"world");
//! # Ok(())
//! # }
//! ```

mod attributes;
mod bucket;
mod error;
mod format;
mod index;
mod location;
mod lock;
mod packer;
mod repository;
mod repository_location;
mod restore;
mod source;
mod storage;

pub use error::Error;
pub use repository::{Backup, Repository};
pub use repository_location::RepositoryLocation;
pub use restore::Contents;
pub use source::{Content, Part};
