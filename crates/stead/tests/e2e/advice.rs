//! Runs every kind of command that `stead why` advises through a shell, and checks that it solves the problem.

mod backups;
mod case;
mod certificates;
mod clocks;
mod diagnoses;
mod moves;
mod nodes;
mod references;
mod restores;
mod stock;
mod storage;
mod workloads;

use std::path::Path;
use std::process::Command;

use explain::Remedy;

use crate::harness::{Stead, stead_binary};
use case::{concurrently, in_order};
use certificates::with_fast_alerts;
use clocks::with_wrong_clock;
use moves::after_node_loss;

/// Declares tests, the cases that share each test's stead, and the remedies that each case must paste. Fails to compile
/// unless every remedy has a case.
macro_rules! cases {
    ($($test:ident: $runner:ident, $needs:literal { $($case:path => [$($remedy:ident),*],)* })*) => {
        $(#[test]
        #[ignore = $needs]
        fn $test() {
            $runner(&[$((stringify!($case), $case, &[$(Remedy::$remedy),*])),*]);
        })*
        const _: fn(Remedy) = |remedy| match remedy {
            $($($(Remedy::$remedy => (),)*)*)*
            // These need Traefik and a CA, so `https.rs` pastes them.
            Remedy::InstallIngress | Remedy::RetryOrder => (),
            // This needs a generated database, so `guides/postgres_import.rs` pastes it.
            Remedy::Import => (),
            // This needs a disaster recovery, so `protection/recovery.rs` pastes it.
            Remedy::ConfirmRecovery => (),
            // `stead risks` advises these: see `volumes/moves/predictions.rs` and `advice/moves.rs`.
            Remedy::MoveVolume | Remedy::PromoteAutomatically => (),
        };
    };
}

cases! {
    advice_about_workloads_works: concurrently, "needs root" {
        references::secrets => [CreateReference, AddKey],
        references::pull_secret => [CreatePullSecret],
        references::images => [SetImage, ImportImage],
        references::admission => [CreateServiceAccount, AllowBaseline, AllowPrivileged, Edit],
        references::services => [CreateService, Inspect],
        references::other_kinds => [],
        workloads::rollouts => [ResumeRollout, LowerPartition, UndoRollout, Logs],
        workloads::changed_config => [RestartRollout],
        workloads::on_delete => [ReplacePod],
        workloads::foreign_pods => [DeleteForeignPod, AdoptPod],
        workloads::ordinals => [Scale, RestoreOrdinal],
        workloads::suspended => [Unsuspend],
        workloads::hanging_run => [DeleteJob],
        workloads::autoscalers => [DeleteAutoscaler],
        workloads::anti_affinity => [DropAntiAffinity],
        workloads::probe => [RunProbe],
    }
    advice_about_storage_works: concurrently, "needs root" {
        backups::unmounted_repository => [CreateBackup],
        storage::missing_class => [CreateStorageClass],
        storage::full_wal => [AllowExpansion, ExpandClaim],
        storage::terminating_claim => [ReleaseClaim, UndeleteVolume],
        restores::failed_restore => [DeleteRestore, UseUnrestoredClaim],
        moves::failed_move => [DeleteMove],
        storage::released_volume => [ReuseVolume],
        storage::terminating_snapshot => [CancelRestore],
        storage::unused_clone => [CancelClone],
        storage::ephemeral_name => [DeleteConflictingClaim],
        storage::old_volume => [RevertToVolume],
        restores::held_update => [RetrySnapshot, SkipSnapshot],
        restores::crashed_deployment => [UndoWithData],
    }
    failures_are_traced_to_their_cause: concurrently, "needs root" {
        diagnoses::sidecar => [],
        diagnoses::deleted_job_pods => [],
        diagnoses::unsupported_volumes => [],
        diagnoses::webhook_blocks_namespace => [IgnoreWebhook],
        diagnoses::webhook_blocks_finalizer => [],
        diagnoses::webhook_blocks_dependent => [],
        diagnoses::postgres_version => [RestoreImage],
    }
    nightly_advice_about_stock_images_works: in_order, "needs root, image postgres, image mariadb, image redis" {
        stock::separate_servers => [DeclareSeparate, NewDatabase],
        stock::postgres_password => [ChangePassword],
        stock::mariadb_password => [],
    }
    advice_about_certificates_works: with_fast_alerts, "needs root" {
        certificates::expiring => [ReplaceCertificate, RotateCertificates],
    }
    wrong_clock_of_a_single_machine_alerts_once: with_wrong_clock, "needs root, dynamic linking" {
        clocks::stepped_back => [EnableNtp],
    }
    advice_about_standby_copies_works: after_node_loss, "needs root" {
        moves::lost_volume => [PromoteStandby],
        moves::silent_node => [ChooseCopy],
    }
    advice_about_nodes_works: in_order, "needs root" {
        nodes::placement => [LabelNode, Uncordon, RemoveTaint],
        nodes::lost_machine => [NodeOff, StartEmpty, RemoveNode, ForgetVolume],
        nodes::unregistered => [ForceDeletePod],
        nodes::disk_pressure => [PruneImages],
        nodes::restarts => [AllowSysctls, StartNode],
    }
}

/// Returns the commands that `stead why` advises for `object`, in the order printed.
pub(crate) fn advice(stead: &Stead, object: &str) -> Vec<String> {
    let cause = stead.run(&format!("why {object}"));
    let fixes = cause.lines().filter_map(|line| line.trim_start().strip_prefix("→ "));
    let commands = fixes.filter_map(|fix| {
        let begin = [fix.find("echo "), fix.find("stead ")].into_iter().flatten().min()?;
        Some(&fix[begin..])
    });
    commands.map(str::to_owned).collect()
}

/// Runs a command line in a shell without `KUBECONFIG`.
pub(crate) fn paste(line: &str) {
    let bin_dir = Path::new(stead_binary()).parent().expect("a folder").to_owned();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(std::iter::once(bin_dir).chain(std::env::split_paths(&path)));
    let mut shell = Command::new("sh");
    shell
        .args(["-ec", line])
        .stdin(std::process::Stdio::null())
        .env("PATH", path.expect("a PATH"))
        .env_remove("KUBECONFIG");
    // Do not capture stdout: a detached stead would inherit the pipe and keep it open.
    let status = shell.stdout(std::process::Stdio::null()).status().expect("a shell");
    assert!(status.success(), "{line}");
}

/// A StatefulSet in its own namespace whose Service, StorageClass and Secret are missing.
const SET: &str = r#"{"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "shop"},
    "spec": {"serviceName": "db", "selector": {"matchLabels": {"app": "db"}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {"storageClassName": "fast",
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}],
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"terminationGracePeriodSeconds": 0,
            "containers": [{"name": "main", "image": "busybox", "command": ["sleep", "infinity"],
                "envFrom": [{"secretRef": {"name": "password"}}]}]}}}}"#;

#[test]
#[ignore = "needs root"]
fn advised_commands_create_missing_dependencies() {
    let stead = Stead::start("advice", &["busybox"]);
    stead.run("create namespace shop");
    stead.apply(SET);
    stead.run("wait -n shop --for=create pod/db-0");
    let commands = advice(&stead, "sts/db -n shop");
    assert_eq!(commands.len(), 3, "a Secret, a class and a Service: {commands:?}");
    commands.iter().for_each(|command| paste(command));
    stead.run("wait -n shop --for=condition=Available sts/db --timeout=60s");
    stead.run("rollout pause sts/db -n shop");
    stead.run("set image sts/db -n shop main=docker.io/library/busybox");
    stead.run(
        "wait -n shop --for=jsonpath={.status.conditions[?(@.type==\"Progressing\")].reason}=Paused sts/db",
    );
    let commands = advice(&stead, "sts/db -n shop");
    assert_eq!(commands.len(), 1, "{commands:?}");
    paste(&commands[0]);
    stead.run("rollout status -n shop sts/db --timeout=60s");
    assert_eq!(advice(&stead, "sts/db -n shop"), [""; 0]);
}

#[test]
#[ignore = "needs root"]
fn advised_command_restarts_stead_with_a_node() {
    let stead = Stead::start_with("advice-node", &["busybox"], &["--no-node"]);
    stead.apply(
        r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"terminationGracePeriodSeconds": 0,
            "containers": [{"name": "main", "image": "busybox", "command": ["sleep", "infinity"]}]}}"#,
    );
    stead.wait("jsonpath={.status.conditions[0].reason}=Unschedulable", "pod/p");
    let commands = advice(&stead, "pod/p");
    paste(commands[0].split_once(": ").expect("a command").1);
    stead.wait("condition=Ready", "pod/p");
    stead.run("stop");
}
