//! Syscall number tables for the 32-bit ABIs.

/// The syscall table of 32-bit x86.
pub(super) const X86: &str = include_str!("x86.txt");
/// The syscall table of 32-bit ARM.
pub(super) const ARM: &str = include_str!("arm.txt");

/// Returns the names and numbers of the syscalls that are always allowed or in a section (`CAP_…`) that
/// `includes_section` accepts.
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
