//! Deletes the writable layers of removed sandboxes in the background, so that a replacement pod need not wait.
//!
//! A large layer takes seconds to delete. Even an empty one has a dozen directories, and some file systems send a
//! synchronous discard for each.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fs_tree::removal::remove_tree;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The name prefix of directories that await deletion. Sandbox IDs never start with a dot.
const PREFIX: &str = ".deleted-";
/// The maximum number of background deletions. Further ones block their callers, which bounds the backlog.
const MAX_PENDING: u32 = 4;

/// The background deletions in one directory.
pub(super) struct Deletions {
    root: PathBuf,
    slots: Arc<Semaphore>,
}

impl Deletions {
    /// `root` is the parent of all sandbox directories.
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, slots: Arc::new(Semaphore::new(MAX_PENDING as usize)) }
    }

    /// Moves `dir` out of its sandbox and starts to delete it. If that is impossible, as on a full disk, deletes it in
    /// place. Blocks.
    pub(super) fn delete(&self, sandbox: &str, dir: &Path) -> io::Result<()> {
        let moved = self.root.join(format!("{PREFIX}{sandbox}"));
        if let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned()
            && fs::rename(dir, &moved).is_ok()
        {
            spawn(slot, vec![moved]);
            return Ok(());
        }
        remove_tree(dir)
    }

    /// Restarts the deletions that an earlier process did not finish. Call it before any other deletion. Blocks.
    pub(super) fn resume(&self) -> io::Result<()> {
        let entries = fs::read_dir(&self.root)?.flatten();
        let pending = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX));
        if let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() {
            spawn(slot, pending.map(|entry| entry.path()).collect());
        }
        Ok(())
    }

    /// Waits for all deletions that have started.
    pub(super) async fn wait(&self) {
        // The semaphore is never closed.
        let _ = self.slots.acquire_many(MAX_PENDING).await;
    }
}

fn spawn(slot: OwnedSemaphorePermit, dirs: Vec<PathBuf>) {
    tokio::task::spawn_blocking(move || {
        for dir in dirs {
            if let Err(error) = remove_tree(&dir)
                && error.kind() != ErrorKind::NotFound
            {
                tracing::warn!("cannot delete {}: {error}; the next start retries", dir.display());
            }
        }
        drop(slot);
    });
}

#[cfg(test)]
mod tests {
    use std::os::fd::{AsFd, OwnedFd};

    use futures::FutureExt;

    use super::*;

    fn create_layer(root: &Path, name: &str) -> PathBuf {
        fs::create_dir_all(root.join(name).join("upper")).unwrap();
        root.join(name)
    }

    fn names(root: &Path) -> Vec<String> {
        fs::read_dir(root).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn deletions_are_deferred_up_to_the_limit_and_can_be_awaited() {
        let root = tempfile::tempdir().unwrap();
        let deletions = Deletions::new(root.path().to_owned());
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        runtime.block_on(async {
            // Occupy the only thread, so that no deletion can run.
            let (release, released) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || released.recv());
            for id in (0..MAX_PENDING + 2).map(|id| id.to_string()) {
                let layer = create_layer(root.path(), &id);
                deletions.delete(&id, &layer).unwrap();
                assert!(!layer.exists());
            }
            assert_eq!(names(root.path()).len(), MAX_PENDING as usize);
            assert!(deletions.wait().now_or_never().is_none());
            drop(release);
            deletions.wait().await;
        });
        assert_eq!(names(root.path()), [""; 0]);
    }

    #[test]
    fn layer_that_is_deeper_than_the_stack_is_deleted() {
        let root = tempfile::tempdir().unwrap();
        let layer = create_layer(root.path(), "a");
        (0..3000).fold(fs::File::open(&layer).unwrap().into(), |dir: OwnedFd, _| {
            rustix::fs::mkdirat(&dir, "d", rustix::fs::Mode::RWXU).unwrap();
            fs_tree::removal::open_dir(dir.as_fd(), "d").unwrap()
        });
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.thread_stack_size(256 << 10).build().unwrap().block_on(async {
            let deletions = Deletions::new(root.path().to_owned());
            deletions.delete("a", &layer).unwrap();
            deletions.wait().await;
        });
        assert_eq!(names(root.path()), [""; 0]);
    }

    #[tokio::test]
    async fn layer_is_deleted_in_place_if_it_cannot_be_moved() {
        let root = tempfile::tempdir().unwrap();
        create_layer(root.path(), ".deleted-a");
        Deletions::new(root.path().to_owned()).delete("a", &create_layer(root.path(), "a")).unwrap();
        assert_eq!(names(root.path()), [".deleted-a"]);
    }
}
