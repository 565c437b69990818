//! Converts `mountOptions` for mount(2): some become mount flags, and the rest are passed to the file system.

use rustix::mount::MountFlags;

/// The flags and data for mount(2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MountOptions {
    pub(crate) flags: MountFlags,
    /// The comma-separated options for the file system.
    pub(crate) data: String,
}

impl MountOptions {
    /// Splits the options into flags and data (mount(8), "FILESYSTEM-INDEPENDENT MOUNT OPTIONS"). Always sets `nodev`,
    /// because any writer could have created the device nodes in a volume.
    pub(crate) fn parse(options: &[String]) -> Self {
        let mut flags = MountFlags::NODEV;
        let mut data: Vec<&str> = Vec::new();
        for option in options.iter().flat_map(|option| option.split(',')) {
            match option.trim() {
                "" | "defaults" | "rw" | "async" | "exec" | "suid" | "nodev" => {}
                "ro" => flags |= MountFlags::RDONLY,
                "noatime" => flags |= MountFlags::NOATIME,
                "nodiratime" => flags |= MountFlags::NODIRATIME,
                "relatime" => flags |= MountFlags::RELATIME,
                "strictatime" => flags |= MountFlags::STRICTATIME,
                "lazytime" => flags |= MountFlags::LAZYTIME,
                "noexec" => flags |= MountFlags::NOEXEC,
                "nosuid" => flags |= MountFlags::NOSUID,
                "sync" => flags |= MountFlags::SYNCHRONOUS,
                "dirsync" => flags |= MountFlags::DIRSYNC,
                other => data.push(other),
            }
        }
        Self { flags, data: data.join(",") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_separated_from_file_system_options() {
        let options = ["noatime".to_owned(), "commit=30, nosuid".to_owned(), "rw".to_owned()];
        let parsed = MountOptions::parse(&options);
        assert_eq!(parsed.flags, MountFlags::NODEV | MountFlags::NOATIME | MountFlags::NOSUID);
        assert_eq!(parsed.data, "commit=30");
        assert_eq!(MountOptions::parse(&[]).data, "");
    }
}
