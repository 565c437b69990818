//! The system calls of 32-bit programs, which have numbers of their own: the tables beside this file.

/// The table of 32-bit x86, for machines of 64 bits that run its programs.
pub(super) const X86: &str = include_str!("x86.txt");
/// That of 32-bit ARM.
pub(super) const ARM: &str = include_str!("arm.txt");

/// The calls of a table with their names and numbers: those that are allowed to every container and to who has the
/// capabilities (`CAP_…`).
pub(super) fn allowed(
    table: &str,
    includes_section: impl Fn(&str) -> bool,
) -> impl Iterator<Item = (&str, u32)> {
    let mut is_enabled = false;
    table.lines().filter(|line| !line.starts_with('#')).flat_map(move |line| {
        if let Some(section) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            is_enabled = section == "always" || includes_section(section);
            return Vec::new();
        }
        let calls = line.split_whitespace().filter(|_| is_enabled).filter_map(|call| call.split_once('='));
        calls.filter_map(|(name, number)| Some((name, number.parse().ok()?))).collect()
    })
}
