//! The default seccomp profile: the syscalls that containerd and Docker allow, depending on the container's
//! capabilities.
//!
//! Source: containerd `contrib/seccomp/seccomp_default.go`, github.com/moby/profiles `seccomp/default.json`. As in
//! those, 32-bit programs may run and can reach blocked address families through `socketcall`, whose arguments a filter
//! cannot inspect.

use std::collections::BTreeMap;

use seccompiler::BpfProgram;

mod compat;
mod oci;
mod profile;
mod program;
mod syscalls;

pub(crate) use oci::default_oci_profile;
pub(crate) use profile::profile;
use program::{Argument, SyscallAction, Table, program};

/// The namespaces that `clone` may not create without CAP_SYS_ADMIN.
const CLONE_NAMESPACES: i32 = libc::CLONE_NEWNS
    | libc::CLONE_NEWUTS
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWUSER
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWNET
    | libc::CLONE_NEWCGROUP;

/// The allowed `personality` values: PER_LINUX, PER_LINUX32, each with UNAME26, and the query value.
const PERSONALITIES: &[u32] = &[0x0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];

/// The blocked address families: AF_ALG (38), the kernel crypto API, which containers do not need and which is the
/// vector of CVE-2026-31431; and AF_VSOCK (40), which reaches a VM's host.
const BLOCKED_FAMILIES: &[u32] = &[38, 40];

/// The number of syscalls beyond the known ones that return ENOSYS instead of EPERM. Programs try new syscalls first
/// and fall back only on ENOSYS.
const FUTURE_SYSCALLS: u32 = 64;

/// A CPU architecture that has a profile.
struct Architecture {
    /// The name in `std::env::consts::ARCH`.
    name: &'static str,
    /// `AUDIT_ARCH_…` of linux/audit.h.
    architecture: u32,
    /// The audit architecture and syscall table of the 32-bit compat ABI.
    compat: Option<(u32, &'static str)>,
}

const ARCHITECTURES: &[Architecture] = &[
    Architecture { name: "x86_64", architecture: 0xc000_003e, compat: Some((0x4000_0003, compat::X86)) },
    Architecture { name: "aarch64", architecture: 0xc000_00b7, compat: Some((0x4000_0028, compat::ARM)) },
    Architecture { name: "riscv64", architecture: 0xc000_00f3, compat: None },
];

/// The numbers of the conditionally allowed syscalls.
struct ConditionalSyscalls {
    clone: u32,
    clone3: u32,
    personality: u32,
    socket: u32,
}

/// Returns the filter for a container with these capabilities (`CAP_…`).
///
/// # Errors
///
/// Fails if the host's architecture has no profile.
pub(crate) fn default_profile(capabilities: &[String]) -> Result<BpfProgram, String> {
    let host_arch = std::env::consts::ARCH;
    let arch = ARCHITECTURES.iter().find(|arch| arch.name == host_arch);
    let arch = arch.ok_or_else(|| format!("no seccomp profile for {host_arch}"))?;
    let mut tables = vec![Table { architecture: arch.architecture, actions: native_actions(capabilities) }];
    tables.extend(
        arch.compat.map(|(architecture, calls)| Table {
            architecture,
            actions: compat_actions(calls, capabilities),
        }),
    );
    Ok(program(&tables))
}

/// Returns a filter that allows only `calls`, or `None` on an architecture without a profile.
pub(crate) fn allow_only(calls: &[libc::c_long]) -> Option<BpfProgram> {
    let arch = ARCHITECTURES.iter().find(|arch| arch.name == std::env::consts::ARCH)?;
    let actions = calls.iter().filter_map(|call| Some((u32::try_from(*call).ok()?, SyscallAction::Allowed)));
    Some(program(&[Table { architecture: arch.architecture, actions: actions.collect() }]))
}

/// Returns the action for each native syscall.
fn native_actions(capabilities: &[String]) -> BTreeMap<u32, SyscallAction> {
    let by_capability = syscalls::BY_CAPABILITY.iter().filter(|(name, _)| has_capability(capabilities, name));
    let calls = syscalls::ALWAYS.iter().chain(by_capability.flat_map(|(_, calls)| *calls));
    let number = |call: libc::c_long| u32::try_from(call).unwrap_or(u32::MAX);
    let special = ConditionalSyscalls {
        clone: number(libc::SYS_clone),
        clone3: number(libc::SYS_clone3),
        personality: number(libc::SYS_personality),
        socket: number(libc::SYS_socket),
    };
    build_actions(calls.map(|call| number(*call)), &special, capabilities)
}

/// Returns the action for each 32-bit syscall in `table`.
fn compat_actions(table: &str, capabilities: &[String]) -> BTreeMap<u32, SyscallAction> {
    let by_name: BTreeMap<&str, u32> = compat::allowed(table, |section| section == "conditional").collect();
    let number = |name| by_name.get(name).copied().unwrap_or(u32::MAX);
    let special = ConditionalSyscalls {
        clone: number("clone"),
        clone3: number("clone3"),
        personality: number("personality"),
        socket: number("socket"),
    };
    let calls = compat::allowed(table, |section| has_capability(capabilities, section));
    build_actions(calls.map(|(_, number)| number), &special, capabilities)
}

fn has_capability(capabilities: &[String], name: &str) -> bool {
    capabilities.iter().any(|capability| capability == name)
}

fn build_actions(
    allowed: impl Iterator<Item = u32>,
    special: &ConditionalSyscalls,
    capabilities: &[String],
) -> BTreeMap<u32, SyscallAction> {
    let mut actions: BTreeMap<u32, SyscallAction> =
        allowed.map(|call| (call, SyscallAction::Allowed)).collect();
    // All architectures have the same numbers for new calls.
    actions.extend(
        (1..=FUTURE_SYSCALLS).map(|offset| (syscalls::NEWEST + offset, SyscallAction::NotImplemented)),
    );
    actions.insert(special.personality, SyscallAction::AllowedIf(0, Argument::OneOf(PERSONALITIES)));
    actions.insert(special.socket, SyscallAction::AllowedIf(0, Argument::NoneOf(BLOCKED_FAMILIES)));
    let (clone, clone3) = if has_capability(capabilities, "CAP_SYS_ADMIN") {
        (SyscallAction::Allowed, SyscallAction::Allowed)
    } else {
        // A filter cannot read the flags of `clone3`, so return ENOSYS and let libc fall back to `clone`.
        let namespaces = Argument::Without(CLONE_NAMESPACES.unsigned_abs());
        (SyscallAction::AllowedIf(0, namespaces), SyscallAction::NotImplemented)
    };
    actions.extend([(special.clone, clone), (special.clone3, clone3)]);
    actions
}

#[cfg(test)]
mod tests {
    use super::*;

    const X86_64: u32 = ARCHITECTURES[0].architecture;
    const I386: u32 = 0x4000_0003;

    /// Returns the filter's errno for a syscall, or 0 if it is allowed.
    fn call(capabilities: &[&str], architecture: u32, number: u32, arguments: [u32; 2]) -> u32 {
        let capabilities: Vec<String> = capabilities.iter().map(|name| (*name).to_owned()).collect();
        let tables = [
            Table { architecture: X86_64, actions: native_actions(&capabilities) },
            Table { architecture: I386, actions: compat_actions(compat::X86, &capabilities) },
        ];
        match program::run(&program(&tables), architecture, number, arguments) {
            libc::SECCOMP_RET_ALLOW => 0,
            action if action & 0xffff_0000 == libc::SECCOMP_RET_ERRNO => action & 0xffff,
            killed => panic!("{killed:#x}"),
        }
    }

    fn native_call(capabilities: &[&str], number: libc::c_long, argument: i32) -> i32 {
        let number = u32::try_from(number).unwrap();
        call(capabilities, X86_64, number, [argument.cast_unsigned(), 0]).cast_signed()
    }

    #[test]
    fn mount_and_namespaces_need_sys_admin() {
        let admin = &["CAP_SYS_ADMIN"];
        assert_eq!(native_call(&["CAP_CHOWN"], libc::SYS_mount, 0), libc::EPERM);
        assert_eq!(native_call(admin, libc::SYS_mount, 0), 0);
        assert_eq!(native_call(&[], libc::SYS_clone, libc::CLONE_VM | libc::SIGCHLD), 0);
        assert_eq!(native_call(&[], libc::SYS_clone, libc::CLONE_NEWUSER), libc::EPERM);
        assert_eq!(native_call(admin, libc::SYS_clone, libc::CLONE_NEWUSER), 0);
    }

    #[test]
    fn clone3_and_future_syscalls_return_enosys() {
        assert_eq!(native_call(&[], libc::SYS_clone3, 0), libc::ENOSYS);
        assert_eq!(native_call(&["CAP_SYS_ADMIN"], libc::SYS_clone3, 0), 0);
        let newest = libc::c_long::from(syscalls::NEWEST);
        assert_eq!(
            [newest, newest + 1, newest + 64].map(|call| native_call(&[], call, 0)),
            [0, libc::ENOSYS, libc::ENOSYS]
        );
        assert_eq!(native_call(&[], 100_000, 0), libc::EPERM);
    }

    #[test]
    fn af_alg_and_af_vsock_sockets_are_denied() {
        let socket = |family| native_call(&["CAP_SYS_ADMIN"], libc::SYS_socket, family);
        assert_eq!([libc::AF_ALG, libc::AF_VSOCK].map(socket), [libc::EPERM; 2]);
        assert_eq!([libc::AF_UNIX, libc::AF_INET6, 39, 41, 45].map(socket), [0; 5]);
        assert_eq!(
            [0x2_0008, -1, 1].map(|persona| native_call(&[], libc::SYS_personality, persona)),
            [0, 0, libc::EPERM]
        );
    }

    #[test]
    fn compat_syscalls_have_the_same_permissions() {
        let compat_call =
            |capabilities: &[&str], number, argument| call(capabilities, I386, number, [argument, 0]);
        // exit, write, statmount; mount; socket; clone3.
        assert_eq!([1, 4, 457].map(|number| compat_call(&[], number, 0)), [0; 3]);
        assert_eq!([compat_call(&[], 21, 0), compat_call(&["CAP_SYS_ADMIN"], 21, 0)], [1, 0]);
        assert_eq!([compat_call(&[], 359, 2), compat_call(&[], 359, 38)], [0, 1]);
        assert_eq!(compat_call(&[], 435, 0), libc::ENOSYS.unsigned_abs());
        let all = |table| compat::allowed(table, |_| true).collect::<Vec<_>>();
        for table in [compat::X86, compat::ARM] {
            let numbers: BTreeMap<u32, &str> =
                all(table).iter().map(|(name, number)| (*number, *name)).collect();
            let names: BTreeMap<&str, u32> = all(table).into_iter().collect();
            assert!(names.len() > 350 && names.len() == numbers.len(), "each name has a number of its own");
        }
    }

    #[test]
    fn a_profile_is_short() {
        let all: Vec<String> = syscalls::BY_CAPABILITY.iter().map(|(name, _)| (*name).to_owned()).collect();
        for capabilities in [&[], &*all] {
            let length = default_profile(capabilities).unwrap().len();
            assert!(length < 400, "{length} instructions for the kernel to go through");
        }
    }
}
