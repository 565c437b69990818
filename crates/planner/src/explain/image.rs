//! Images that a node cannot get: a wrong name, no access, no network, or nobody allowed to fetch it.

use k8s_openapi::api::core::v1::Pod;

use super::{Cause, Fix, Remedy, Walk, container, flag};
use crate::objects::{controller_of, name, namespace};
use crate::pods::spec;

/// What is wrong, as far as the node's words tell.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trouble {
    /// The name cannot be read.
    BadName,
    /// The registry does not have it.
    NotFound,
    /// The registry wants (other) credentials, or does not say whether it has it.
    NoAccess,
    /// The registry wants fewer requests, or is down for now.
    Busy,
    /// The registry was not reached.
    NoNetwork,
    /// It is not here, and the pod forbids to fetch it.
    NeverPulled,
    /// The proxy failed.
    Proxy,
    /// The layers do not fit on the disk.
    DiskFull,
    /// Anything else.
    Unknown,
}

/// Words of ours and of containerd's by which troubles are told apart, the more telling ones first.
const WORDS: &[(&str, Trouble)] = &[
    ("through proxy ", Trouble::Proxy),
    ("not enough disk space", Trouble::DiskFull),
    ("asks for credentials", Trouble::NoAccess),
    ("refuses these credentials", Trouble::NoAccess),
    ("unauthorized", Trouble::NoAccess),
    ("authorization failed", Trouble::NoAccess),
    ("pull access denied", Trouble::NoAccess),
    ("forbidden", Trouble::NoAccess),
    ("is busy: ", Trouble::Busy),
    ("toomanyrequests", Trouble::Busy),
    ("has no such image", Trouble::NotFound),
    ("manifest unknown", Trouble::NotFound),
    ("not found", Trouble::NotFound),
    ("cannot be reached", Trouble::NoNetwork),
    ("no such host", Trouble::NoNetwork),
    ("connection refused", Trouble::NoNetwork),
    ("i/o timeout", Trouble::NoNetwork),
    ("network is unreachable", Trouble::NoNetwork),
];

/// Why the container has no image, with what its node said last of it.
pub(super) fn problem(walk: &Walk<'_>, pod: &Pod, container: &str, reason: &str, said: &str) -> Cause {
    let own = container::image(pod, container);
    let volume = volume(pod, &own, said);
    let image = volume.map_or(own, |(_, reference)| reference.to_owned());
    let said = without_preamble(said, &image);
    let trouble = trouble(reason, said);
    // Our own node gives advice behind what it found; what is below is more to the point.
    let found =
        if trouble == Trouble::Unknown { said } else { said.split("; check ").next().unwrap_or(said) };
    let (what, other, policy) = match volume {
        Some((volume, _)) => (
            format!("volume {volume}, which container {container} mounts, has no image ({reason})"),
            Fix::from("name another as the volume's image.reference"),
            "the volume's pullPolicy",
        ),
        None => (
            format!("container {container} has no image ({reason})"),
            set_image(walk, pod, container),
            "imagePullPolicy",
        ),
    };
    let cause = Cause::new(what).words(found);
    let import = |text: &str| Fix::run(Remedy::ImportImage, text, "stead image import FILE");
    let or_import = import("or import it on the node");
    match trouble {
        Trouble::BadName => cause.fix(Fix::from(format!("{image} is not a valid image name")).then(other)),
        Trouble::NotFound => cause.fix(Fix::from(format!("check the name and the tag {image}")).then(other).then(or_import)),
        Trouble::NoAccess => {
            let missing = missing_secrets(walk, pod);
            if missing.is_empty() {
                let has = if pull_secrets(pod).next().is_some() { "other credentials" } else { "credentials" };
                return cause.fix(format!(
                    "check the name {image}, or give {has}: a Secret of type kubernetes.io/dockerconfigjson, named in \
                     the pod's spec.imagePullSecrets"
                ));
            }
            cause.because(missing)
        }
        Trouble::Busy => cause.fix(
            "wait: the pull is retried; if this happens often, give credentials (spec.imagePullSecrets), with which many \
             registries allow more pulls, or start stead with a mirror (--registry-mirror HOST=URL)",
        ),
        Trouble::NoNetwork => cause.fix(
            Fix::from(
                "see whether this machine reaches the registry, or start stead with a mirror of it \
                 (--registry-mirror HOST=URL)",
            )
            .then(or_import),
        ),
        Trouble::Proxy => cause.fix(
            "check that proxy, or add the registry to NO_PROXY in the environment of the node's service and restart it",
        ),
        Trouble::DiskFull => cause.fix("free up disk space on the node, or use a smaller image"),
        Trouble::NeverPulled => cause.fix(
            import("import it on the node").then(format!("or set {policy} to IfNotPresent")),
        ),
        Trouble::Unknown => cause.fix(Fix::from(format!("check the name {image}")).then(or_import)),
    }
}

/// The volume whose image the node spoke of, and that image, where it is not the container's own.
fn volume<'p>(pod: &'p Pod, own: &str, said: &str) -> Option<(&'p str, &'p str)> {
    let volumes = spec(pod).into_iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut images = volumes
        .filter_map(|volume| Some((volume.name.as_str(), volume.image.as_ref()?.reference.as_deref()?)));
    images.find(|(_, reference)| *reference != own && said.contains(&format!("\"{reference}\"")))
}

fn trouble(reason: &str, said: &str) -> Trouble {
    match reason {
        "InvalidImageName" => return Trouble::BadName,
        "ErrImageNeverPull" => return Trouble::NeverPulled,
        _ => {}
    }
    let said = said.to_lowercase();
    WORDS.iter().find(|(word, _)| said.contains(word)).map_or(Trouble::Unknown, |(_, trouble)| *trouble)
}

/// What went wrong, without that a pull did.
fn without_preamble<'s>(said: &'s str, image: &str) -> &'s str {
    let mut said = said.trim();
    for preamble in ["Back-off pulling image", "Failed to pull image"] {
        let rest = said.strip_prefix(&format!("{preamble} \"{image}\""));
        said = rest.map_or(said, |rest| rest.trim_start_matches([':', ' ']));
    }
    said
}

/// The command that gives the container another image: where the pod is made from a template, in that.
fn set_image(walk: &Walk<'_>, pod: &Pod, container: &str) -> Fix {
    let (target, flag) = (workload(walk, pod), flag(namespace(&pod.metadata)));
    Fix::run(Remedy::SetImage, "name another", format!("stead set image {target}{flag} {container}=IMAGE"))
}

/// Returns the object, such as `sts/db`, whose images must change for the pod to get new ones.
pub(super) fn workload(walk: &Walk<'_>, pod: &Pod) -> String {
    let ns = namespace(&pod.metadata);
    let owner = controller_of(&pod.metadata);
    match owner.map(|owner| (owner.kind.as_str(), owner.name.as_str())) {
        Some(("StatefulSet", set)) => format!("sts/{set}"),
        Some(("DaemonSet", set)) => format!("ds/{set}"),
        Some(("ReplicaSet", set)) => {
            let held = walk.world.replica_sets.get(ns, set);
            let above = held.and_then(|set| controller_of(&set.metadata)).filter(|o| o.kind == "Deployment");
            // A ReplicaSet does not replace its pods when its template changes.
            above.map_or_else(
                || format!("rs/{set} pod/{}", name(&pod.metadata)),
                |above| format!("deploy/{}", above.name),
            )
        }
        _ => format!("pod/{}", name(&pod.metadata)),
    }
}

fn pull_secrets(pod: &Pod) -> impl Iterator<Item = &str> {
    let secrets = spec(pod).and_then(|spec| spec.image_pull_secrets.as_deref()).unwrap_or_default();
    secrets.iter().map(|secret| secret.name.as_str())
}

/// Credentials that the pod names and that are not there.
fn missing_secrets(walk: &Walk<'_>, pod: &Pod) -> Vec<Cause> {
    if walk.world.is_hidden("Secret") {
        return Vec::new();
    }
    let ns = namespace(&pod.metadata);
    let missing = pull_secrets(pod).filter(|secret| walk.world.secrets.get(ns, secret).is_none());
    missing
        .map(|secret| {
            let command = format!(
                "stead create secret generic {}{} --type=kubernetes.io/dockerconfigjson \
                 --from-file=.dockerconfigjson=\"$HOME/.docker/config.json\"",
                super::fix::shell_quote(secret),
                flag(ns)
            );
            Cause::new(format!("secret/{secret}, which spec.imagePullSecrets names, does not exist")).fix(
                Fix::run(Remedy::CreatePullSecret, "create it from what docker login has stored", command),
            )
        })
        .collect()
}
