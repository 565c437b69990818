//! The recommendations for production that the API's objects can confirm.

use apimachinery::size::format_bytes;
use k8s_openapi::api::core::v1::{Container, Service};
use plan_core::objects::{label, name, namespace};
use plan_core::servers::Servers;
use plan_core::workload::Workload;
use plan_core::{World, open_ports, releases};
use planner::alert::ReceiverFormat;
use registry::rbac::USER_ACCOUNT_PREFIX;
use storage_plan::backup::pace;
use storage_plan::restore::rehearsals::budget;

use super::Category::{Advice, Broken, Unprotected};
use super::Finding;
use crate::namespace_flag;
use crate::stock::password::InitialPasswords;

/// The namespace label that enforces a Pod Security level.
const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
/// A shorter grace period is unlikely to allow a clean shutdown.
const MIN_GRACE_SECONDS: i64 = 10;

/// Checks the workloads that have data, their namespaces and, with `is_cluster`, the cluster's own settings.
pub(super) fn findings(world: &World, workloads: &[Workload<'_>], is_cluster: bool) -> Vec<Finding> {
    let mut findings = if is_cluster { cluster(world) } else { Vec::new() };
    findings.extend(schedules(world));
    findings.extend(nightly_protections(world));
    findings.extend(rehearsal_budgets(world));
    findings.extend(access(world));
    findings.extend(world.services.iter().filter_map(|service| open_service(service)));
    findings.extend(workloads.iter().filter_map(|workload| template(*workload)));
    findings
}

fn cluster(world: &World) -> Vec<Finding> {
    let mut findings = Vec::new();
    let formats = Vec::from_iter(
        world.alert_receivers.in_namespace("kube-system").map(|receiver| receiver.spec.format),
    );
    if formats.iter().all(|format| *format == ReceiverFormat::Heartbeat) {
        findings.push(Finding::new(Advice, "alerts have no receiver", "alerts add URL"));
    } else if !formats.contains(&ReceiverFormat::Heartbeat) {
        findings.push(Finding::new(
            Advice,
            "no heartbeat reports an outage of stead itself",
            "alerts add --heartbeat URL",
        ));
    }
    match Servers::from_nodes(world.nodes.iter().map(|node| &**node)) {
        Some(servers) if servers.is_pair() => {
            findings.push(Finding::new(
                Advice,
                "two servers without a witness fail over only by `stead takeover`",
                "risks -A",
            ));
        }
        None if world.nodes.len() > 1 => {
            findings.push(Finding::new(
                Advice,
                "only one node runs the control plane: join another with --control-plane",
                "node token",
            ));
        }
        _ => {}
    }
    for node in world.nodes.iter() {
        let Some(release) = releases::outdated(node) else { continue };
        let object = format!("node/{}", name(&node.metadata));
        let message =
            format!("it runs stead {release}, which the cluster refuses: {}", releases::upgrade_step());
        findings.push(Finding::new(Broken, message, &format!("why {object}")).about("", object));
    }
    if let Some(warning) = plan_core::servers::mixed_releases(world.nodes.iter().map(|node| &**node)) {
        findings.push(Finding::new(Advice, warning, "get nodes"));
    }
    findings
}

fn schedules(world: &World) -> impl Iterator<Item = Finding> {
    world.backup_schedules.iter().filter_map(|schedule| {
        let (message, flags) = match &schedule.spec {
            spec if spec.retention.is_empty() => ("keeps every backup", "--keep-daily 7 --keep-weekly 4"),
            spec if spec.rehearsal.is_none() && spec.protection.is_none() => {
                ("rehearses no restore", "--rehearse NAMESPACE/sts/NAME")
            }
            _ => return None,
        };
        let ns = namespace(&schedule.metadata);
        let name = name(&schedule.metadata);
        let scope = if schedule.spec.all_namespaces { "-A".to_owned() } else { format!("-n {ns}") };
        let arguments = format!("backup schedule --name {name} {scope} {flags}");
        Some(Finding::new(Advice, message, &arguments).about(ns, format!("backupschedule/{name}")))
    })
}

/// Offers today's default to the protections that have the former one.
fn nightly_protections(world: &World) -> impl Iterator<Item = Finding> {
    world.backup_schedules.iter().filter_map(|schedule| {
        let (spec, ns) = (&schedule.spec, namespace(&schedule.metadata));
        // Without a workload, the command would protect the others too.
        let workload =
            spec.protection.as_ref()?.only.first().map(|first| format!(" {first}")).unwrap_or_default();
        let scope = if spec.all_namespaces { String::new() } else { format!(" -n {ns}") };
        let arguments = format!("protect{workload}{scope} --cron '{}'", pace::HOURLY);
        let finding =
            Finding::new(Advice, "backs up once a day, so a lost disk costs up to 24 hours", &arguments);
        (spec.schedule == pace::NIGHTLY && name(&schedule.metadata).starts_with("protect"))
            .then(|| finding.about(ns, format!("backupschedule/{}", name(&schedule.metadata))))
    })
}

fn rehearsal_budgets(world: &World) -> Vec<Finding> {
    let mut findings = Vec::new();
    for schedule in world.backup_schedules.iter() {
        let ns = namespace(&schedule.metadata);
        let object = format!("backupschedule/{}", name(&schedule.metadata));
        for oversized in budget::oversized(world, schedule) {
            let message = format!(
                "never rehearses namespace {}, whose {} exceed spec.protection.rehearsalBudget ({})",
                oversized.namespace,
                format_bytes(oversized.size),
                format_bytes(oversized.budget)
            );
            let arguments = format!("edit {object}{}", namespace_flag(ns));
            findings.push(Finding::new(Advice, message, &arguments).about(ns, &object));
        }
    }
    findings
}

fn access(world: &World) -> Vec<Finding> {
    let mut findings = Vec::new();
    for secret in world.secrets.iter().filter(|secret| namespace(&secret.metadata) != "kube-system") {
        let is_example = |value: &[u8]| {
            value == b"swordfish" || (value.starts_with(b"example-") && value.ends_with(b"password"))
        };
        if secret.data.iter().flatten().any(|(_, value)| is_example(&value.0)) {
            let ns = namespace(&secret.metadata);
            let object = format!("secret/{}", name(&secret.metadata));
            let arguments = format!("edit {object}{}", namespace_flag(ns));
            let message = example_password(world, ns, &object);
            findings.push(Finding::new(Unprotected, message, &arguments).about(ns, object));
        }
    }
    for meta in world
        .namespaces
        .iter()
        .map(|namespace| &namespace.metadata)
        .filter(|meta| name(meta) != "kube-system")
    {
        let ns = name(meta);
        let about = |finding: Finding| finding.about(ns, format!("namespace/{ns}"));
        let has_users = world
            .service_accounts
            .in_namespace(ns)
            .any(|account| name(&account.metadata).starts_with(USER_ACCOUNT_PREFIX));
        if has_users && label(meta, ENFORCE).is_none_or(|level| level == "privileged") {
            let arguments = format!("label namespace {ns} --overwrite {ENFORCE}=baseline");
            findings.push(about(Finding::new(
                Advice,
                "has users, but no label that enforces Pod Security",
                &arguments,
            )));
        }
        let mut types =
            world.services.in_namespace(ns).filter_map(|service| service.spec.as_ref()?.type_.as_deref());
        if types.any(|kind| matches!(kind, "NodePort" | "LoadBalancer"))
            && world.claims.in_namespace(ns).next().is_some()
            && world.network_policies.in_namespace(ns).next().is_none()
        {
            let message = "has data and a Service on the host's network, but no NetworkPolicy";
            findings.push(about(Finding::new(
                Advice,
                message,
                &format!("get services{}", namespace_flag(ns)),
            )));
        }
    }
    findings
}

/// Describes a Secret with an example's password, which an edit alone may not change in the database.
fn example_password(world: &World, ns: &str, secret: &str) -> String {
    let mut message = "has the published password of an example".to_owned();
    for workload in Workload::in_namespace(world, ns) {
        if let Some(passwords) = InitialPasswords::find(world, workload, |object| object == secret) {
            message += &format!(
                "; {}, so after the edit run `{}` as `stead why {}{}` shows",
                passwords.message(),
                passwords.statements(),
                workload.reference().argument(),
                namespace_flag(ns)
            );
        }
    }
    message
}

/// Names the ports of a Service that are open to everyone.
fn open_service(service: &Service) -> Option<Finding> {
    let ports = open_ports::of(service);
    if ports.is_empty() {
        return None;
    }
    let ns = namespace(&service.metadata);
    let object = format!("service/{}", name(&service.metadata));
    let message = format!(
        "is open on {} to every client that no forward rule denies, and {}: to restrict it, use \
         loadBalancerSourceRanges or `stead new --expose-to`",
        ports.join(", "),
        open_ports::BYPASSES_INPUT_RULES
    );
    Some(Finding::new(Advice, message, &format!("edit {object}{}", namespace_flag(ns))).about(ns, object))
}

fn template(workload: Workload<'_>) -> Option<Finding> {
    let spec = workload.pod_spec()?;
    let is_limited = |container: &Container| {
        container
            .resources
            .as_ref()
            .and_then(|resources| resources.limits.as_ref())
            .is_some_and(|limits| limits.contains_key("memory"))
    };
    let checks = [
        (spec.containers.iter().any(|container| container.readiness_probe.is_some()), "a readiness probe"),
        (spec.containers.iter().all(is_limited), "a memory limit"),
        (
            spec.termination_grace_period_seconds.is_none_or(|seconds| seconds >= MIN_GRACE_SECONDS),
            "time to shut down",
        ),
    ];
    let missing = Vec::from_iter(checks.into_iter().filter(|(is_met, _)| !is_met).map(|(_, item)| item));
    (!missing.is_empty())
        .then(|| Finding::of_workload(Advice, workload, format!("lacks {}", missing.join(", ")), "edit"))
}
