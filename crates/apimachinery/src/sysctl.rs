//! Kernel parameters by name: which names are ones, whose they are and where the kernel has them
//! (`pkg/apis/core/validation`, `k8s.io/component-helpers/node/util/sysctl`).

/// The longest name, in bytes.
const MAX_LENGTH: usize = 253;

/// What upstream says of a name that is none.
const INVALID_NAME_MESSAGE: &str = "must have at most 253 characters and match regex \
                      ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";

/// A namespace that a pod has of its own, and with it the parameters in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Namespace {
    /// Of `hostIPC`.
    Ipc,
    /// Of `hostNetwork`.
    Network,
}

/// Whether a pod may name a parameter so: words between single dots or slashes.
///
/// # Errors
/// Upstream's sentence.
pub fn validate_name(value: &str) -> Result<(), String> {
    let is_boundary_byte = |b: Option<&u8>| b.is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    let is_inner_byte = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_');
    let is_segment = |segment: &str| {
        let bytes = segment.as_bytes();
        is_boundary_byte(bytes.first())
            && is_boundary_byte(bytes.last())
            && bytes.iter().copied().all(is_inner_byte)
    };
    if value.len() <= MAX_LENGTH && value.split(['.', '/']).all(is_segment) {
        Ok(())
    } else {
        Err(INVALID_NAME_MESSAGE.to_owned())
    }
}

/// The name with dots between its parts. sysctl(8) takes both: the separator that comes first separates, and the other
/// one then stands for a dot within a part, as in `net.ipv4.conf.eth0/100.rp_filter`.
pub fn normalized(name: &str) -> String {
    match name.find(['.', '/']).map(|first| name.as_bytes()[first]) {
        Some(b'/') => swap_separators(name),
        _ => name.to_owned(),
    }
}

/// Where the kernel has the parameter, below `/proc/sys`. `None` for what is no [`validate_name`]: it could lead
/// anywhere.
pub fn path(name: &str) -> Option<String> {
    self::validate_name(name).ok()?;
    Some(swap_separators(&normalized(name)))
}

fn swap_separators(name: &str) -> String {
    let swap = |c| match c {
        '.' => '/',
        '/' => '.',
        c => c,
    };
    name.chars().map(swap).collect()
}

/// Which namespace holds a parameter, or all that begin so; `None` for those of the machine.
pub fn namespace(name: &str) -> Option<Namespace> {
    let name = normalized(name);
    let ipc = ["kernel.shm", "kernel.msg", "fs.mqueue."];
    if name == "kernel.sem" || ipc.iter().any(|prefix| name.starts_with(prefix)) {
        Some(Namespace::Ipc)
    } else if name.starts_with("net.") {
        Some(Namespace::Network)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_segments_with_single_separators() {
        let long = format!("net.{}", "a".repeat(250));
        for good in ["kernel.sem", "net/core/somaxconn", "net.ipv4.conf.eth0/100.rp_filter", "a", "a-b_c.d"] {
            assert_eq!(validate_name(good), Ok(()), "{good}");
        }
        for bad in [
            "",
            ".",
            "..",
            "net/../kernel/core_pattern",
            "net...kernel",
            "net.",
            "/net",
            "net//core",
            "net.A",
            "net.core\n",
            "-a",
            &long,
        ] {
            assert_eq!(validate_name(bad), Err(INVALID_NAME_MESSAGE.to_owned()), "{bad:?}");
            assert_eq!(path(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn dot_and_slash_forms_map_to_same_path() {
        for (name, file) in [
            ("net.core.somaxconn", "net/core/somaxconn"),
            ("net/core/somaxconn", "net/core/somaxconn"),
            ("net/ipv4/conf/eth0.100/rp_filter", "net/ipv4/conf/eth0.100/rp_filter"),
            ("net.ipv4.conf.eth0/100.rp_filter", "net/ipv4/conf/eth0.100/rp_filter"),
        ] {
            assert_eq!(path(name).as_deref(), Some(file), "{name}");
        }
    }

    #[test]
    fn namespaced_sysctls_are_distinguished_from_host_sysctls() {
        for ipc in ["kernel.sem", "kernel.shmmax", "kernel/msgmax", "fs.mqueue.msg_max"] {
            assert_eq!(namespace(ipc), Some(Namespace::Ipc), "{ipc}");
        }
        assert_eq!(namespace("net/core/somaxconn"), Some(Namespace::Network));
        for host_sysctl in ["vm.swappiness", "kernel.hostname", "kernel.core_pattern", "net", "network.x"] {
            assert_eq!(namespace(host_sysctl), None, "{host_sysctl}");
        }
    }
}
