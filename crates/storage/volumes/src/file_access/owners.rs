//! Gives uploaded files an owner who can use them in the pod.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;

use fs_tree::Target;
use node_rpc::files::{Entry, Failure, ancestors};
use rustix::fs::{AtFlags, Gid, Uid, chownat};
use storage_plan::file_access::owner::{Adoption, Owners};

use super::FileChange;
use super::changes::change_parents;
use super::entries::{failed, find};
use crate::{VolumeError, Volumes};

/// The file among the changes with the paths that wait for [`Owners::FirstPod`], each followed by a NUL.
const UNOWNED: &str = ".unowned";

/// Changes the owner of a received entry.
pub(super) fn set_owner(owners: Owners, root: &Target, entry: &mut Entry) -> Result<(), Failure> {
    match owners {
        Owners::Sender | Owners::FirstPod => {}
        // Many images start as root and then switch to the user who owns their files. A directory of root does not
        // identify that user, but the sender's owner may.
        Owners::Pod(0, _) => {
            let paths = Vec::from_iter(ancestors(&entry.path).chain([&entry.path[..]]));
            let nearest = paths.into_iter().rev().find_map(|path| find(root, path).transpose());
            if let Some((_, metadata)) = nearest.transpose()?
                && (metadata.uid() != 0 || !metadata.is_dir())
            {
                (entry.user, entry.group) = (metadata.uid(), metadata.gid());
            }
        }
        Owners::Pod(user, group) => (entry.user, entry.group) = (user, group),
    }
    Ok(())
}

impl FileChange {
    /// Records the uploaded entries, except existing directories, for the volume's first pod.
    pub(super) fn record_unowned(&self) -> Result<(), VolumeError> {
        let dirs = self.journal.dirs.iter().filter(|step| step.after.is_some());
        let dirs = dirs.filter(|step| step.before.is_none() || self.databases.of(&step.path).is_some());
        let files = self.journal.files.iter().filter(|step| step.inode.is_some());
        let mut list = Vec::new();
        for path in dirs.map(|step| &step.path).chain(files.map(|step| &step.path)).chain(&self.unchanged) {
            list.extend(path.iter().chain(&[0]));
        }
        let path = self.dir.with_file_name(UNOWNED);
        let written =
            File::options().create(true).append(true).open(&path).and_then(|mut file| file.write_all(&list));
        written.map_err(VolumeError::io("write", &path))
    }
}

impl Volumes {
    /// Gives the files that were uploaded before a volume had a pod to a container's user and group. If that is root,
    /// they keep their owners.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, after which it can be repeated.
    pub fn adopt_uploads(
        &self,
        volume: &str,
        user: u32,
        group: u32,
        adoption: Adoption,
    ) -> Result<(), Failure> {
        let Ok(volume_dir) = self.find_dir(volume) else { return Ok(()) };
        for list in change_parents(&volume_dir).map(|parent| parent.join(UNOWNED)) {
            if !list.exists() {
                continue;
            }
            if user != 0 {
                let data = self.path(volume)?;
                let root = Target::open(&data)?;
                let paths = fs::read(&list).map_err(VolumeError::io("read", &list))?;
                for path in
                    paths.split_inclusive(|byte| *byte == 0).filter_map(|path| path.strip_suffix(&[0]))
                {
                    let Some((handle, _)) = find(&root, path)? else { continue };
                    let flags = AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW;
                    chownat(handle, c"", Some(Uid::from_raw(user)), Some(Gid::from_raw(group)), flags)
                        .map_err(failed("change the owner of", path))?;
                }
                crate::files::sync_file_system(&data)?;
            }
            if adoption == Adoption::Final {
                fs::remove_file(&list).map_err(VolumeError::io("remove", &list))?;
            }
        }
        Ok(())
    }
}
