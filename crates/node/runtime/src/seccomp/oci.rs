//! The default profile in OCI's `LinuxSeccomp` format, which lists system calls by name.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{BLOCKED_FAMILIES, CLONE_NAMESPACES, PERSONALITIES, compat, has_capability};

/// The allowed system calls that neither 32-bit table names. Runtimes skip names that an architecture lacks.
const ONLY_64_BIT: [&str; 4] = ["epoll_ctl_old", "epoll_wait_old", "newfstatat", "uretprobe"];

/// `AF_MAX` of linux/socket.h.
const AF_MAX: u32 = 46;

/// Returns the equivalent of [`super::default_profile`].
pub(crate) fn default_oci_profile(capabilities: &[String]) -> Value {
    let allowed = |table| compat::allowed(table, |section| has_capability(capabilities, section));
    let names = allowed(compat::X86).chain(allowed(compat::ARM)).map(|(name, _)| name);
    let names: BTreeSet<&str> = names.chain(ONLY_64_BIT).collect();
    let mut rules = vec![json!({"names": names, "action": "SCMP_ACT_ALLOW"})];
    let allow_if = |name: &str, op: &str, value: u32| json!({"names": [name], "action": "SCMP_ACT_ALLOW", "args": [{"index": 0, "op": op, "value": value}]});
    rules.extend(PERSONALITIES.iter().map(|value| allow_if("personality", "SCMP_CMP_EQ", *value)));
    // Rules compare 64 bits and the kernel reads 32, so "greater than" would admit the blocked families.
    let first_blocked = BLOCKED_FAMILIES.iter().copied().min().unwrap_or(AF_MAX);
    rules.push(allow_if("socket", "SCMP_CMP_LT", first_blocked));
    let families = (first_blocked..AF_MAX).filter(|family| !BLOCKED_FAMILIES.contains(family));
    rules.extend(families.map(|family| allow_if("socket", "SCMP_CMP_EQ", family)));
    if has_capability(capabilities, "CAP_SYS_ADMIN") {
        rules.push(json!({"names": ["clone", "clone3"], "action": "SCMP_ACT_ALLOW"}));
    } else {
        rules.push(allow_if("clone", "SCMP_CMP_MASKED_EQ", CLONE_NAMESPACES.unsigned_abs()));
        rules.push(json!({"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": libc::ENOSYS}));
    }
    let architectures: &[&str] = match std::env::consts::ARCH {
        "x86_64" => &["SCMP_ARCH_X86_64", "SCMP_ARCH_X86"],
        "aarch64" => &["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"],
        _ => &[],
    };
    json!({"defaultAction": "SCMP_ACT_ERRNO", "architectures": architectures, "syscalls": rules})
}
