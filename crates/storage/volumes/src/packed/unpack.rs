//! Writes the files of a packed copy. Over those of another copy in the same pool, it writes only the difference.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use fs_tree::Writer;
use fs_tree::entry::path_error;
use rustix::fs::{FallocateFlags, fallocate};

use super::MAP;
use super::map::{Index, Map};
use super::node::Node;
use super::pool::Pool;
use super::runs::{BLOCK, Cursor, HOLE};
use crate::copy::round::{CHUNK_BYTES, Limits};

/// An open packed copy. It stays readable even if it is deleted.
pub(crate) struct Packed {
    pub(super) pool: Pool,
    pub(super) map: Map,
}

impl Packed {
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let pool = Pool::open(dir, false)?;
        Ok(Self { pool, map: Map::read(&dir.join(MAP))? })
    }

    /// Fills an empty directory or a zeroed image. Does not sync.
    pub(crate) fn unpack(&self, to: &Path, limits: &Limits<'_>) -> io::Result<()> {
        self.patch(to, Map::default(), limits)
    }

    /// Changes a directory or image that has the content of `current`.
    pub(super) fn patch(&self, to: &Path, current: Map, limits: &Limits<'_>) -> io::Result<()> {
        let (pool, mut buffer) = (&self.pool, vec![0; CHUNK_BYTES as usize]);
        let mut current = Index::new(pool, current)?;
        if !to.is_dir() {
            let (image, old) =
                (File::options().write(true).open(to)?, current.find(pool, b"")?.unwrap_or_default());
            return self.map.for_each(pool, |new| {
                image.set_len(image.metadata()?.len().max(new.size().unwrap_or(0)))?;
                self.write_file(&image, &old, &new, &mut buffer, limits)
            });
        }
        let mut writer = Writer::open(to)?;
        self.remove_others(&writer, &current.map)?;
        self.map.for_each(pool, |new| {
            let entry = new.entry()?;
            if new.size().is_none() {
                return writer.put(&entry, false);
            }
            let old = current.find(pool, &new.path)?.filter(|old| old.size().is_some());
            if old
                .as_ref()
                .is_some_and(|old| old.runs == new.runs && old.entry().is_ok_and(|old| old == entry))
            {
                return Ok(());
            }
            writer.put(&entry, old.is_none())?;
            self.write_file(&writer.file()?.1, &old.unwrap_or_default(), &new, &mut buffer, limits)
                .map_err(path_error("write", &new.path))?;
            writer.end_file()
        })?;
        writer.finish()
    }

    /// Removes all entries but the directories and files that both maps have. Each file then has only one name.
    fn remove_others(&self, writer: &Writer, current: &Map) -> io::Result<()> {
        let (mut wanted, mut removed) = (Index::new(&self.pool, self.map.clone())?, b"/".to_vec());
        current.for_each(&self.pool, |old| {
            let is_alike =
                |new: Node| old.kind.is_none() && new.kind.is_none() || old.size().and(new.size()).is_some();
            if old.path.starts_with(&removed) || wanted.find(&self.pool, &old.path)?.is_some_and(is_alike) {
                return Ok(());
            }
            removed = [&old.path[..], b"/"].concat();
            writer.target().remove(&old.path).map_err(path_error("remove", &old.path))
        })
    }

    /// Writes the blocks whose addresses differ to a file that has its final size.
    fn write_file(
        &self,
        file: &File,
        old: &Node,
        new: &Node,
        buffer: &mut [u8],
        limits: &Limits<'_>,
    ) -> io::Result<()> {
        // An image stays allocated, because its space is guaranteed.
        let clear = if new.path.is_empty() { FallocateFlags::ZERO_RANGE } else { FallocateFlags::PUNCH_HOLE };
        let (size, mut next) = (file.metadata()?.len(), 0);
        let (mut old, mut new) = (Cursor::new(&old.runs), Cursor::new(&new.runs));
        while next * BLOCK < size {
            let (count, old_address) = old.first(next..size.div_ceil(BLOCK));
            let (mut count, address) = new.first(next..next + count);
            if address != old_address && address == HOLE {
                fallocate(file, clear | FallocateFlags::KEEP_SIZE, next * BLOCK, count * BLOCK)?;
            } else if address != old_address {
                count = count.min(CHUNK_BYTES / BLOCK);
                self.pool.read(&[count, address], buffer)?;
                file.write_all_at(
                    &buffer[..(count * BLOCK).min(size - next * BLOCK) as usize],
                    next * BLOCK,
                )?;
                limits.check(file, count * BLOCK)?;
            }
            next += count;
        }
        Ok(())
    }
}
