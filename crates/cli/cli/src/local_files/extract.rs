//! Writes the files of an untrusted stream to a local path.
//!
//! **Invariant: nothing outside the destination is written, and no symbolic link in it is followed.** Each component is
//! opened relative to its parent's descriptor, so neither an earlier entry nor another process can redirect a write.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{self, AtFlags, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid};
use rustix::io::Errno;

/// The mode bits of a file that are kept. A setuid or setgid file would run with another user's privileges.
const FILE_MODE_MASK: u32 = 0o777;
/// The mode bits of a directory that are kept.
const DIRECTORY_MODE_MASK: u32 = 0o3777;
const OPEN_DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// The metadata of an entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attributes {
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// The modification time, in seconds and nanoseconds since 1970.
    pub(crate) modified: (i64, i64),
}

/// A file that is being written. Unless it is committed, the former file remains.
pub(crate) struct NewFile {
    pub(crate) content: File,
    attributes: Option<Attributes>,
    entry: Temporary,
}

/// The temporary name of an entry, beside its final one. It is removed on drop.
struct Temporary {
    path: PathBuf,
    parent: File,
    name: OsString,
    final_name: OsString,
    /// The mode of the file that the entry replaces.
    former_mode: Option<Mode>,
    may_exist: bool,
}

/// Creates entries at paths relative to a destination. The empty path is the destination itself.
///
/// It replaces files and links atomically, merges directories, and deletes nothing. Entries without [`Attributes`] get
/// the defaults of the process.
pub(crate) struct Extractor {
    destination: PathBuf,
    /// The destination if it is an existing directory, and otherwise its parent.
    base: File,
    /// The destination's name in `base`, unless it is `base` itself.
    name: Option<OsString>,
    /// The directories get their attributes last, because they may be read-only, and writes change their times.
    directories: Vec<(PathBuf, Attributes)>,
    /// The number of entries whose owner this user may not set.
    foreign_owners: u64,
}

impl Extractor {
    /// Prepares to write to `destination`, whose parent must exist.
    pub(crate) fn new(destination: &Path) -> io::Result<Self> {
        let open = |path: &Path, flags| fs::open(path, OPEN_DIRECTORY | flags, Mode::empty());
        let (base, name) = match (open(destination, OFlags::NOFOLLOW), destination.file_name()) {
            (Ok(directory), _) => (directory, None),
            (Err(_), Some(name)) => {
                let parent = destination.parent().filter(|parent| !parent.as_os_str().is_empty());
                let parent = open(parent.unwrap_or(Path::new(".")), OFlags::empty());
                (parent.map_err(|error| cannot_write(destination, &error.into()))?, Some(name.to_owned()))
            }
            (Err(error), None) => return Err(cannot_write(destination, &error.into())),
        };
        let destination = destination.to_owned();
        Ok(Self { destination, base: base.into(), name, directories: Vec::new(), foreign_owners: 0 })
    }

    /// Creates a directory, unless it exists. A destination that existed keeps its attributes.
    pub(crate) fn directory(&mut self, path: &Path, attributes: Option<Attributes>) -> io::Result<()> {
        if self.name.is_none() && path.as_os_str().is_empty() {
            return Ok(());
        }
        // Other users must not read the files of a private directory before it has its mode.
        let mode = if attributes.is_some() { Mode::RWXU } else { default_directory_mode() };
        let created = self.parent_of(path).and_then(|(parent, name)| enter(&parent, &name, mode));
        created.map_err(|error| self.describe(path, &error))?;
        self.directories.extend(attributes.map(|attributes| (path.to_owned(), attributes)));
        Ok(())
    }

    /// Starts to write a file.
    pub(crate) fn file(&self, path: &Path, attributes: Option<Attributes>) -> io::Result<NewFile> {
        let entry = self.temporary(path)?;
        let mode = match attributes {
            Some(_) => Mode::RUSR | Mode::WUSR,
            None => entry.former_mode.unwrap_or(Mode::from_raw_mode(0o666)),
        };
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let opened = fs::openat(&entry.parent, &entry.name, flags, mode);
        let content = opened.map_err(|error| self.describe(path, &error.into()))?.into();
        Ok(NewFile { content, attributes, entry })
    }

    /// Opens the regular file that an entry would replace, if there is one that can be read.
    pub(crate) fn open_existing(&self, path: &Path) -> Option<File> {
        let open = |parent: &File, name: &OsStr| {
            Ok(fs::openat(parent, name, OPEN_DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?.into())
        };
        let (parent, name) = self.resolve_parent(path, open).ok()?;
        // Opening a device may have effects.
        replaceable_mode(&parent, &name).ok()??;
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        fs::openat(parent, name, flags, Mode::empty()).ok().map(File::from)
    }

    /// Like [`Extractor::open_existing`], but only a file that can be kept if it has the right content.
    pub(crate) fn open_alike(&self, path: &Path, attributes: Attributes, size: u64) -> Option<File> {
        let file = self.open_existing(path)?;
        let own = file.metadata().ok()?;
        let is_alike = (own.len(), own.nlink(), own.mode() & 0o7777)
            == (size, 1, attributes.mode & FILE_MODE_MASK)
            && (own.mtime(), own.mtime_nsec()) == attributes.modified
            && [attributes.uid, rustix::process::geteuid().as_raw()].contains(&own.uid());
        is_alike.then_some(file)
    }

    /// Leaves a file from [`Extractor::open_alike`] in place, and gives it its owner.
    pub(crate) fn keep(&mut self, path: &Path, file: &File, attributes: Attributes) -> io::Result<()> {
        if file.metadata().is_ok_and(|own| (own.uid(), own.gid()) == (attributes.uid, attributes.gid)) {
            return Ok(());
        }
        let (uid, gid) = attributes.owner();
        self.count_refusal(fs::fchown(file, uid, gid)).map_err(|error| self.describe(path, &error))
    }

    /// Gives a complete file its attributes and its name.
    pub(crate) fn commit(&mut self, file: NewFile) -> io::Result<()> {
        let NewFile { content, attributes, mut entry } = file;
        let applied =
            attributes.map_or(Ok(()), |attributes| self.apply(&content, attributes, FILE_MODE_MASK));
        self.rename(&entry, applied)?;
        entry.may_exist = false;
        Ok(())
    }

    /// Creates a symbolic link. Its target is arbitrary, because it is never followed.
    pub(crate) fn symlink(&mut self, path: &Path, attributes: Attributes, target: &Path) -> io::Result<()> {
        let entry = self.temporary(path)?;
        let Temporary { parent, name, .. } = &entry;
        let mut create = || {
            fs::symlinkat(target, parent, name)?;
            let (uid, gid) = attributes.owner();
            self.count_refusal(fs::chownat(parent, name, uid, gid, AtFlags::SYMLINK_NOFOLLOW))?;
            Ok(fs::utimensat(parent, name, &attributes.times(), AtFlags::SYMLINK_NOFOLLOW)?)
        };
        let created = create();
        self.rename(&entry, created)
    }

    /// Creates a hard link to an earlier entry.
    pub(crate) fn hard_link(&self, path: &Path, earlier: &Path) -> io::Result<()> {
        let entry = self.temporary(path)?;
        let created = self.parent_of(earlier).and_then(|(parent, name)| {
            Ok(fs::linkat(parent, name, &entry.parent, &entry.name, AtFlags::empty())?)
        });
        self.rename(&entry, created)
    }

    /// Gives the directories their attributes. Returns the number of entries whose owner could not be set.
    pub(crate) fn finish(mut self) -> io::Result<u64> {
        for (path, attributes) in std::mem::take(&mut self.directories).into_iter().rev() {
            let opened = self.parent_of(&path).and_then(|(parent, name)| enter(&parent, &name, Mode::RWXU));
            let applied = opened.and_then(|opened| self.apply(&opened, attributes, DIRECTORY_MODE_MASK));
            applied.map_err(|error| self.describe(&path, &error))?;
        }
        Ok(self.foreign_owners)
    }

    fn temporary(&self, path: &Path) -> io::Result<Temporary> {
        let describe = |error| self.describe(path, &error);
        let (parent, final_name) = self.parent_of(path).map_err(describe)?;
        let former_mode = replaceable_mode(&parent, &final_name).map_err(describe)?;
        let name = format!(".stead-{:016x}", rand::random::<u64>()).into();
        Ok(Temporary { path: path.to_owned(), parent, name, final_name, former_mode, may_exist: true })
    }

    /// Gives an entry its final name, if it has been `created`.
    fn rename(&self, entry: &Temporary, created: io::Result<()>) -> io::Result<()> {
        let Temporary { path, parent, name, final_name, .. } = entry;
        let renamed = created.and_then(|()| Ok(fs::renameat(parent, name, parent, final_name)?));
        renamed.map_err(|error| self.describe(path, &error))
    }

    /// Opens or creates the directory that contains `path`, and returns it with the entry's name.
    fn parent_of(&self, path: &Path) -> io::Result<(File, OsString)> {
        self.resolve_parent(path, |parent, name| enter(parent, name, default_directory_mode()))
    }

    fn resolve_parent(
        &self,
        path: &Path,
        open: impl Fn(&File, &OsStr) -> io::Result<File>,
    ) -> io::Result<(File, OsString)> {
        let mut names = Vec::from_iter(self.name.as_deref());
        for component in path.components() {
            match component {
                Component::Normal(name) => names.push(name),
                Component::CurDir => {}
                _ => return Err(io::Error::other("the path leaves the destination")),
            }
        }
        let last = names.pop().ok_or(Errno::ISDIR)?;
        let mut parent = None;
        for name in names {
            parent = Some(open(parent.as_ref().unwrap_or(&self.base), name)?);
        }
        Ok((parent.map_or_else(|| self.base.try_clone(), Ok)?, last.to_owned()))
    }

    fn apply(&mut self, file: &File, attributes: Attributes, mask: u32) -> io::Result<()> {
        let (uid, gid) = attributes.owner();
        self.count_refusal(fs::fchown(file, uid, gid))?;
        file.set_permissions(Permissions::from_mode(attributes.mode & mask))?;
        Ok(fs::futimens(file, &attributes.times())?)
    }

    /// Tolerates a `chown` that needs root, or an ID that the user namespace lacks.
    fn count_refusal(&mut self, result: Result<(), Errno>) -> io::Result<()> {
        match result {
            Err(Errno::PERM | Errno::INVAL | Errno::NOTSUP) => self.foreign_owners += 1,
            other => other?,
        }
        Ok(())
    }

    /// Adds the local path of an entry to an error.
    pub(crate) fn describe(&self, path: &Path, error: &io::Error) -> io::Error {
        if path.as_os_str().is_empty() {
            return cannot_write(&self.destination, error);
        }
        cannot_write(&self.destination.join(path), error)
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        // The name remains after a failure, and if both names are links to one file.
        if self.may_exist {
            let _ = fs::unlinkat(&self.parent, &self.name, AtFlags::empty());
        }
    }
}

impl Attributes {
    fn owner(self) -> (Option<Uid>, Option<Gid>) {
        // For `chown`, the largest ID means "unchanged".
        let valid = |id: u32| (id != u32::MAX).then_some(id);
        (valid(self.uid).map(Uid::from_raw), valid(self.gid).map(Gid::from_raw))
    }

    fn times(self) -> Timestamps {
        let time = Timespec { tv_sec: self.modified.0, tv_nsec: self.modified.1 };
        Timestamps { last_access: time, last_modification: time }
    }
}

fn default_directory_mode() -> Mode {
    Mode::RWXU | Mode::RWXG | Mode::RWXO
}

/// Opens a subdirectory without following a link, and creates it with `mode` if it is missing.
fn enter(parent: &File, name: &OsStr, mode: Mode) -> io::Result<File> {
    let open = || fs::openat(parent, name, OPEN_DIRECTORY | OFlags::NOFOLLOW, Mode::empty());
    let opened = match open() {
        Err(Errno::NOENT) => fs::mkdirat(parent, name, mode).and_then(|()| open()),
        other => other,
    };
    match opened {
        Err(Errno::LOOP | Errno::NOTDIR) => Err(io::Error::other(format!(
            "{name:?} is a link or a file, not a directory: remove it, or choose another destination"
        ))),
        other => Ok(other?.into()),
    }
}

/// Returns the mode of the file that a new entry replaces. Fails for a directory or a device, which must remain.
fn replaceable_mode(parent: &File, name: &OsStr) -> io::Result<Option<Mode>> {
    let found = match fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(None),
        other => other?,
    };
    match FileType::from_raw_mode(found.st_mode) {
        FileType::RegularFile => Ok(Some(Mode::from_raw_mode(found.st_mode & 0o777))),
        FileType::Symlink => Ok(None),
        _ => Err(io::Error::other("it exists and is not a file: remove it, or choose another destination")),
    }
}

/// The path is quoted, because a name from the stream may contain control characters.
fn cannot_write(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("cannot write {path:?}: {error}"))
}
