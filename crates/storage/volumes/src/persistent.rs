//! Persistent volumes: `<dir>/<name>/data` or an [`image`], with a `volume.json` that records the owning PVC.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::disks::DiskTable;
use crate::error::VolumeError;
use crate::files::{ensure_data_dir, ensure_dir, entries, set_mode, sync, sync_file_system};
use crate::packed::{MAP, is_packed};
use crate::record::{self, Backing, VolumeSpec};
use crate::stored::{self, Stored};
use crate::trash::{TrashedVolume, rename_no_replace};
use crate::{image, usage};

/// The name of the data directory within a volume's directory.
pub(crate) const DATA: &str = "data";
/// The longest name that Kubernetes gives an object.
const NAME_MAX: usize = 253;

/// A volume on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The name of its directory.
    pub name: String,
    /// The path of its data.
    pub path: PathBuf,
    /// The volume's record, if it is readable.
    pub spec: Option<VolumeSpec>,
}

/// The space on the volumes' file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The total size.
    pub total: u64,
    /// The available space.
    pub available: u64,
}

/// A node's persistent volumes.
///
/// A handle belongs to one disk, whose space it reports. Methods that take a name find the volume on any available
/// disk, and those that take a [`VolumeSpec`] create it on the disk that the specification names.
#[derive(Clone, Debug)]
pub struct Volumes {
    /// The volume directory of this handle's disk.
    pub(crate) dir: PathBuf,
    pub(crate) disk: Option<PathBuf>,
    pub(crate) table: Arc<DiskTable>,
    /// Held while a loop device is attached or detached.
    pub(crate) attach_lock: Arc<Mutex<()>>,
}

impl Volumes {
    /// Opens or creates the directory. Only root may access it, because it holds containers' data.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created or its mode cannot be set.
    pub fn open(dir: &Path) -> Result<Volumes, VolumeError> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(VolumeError::io("create", dir))?;
        set_mode(dir, 0o700)?;
        let dir = dir.canonicalize().map_err(VolumeError::io("resolve", dir))?;
        let table = Arc::new(DiskTable::load(&dir)?);
        let volumes = Volumes { dir, disk: None, table, attach_lock: Arc::default() };
        // Create the trash now, so that deletion still works on a full disk. A failure is harmless, because each
        // deletion tries again.
        if let Err(error) = volumes.ensure_trash() {
            tracing::warn!(%error, "cannot create the trash directory yet");
        }
        Ok(volumes)
    }

    /// Creates the volume and returns its data path once it is durable. For an existing volume, only the record is
    /// updated.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, the disk is full, the volume belongs to another PVC, or on an I/O error. A new
    /// volume is then removed again.
    pub fn provision(&self, spec: &VolumeSpec) -> Result<PathBuf, VolumeError> {
        let disk = self.target_disk(spec)?;
        let volume_dir = disk.volume_dir(&spec.name)?;
        let existing = disk.record_in(&volume_dir, &spec.name)?;
        if let Some(existing) = &existing
            && !existing.claim.is_empty()
            && (&existing.namespace, &existing.claim) != (&spec.namespace, &spec.claim)
        {
            return Err(VolumeError::Owned {
                name: spec.name.clone(),
                owner: format!("{}/{}", existing.namespace, existing.claim),
                claim: format!("{}/{}", spec.namespace, spec.claim),
            });
        }
        disk.check_total(spec)?;
        disk.unpack(&spec.name, 0)?;
        let is_new = ensure_dir(&volume_dir, 0o700)?;
        let result = disk.create(&volume_dir, existing.as_ref(), spec);
        // An existing directory may hold data, even without a record.
        if result.is_err() && is_new {
            image::remove_unfinished(&volume_dir);
        }
        result
    }

    fn create(
        &self,
        volume_dir: &Path,
        existing: Option<&VolumeSpec>,
        spec: &VolumeSpec,
    ) -> Result<PathBuf, VolumeError> {
        // The version belongs to the data, which is kept.
        let data = existing.unwrap_or(spec);
        let VolumeSpec { lineage, time, position, .. } = data.clone();
        let spec = &VolumeSpec { lineage, time, position, ..spec.clone() };
        if existing != Some(spec) {
            record::write(volume_dir, spec)?;
        }
        let data = match spec.backing {
            Backing::Directory => {
                let data = ensure_data_dir(volume_dir)?;
                self.apply_quota(volume_dir, spec)?;
                sync(&data)?;
                data
            }
            Backing::Image => {
                self.create_image(volume_dir, spec)?;
                if spec.is_device() {
                    volume_dir.join(image::IMAGE)
                } else {
                    self.open_image(volume_dir, spec)?
                }
            }
        };
        sync(volume_dir)?;
        sync(&self.dir)?;
        Ok(data)
    }

    /// Syncs all writes to the volume to disk.
    ///
    /// # Errors
    ///
    /// Fails if any data could not be written.
    pub fn sync(&self, name: &str) -> Result<(), VolumeError> {
        let volume_dir = self.find_dir(name)?;
        self.sync_image(&volume_dir)?;
        sync_file_system(&volume_dir)
    }

    /// Returns the volume's data directory, mounting its image if necessary. Never creates a volume.
    ///
    /// # Errors
    ///
    /// Fails if the volume is missing, is a block device ([`Volumes::device`]), or cannot be mounted.
    pub fn path(&self, name: &str) -> Result<PathBuf, VolumeError> {
        let disk = self.locate(name)?;
        let volume_dir = disk.volume_dir(name)?;
        disk.unpack(name, 0)?;
        let mut path = volume_dir.join(DATA);
        let Some(spec) = disk.read_record(name)? else {
            return Err(VolumeError::Missing { name: name.to_owned(), path });
        };
        if spec.backing == Backing::Image {
            if spec.is_device() || !volume_dir.join(image::IMAGE).is_file() {
                return Err(VolumeError::Missing { name: name.to_owned(), path });
            }
            path = disk.mount_image(&volume_dir, &spec)?.join(DATA);
        }
        match fs::symlink_metadata(&path) {
            Ok(metadata) if metadata.is_dir() => {
                // The data stays accessible on a disk that was mounted again without quotas.
                if let Err(error) = disk.apply_quota(&volume_dir, &spec) {
                    tracing::warn!(%error, "the size of volume {name} is not enforced");
                }
                Ok(path)
            }
            Ok(_) => Err(VolumeError::Missing { name: name.to_owned(), path }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(VolumeError::Missing { name: name.to_owned(), path })
            }
            Err(error) => Err(VolumeError::io("stat", &path)(error)),
        }
    }

    /// Returns the path to record in the PV: the data directory, or the image of a block volume.
    ///
    /// # Errors
    ///
    /// See [`Volumes::path`].
    pub fn data_path(&self, name: &str) -> Result<PathBuf, VolumeError> {
        let volume_dir = self.find_dir(name)?;
        self.ensure_unpacked(name)?;
        let image = volume_dir.join(image::IMAGE);
        let is_device = self.record_in(&volume_dir, name)?.is_some_and(|spec| spec.is_device());
        if is_device && image.is_file() { Ok(image) } else { self.path(name) }
    }

    /// Returns all volumes, sorted by name.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be read.
    pub fn list(&self) -> Result<Vec<Volume>, VolumeError> {
        let mut volumes = self.read_disks(|disk| {
            let describe = |name: String| {
                let dir = disk.dir.join(&name);
                let spec = record::peek(&dir).map(|spec| disk.located(&name, spec));
                Volume { path: dir.join(DATA), spec, name }
            };
            Ok(disk.names()?.into_iter().map(describe).collect::<Vec<_>>())
        })?;
        volumes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(volumes)
    }

    /// Returns the names of the volumes on this disk.
    pub(crate) fn names(&self) -> Result<Vec<String>, VolumeError> {
        Ok(entries(&self.dir)?.into_iter().filter(|name| is_volume_name(name)).collect())
    }

    /// Collects the results of all available disks. An additional disk that has failed counts as unavailable, so that
    /// its errors do not affect the volumes on other disks.
    pub(crate) fn read_disks<I: IntoIterator>(
        &self,
        read: impl Fn(&Self) -> Result<I, VolumeError>,
    ) -> Result<Vec<I::Item>, VolumeError> {
        let mut all = Vec::new();
        for disk in self.available_disks() {
            match read(&disk) {
                Err(_) if disk.disk.is_some() && disk.has_failed() => {}
                found => all.extend(found?),
            }
        }
        Ok(all)
    }

    /// Returns the bytes used in the volume, or `None` for an unmounted image or a block device.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid.
    pub fn used(&self, name: &str) -> Result<Option<u64>, VolumeError> {
        let volume_dir = self.find_dir(name)?;
        if volume_dir.join(image::IMAGE).exists() {
            return Ok(self.used_in_image(&volume_dir));
        }
        // Packed copies each count an equal part of their pool.
        Ok(Some(usage::tree_bytes(&if is_packed(&volume_dir) { volume_dir } else { volume_dir.join(DATA) })))
    }

    /// The bytes that a volume in the trash takes on disk.
    pub fn used_in_trash(&self, trashed: &TrashedVolume) -> u64 {
        usage::tree_bytes(&trashed.dir)
    }

    /// Rewrites the volume's record when a PVC adopts an orphaned volume.
    ///
    /// # Errors
    ///
    /// Fails if the volume is missing, or on an I/O error.
    pub fn reassign(&self, spec: &VolumeSpec) -> Result<(), VolumeError> {
        let volume_dir = self.find_dir(&spec.name)?;
        if !volume_dir.is_dir() {
            return Err(VolumeError::Missing { name: spec.name.clone(), path: volume_dir });
        }
        // Only a volume that nothing writes to has a time.
        if spec.time.is_none() {
            crate::trash::forget_first_deletion(&volume_dir)?;
        }
        let mut spec = spec.clone();
        match record::read(&volume_dir)? {
            // Skip the redundant write, which would fail on a full disk.
            Stored::Intact(recorded) if recorded == spec => return Ok(()),
            // A PVC that adopts a copy continues from it, as after a promotion.
            Stored::Intact(recorded) if recorded.is_fixed(&spec.name) && !spec.is_fixed(&spec.name) => {
                if let Some(position) = recorded.position_in(&volume_dir, &spec.name)? {
                    crate::positions::write(&volume_dir, &position.promoted(rand::random()))?;
                }
            }
            Stored::Intact(_) => {}
            Stored::Absent | Stored::Damaged => {
                // The user names only the PVC and the size of a volume without a record.
                if let Some(rebuilt) = self.record_in(&volume_dir, &spec.name)? {
                    spec.backing = rebuilt.backing;
                    spec.fs_type = rebuilt.fs_type;
                    if spec.lineage.is_empty() {
                        spec.lineage = rebuilt.lineage;
                    }
                }
            }
        }
        record::write(&volume_dir, &spec)
    }

    /// Durably renames a volume on its disk. Its record is updated if there is space for that.
    ///
    /// # Errors
    ///
    /// Fails if the volume is missing or in use, or any disk has the new name.
    pub fn rename(&self, name: &str, new_name: &str) -> Result<(), VolumeError> {
        let disk = self.locate(name)?;
        let from = disk.volume_dir(name)?;
        let to = disk.volume_dir(new_name)?;
        if !from.exists() {
            return Err(VolumeError::Missing { name: name.to_owned(), path: from });
        }
        let holder = disk.locate(new_name)?;
        if holder.dir != disk.dir {
            return Err(VolumeError::OnOtherDisk { name: new_name.to_owned(), path: holder.dir });
        }
        disk.close_image(name, &from)?;
        rename_no_replace(&from, &to).map_err(VolumeError::io("rename", &from))?;
        sync(&disk.dir)?;
        self.end_branch(name);
        let update = || disk.read_record(new_name)?.map_or(Ok(()), |spec| record::write(&to, &spec));
        if let Err(error) = update() {
            tracing::warn!(%error, "the record of volume {new_name} keeps its previous name");
        }
        Ok(())
    }

    /// Reads or rebuilds the record of a volume on this disk.
    pub(crate) fn read_record(&self, name: &str) -> Result<Option<VolumeSpec>, VolumeError> {
        Ok(self.record_in(&self.dir.join(name), name)?.map(|spec| self.located(name, spec)))
    }

    /// Overrides the recorded name and disk with the actual ones.
    fn located(&self, name: &str, spec: VolumeSpec) -> VolumeSpec {
        VolumeSpec { name: name.to_owned(), disk: self.disk.clone(), ..spec }
    }

    /// Checks that an image fits the file system's total size. Directories are exempt: their size is only recorded, and
    /// many manifests request sizes meant for larger disks.
    pub(crate) fn check_total(&self, spec: &VolumeSpec) -> Result<(), VolumeError> {
        let capacity = spec.capacity_bytes;
        let total = self.space()?.total;
        if spec.backing == Backing::Directory || capacity <= total {
            return Ok(());
        }
        Err(VolumeError::TooLarge { name: spec.name.clone(), capacity, total, path: self.dir.clone() })
    }

    /// Returns the disk space allocated to volume images, regardless of how full they are.
    pub fn allocated(&self) -> u64 {
        // This runs every few seconds, and snapshots outnumber the volumes a hundredfold.
        let is_volume =
            |entry: &fs::DirEntry| !entry.file_name().as_encoded_bytes().starts_with(b"snapshot-");
        let volume_dirs = fs::read_dir(&self.dir).into_iter().flatten().flatten().filter(is_volume);
        let images =
            volume_dirs.filter_map(|volume_dir| fs::metadata(volume_dir.path().join(image::IMAGE)).ok());
        images.map(|image| image.blocks() * 512).sum()
    }

    /// Returns the total and available space.
    ///
    /// # Errors
    ///
    /// Fails if statvfs fails.
    pub fn space(&self) -> Result<Space, VolumeError> {
        // Unlike rustix, nix calls libc, in whose place the storage simulator reports a full disk.
        let stat = nix::sys::statvfs::statvfs(&self.dir).map_err(VolumeError::io("stat", &self.dir))?;
        let block_bytes = stat.fragment_size();
        Ok(Space { total: stat.blocks() * block_bytes, available: stat.blocks_available() * block_bytes })
    }

    pub(crate) fn volume_dir(&self, name: &str) -> Result<PathBuf, VolumeError> {
        if is_volume_name(name) {
            Ok(self.dir.join(name))
        } else {
            Err(VolumeError::Name { name: name.to_owned() })
        }
    }
}

/// Returns whether a directory has data, plain or packed.
pub(crate) fn has_content(dir: &Path) -> Result<bool, VolumeError> {
    Ok(has_plain_content(dir)? || stored::exists(&dir.join(MAP))?)
}

/// Returns whether a directory has files or an image.
pub(crate) fn has_plain_content(dir: &Path) -> Result<bool, VolumeError> {
    Ok(stored::exists(&dir.join(DATA))? || stored::exists(&dir.join(image::IMAGE))?)
}

/// Returns whether `name` looks like an object name (RFC 1123 subdomain). Such a name has no `/` and begins with a
/// letter or digit, so it cannot escape the directory.
pub(crate) fn is_volume_name(name: &str) -> bool {
    let is_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    name.len() <= NAME_MAX
        && name.bytes().next().is_some_and(is_alphanumeric)
        && name.bytes().all(|byte| is_alphanumeric(byte) || byte == b'-' || byte == b'.')
}

#[cfg(test)]
pub(crate) mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    pub(crate) fn spec(name: &str) -> VolumeSpec {
        VolumeSpec {
            name: name.into(),
            capacity_bytes: 1 << 20,
            namespace: "default".into(),
            claim: "data-postgres-0".into(),
            ..VolumeSpec::default()
        }
    }

    pub(crate) fn open() -> (tempfile::TempDir, Volumes) {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(&dir.path().join("volumes")).unwrap();
        (dir, volumes)
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn data_dir_is_world_writable_under_private_parents() {
        let (dir, volumes) = open();
        let data = volumes.provision(&spec("pvc-1")).unwrap();
        assert_eq!(data, dir.path().canonicalize().unwrap().join("volumes/pvc-1/data"));
        assert_eq!(mode(&data), 0o777);
        assert_eq!(mode(&dir.path().join("volumes/pvc-1")), 0o700);
        assert_eq!(mode(&dir.path().join("volumes")), 0o700);
        assert_eq!(volumes.path("pvc-1").unwrap(), data);
    }

    #[test]
    fn provisioning_again_keeps_the_data() {
        let (_dir, volumes) = open();
        let data = volumes.provision(&spec("pvc-1")).unwrap();
        fs::write(data.join("row"), "1").unwrap();
        set_mode(&data, 0o2770).unwrap();
        let larger = VolumeSpec { capacity_bytes: 2 << 20, ..spec("pvc-1") };
        assert_eq!(volumes.provision(&larger).unwrap(), data);
        assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "1");
        assert_eq!(mode(&data), 0o2770, "whatever its pod made of it");
        assert_eq!(
            volumes.list().unwrap(),
            [Volume { name: "pvc-1".into(), path: data, spec: Some(larger) }]
        );
    }

    #[test]
    fn provisioning_for_another_pvc_is_rejected() {
        let (_dir, volumes) = open();
        volumes.provision(&spec("pvc-1")).unwrap();
        let other = VolumeSpec { claim: "data-postgres-1".into(), ..spec("pvc-1") };
        assert_eq!(
            volumes.provision(&other).unwrap_err().to_string(),
            "volume pvc-1 holds the data of PVC default/data-postgres-0 and cannot be provisioned for \
             default/data-postgres-1"
        );
    }

    #[test]
    fn reassigned_volume_belongs_to_new_pvc() {
        let (_dir, volumes) = open();
        let data = volumes.provision(&spec("pvc-1")).unwrap();
        let other = VolumeSpec { claim: "data-postgres-1".into(), ..spec("pvc-1") };
        volumes.reassign(&other).unwrap();
        assert_eq!(volumes.provision(&other).unwrap(), data);
        assert!(volumes.reassign(&spec("pvc-2")).unwrap_err().to_string().starts_with("volume pvc-2 has no"));
    }

    #[test]
    fn names_that_concatenate_alike_are_not_the_same_claim() {
        let (_dir, volumes) = open();
        let first = VolumeSpec { namespace: "a".into(), claim: "b-data".into(), ..spec("pvc-1") };
        let second = VolumeSpec { namespace: "a-b".into(), claim: "data".into(), ..spec("pvc-1") };
        volumes.provision(&first).unwrap();
        let message = volumes.provision(&second).unwrap_err().to_string();
        assert!(message.contains("of PVC a/b-data and cannot be provisioned for a-b/data"), "{message}");
    }

    #[test]
    fn unsafe_names_are_rejected() {
        let (_dir, volumes) = open();
        for name in
            ["", ".", "..", "../etc", "a/b", "/etc", ".trash", "-a", "A", "a\0b", "a b", &"a".repeat(254)]
        {
            assert!(matches!(volumes.provision(&spec(name)), Err(VolumeError::Name { .. })), "{name:?}");
            assert!(matches!(volumes.path(name), Err(VolumeError::Name { .. })), "{name:?}");
        }
    }

    #[test]
    fn only_images_must_fit_the_file_system() {
        let (_dir, volumes) = open();
        let huge = VolumeSpec { capacity_bytes: 1 << 60, backing: Backing::Image, ..spec("pvc-1") };
        let message = volumes.provision(&huge).unwrap_err().to_string();
        assert!(message.contains("is to hold 1Ei"), "{message}");
        let total = apimachinery::size::format_bytes(volumes.space().unwrap().total);
        assert!(message.contains(&format!("has only {total}")), "{message}");
        assert_eq!(volumes.list().unwrap(), [], "nothing was made");
        volumes.provision(&VolumeSpec { backing: Backing::Directory, ..huge }).unwrap();
        volumes.grow("pvc-1", 1 << 61).unwrap();
    }

    #[test]
    fn lookup_does_not_create_missing_volume() {
        let (_dir, volumes) = open();
        let missing = volumes.path("pvc-9").unwrap_err().to_string();
        assert!(missing.starts_with("volume pvc-9 has no directory "), "{missing}");
        assert_eq!(volumes.list().unwrap(), []);
    }

    #[test]
    fn interrupted_provisioning_is_completed() {
        let (dir, volumes) = open();
        fs::create_dir(dir.path().join("volumes/pvc-1")).unwrap();
        let data = volumes.provision(&spec("pvc-1")).unwrap();
        assert_eq!(volumes.list().unwrap()[0].spec, Some(spec("pvc-1")));
        assert_eq!(mode(&data), 0o777);
    }
}
