//! Turns a forecast into the risk of one workload.

use std::time::Duration;

use apimachinery::annotations::{PROMOTE, REPLICATION, WHEN_NODE_LOST};
use apimachinery::replication::Failover;
use apimachinery::time::human_duration;
use explain::Remedy;
use plan_core::fencing::fence_timeout_of;
use plan_core::objects::name;
use plan_core::storage::matching::capacity;
use storage_plan::failover::{Decision, Group, Trigger, decide};

use crate::backups;
use crate::control_plane::{self, ADD_SERVERS, ControlPlane};
use crate::data::{self, Source};
use crate::forecast::{Forecast, Stage};
use crate::loss::local_path;
use crate::obstacle::{self, Obstacle};
use crate::report::{Advice, Level, Mode, Recovery, Risk};
use crate::workload::Workload;

const PROMOTED_MEMBER: &str = "a promoted member can override newer replicas: set stead.dev/when-node-lost to rebuild \
                               or wait";
/// The time that `stead takeover` takes for its probes and the reset of the state.
const TAKEOVER_TIME: Duration = Duration::from_secs(25);
/// The assumed speed at which a node compares a standby copy with its checksums.
const CHECKED_BYTES_PER_SECOND: u64 = 100 << 20;
/// That check has a limit of 20 s, of which one part overlaps with the probes, and the other follows them.
const OVERLAPPED_CHECK_TIME: Duration = Duration::from_secs(10);
const MAX_REMAINING_CHECK_TIME: Duration = Duration::from_secs(10);

struct Verdict {
    recovery: Recovery,
    advice: Option<Advice>,
    breaks_protection: bool,
}

impl Verdict {
    fn new(recovery: Recovery, advice: Option<Advice>) -> Self {
        Self { recovery, advice, breaks_protection: false }
    }
}

pub(crate) fn assess(forecast: &Forecast<'_>, workload: &Workload<'_>) -> Risk {
    let loss = forecast.loss;
    let (source, data_loss) = data::remaining(forecast, workload);
    let Verdict { recovery, advice, breaks_protection } = verdict(forecast, workload, source);
    let has_survivor = loss.nodes.len() < forecast.world.nodes.len();
    let expects_failover = workload.replicates().is_some_and(|(_, failover)| failover != Failover::Manual);
    let level = match recovery.mode {
        Mode::Unaffected | Mode::Automatic => Level::Info,
        _ if loss.is_all || !(has_survivor || expects_failover) => Level::Info,
        _ if breaks_protection && has_survivor && !workload.is_degraded() => Level::Alert,
        _ => Level::Warning,
    };
    let promotes_member =
        workload.promotes && workload.replicates().is_some() && source == Source::StandbyCopy;
    let (level, advice) = match promotes_member {
        true => (level.max(Level::Warning), Some(Advice::new(PROMOTED_MEMBER))),
        false => (level, advice),
    };
    let advice = if has_survivor { advice } else { None };
    let advice = advice.or((source == Source::Nowhere).then(|| Advice::new(backups::SCHEDULE)));
    let subject = workload.subject.clone();
    let lose = loss.argument();
    let loss = loss.to_string();
    let mut risk = Risk { subject, lose, loss, data_loss, recovery, level, advice };
    if source == Source::StandbyCopy {
        crate::group::add_disagreement(forecast, workload, &mut risk);
    }
    let paths = data::lost_paths(forecast, workload);
    if let Some(first) = paths.first() {
        let rest = workload.volumes().next().map(|_| format!("; of its PVCs: {}", risk.data_loss.text));
        risk.data_loss.text = format!(
            "everything in {}{}",
            plan_core::inventory::list(paths.iter().copied()),
            rest.unwrap_or_default()
        );
        risk.data_loss.extent = crate::Extent::Everything;
        risk.level = risk.level.max(Level::Warning);
        if risk.level < Level::Alert {
            risk.advice = Some(Advice::new(first.advice()));
        }
    }
    risk
}

fn verdict(forecast: &Forecast<'_>, workload: &Workload<'_>, source: Source) -> Verdict {
    let ready = workload.ready();
    let downtimes = forecast.downtimes(Stage::Unattended, workload);
    let is_untouched = source == Source::Volumes
        && ready.iter().zip(&downtimes).all(|(was_ready, down)| !was_ready || *down == Some(0))
        && workload.is_in_service(&ready, true)
            == workload.is_in_service(&ready, forecast.control_plane.is_up())
        && !workload.members.iter().any(|member| forecast.hits(member));
    if is_untouched {
        return Verdict::new(Recovery::new(Mode::Unaffected, "not affected"), None);
    }
    if source <= Source::StandbyCopy && forecast.has_write_outage(workload) {
        let subject = &workload.subject;
        let advice = Advice::run(Remedy::Inspect, "see why", &format!("why {subject}"), &subject.namespace);
        return Verdict::new(
            Recovery::new(Mode::Unavailable, "not by itself: it accepts no writes now"),
            Some(advice),
        );
    }
    let outage = forecast.outage(Stage::Unattended, workload);
    if outage == Some(0) {
        return Verdict::new(Recovery::new(Mode::Automatic, "automatically, on the other members"), None);
    }
    let others_run = downtimes.contains(&Some(0));
    if outage.is_none() && workload.is_undeclared() && others_run {
        let advice = format!("declare it with the annotation {REPLICATION} (docs/operate/risks.md)");
        let recovery = Recovery::new(Mode::Unknown, "unknown: the members may or may not replicate");
        return Verdict::new(recovery, Some(Advice::new(advice)));
    }
    let recovered =
        outage.map(|seconds| automatic(workload, seconds)).or_else(|| manual(forecast, workload, others_run));
    if let Some(recovered) = recovered {
        let Some(Obstacle { reason, advice, breaks_protection }) =
            obstacle::missing_images(forecast, workload)
                .or_else(|| obstacle::lost_import(forecast, workload))
                .or_else(|| obstacle::untried_image(forecast, workload))
        else {
            return recovered;
        };
        let recovery = Recovery::new(Mode::Unknown, format!("unknown: {reason}"));
        return Verdict { recovery, advice, breaks_protection };
    }
    let Obstacle { reason, advice, breaks_protection } = obstacle::find(forecast, workload);
    let until = format!("not until {}", forecast.loss.returns());
    let recovery = match source {
        Source::Backup => backups::restore(forecast.world, workload),
        Source::Archive => Recovery::new(Mode::Restore, "after a recovery from its archive"),
        _ if forecast.loss.is_all => Recovery::new(Mode::Unavailable, until),
        _ if workload.has_operator && workload.replicates().is_none() && source != Source::Nowhere => {
            Recovery::new(Mode::Unknown, format!("unknown: {reason}"))
        }
        _ => Recovery::new(Mode::Unavailable, format!("{until}: {reason}")),
    };
    Verdict { recovery, advice, breaks_protection }
}

fn automatic(workload: &Workload<'_>, seconds: u64) -> Verdict {
    let text = format!("automatically, in about {}", human_duration(Duration::from_secs(seconds)));
    let recovery = match workload.volumes().all(|(_, volume)| local_path(volume).is_some()) {
        true => Recovery { mode: Mode::Automatic, seconds: Some(seconds), text },
        false => Recovery::new(Mode::Automatic, text + " plus the time to attach volumes and pull images"),
    };
    Verdict::new(recovery, None)
}

/// Returns the time from the start of `stead takeover` until the workload is in service.
fn takeover_time(forecast: &Forecast<'_>, workload: &Workload<'_>, stage: Stage) -> Duration {
    // The used size is not known here, and the copies share a disk.
    let promoted =
        workload.volumes().filter(|(_, volume)| stage == Stage::Promoted && forecast.destroys(volume));
    let bytes =
        promoted.map(|(_, volume)| capacity(volume).value().unsigned_abs()).fold(0, u64::saturating_add);
    let check = Duration::from_secs(bytes / CHECKED_BYTES_PER_SECOND).saturating_sub(OVERLAPPED_CHECK_TIME);
    let start = Duration::from_secs(forecast.time_after_commands(stage, workload));
    TAKEOVER_TIME + check.min(MAX_REMAINING_CHECK_TIME) + start
}

/// Returns the commands with which a user brings the workload back without a restore.
fn manual(forecast: &Forecast<'_>, workload: &Workload<'_>, others_run: bool) -> Option<Verdict> {
    let Forecast { world, loss, .. } = *forecast;
    let stage = [Stage::DeclaredOff, Stage::Promoted]
        .into_iter()
        .find(|stage| forecast.outage(*stage, workload).is_some());
    let Some(stage) = stage else {
        let has_replica = others_run && matches!(workload.replicates(), Some((_, Failover::Manual)));
        let recovery = Recovery::new(Mode::Manual, "by hand: promote another member");
        return (has_replica && forecast.control_plane != ControlPlane::Lost)
            .then(|| Verdict::new(recovery, None));
    };
    let promoted = if stage == Stage::Promoted { &workload.members[..] } else { &[] };
    let lost = promoted
        .iter()
        .filter_map(|member| member.volumes.iter().find(|(_, volume)| forecast.destroys(volume)));
    let claims = lost.map(|(claim, _)| name(&claim.metadata));
    let promotion = |claim: &str| format!("`stead volume promote {claim}`");
    if let Some(takeover) = control_plane::takeover(world, loss) {
        let declared_off = forecast.at(Stage::DeclaredOff);
        let is_left = |claim: &&str| {
            let group = Group::of(&declared_off.world, &workload.subject.namespace, claim);
            let decision =
                group.map(|group| decide(&declared_off.world, &group, Trigger::Takeover, declared_off.now));
            !matches!(decision, Some(Decision::Promote { .. }))
        };
        let commands =
            Vec::from_iter([takeover.text].into_iter().chain(claims.filter(is_left).map(promotion)));
        let mut recovery = Recovery::new(Mode::Manual, format!("by hand: {}", commands.join(", then ")));
        if takeover.is_one_command && commands.len() == 1 {
            let time = takeover_time(forecast, workload, stage);
            recovery.seconds = Some(time.as_secs());
            recovery.text += &format!(", in about {}", human_duration(time));
        }
        return Some(Verdict::new(recovery, Some(Advice::new(ADD_SERVERS))));
    }
    let promotions = claims.map(promotion);
    let commands =
        Vec::from_iter(loss.nodes.iter().map(|node| format!("`stead node off {node}`")).chain(promotions));
    let subject = &workload.subject;
    let advice = if stage == Stage::DeclaredOff {
        let unfenced = loss.nodes.iter().find(|node| fence_timeout_of(world, node).is_none());
        unfenced.map(|node| {
            Advice::new(format!("to fail over automatically, start node {node} with --fence-after"))
        })
    } else {
        let arguments = format!("annotate {subject} {WHEN_NODE_LOST}={PROMOTE} --overwrite");
        (["StatefulSet", "Deployment"].contains(&subject.kind.as_str())
            && workload.members.len() == 1
            && !workload.promotes
            && !loss.nodes.is_empty())
        .then(|| {
            Advice::run(
                Remedy::PromoteAutomatically,
                "promote the standby copy automatically",
                &arguments,
                &subject.namespace,
            )
        })
    };
    Some(Verdict::new(Recovery::new(Mode::Manual, format!("by hand: {}", commands.join(", then "))), advice))
}
