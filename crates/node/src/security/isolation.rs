//! Refuses pods that request isolation which the runtime cannot provide.
//!
//! Pod Security admits pods on the strength of these fields, so ignoring them is not safe. A refused pod stays Pending:
//! if it failed, its controller would replace it in a loop.

use k8s_openapi::api::core::v1::{Container, Pod, SELinuxOptions};

const APP_ARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Checks all containers but the ephemeral ones, before the sandbox is created.
pub(crate) fn check_pod(pod: &Pod) -> Result<(), String> {
    let mut all =
        pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    all.try_for_each(|container| check_container(pod, container))
}

/// Checks one container before it starts: it may be ephemeral, or an older release may have created its sandbox.
pub(crate) fn check_container(pod: &Pod, container: &Container) -> Result<(), String> {
    check(pod, container, || {
        std::fs::read("/sys/fs/selinux/enforce").is_ok_and(|mode| mode.starts_with(b"1"))
    })
}

fn check(pod: &Pod, container: &Container, host_enforces_selinux: impl Fn() -> bool) -> Result<(), String> {
    let name = &container.name;
    if pod.spec.as_ref().is_some_and(|spec| spec.host_users == Some(false)) {
        return Err("cannot enforce spec.hostUsers: false: stead does not create user namespaces; remove the field and \
                    set securityContext.runAsUser to a non-root user".to_owned());
    }
    if let Some((profile, field)) = app_armor_profile(pod, container) {
        return Err(format!(
            "cannot enforce AppArmor profile {profile:?} of container {name}: stead does not apply AppArmor profiles; \
             remove {field} to run it unconfined"
        ));
    }
    // On other hosts the options confine nothing under the kubelet either.
    if requests_selinux(pod, container) && host_enforces_selinux() {
        return Err(format!(
            "cannot enforce the SELinux options of container {name}: stead does not apply SELinux labels; remove \
             securityContext.seLinuxOptions to run it unconfined"
        ));
    }
    Ok(())
}

/// Returns the container's profile and the field that sets it, unless it is unconfined (`apparmor.GetProfile`).
fn app_armor_profile<'a>(pod: &'a Pod, container: &'a Container) -> Option<(&'a str, String)> {
    let container_level =
        container.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
    let key = format!("{APP_ARMOR_ANNOTATION}{}", container.name);
    let annotation = pod.metadata.annotations.as_ref().and_then(|all| all.get(&key));
    if let Some(profile) = annotation.filter(|profile| container_level.is_none() && !profile.is_empty()) {
        return (profile != "unconfined").then(|| (profile.as_str(), format!("the annotation {key}")));
    }
    let profile = container_level
        .or_else(|| pod.spec.as_ref()?.security_context.as_ref()?.app_armor_profile.as_ref())?;
    let name = profile.localhost_profile.as_deref().unwrap_or(&profile.type_);
    (profile.type_ != "Unconfined").then(|| (name, "securityContext.appArmorProfile".to_owned()))
}

fn requests_selinux(pod: &Pod, container: &Container) -> bool {
    let context = container.security_context.as_ref();
    let container_level = context.and_then(|context| context.se_linux_options.as_ref());
    let options =
        container_level.or_else(|| pod.spec.as_ref()?.security_context.as_ref()?.se_linux_options.as_ref());
    let confines = |options: &SELinuxOptions| {
        *options != SELinuxOptions::default()
            && !matches!(options.type_.as_deref(), Some("spc_t" | "unconfined_t"))
    };
    context.and_then(|context| context.privileged) != Some(true) && options.is_some_and(confines)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_effective_requests_for_confinement_are_refused() {
        let armor = |kind: &str| json!({"appArmorProfile": {"type": kind}});
        let (none, level) = (&json!({}), &json!({"seLinuxOptions": {"level": "s0:c1"}}));
        // The pod's context, the annotation, the container's context, whether SELinux is enforcing, the refusal.
        let cases = [
            (none, "", none, true, ""),
            (&armor("RuntimeDefault"), "", none, false, "AppArmor profile \"RuntimeDefault\""),
            (&armor("RuntimeDefault"), "", &armor("Unconfined"), false, ""),
            (&armor("RuntimeDefault"), "unconfined", none, false, ""),
            (&armor("Unconfined"), "localhost/p", none, false, "remove the annotation"),
            (none, "unconfined", &armor("Localhost"), false, "remove securityContext.appArmorProfile"),
            (level, "", none, false, ""),
            (level, "", none, true, "SELinux"),
            (none, "", level, true, "SELinux"),
            (level, "", &json!({"privileged": true}), true, ""),
            (level, "", &json!({"seLinuxOptions": {"type": "spc_t"}}), true, ""),
            (none, "", &json!({"seLinuxOptions": {}}), true, ""),
        ];
        for (pod_level, annotation, container_level, enforcing, expected) in cases {
            let value = json!({"metadata": {"annotations": {format!("{APP_ARMOR_ANNOTATION}c"): annotation}},
                "spec": {"securityContext": pod_level, "containers": [{"name": "c", "securityContext": container_level}]}});
            let pod: Pod = serde_json::from_value(value.clone()).unwrap();
            let error = check(&pod, &pod.spec.as_ref().unwrap().containers[0], || enforcing)
                .err()
                .unwrap_or_default();
            assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{value}: {error}");
        }
    }
}
