//! Renders the planners' typed fixes as advice and commands.

use k8s_openapi::api::core::v1::Pod;
use plan_core::objects::{name, namespace};
use plan_core::pods::spec;
use plan_core::{ObjectRef, SuggestedFix, Waiting, World};
use planner::rebuild::LEFT_BEHIND;
use serde_json::json;

use super::{Fix, Remedy, edit_fix, namespace_flag, shell_quote};

/// Returns the advice for a wait, if its planner suggests a fix.
pub(crate) fn render(world: &World, waiting: &Waiting) -> Option<Fix> {
    let ObjectRef { kind, namespace, name, .. } = &waiting.waiter;
    let (kind, flag) = (kind.to_lowercase(), namespace_flag(namespace));
    let edit_hpa = |text: &str| edit_fix(text, &format!("hpa {name}"), namespace);
    let resume = |kind: &str| {
        Fix::run(Remedy::ResumeRollout, "to resume", format!("stead rollout resume {kind}/{name}{flag}"))
    };
    Some(match waiting.fix.as_ref()? {
        SuggestedFix::ResumeStatefulSet => resume("sts"),
        SuggestedFix::ResumeDeployment => resume("deploy"),
        SuggestedFix::SkipSnapshot(snapshot) => skip_snapshot(waiting, snapshot, &flag),
        SuggestedFix::CorrectTemplate => correct_template(name, namespace),
        SuggestedFix::LowerPartition => lower_partition(name, &flag),
        SuggestedFix::ReplacePod(pod) => {
            replace_pod("to update the next one", world.pods.get(namespace, pod)?)
        }
        SuggestedFix::RenameDefinition => {
            "use different names, or delete the other CRD (this deletes all its objects)".into()
        }
        SuggestedFix::Unsuspend => Fix::run(
            Remedy::Unsuspend,
            "resume it",
            format!(r#"stead patch {kind} {name}{flag} -p '{{"spec":{{"suspend":false}}}}'"#),
        ),
        SuggestedFix::CheckSnapshotter(driver) => crate::csi::check_sidecar(driver, "csi-snapshotter"),
        SuggestedFix::RecreateJob => {
            "fix the cause, then delete and recreate the job: a finished job does not run again".into()
        }
        SuggestedFix::CreateBackup { repository, all_namespaces } => {
            crate::backup::create_backup(repository, (!all_namespaces).then_some(namespace.as_str()))
        }
        SuggestedFix::TestReceiver => test_receiver(name, namespace),
        SuggestedFix::CancelRestore => cancel_restore(name, &flag),
        SuggestedFix::RepeatRestore => delete_restore(name, &flag),
        SuggestedFix::CancelMove => delete_move(waiting, "resolve the cause, or cancel the move"),
        SuggestedFix::RepeatMove => {
            delete_move(waiting, "fix the cause and try again; to dismiss this failure")
        }
        SuggestedFix::DeleteConflictingClaim => Fix::run(
            Remedy::DeleteConflictingClaim,
            "rename the pod or its volume, or delete that PVC",
            format!("stead delete pvc {}{flag}", waiting.blocker.name),
        ),
        SuggestedFix::CheckApiServices => Fix::run(
            Remedy::Inspect,
            "check why it does not respond, or delete its APIService",
            "stead get apiservices",
        ),
        SuggestedFix::StartEmpty { pod, volumes, claims } => start_empty(world, pod, volumes, claims, &flag),
        SuggestedFix::ScaleUp(target) => Fix::run(
            Remedy::Scale,
            "to resume autoscaling, scale it up",
            format!("stead scale {}/{}{flag} --replicas=1", target.kind.to_lowercase(), target.name),
        ),
        SuggestedFix::CorrectScaleTarget => edit_hpa("create it, or name another in spec.scaleTargetRef"),
        SuggestedFix::DeleteAutoscaler => Fix::run(
            Remedy::DeleteAutoscaler,
            "delete one of the two",
            format!("stead delete hpa {name}{flag}"),
        ),
        SuggestedFix::InstallMetricsAdapter => edit_hpa(
            "stead itself measures cpu and memory: install a server for this metric, such as \
             prometheus-adapter or KEDA, or use one of type Resource",
        ),
        SuggestedFix::SetRequests { resource } => Fix::from(format!(
            "set resources.requests.{resource} for each container in the pod template, or give the metric a \
             target of type AverageValue"
        )),
    })
}

/// Advises deleting a pod that its controller recreates, with a warning about volumes that do not outlive it.
pub(crate) fn replace_pod(text: &str, pod: &Pod) -> Fix {
    let volumes = spec(pod).into_iter().flat_map(|spec| spec.volumes.iter().flatten());
    let temporary = volumes.filter(|volume| volume.empty_dir.is_some() || volume.ephemeral.is_some());
    let names: Vec<&str> = temporary.map(|volume| volume.name.as_str()).collect();
    let text = match names.as_slice() {
        [] => text.to_owned(),
        names => format!("{text} (this deletes the data in its temporary volumes {})", names.join(", ")),
    };
    let command =
        format!("stead delete pod {}{}", name(&pod.metadata), namespace_flag(namespace(&pod.metadata)));
    Fix::run(Remedy::ReplacePod, text, command)
}

fn start_empty(world: &World, pod: &str, volumes: &[String], claims: &[String], flag: &str) -> Fix {
    let text = format!("restart that node, or start {pod} with empty volumes and retain the old data");
    Fix::run(Remedy::StartEmpty, text, start_empty_command(world, volumes, claims, flag))
}

/// Returns the commands that do what the rebuild controller does: mark and retain the volumes, then delete the PVCs.
pub(crate) fn start_empty_command(
    world: &World,
    volumes: &[String],
    claims: &[String],
    flag: &str,
) -> String {
    let retain = volumes.iter().map(|volume| {
        let spec = world.volumes.get("", volume).and_then(|volume| volume.spec.as_ref());
        let claim_uid = spec.and_then(|spec| spec.claim_ref.as_ref()?.uid.as_deref());
        let patch = json!({"metadata": {"annotations": {LEFT_BEHIND: claim_uid}},
            "spec": {"persistentVolumeReclaimPolicy": "Retain"}});
        format!("stead patch pv {volume} -p {}", shell_quote(&patch.to_string()))
    });
    let delete = format!("stead delete pvc {}{flag}", claims.join(" "));
    Vec::from_iter(retain.chain([delete])).join(" && ")
}

fn skip_snapshot(waiting: &Waiting, snapshot: &str, flag: &str) -> Fix {
    let workload = plan_core::identity::display_name(&waiting.waiter);
    let annotation = apimachinery::annotations::SKIP_SNAPSHOT;
    let command = format!("stead annotate {workload}{flag} --overwrite {annotation}={snapshot}");
    let skip = Fix::run(Remedy::SkipSnapshot, "to update without a snapshot", command);
    if waiting.reason != plan_core::update_hold::reasons::SNAPSHOT_FAILED {
        return skip;
    }
    let command = format!("stead delete groupsnapshot {snapshot}{flag}");
    Fix::run(Remedy::RetrySnapshot, "correct the cause, then take the snapshot again", command).then(skip)
}

fn correct_template(deployment: &str, namespace: &str) -> Fix {
    let text = "correct that or the template; with the strategy Recreate, the old pod stops regardless";
    edit_fix(text, &format!("deploy {deployment}"), namespace)
}

fn lower_partition(name: &str, flag: &str) -> Fix {
    let patch = r#"{"spec":{"updateStrategy":{"rollingUpdate":{"partition":0}}}}"#;
    let command = format!("stead patch sts {name}{flag} -p '{patch}'");
    Fix::run(Remedy::LowerPartition, "to update them, too", command)
}

fn delete_move(waiting: &Waiting, text: &str) -> Fix {
    let ObjectRef { namespace, name, .. } = &waiting.waiter;
    Fix::run(Remedy::DeleteMove, text, format!("stead delete volumemove {name}{}", namespace_flag(namespace)))
}

fn cancel_restore(name: &str, flag: &str) -> Fix {
    let text = "start that node; if it will not return, cancel the restore and repeat it";
    Fix::run(Remedy::DeleteRestore, text, format!("stead delete restores.stead.dev {name}{flag}"))
}

fn delete_restore(name: &str, flag: &str) -> Fix {
    let text = "fix the cause and restore again; to dismiss this failure";
    Fix::run(Remedy::DeleteRestore, text, format!("stead delete restores.stead.dev {name}{flag}"))
}

fn test_receiver(name: &str, namespace: &str) -> Fix {
    let text = "repair the receiver or the URL in its Secret, then send a test message";
    Fix::run(Remedy::Inspect, text, format!("stead alerts test {name} -n {namespace}"))
}
