//! Converts `mountOptions` for mount(2): some become mount flags, and the rest are passed to the file system.

use rustix::mount::MountFlags;

/// The options that set and clear each flag.
const FLAGS: [(&str, &str, MountFlags); 11] = [
    ("ro", "rw", MountFlags::RDONLY),
    ("noatime", "atime", MountFlags::NOATIME),
    ("nodiratime", "diratime", MountFlags::NODIRATIME),
    ("relatime", "norelatime", MountFlags::RELATIME),
    ("strictatime", "nostrictatime", MountFlags::STRICTATIME),
    ("lazytime", "nolazytime", MountFlags::LAZYTIME),
    ("noexec", "exec", MountFlags::NOEXEC),
    ("nosuid", "suid", MountFlags::NOSUID),
    ("nosymfollow", "symfollow", MountFlags::NOSYMFOLLOW),
    ("sync", "async", MountFlags::SYNCHRONOUS),
    ("silent", "loud", MountFlags::SILENT),
];

/// Splits lists of options. Those that mount(8) does not pass to the kernel are dropped, or replaced with the options
/// that they imply.
pub(crate) fn normalize(lists: &[String]) -> Vec<&str> {
    let mut options = Vec::new();
    for list in lists {
        let mut is_quoted = false;
        let is_separator = |c: char| {
            is_quoted ^= c == '"';
            c == ',' && !is_quoted
        };
        for option in list.split(is_separator).map(str::trim) {
            match key(option) {
                "user" | "users" if !option.contains('=') => options.extend(["noexec", "nosuid"]),
                "owner" | "group" => options.push("nosuid"),
                "" | "defaults" | "auto" | "noauto" | "nofail" | "_netdev" | "comment" | "helper"
                | "uhelper" | "user" | "nouser" | "nousers" | "noowner" | "nogroup" | "X-mount.mkdir" => {}
                // mount(8) acts on these. Without `X-mount.subdir`, for example, a pod would get other files.
                name if name.starts_with("X-mount.") => options.push(option),
                name if name.starts_with("x-") || name.starts_with("X-") => {}
                _ => options.push(option),
            }
        }
    }
    options
}

/// Returns an option's name, without its value.
pub(crate) fn key(option: &str) -> &str {
    option.split_once('=').map_or(option, |(key, _)| key)
}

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
        for option in normalize(options) {
            match option {
                // ext4 and XFS always maintain inode versions.
                "dev" | "nodev" | "iversion" | "noiversion" => {}
                "dirsync" => flags |= MountFlags::DIRSYNC,
                _ => match FLAGS.iter().find(|(set, clear, _)| option == *set || option == *clear) {
                    Some((set, _, flag)) => flags.set(*flag, option == *set),
                    None => data.push(option),
                },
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

    #[test]
    fn options_from_fstab_are_read_as_mount_reads_them() {
        let none = MountFlags::empty();
        for (options, flags, data) in [
            ("defaults,x-systemd.automount,X-a=1,X-mount.mkdir=0755,nofail,_netdev,noauto,nouser", none, ""),
            (r#"comment="a,ro",context="s0:c1,c2",user_xattr"#, none, r#"context="s0:c1,c2",user_xattr"#),
            ("users", MountFlags::NOEXEC | MountFlags::NOSUID, ""),
            ("user,exec", MountFlags::NOSUID, ""),
            ("user=ann,noatime,atime,dev,rw,ro", MountFlags::RDONLY, ""),
            ("X-mount.subdir=a", none, "X-mount.subdir=a"),
        ] {
            let expected = MountOptions { flags: flags | MountFlags::NODEV, data: data.to_owned() };
            assert_eq!(MountOptions::parse(&[options.to_owned()]), expected, "{options}");
        }
    }
}
