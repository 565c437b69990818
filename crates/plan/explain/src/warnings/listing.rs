//! The warnings that `stead why` prints. A client has no measurements and no deleted Jobs, so it takes those warnings
//! from the Alert objects, and evaluates the others itself.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Event;
use plan_core::objects::{annotation, namespace};
use plan_core::pods::{claim_names, node_name};
use plan_core::services::selects;
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::{Key, World};
use planner::alert::{Alert, AlertState, Severity};
use serde::Serialize;

use super::{AlertName, COVERED_BY, Evaluation, Evaluator, Inputs, Subject, Warning, key_of};
use crate::measurements::Measurements;
use crate::{Cause, Chain, Explainer, Fix, Survey};

/// The default alert delay. A client does not know the server's.
const DELAY: SignedDuration = SignedDuration::from_mins(1);

/// A warning in the output of `stead why`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedWarning {
    /// The alert name.
    pub alert_name: AlertName,
    /// The urgency.
    pub severity: Severity,
    /// The affected object.
    #[serde(flatten)]
    pub subject: Subject,
    /// One line.
    pub summary: String,
    /// The explanation.
    #[serde(flatten)]
    pub chain: Chain,
    /// Whether the survey has the explanation too.
    #[serde(skip)]
    pub is_explained: bool,
    /// Whether nothing is broken yet.
    #[serde(skip)]
    pub is_advisory: bool,
    /// The subjects of the warnings that are not listed, because this one reports their cause.
    #[serde(skip)]
    pub covers: Vec<Subject>,
}

/// Returns the warnings of one namespace, or of all, and those of the cluster, most urgent first.
pub fn list(
    world: &World,
    events: &[Event],
    survey: &Survey,
    namespace: Option<&str>,
    now: Timestamp,
) -> Vec<ListedWarning> {
    let inputs =
        Inputs { world, events, measurements: &Measurements::default(), firing: &[], delay: DELAY, now };
    let mut evaluator = Evaluator {
        jobs: super::jobs::Outcomes::existing(world),
        stuck: super::stuck::Waits::skipped(now),
        ..Evaluator::default()
    };
    let mut warnings = evaluator.evaluate(&inputs).warnings;
    let stored: Vec<Warning> =
        stored(world).filter(|s| warnings.iter().all(|warning| warning.key != s.key)).collect();
    warnings.extend(stored);
    let open = world.alerts.iter().filter(|alert| alert.status.state != AlertState::Resolved);
    let covered: Vec<Key> =
        open.filter(|alert| has_visible_cover(world, alert)).map(|alert| key_of(alert)).collect();
    let effects: Vec<Warning> = warnings.extract_if(.., |warning| warning.covered_by.is_some()).collect();
    let effects_of = |key: &Key| {
        let own = effects.iter().filter(|effect| effect.covered_by.as_ref() == Some(key));
        own.map(|effect| effect.subject.clone()).collect::<Vec<_>>()
    };
    warnings.retain(|warning| !covered.contains(&warning.key));
    warnings.sort_by_key(|warning| (warning.severity, warning.name));
    let listed = warnings.into_iter().filter_map(
        |Warning { key, name, severity, subject, summary, chain, is_advisory, .. }| {
            let id = (subject.kind.clone(), subject.namespace.clone(), subject.name.clone());
            let is_surveyed = !name.is_measured() && survey.explained.contains(&id);
            let is_selected =
                namespace.is_none_or(|namespace| ["", namespace].contains(&subject.namespace.as_str()));
            // The survey explains the pods of any owner, and their recent crashes.
            let is_explained = is_surveyed
                || matches!(name, AlertName::CrashLoop | AlertName::OomKilled | AlertName::WorkloadDegraded);
            (is_selected || is_surveyed).then_some(ListedWarning {
                alert_name: name,
                severity,
                subject,
                summary,
                chain,
                is_explained,
                is_advisory,
                covers: effects_of(&key),
            })
        },
    );
    listed.collect()
}

/// Returns the current warnings that only the server can evaluate.
fn stored(world: &World) -> impl Iterator<Item = Warning> {
    let current = world
        .alerts
        .iter()
        .filter(|alert| alert.status.state != AlertState::Resolved && !alert.status.recovering);
    current.filter_map(|alert| {
        let spec = &alert.spec;
        let about = &alert.spec.subject;
        let name = AlertName::parse(&spec.alert_name)?;
        let ns = if world.is_cluster_scoped(&about.kind) { "" } else { namespace(&alert.metadata) };
        let subject = Subject::new(&about.kind, ns, &about.name);
        (name.is_measured()
            || name == AlertName::RepeatedEvictions
            || subject.key(AlertName::JobFailed, "") == key_of(alert))
        .then(|| Warning {
            key: key_of(alert),
            summary: spec.summary.clone(),
            is_advisory: spec.advisory,
            ..Warning::new(name, spec.severity, subject, described(alert))
        })
    })
}

/// Returns whether a current alert that the client may read covers this one.
fn has_visible_cover(world: &World, alert: &Alert) -> bool {
    annotation(&alert.metadata, COVERED_BY)
        .is_some_and(|cover| stored(world).any(|other| other.key.name == cover))
}

/// Converts an alert's description to a cause, whose commands can then be given the client's flags.
fn described(alert: &Alert) -> Cause {
    let mut lines =
        alert.spec.description.lines().take_while(|line| !line.starts_with(super::coverage::AFFECTED));
    let mut cause = Cause::new(lines.next().unwrap_or(&alert.spec.summary));
    for line in lines {
        match line.strip_prefix("→ ") {
            Some(step) => {
                cause.fix = Some(cause.fix.take().unwrap_or_default().then(Fix::from_rendered(step)));
            }
            None => cause.output.push(line.to_owned()),
        }
    }
    cause
}

impl Explainer<'_> {
    /// Returns the server's explanation of a CronJob's deleted Job. An alert does not quote another.
    pub(crate) fn stored_job_failure(&self, ns: &str, cron_job: &str) -> Option<Cause> {
        let subject = self.scope.is_none().then(|| Subject::new("CronJob", ns, cron_job))?;
        stored(self.world).find(|warning| warning.subject == subject)?.chain.causes.pop()
    }

    /// Adds the warnings about an object. If they show that its Ready pods do not serve, it is not called healthy.
    pub(crate) fn add_warnings(&self, kind: &str, ns: &str, name: &str, chain: &mut Chain) {
        let mut warnings = self.warnings_about(kind, ns, name, chain);
        if ["StatefulSet", "Deployment", "DaemonSet", "Ingress"].contains(&kind)
            && let Some(heading) = chain.causes.first_mut().filter(|heading| heading.is_healthy())
        {
            let outages = warnings.extract_if(.., |warning| {
                matches!(warning.name, AlertName::PortNotListening | AlertName::PodNetworkBlocked)
                    && !warning.is_advisory
            });
            let mut causes = Vec::from_iter(outages.flat_map(|warning| warning.chain.causes));
            causes.extend(self.unwritable_nodes(kind, ns, name));
            if !causes.is_empty() {
                let text = format!("{}/{name} has Ready pods, but they may not work", kind.to_lowercase());
                *heading = Cause::new(text).because(causes);
            }
        }
        chain.causes.extend(warnings.into_iter().flat_map(|warning| warning.chain.causes));
    }

    /// Returns the stored warnings and the evictions of an object and its PVCs that `chain` does not report already.
    fn warnings_about(&self, kind: &str, ns: &str, name: &str, chain: &Chain) -> Vec<Warning> {
        let world = self.world;
        let set = if kind == "StatefulSet" { world.stateful_sets.get(ns, name) } else { None };
        let uses = |claim: &str| {
            let mut pods =
                world.pods.in_namespace(ns).filter(|pod| claim_names(pod).any(|used| used == claim));
            set.is_some_and(|set| ordinal_of_claim(set, claim).is_some())
                || pods.any(|pod| self.includes_pod(kind, name, pod))
        };
        let pods = || world.pods.in_namespace(ns).filter(|pod| self.includes_pod(kind, name, pod));
        let ingress = if kind == "Ingress" { world.ingresses.get(ns, name) } else { None };
        let is_behind = |service: &str| {
            world.services.get(ns, service).is_some_and(|service| pods().any(|pod| selects(service, pod)))
                || ingress.is_some_and(|ingress| crate::ingress::backend_services(ingress).contains(service))
        };
        let concerns = |subject: &Subject| {
            ["", ns].contains(&subject.namespace.as_str())
                && ((subject.kind == kind && subject.name == name)
                    || (subject.kind == "PersistentVolumeClaim" && uses(&subject.name))
                    || (subject.kind == "Service" && is_behind(&subject.name))
                    || (subject.kind == "Pod"
                        && pods().any(|pod| pod.metadata.name.as_ref() == Some(&subject.name))))
        };
        let cuts_off_pods = |warning: &Warning| {
            // The subject is the receiver, and the key also has the sender.
            let is_end = |node: &str| {
                warning.subject.name == node || warning.subject.key(warning.name, node) == warning.key
            };
            warning.name == AlertName::PodNetworkBlocked
                && (pods().filter_map(|pod| node_name(pod)).any(is_end) || (kind == "Node" && is_end(name)))
        };
        let is_reported = |warning: &Warning| match warning.name.is_measured() {
            true => warning.command().is_some_and(|command| {
                chain.steps().iter().any(|step| step.command.as_deref() == Some(command))
            }),
            false => {
                let jobs = self.visited.iter().filter(|(kind, ..)| kind == "Job");
                let mut jobs = jobs.filter_map(|(_, ns, job)| world.jobs.get(ns, job));
                // A running Job does not explain the failure of an earlier one.
                jobs.any(|job| {
                    warning.name != AlertName::JobFailed || plan_core::jobs::finished(job).is_some()
                }) || chain.causes.iter().any(|cause| cause.because == warning.chain.causes)
            }
        };
        let events = self.events;
        let measurements = &Measurements::default();
        let mut live = Evaluation::default();
        let inputs = Inputs { world, events, measurements, firing: &[], delay: DELAY, now: self.now };
        super::evictions::Evictions::default().evaluate(&inputs, &mut live);
        let mut warnings = live.warnings;
        warnings.extend(stored(world));
        warnings.retain(|warning| {
            (concerns(&warning.subject) || cuts_off_pods(warning)) && !is_reported(warning)
        });
        warnings.sort_by_key(|warning| (warning.severity, warning.name));
        warnings.dedup_by(|a, b| a.key == b.key);
        warnings
    }
}
