//! `alerts silence` and `alerts unsilence`.

use apimachinery::hash::fnv1a_64;
use apimachinery::meta::ObjectExt;
use explain::warnings::AlertName;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use planner::alert::{AlertSilence, AlertSilenceSpec, AlertSubject};
use serde_json::{Value, json};
use storage_plan::backup::{API_VERSION, SYSTEM_NAMESPACE};

use super::{ALERTS, Context, SILENCES, collection, coverage, typed, url_of};
use crate::api::PatchType;
use crate::error::Error;
use crate::verbs::why::one_object;

const MAX_DURATION: SignedDuration = SignedDuration::from_hours(365 * 24);

/// Selects alerts.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Matcher {
    /// TYPE/NAME or TYPE NAME: sts/db, pvc/data-db-0, node/b; default: all objects
    #[arg(num_args = 0..=2, value_name = "OBJECT")]
    words: Vec<String>,
    /// Only the alerts with this name, such as VolumeFilling
    #[arg(long, value_name = "NAME", value_parser = parse_alert_name)]
    alert: Option<AlertName>,
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Silence {
    #[command(flatten)]
    matcher: Matcher,
    /// Duration of the silence: 30m, 4h, 7d
    #[arg(long = "for", alias = "duration", value_name = "TIME", default_value = "2h", value_parser = parse_duration)]
    duration: SignedDuration,
    /// Reason for the silence
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

fn parse_alert_name(text: &str) -> Result<AlertName, &'static str> {
    AlertName::parse(text)
        .ok_or("write the name as `stead alerts` prints it, such as CrashLoop or VolumeFilling")
}

fn parse_duration(text: &str) -> Result<SignedDuration, &'static str> {
    apimachinery::duration::parse_with_days(text)
        .filter(|duration| duration.as_secs() > 0 && *duration <= MAX_DURATION)
        .ok_or("write a time from 1s to 365d, like 4h")
}

impl Matcher {
    /// Returns the namespace and the spec of the silence. With `must_exist`, its object or an alert about it has to.
    async fn resolve(&self, cx: &Context<'_>, must_exist: bool) -> Result<(String, AlertSilenceSpec), Error> {
        let (alert, words) = match self.words.split_first() {
            Some((first, rest)) if self.alert.is_none() && AlertName::parse(first).is_some() => {
                (AlertName::parse(first), rest)
            }
            _ => (self.alert, &self.words[..]),
        };
        let alert_name = alert.map(|alert| alert.to_string()).unwrap_or_default();
        let mut spec = AlertSilenceSpec { alert_name, ..AlertSilenceSpec::default() };
        if words.is_empty() {
            return Ok((cx.home(SILENCES).await?.to_owned(), spec));
        }
        let query = one_object(cx.session, words).await?;
        let (resource, name) = (query.resource, query.name.unwrap_or_default());
        if resource.kind == "Namespace" {
            return Ok((name, spec));
        }
        let namespace = if resource.namespaced { query.namespace } else { SYSTEM_NAMESPACE.to_owned() };
        let url = resource.url(&namespace, &name);
        let subject = AlertSubject { kind: resource.kind, name };
        if must_exist
            && cx
                .list(ALERTS, &namespace)
                .await?
                .iter()
                .all(|alert| alert["spec"]["subject"] != json!(subject))
        {
            cx.session.api.get(&url).await?;
        }
        spec.subject = Some(subject);
        Ok((namespace, spec))
    }

    /// Deletes the silences that were created with these arguments, or all.
    pub(super) async fn end(&self, cx: &Context<'_>) -> Result<(), Error> {
        let mut silences;
        if self.words.is_empty() && self.alert.is_none() {
            silences = cx.list(SILENCES, cx.scope("", "delete", SILENCES).await?).await?;
        } else {
            let (namespace, wanted) = self.resolve(cx, false).await?;
            silences = cx.list(SILENCES, &namespace).await?;
            silences.retain(|silence| {
                let spec = typed::<AlertSilence>(silence).spec;
                spec.subject == wanted.subject
                    && (wanted.alert_name.is_empty() || spec.alert_name == wanted.alert_name)
            });
            if silences.is_empty() {
                let (scope, program) = (scope(&namespace, &wanted), cx.session.flags.program());
                return Err(Error::plain(format!(
                    "there is no silence for {scope}: `{program} alerts` lists the silences"
                )));
            }
        }
        let mut text = if silences.is_empty() { "there are no silences\n".to_owned() } else { String::new() };
        for silence in &silences {
            cx.session.api.delete(&url_of(SILENCES, silence), &json!({})).await?;
            text += &format!(
                "ended the silence for {}\n",
                scope(silence.namespace(), &typed::<AlertSilence>(silence).spec)
            );
        }
        cx.print(silences, &text)
    }
}

impl Silence {
    /// Creates the silence, or changes the end of the one with the same scope.
    pub(super) async fn run(&self, cx: &Context<'_>) -> Result<(), Error> {
        let (mut matcher, mut duration) = (self.matcher.clone(), self.duration);
        // `silence 4h` and `silence sts/db 4h` are unambiguous, but `silence sts 4h` names an object.
        if let Some((last, others)) = self.matcher.words.split_last()
            && others.iter().all(|word| word.contains('/'))
            && let Ok(given) = parse_duration(last)
        {
            (matcher.words, duration) = (others.to_vec(), given);
        }
        let (api, (namespace, mut spec)) = (&cx.session.api, matcher.resolve(cx, true).await?);
        let name =
            format!("silence-{:016x}", fnv1a_64(json!([spec.alert_name, spec.subject]).to_string().bytes()));
        (spec.ends_at, spec.comment) =
            (Some(Time(Timestamp::now() + duration)), self.comment.clone().unwrap_or_default());
        let silence = json!({"apiVersion": API_VERSION, "kind": "AlertSilence",
            "metadata": {"name": name, "namespace": namespace}, "spec": spec});
        let saved = if cx.list(SILENCES, &namespace).await?.iter().any(|other| other.name() == name) {
            api.patch(&url_of(SILENCES, &silence), PatchType::Merge, &silence).await?
        } else {
            api.create(&collection(SILENCES, &namespace), &silence).await?
        };
        let text = describe(&saved) + "\n";
        cx.print(vec![saved], &text)
    }
}

fn scope(namespace: &str, spec: &AlertSilenceSpec) -> String {
    let name = if spec.alert_name.is_empty() { "all" } else { &spec.alert_name };
    let subject = spec.subject.as_ref().map(|subject| format!(" about {subject}")).unwrap_or_default();
    format!("{name} alerts{subject} in {}", coverage(namespace))
}

/// Describes an AlertSilence in one line.
pub(super) fn describe(silence: &Value) -> String {
    let spec = typed::<AlertSilence>(silence).spec;
    let end = spec.ends_at.as_ref().map(|end| end.0).unwrap_or_default();
    let comment = if spec.comment.is_empty() { String::new() } else { format!(": {:?}", spec.comment) };
    format!("{} are silenced until {end}{comment}", scope(silence.namespace(), &spec))
}
