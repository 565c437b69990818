//! What is in a backup, read or written back to the disk.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;

use crate::attributes;
use crate::error::{Error, Trouble};
use crate::format::Damage;
use crate::format::id::Id;
use crate::format::pack;
use crate::format::tree::{self, Kind, Node};
use crate::index::Index;
use crate::storage::{Fault, Files};

/// Files that are written at a time: more wait for the repository than for the disk.
const AT_ONCE: usize = 8;
/// So many may wait for that.
const WAITING: usize = 256;
/// What is all zeros is left out of a file by pieces of this size.
const PIECE: usize = 64 << 10;

/// What is in a backup.
pub struct Contents {
    pub(crate) files: Files,
    pub(crate) index: Index,
    pub(crate) tree: Id,
    pub(crate) backup: String,
    pub(crate) place: String,
}

impl Contents {
    /// The names in a folder; none when there is no such folder.
    ///
    /// # Errors
    ///
    /// When the repository is damaged.
    pub fn names(&self, folder: &Path) -> Result<Vec<String>, Error> {
        let Some(tree) = self.find(folder)?.and_then(|node| node.subtree) else { return Ok(Vec::new()) };
        let nodes = self.folder(&tree).map_err(self.damaged(folder))?;
        Ok(nodes.iter().map(|node| node.name().to_string_lossy().into_owned()).collect())
    }

    /// The bytes of a file.
    ///
    /// # Errors
    ///
    /// When it is not there, or damaged.
    pub fn read(&self, file: &Path) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        for id in self.node(file)?.content.unwrap_or_default() {
            bytes.extend(self.piece(&id).map_err(self.damaged(file))?);
        }
        Ok(bytes)
    }

    /// Writes a file, or a folder with all that is in it, to `to`. A folder may be there and is empty then; a file may
    /// be there when it has nothing but zeros.
    ///
    /// # Errors
    ///
    /// When something is not there, damaged, or cannot be written: then what was written stays, and is worth nothing.
    pub fn restore(&self, from: &Path, to: &Path) -> Result<(), Error> {
        let node = self.node(from)?;
        if !node.is_dir() {
            return self.write_file(&node, from, to);
        }
        if !to.is_dir() {
            fs::create_dir(to).map_err(Error::file("make", to))?;
        }
        let mut folders = vec![(to.to_owned(), node.clone())];
        let mut names = HashMap::new();
        let mut other_names = Vec::new();
        let trouble = Trouble::default();
        let (give, take) = sync_channel::<(PathBuf, Node)>(WAITING);
        let take = Mutex::new(take);
        std::thread::scope(|scope| -> Result<(), Error> {
            // The others end when nothing more can come.
            let give = give;
            for _ in 0..AT_ONCE {
                scope.spawn(|| self.write_files(&take, from, to, &trouble));
            }
            let mut left = vec![(PathBuf::new(), node)];
            while let Some((above, node)) = left.pop() {
                let here = node.subtree.map_or(Ok(Vec::new()), |tree| self.folder(&tree));
                for node in here.map_err(self.damaged(&from.join(&above)))? {
                    let path = above.join(node.name());
                    let target = to.join(&path);
                    if trouble.is_there() {
                        return Ok(());
                    }
                    if node.is_dir() {
                        fs::create_dir(&target).map_err(Error::file("make", &target))?;
                        folders.push((target, node.clone()));
                        left.push((path, node));
                    } else if let Some(first) = first_name(&mut names, &node, &target) {
                        other_names.push((first, target));
                    } else {
                        // The threads take files until there are no more.
                        let _ = give.send((path, node));
                    }
                }
            }
            Ok(())
        })?;
        trouble.take()?;
        for (first, other) in other_names {
            fs::hard_link(&first, &other).map_err(Error::file("link", &other))?;
        }
        // What is in a folder changes its times.
        for (path, node) in folders.iter().rev() {
            attributes::write(path, node).map_err(Error::file("write the attributes of", path))?;
        }
        Ok(())
    }

    fn write_files(
        &self,
        files: &Mutex<Receiver<(PathBuf, Node)>>,
        from: &Path,
        to: &Path,
        trouble: &Trouble,
    ) {
        loop {
            let next = files.lock().unwrap_or_else(PoisonError::into_inner).recv();
            let Ok((path, node)) = next else { return };
            if trouble.is_there() {
                continue;
            }
            if let Err(error) = self.write_file(&node, &from.join(&path), &to.join(&path)) {
                trouble.tell(error);
            }
        }
    }

    fn write_file(&self, node: &Node, from: &Path, to: &Path) -> Result<(), Error> {
        if node.kind == Kind::File {
            let file = File::options().create(true).truncate(false).write(true).mode(0o600).open(to);
            let file = file.map_err(Error::file("write", to))?;
            let mut length = 0;
            for id in node.content.iter().flatten() {
                let bytes = self.piece(id).map_err(self.damaged(from))?;
                write_sparse(&file, &bytes, length).map_err(Error::file("write", to))?;
                length += bytes.len() as u64;
            }
            if length != node.size {
                let why = Damage("a part of it is missing".to_owned());
                return Err(self.damaged(from)(why.into()));
            }
            if file.metadata().map_err(Error::file("write", to))?.len() < length {
                file.set_len(length).map_err(Error::file("write", to))?;
            }
        } else {
            attributes::make_special(to, node).map_err(Error::file("make", to))?;
        }
        attributes::write(to, node).map_err(Error::file("write the attributes of", to))
    }

    /// What is in a folder.
    fn folder(&self, tree: &Id) -> Result<Vec<Node>, Fault> {
        Ok(tree::read(&self.index.blob(&self.files, pack::Kind::Tree, tree)?)?)
    }

    /// A piece of a file.
    fn piece(&self, id: &Id) -> Result<Bytes, Fault> {
        self.index.blob(&self.files, pack::Kind::Data, id)
    }

    fn node(&self, path: &Path) -> Result<Node, Error> {
        let missing = || self.damaged(path)(Damage("it is not there".to_owned()).into());
        self.find(path)?.ok_or_else(missing)
    }

    pub(crate) fn find(&self, path: &Path) -> Result<Option<Node>, Error> {
        let mut node = Node::new(OsStr::new(""), Kind::Dir);
        node.subtree = Some(self.tree);
        for part in path.components() {
            let Component::Normal(name) = part else { continue };
            let Some(tree) = node.subtree else { return Ok(None) };
            let here = self.folder(&tree).map_err(self.damaged(path))?;
            let Some(found) = here.into_iter().find(|node| node.name() == name) else { return Ok(None) };
            node = found;
        }
        Ok(Some(node))
    }

    fn damaged(&self, path: &Path) -> impl Fn(Fault) -> Error {
        let (place, backup, path) = (self.place.clone(), self.backup.clone(), path.to_owned());
        move |fault| Error::Damaged {
            place: place.clone(),
            backup: backup.clone(),
            path: path.clone(),
            why: fault.to_string(),
        }
    }
}

/// The name under which a file with several names was met first; `None` when this is it.
fn first_name(names: &mut HashMap<(u64, u64), PathBuf>, node: &Node, path: &Path) -> Option<PathBuf> {
    if node.links < 2 || node.inode == 0 {
        return None;
    }
    let first = names.entry((node.device_id, node.inode)).or_insert_with(|| path.to_owned());
    (first != path).then(|| first.clone())
}

/// Writes what is not zero: a new file has a hole there, and an image its zeros.
fn write_sparse(file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
    let pieces = (at..).step_by(PIECE).zip(bytes.chunks(PIECE));
    let mut pieces = pieces.filter(|(_, piece)| piece.iter().any(|byte| *byte != 0));
    pieces.try_for_each(|(at, piece)| file.write_all_at(piece, at))
}
