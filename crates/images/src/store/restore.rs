//! Adds the imported images of a backup to a store that is in use.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::{ImageStore, StoreError, io_error};

impl ImageStore {
    /// Lets `fill` write the files of [`ImageStore::imported`] to a directory, and adds those images. Names that already
    /// exist keep their image.
    ///
    /// # Errors
    ///
    /// Fails if `fill` does, or the store cannot be written.
    pub fn restore<E: From<StoreError>>(&self, fill: impl FnOnce(&Path) -> Result<(), E>) -> Result<(), E> {
        // The lock keeps other processes from removing the staged files and the layers that have no name yet.
        let _lock = self.lock()?;
        let failed = |cause: io::Error| io_error(&self.dir, cause);
        let sync = || File::open(&self.dir).and_then(|dir| Ok(rustix::fs::syncfs(dir)?)).map_err(failed);
        let staging = tempfile::tempdir_in(self.layers.tmp()).map_err(failed)?;
        fill(staging.path())?;
        sync()?;
        let staged = Self::open(staging.path())?;
        for path in staged.imported()?.1.iter().filter(|path| !self.dir.join(path).exists()) {
            fs::rename(staged.dir.join(path), self.dir.join(path)).map_err(failed)?;
        }
        sync()?;
        let mut refs = self.read_refs()?;
        for (name, target) in staged.read_refs()?.names {
            refs.names.entry(name).or_insert(target);
        }
        Ok(self.write_refs(&refs)?)
    }
}
