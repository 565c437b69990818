//! Derives a container's privileges from its security contexts and the image's user (`pkg/securitycontext`). The caller
//! resolves the user; only the submodules perform I/O.

pub(crate) mod app_armor;
pub(crate) mod isolation;
pub(crate) mod user_namespace;

use k8s_openapi::api::core::v1::{Container, Pod, SeccompProfile};
use runtime::Security;

/// The default capabilities of containerd and Docker.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "CAP_AUDIT_WRITE",
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_MKNOD",
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_RAW",
    "CAP_SETFCAP",
    "CAP_SETGID",
    "CAP_SETPCAP",
    "CAP_SETUID",
    "CAP_SYS_CHROOT",
];

/// All Linux capabilities, for privileged containers and `add: [ALL]`.
const ALL_CAPABILITIES: [&str; 41] = [
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_DAC_READ_SEARCH",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETPCAP",
    "CAP_LINUX_IMMUTABLE",
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_BROADCAST",
    "CAP_NET_ADMIN",
    "CAP_NET_RAW",
    "CAP_IPC_LOCK",
    "CAP_IPC_OWNER",
    "CAP_SYS_MODULE",
    "CAP_SYS_RAWIO",
    "CAP_SYS_CHROOT",
    "CAP_SYS_PTRACE",
    "CAP_SYS_PACCT",
    "CAP_SYS_ADMIN",
    "CAP_SYS_BOOT",
    "CAP_SYS_NICE",
    "CAP_SYS_RESOURCE",
    "CAP_SYS_TIME",
    "CAP_SYS_TTY_CONFIG",
    "CAP_MKNOD",
    "CAP_LEASE",
    "CAP_AUDIT_WRITE",
    "CAP_AUDIT_CONTROL",
    "CAP_SETFCAP",
    "CAP_MAC_OVERRIDE",
    "CAP_MAC_ADMIN",
    "CAP_SYSLOG",
    "CAP_WAKE_ALARM",
    "CAP_BLOCK_SUSPEND",
    "CAP_AUDIT_READ",
    "CAP_PERFMON",
    "CAP_BPF",
    "CAP_CHECKPOINT_RESTORE",
];

/// Numeric ids of the user that the image names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImageUser {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) additional_gids: Vec<u32>,
}

/// Returns the user to look up in the image: `runAsUser` and `runAsGroup`, defaulting to the image's user.
pub(crate) fn user_to_resolve(pod: &Pod, container: &Container, image_user: &str) -> String {
    let pod_context = pod.spec.as_ref().and_then(|s| s.security_context.as_ref());
    let context = container.security_context.as_ref();
    let uid = context.and_then(|c| c.run_as_user).or_else(|| pod_context.and_then(|c| c.run_as_user));
    let gid = context.and_then(|c| c.run_as_group).or_else(|| pod_context.and_then(|c| c.run_as_group));
    let image_name = image_user.split(':').next().unwrap_or_default();
    match (uid, gid) {
        (Some(uid), Some(gid)) => format!("{uid}:{gid}"),
        (Some(uid), None) => uid.to_string(),
        (None, Some(gid)) => format!("{}:{gid}", if image_name.is_empty() { "0" } else { image_name }),
        (None, None) => image_user.to_owned(),
    }
}

/// Returns the container's security settings, or an error if it must not run (`runAsNonRoot`).
pub(crate) fn security(pod: &Pod, container: &Container, user: ImageUser) -> Result<Security, String> {
    isolation::check_container(pod, container)?;
    let pod_context = pod.spec.as_ref().and_then(|s| s.security_context.as_ref());
    let context = container.security_context.as_ref();
    let non_root = context
        .and_then(|c| c.run_as_non_root)
        .or_else(|| pod_context.and_then(|c| c.run_as_non_root))
        .unwrap_or(false);
    if non_root && user.uid == 0 {
        let requested = context.and_then(|c| c.run_as_user).or(pod_context.and_then(|c| c.run_as_user));
        return Err(non_root_error(pod, container, requested == Some(0)));
    }
    // To setresuid, 4294967295 means "unchanged": the process would stay root (CVE-2024-40635 is of the same kind).
    if let Some(id) = [user.uid, user.gid].into_iter().find(|id| i32::try_from(*id).is_err()) {
        return Err(format!(
            "the image of container {} has the invalid user or group ID {id}; set runAsUser and runAsGroup to at most {}",
            container.name,
            i32::MAX
        ));
    }
    // `Strict` ignores the user's groups from the image.
    let is_strict = pod_context.and_then(|c| c.supplemental_groups_policy.as_deref()) == Some("Strict");
    let mut additional_gids = if is_strict { Vec::new() } else { user.additional_gids };
    if let Some(pod_context) = pod_context {
        let groups = pod_context.supplemental_groups.iter().flatten().chain(&pod_context.fs_group);
        additional_gids.extend(groups.filter_map(|gid| u32::try_from(*gid).ok()));
    }
    // Include the primary group, so that a process cannot drop it to bypass negative group permissions
    // (CVE-2023-25173).
    additional_gids.push(user.gid);
    additional_gids.sort_unstable();
    additional_gids.dedup();
    let privileged = context.and_then(|c| c.privileged).unwrap_or(false);
    let has_user_namespace = user_namespace::is_requested(pod);
    let security = Security {
        uid: user.uid,
        gid: user.gid,
        additional_gids,
        privileged,
        capabilities: if privileged { owned(&ALL_CAPABILITIES) } else { capabilities(container) },
        no_new_privileges: context.and_then(|c| c.allow_privilege_escalation) == Some(false),
        read_only_root: context.and_then(|c| c.read_only_root_filesystem).unwrap_or(false),
        seccomp_default: !privileged && !is_unconfined(seccomp_profile(pod, container)),
        seccomp_profile: None,
        app_armor_profile: None,
        unmasked_proc: has_user_namespace
            && context.and_then(|c| c.proc_mount.as_deref()) == Some("Unmasked"),
    };
    if has_user_namespace {
        user_namespace::check(container, &security)?;
    }
    Ok(security)
}

/// Returns upstream's error message (`verifyRunAsNonRoot`).
fn non_root_error(pod: &Pod, container: &Container, is_explicit: bool) -> String {
    let meta = &pod.metadata;
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    let pod_name = format!("{}_{}({})", text(&meta.name), text(&meta.namespace), text(&meta.uid));
    let reason = if is_explicit {
        "container's runAsUser breaks non-root policy"
    } else {
        "container has runAsNonRoot and image will run as root"
    };
    format!("{reason} (pod: {pod_name:?}, container: {})", container.name)
}

/// Returns the container's `Localhost` seccomp profile, if any, as a path relative to the node's profile directory.
pub(crate) fn localhost_profile<'a>(pod: &'a Pod, container: &'a Container) -> Option<&'a str> {
    let profile = seccomp_profile(pod, container).filter(|p| p.type_ == "Localhost")?;
    profile.localhost_profile.as_deref()
}

fn seccomp_profile<'a>(pod: &'a Pod, container: &'a Container) -> Option<&'a SeccompProfile> {
    let pod_context = pod.spec.as_ref().and_then(|s| s.security_context.as_ref());
    let container_profile = container.security_context.as_ref().and_then(|c| c.seccomp_profile.as_ref());
    container_profile.or_else(|| pod_context.and_then(|c| c.seccomp_profile.as_ref()))
}

fn is_unconfined(profile: Option<&SeccompProfile>) -> bool {
    profile.is_some_and(|p| p.type_ == "Unconfined")
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Edits the default set in containerd's order (`WithCapabilities`): add `ALL`, drop `ALL`, add names, drop names.
fn capabilities(container: &Container) -> Vec<String> {
    let requested = container.security_context.as_ref().and_then(|c| c.capabilities.as_ref());
    let (add, drop) = match requested {
        Some(requested) => {
            (requested.add.clone().unwrap_or_default(), requested.drop.clone().unwrap_or_default())
        }
        None => Default::default(),
    };
    let with_prefix = |name: &String| {
        let name = name.to_uppercase();
        if name.starts_with("CAP_") { name } else { format!("CAP_{name}") }
    };
    let (add, drop): (Vec<_>, Vec<_>) =
        (add.iter().map(with_prefix).collect(), drop.iter().map(with_prefix).collect());
    let all = "CAP_ALL".to_owned();
    let mut set = match (add.contains(&all), drop.contains(&all)) {
        (_, true) => Vec::new(),
        (true, false) => owned(&ALL_CAPABILITIES),
        (false, false) => owned(&DEFAULT_CAPABILITIES),
    };
    set.extend(add.into_iter().filter(|name| ALL_CAPABILITIES.contains(&name.as_str())));
    set.sort();
    set.dedup();
    set.retain(|name| !drop.contains(name));
    set
}

#[cfg(test)]
#[expect(clippy::needless_pass_by_value, reason = "json! literals read best as they are")]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn build_security(
        pod_context: Value,
        context: Value,
        image_user: &str,
    ) -> (String, Result<Security, String>) {
        let pod: Pod = serde_json::from_value(json!({"spec": {"securityContext": pod_context,
            "containers": [{"name": "c", "securityContext": context}]}}))
        .unwrap();
        let container = &pod.spec.as_ref().unwrap().containers[0];
        let resolve = user_to_resolve(&pod, container, image_user);
        let uid = resolve.split(':').next().and_then(|u| u.parse().ok()).unwrap_or(999);
        (resolve, security(&pod, container, ImageUser { uid, ..ImageUser::default() }))
    }

    #[test]
    fn the_container_wins_over_the_pod_and_both_over_the_image() {
        assert_eq!(build_security(json!({}), json!({}), "postgres").0, "postgres");
        assert_eq!(build_security(json!({"runAsUser": 1}), json!({}), "postgres").0, "1");
        assert_eq!(
            build_security(json!({"runAsUser": 1, "runAsGroup": 2}), json!({"runAsUser": 3}), "x").0,
            "3:2"
        );
        assert_eq!(build_security(json!({"runAsGroup": 2}), json!({}), "postgres:root").0, "postgres:2");
    }

    #[test]
    fn run_as_non_root_rejects_root() {
        let error_for =
            |requested: Value| build_security(json!({"runAsNonRoot": true}), requested, "0").1.unwrap_err();
        assert_eq!(
            error_for(json!({})),
            "container has runAsNonRoot and image will run as root (pod: \"_()\", container: c)"
        );
        for requested in [json!({}), json!({"runAsUser": 0})] {
            assert!(explain::api_text::container::violates_run_as_non_root(&error_for(requested)));
        }
        assert_eq!(
            error_for(json!({"runAsUser": 0})),
            "container's runAsUser breaks non-root policy (pod: \"_()\", container: c)"
        );
        assert!(build_security(json!({"runAsNonRoot": true, "runAsUser": 5}), json!({}), "0").1.is_ok());
    }

    #[test]
    fn capabilities_are_the_default_less_dropped_plus_added() {
        let capabilities_for = |capabilities: Value| {
            build_security(json!({}), json!({"capabilities": capabilities}), "0").1.unwrap().capabilities
        };
        assert_eq!(capabilities_for(json!({})).len(), DEFAULT_CAPABILITIES.len());
        assert_eq!(capabilities_for(json!({"drop": ["ALL"], "add": ["NET_ADMIN"]})), ["CAP_NET_ADMIN"]);
        assert!(!capabilities_for(json!({"drop": ["CHOWN"]})).contains(&"CAP_CHOWN".to_owned()));
    }

    #[test]
    fn dropping_a_capability_wins_over_adding_it() {
        let capabilities_for = |add: &[&str], drop: &[&str]| {
            build_security(json!({}), json!({"capabilities": {"add": add, "drop": drop}}), "0")
                .1
                .unwrap()
                .capabilities
        };
        assert!(capabilities_for(&["ALL"], &["all"]).is_empty());
        assert_eq!(capabilities_for(&["ALL", "KILL", "SYS_ADMIN"], &["ALL", "SYS_ADMIN"]), ["CAP_KILL"]);
        assert_eq!(capabilities_for(&["NET_ADMIN"], &["NET_ADMIN"]), DEFAULT_CAPABILITIES);
        assert_eq!(capabilities_for(&["ALL"], &["CHOWN"]).len(), ALL_CAPABILITIES.len() - 1);
    }

    #[test]
    fn an_image_user_that_would_stay_root_is_refused() {
        let error = build_security(json!({"runAsNonRoot": true}), json!({}), "4294967295").1.unwrap_err();
        assert!(error.contains("invalid user or group ID 4294967295"), "{error}");
    }
}
