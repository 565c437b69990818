//! The embedded copier binaries, and the choice between them.

/// The static copier for this binary's architecture. Empty if stead was built without the static C library.
static NATIVE: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/copier"));
/// The copier for the other architecture. Empty unless `cargo xtask package` built stead.
static FOREIGN: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/foreign-copier"));

/// The length of an ELF header up to the end of `e_machine`.
pub const ELF_PREFIX_BYTES: usize = 20;

/// Returns the architectures that have a copier, as they appear in node labels.
pub fn architectures() -> Vec<&'static str> {
    [NATIVE, FOREIGN].into_iter().filter_map(architecture_of).collect()
}

/// Returns the copier for a node that runs the program with this ELF header.
pub fn matching(header: &[u8]) -> Option<&'static [u8]> {
    let wanted = architecture_of(header)?;
    [NATIVE, FOREIGN].into_iter().find(|binary| architecture_of(binary) == Some(wanted))
}

/// Returns the architecture of the nodes that run an ELF program. 64-bit nodes also run 32-bit images.
pub fn architecture_of(program: &[u8]) -> Option<&'static str> {
    match program.get(..ELF_PREFIX_BYTES)? {
        // EM_386 and EM_X86_64.
        [0x7f, b'E', b'L', b'F', .., 3 | 62, 0] => Some("amd64"),
        // EM_ARM and EM_AARCH64.
        [0x7f, b'E', b'L', b'F', .., 40 | 183, 0] => Some("arm64"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copier_is_chosen_by_elf_machine() {
        assert!(matching(&NATIVE[..ELF_PREFIX_BYTES]) == Some(NATIVE));
        for (machine, expected) in
            [(3, Some("amd64")), (62, Some("amd64")), (183, Some("arm64")), (243, None)]
        {
            let header = [&NATIVE[..ELF_PREFIX_BYTES - 2], &[machine, 0]].concat();
            assert_eq!(architecture_of(&header), expected);
            let embedded = expected.filter(|name| architectures().contains(name));
            assert_eq!(matching(&header).map(architecture_of), embedded.map(Some));
        }
        assert!(matching(b"").is_none());
    }
}
