//! Compiles `Localhost` seccomp profiles in the OCI runtime specification's `LinuxSeccomp` format, with libseccomp's
//! semantics.
//!
//! Each compiled filter has only two actions, but a profile can have many. The kernel runs all filters and takes the
//! strictest result, so a profile becomes one filter that allows everything matched by any rule, plus one for each
//! action other than allow.

use std::collections::{BTreeMap, BTreeSet};

use seccompiler::{BpfProgram, TargetArch, compile_from_json};
use serde::Deserialize;
use serde_json::{Value, json};

/// The supported subset of OCI's `LinuxSeccomp`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    default_action: Action,
    default_errno_ret: Option<u32>,
    syscalls: Option<Vec<Rule>>,
}

/// OCI's `LinuxSyscall`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    names: Vec<String>,
    action: Action,
    errno_ret: Option<u32>,
    args: Option<Vec<Condition>>,
}

/// OCI's `LinuxSeccompArg`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Condition {
    index: usize,
    value: u64,
    value_two: Option<u64>,
    op: Operator,
}

#[derive(Clone, Copy, Deserialize)]
enum Action {
    #[serde(rename = "SCMP_ACT_ALLOW")]
    Allow,
    #[serde(rename = "SCMP_ACT_ERRNO")]
    Errno,
    #[serde(rename = "SCMP_ACT_KILL", alias = "SCMP_ACT_KILL_THREAD")]
    KillThread,
    #[serde(rename = "SCMP_ACT_KILL_PROCESS")]
    KillProcess,
    #[serde(rename = "SCMP_ACT_LOG")]
    Log,
    #[serde(rename = "SCMP_ACT_TRAP")]
    Trap,
    #[serde(rename = "SCMP_ACT_TRACE")]
    Trace,
    #[serde(rename = "SCMP_ACT_NOTIFY")]
    Notify,
}

#[derive(Clone, Copy, Deserialize)]
enum Operator {
    #[serde(rename = "SCMP_CMP_NE")]
    Ne,
    #[serde(rename = "SCMP_CMP_LT")]
    Lt,
    #[serde(rename = "SCMP_CMP_LE")]
    Le,
    #[serde(rename = "SCMP_CMP_EQ")]
    Eq,
    #[serde(rename = "SCMP_CMP_GE")]
    Ge,
    #[serde(rename = "SCMP_CMP_GT")]
    Gt,
    #[serde(rename = "SCMP_CMP_MASKED_EQ")]
    MaskedEq,
}

/// Compiles a profile into filters, in installation order.
///
/// # Errors
///
/// Fails if the profile is invalid or unsupported.
pub(crate) fn profile(text: &str) -> Result<Vec<BpfProgram>, String> {
    let profile: Profile =
        serde_json::from_str(text).map_err(|e| format!("the seccomp profile is not in OCI's format: {e}"))?;
    let arch = std::env::consts::ARCH
        .try_into()
        .map_err(|e| format!("seccomp is not supported on this architecture: {e}"))?;
    let default_action = action(profile.default_action, profile.default_errno_ret)?;
    let mut known = KnownSyscalls { arch, names: BTreeMap::new() };
    let mut all_rules = Rules::default();
    let mut by_action: BTreeMap<String, (Value, Rules)> = BTreeMap::new();
    for rule in profile.syscalls.iter().flatten() {
        let rule_action = action(rule.action, rule.errno_ret)?;
        let (_, rules) =
            by_action.entry(rule_action.to_string()).or_insert_with(|| (rule_action, Rules::default()));
        for name in rule.names.iter().filter(|name| known.contains(name)) {
            rules.add(name, rule);
            all_rules.add(name, rule);
        }
    }
    let mut filters = Vec::new();
    let allow = json!("allow");
    if default_action != allow {
        filters.push(compile(arch, &default_action, &allow, &all_rules)?);
    }
    for (rule_action, rules) in by_action.into_values().filter(|(rule_action, _)| *rule_action != allow) {
        filters.push(compile(arch, &allow, &rule_action, &rules)?);
    }
    Ok(filters)
}

/// A cache of which syscall names exist on this architecture. Unknown names are skipped, as in libseccomp.
struct KnownSyscalls {
    arch: TargetArch,
    names: BTreeMap<String, bool>,
}

impl KnownSyscalls {
    fn contains(&mut self, name: &str) -> bool {
        if let Some(known) = self.names.get(name) {
            return *known;
        }
        let probe = json!({"only": {"mismatch_action": "allow", "match_action": "log", "filter": [{"syscall": name}]}});
        let known = compile_from_json(probe.to_string().as_bytes(), self.arch).is_ok();
        self.names.insert(name.to_owned(), known);
        known
    }
}

/// The syscalls that a filter matches, either always or if any one set of conditions holds.
#[derive(Default)]
struct Rules {
    always: BTreeSet<String>,
    conditional: Vec<(String, Vec<Value>)>,
}

impl Rules {
    fn add(&mut self, name: &str, rule: &Rule) {
        let conditions = rule.args.as_deref().unwrap_or_default();
        if conditions.is_empty() {
            self.always.insert(name.to_owned());
            return;
        }
        let indices: BTreeSet<usize> = conditions.iter().map(|condition| condition.index).collect();
        // Several conditions on the same argument are alternatives (runc's `matchCall`).
        if indices.len() < conditions.len() {
            let alternatives = conditions.iter().map(|c| (name.to_owned(), vec![condition(c)]));
            self.conditional.extend(alternatives);
        } else {
            self.conditional.push((name.to_owned(), conditions.iter().map(condition).collect()));
        }
    }

    fn to_json(&self) -> Vec<Value> {
        let always = self.always.iter().map(|name| json!({"syscall": name}));
        let conditional = self.conditional.iter().filter(|(name, _)| !self.always.contains(name));
        always.chain(conditional.map(|(name, args)| json!({"syscall": name, "args": args}))).collect()
    }
}

fn compile(
    arch: TargetArch,
    default_action: &Value,
    matched: &Value,
    rules: &Rules,
) -> Result<BpfProgram, String> {
    let filter = json!({"one": {"mismatch_action": default_action, "match_action": matched, "filter": rules.to_json()}});
    let compiled = compile_from_json(filter.to_string().as_bytes(), arch);
    let mut compiled = compiled.map_err(|e| format!("compiling the seccomp filter: {e}"))?;
    compiled
        .remove("one")
        .ok_or_else(|| "compiling the seccomp filter: the compiler returned no filter".to_owned())
}

fn condition(Condition { index, value, value_two, op }: &Condition) -> Value {
    let (op, value) = match op {
        Operator::Ne => (json!("ne"), *value),
        Operator::Lt => (json!("lt"), *value),
        Operator::Le => (json!("le"), *value),
        Operator::Eq => (json!("eq"), *value),
        Operator::Ge => (json!("ge"), *value),
        Operator::Gt => (json!("gt"), *value),
        // The first value is the mask.
        Operator::MaskedEq => (json!({"masked_eq": value}), value_two.unwrap_or(0)),
    };
    json!({"index": index, "type": "qword", "op": op, "val": value})
}

fn action(action: Action, errno: Option<u32>) -> Result<Value, String> {
    Ok(match action {
        Action::Allow => json!("allow"),
        Action::Errno => json!({"errno": errno.unwrap_or(libc::EPERM.unsigned_abs())}),
        Action::KillThread => json!("kill_thread"),
        Action::KillProcess => json!("kill_process"),
        Action::Log => json!("log"),
        Action::Trap => json!("trap"),
        Action::Trace => json!({"trace": errno.unwrap_or(0)}),
        Action::Notify => {
            return Err("the seccomp profile uses SCMP_ACT_NOTIFY, which is not supported".to_owned());
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_action_becomes_a_filter_and_unknown_syscalls_are_skipped() {
        let text = json!({"defaultAction": "SCMP_ACT_ERRNO", "architectures": ["SCMP_ARCH_X86_64"], "syscalls": [
            {"names": ["read", "write", "no_such_call"], "action": "SCMP_ACT_ALLOW"},
            {"names": ["clone"], "action": "SCMP_ACT_ALLOW",
                "args": [{"index": 0, "value": 2_114_060_288_u64, "valueTwo": 0, "op": "SCMP_CMP_MASKED_EQ"}]},
            {"names": ["personality"], "action": "SCMP_ACT_ALLOW",
                "args": [{"index": 0, "value": 0, "op": "SCMP_CMP_EQ"}, {"index": 0, "value": 8, "op": "SCMP_CMP_EQ"}]},
            {"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": 38}]});
        assert_eq!(profile(&text.to_string()).unwrap().len(), 2, "allowed and unknown entries");
        let open = json!({"defaultAction": "SCMP_ACT_ALLOW",
            "syscalls": [{"names": ["mkdir"], "action": "SCMP_ACT_ERRNO"}]});
        assert_eq!(profile(&open.to_string()).unwrap().len(), 1);
    }

    #[test]
    fn invalid_profile_is_rejected() {
        assert!(profile("{").unwrap_err().starts_with("the seccomp profile is not in OCI's format: "));
        let notify = json!({"defaultAction": "SCMP_ACT_NOTIFY"});
        assert!(profile(&notify.to_string()).unwrap_err().contains("SCMP_ACT_NOTIFY"));
    }
}
