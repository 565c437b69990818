//! Security contexts of pods and containers (`validatePodSpecSecurityContext`, `ValidateSecurityContext`).

use apimachinery::field::{FieldError, Path};
use apimachinery::sysctl::{self, Namespace};
use serde_json::Value;

use crate::check::{self, ErrorList, Errors};
use crate::value::{is_empty, items, text, truth};

/// The highest user and group id that upstream takes.
const MAX_ID: i64 = i32::MAX as i64;

/// `securityContext` of a pod.
pub(super) fn validate_pod_security_context(errors: &mut Errors, path: &Path, context: &Value) {
    for field in ["runAsUser", "runAsGroup", "fsGroup"] {
        check::in_range(errors, &path.child(field), &context[field], 0, MAX_ID);
    }
    for (i, group) in items(&context["supplementalGroups"]).iter().enumerate() {
        check::in_range(errors, &path.child("supplementalGroups").index(i), group, 0, MAX_ID);
    }
    check::one_of_if_set(
        errors,
        &path.child("fsGroupChangePolicy"),
        &context["fsGroupChangePolicy"],
        &["Always", "OnRootMismatch"],
    );
    check::one_of_if_set(
        errors,
        &path.child("supplementalGroupsPolicy"),
        &context["supplementalGroupsPolicy"],
        &["Merge", "Strict"],
    );
    validate_profiles(errors, path, context);
}

/// Kernel parameters, each of a namespace that is the pod's own (`validateSysctls`). The name becomes a path.
pub(super) fn validate_sysctls(errors: &mut Errors, path: &Path, spec: &Value) {
    let list = items(&spec["securityContext"]["sysctls"]);
    for (i, sysctl) in list.iter().enumerate() {
        let (at, name) = (path.index(i).child("name"), text(&sysctl["name"]));
        check::required_name(errors, &at, name, sysctl::validate_name);
        if !name.is_empty() && list[..i].iter().any(|before| before["name"] == name) {
            errors.add(FieldError::duplicate(&at, name));
        }
        let shared = match sysctl::namespace(name) {
            Some(Namespace::Network) => "hostNetwork",
            Some(Namespace::Ipc) => "hostIPC",
            None => continue,
        };
        if truth(&spec[shared]) {
            errors.add(FieldError::invalid(
                &at,
                name,
                format!("may not be specified when '{shared}' is true"),
            ));
        }
    }
}

/// `securityContext` of a container.
pub(super) fn validate_security_context(errors: &mut Errors, path: &Path, context: &Value) {
    for field in ["runAsUser", "runAsGroup"] {
        check::in_range(errors, &path.child(field), &context[field], 0, MAX_ID);
    }
    check::one_of_if_set(errors, &path.child("procMount"), &context["procMount"], &["Default", "Unmasked"]);
    if context["allowPrivilegeEscalation"] == false {
        if context["privileged"] == true {
            errors.add(FieldError::invalid(
                path,
                context.clone(),
                "cannot set `allowPrivilegeEscalation` to false and `privileged` to true",
            ));
        }
        let added = items(&context["capabilities"]["add"]);
        if added.iter().any(|c| matches!(text(c), "SYS_ADMIN" | "CAP_SYS_ADMIN")) {
            errors.add(FieldError::invalid(
                path,
                context.clone(),
                "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN",
            ));
        }
    }
    validate_profiles(errors, path, context);
}

/// Seccomp and AppArmor: a type, and a file exactly with `Localhost`.
fn validate_profiles(errors: &mut Errors, path: &Path, context: &Value) {
    for (field, what) in [("seccompProfile", "seccomp"), ("appArmorProfile", "AppArmor")] {
        let profile = &context[field];
        if profile.is_null() {
            continue;
        }
        let path = path.child(field);
        if is_empty(&profile["type"]) {
            let words = format!("type is required when {field} is set");
            errors.add(FieldError::required(&path.child("type"), words));
        }
        let types = &["Localhost", "RuntimeDefault", "Unconfined"];
        check::one_of_if_set(errors, &path.child("type"), &profile["type"], types);
        let file = &profile["localhostProfile"];
        let at = path.child("localhostProfile");
        match (profile["type"] == "Localhost", is_empty(file)) {
            (true, true) => {
                let words = format!("must be set when {what} type is Localhost");
                errors.add(FieldError::required(&at, words));
            }
            (false, false) => {
                let words = format!("can only be set when {what} type is Localhost");
                errors.add(FieldError::invalid(&at, file.clone(), words));
            }
            (true, false) if field == "seccompProfile" => {
                check::local_descending_path(errors, &at, text(file));
            }
            _ => {}
        }
    }
}
