//! A shared bottom layer with the mount points that images may lack.
//!
//! Without it they would be created in each container's writable layer, which copies up /etc and creates six files per
//! start. Images that provide or hide these paths are unaffected. Docker's "init" layer has the same purpose.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::cgroup::path_error;

const NAME: &str = ".mountpoints";
const DIRECTORIES: [&str; 5] = ["", "dev", "etc", "proc", "sys"];
const FILES: [&str; 3] = ["etc/hostname", "etc/hosts", "etc/resolv.conf"];

/// Creates the layer in `root`, the parent of all sandbox directories. Sandbox IDs never start with a dot.
pub(crate) fn create(root: &Path) -> io::Result<()> {
    let layer = root.join(NAME);
    let set_mode = |path: &Path, mode: u32, created: io::Result<()>| {
        // Set the mode regardless of the umask, because containers see it.
        created
            .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
            .map_err(|e| path_error(path, &e))
    };
    for dir in DIRECTORIES.map(|name| layer.join(name)) {
        set_mode(&dir, 0o755, fs::create_dir_all(&dir))?;
    }
    for file in FILES.map(|name| layer.join(name)) {
        set_mode(&file, 0o644, File::options().create(true).append(true).open(&file).map(drop))?;
    }
    Ok(())
}

/// Returns the layer for the container directory `container`, if it exists.
pub(crate) fn layer_for(container: &Path) -> Option<PathBuf> {
    // <root>/<sandbox>/containers/<id>
    let layer = container.ancestors().nth(3)?.join(NAME);
    layer.is_dir().then_some(layer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::container_dir;

    #[test]
    fn layer_is_found_and_has_only_empty_mount_points() {
        let root = tempfile::tempdir().unwrap();
        let container = container_dir(&root.path().join("pod"), "db.0");
        assert_eq!(layer_for(&container), None);
        for _ in 0..2 {
            create(root.path()).unwrap();
        }
        let layer = layer_for(&container).unwrap();
        for name in FILES {
            let meta = fs::metadata(layer.join(name)).unwrap();
            assert_eq!((meta.len(), meta.permissions().mode() & 0o777), (0, 0o644), "{name}");
        }
        for name in DIRECTORIES {
            assert_eq!(fs::metadata(layer.join(name)).unwrap().permissions().mode() & 0o777, 0o755, "{name}");
        }
    }
}
