//! `timeline`: prints and watches the history of an object and its dependents, or of namespaces.

use std::cell::RefCell;

use apimachinery::meta::ObjectExt;
use explain::timeline::event_steps;
use futures::future::{try_join, try_join_all};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::why::{CLUSTER_EVENTS_NAMESPACE, items, one_object};
use crate::api::Url;
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::output::{DataFormat, Format};
use crate::selection::{Filters, ObjectQuery};
use crate::session::Session;
use crate::timeline::{History, Lines, Live, Print, Step, TimeRange, TimelineScope, Unmatched, merge};

/// The resources that can be dependents in a timeline.
const DEPENDENT_RESOURCES: &[&str] =
    &["controllerrevisions", "persistentvolumeclaims", "replicasets", "pods"];

/// Flags of `timeline`.
#[derive(Clone, Debug, clap::Args)]
pub struct Timeline {
    /// NAME, TYPE/NAME or TYPE NAME: sts/db, pod/db-0, pvc/data-db-0; default: the whole namespace
    #[arg(num_args = 0..=2)]
    words: Vec<String>,
    /// Show all namespaces, with nodes and volumes
    #[arg(short = 'A', long, conflicts_with = "words")]
    all_namespaces: bool,
    /// Start at this age or local time: 90m, 09:30, 'yesterday 18:00', 2026-01-02, 2026-01-02T09:30+01:00
    #[arg(long, value_name = "TIME", value_parser = crate::time::parse_start)]
    since: Option<Timestamp>,
    /// End at this age or time
    #[arg(long, value_name = "TIME", value_parser = crate::time::parse_until, conflicts_with = "watch")]
    until: Option<Timestamp>,
    /// Then print new steps as they happen
    #[arg(short = 'w', long)]
    watch: bool,
    /// Output format, with --watch one document for each step: json, yaml, jsonpath=…
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// A collection to list and watch.
struct Source {
    kind: String,
    url: Url,
}

impl Timeline {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        if let Some((since, until)) = self.since.zip(self.until).filter(|(since, until)| since > until) {
            return Err(Error::plain(format!(
                "--since {since:.0} is later than --until {until:.0}: swap them"
            )));
        }
        crate::time::echo(&session.err, "--since", self.since);
        crate::time::echo(&session.err, "--until", self.until);
        let range = TimeRange { since: self.since, until: self.until };
        let printer = RefCell::new(match &self.output {
            None | Some(Format::Wide) => StepPrinter::Lines(Lines::default()),
            Some(Format::Name) => {
                return Err(Error::plain("timeline has no names to print: use -o json, yaml or jsonpath=…"));
            }
            Some(Format::Data(format)) if self.watch => StepPrinter::Documents(format),
            Some(Format::Data(format)) => StepPrinter::List(format),
        });
        let print = |mut steps: Vec<Step>| {
            steps.retain(|step| range.contains(step.time));
            printer.borrow_mut().print(session, &steps)
        };
        if self.words.is_empty() {
            self.show_namespaces(session, range, &print).await
        } else {
            self.show_object(session, range, &print).await
        }
    }

    async fn show_namespaces(
        &self,
        session: &Session,
        range: TimeRange,
        print: Print<'_>,
    ) -> Result<(), Error> {
        let namespace = (!self.all_namespaces).then_some(session.namespace.as_str());
        let history = History::new(session, namespace, "", "");
        match history.read(range).await {
            Ok(entries) => {
                print(entries.iter().map(|entry| entry.step.clone()).collect())?;
                if self.watch { history.follow(entries, |_| true, print).await } else { Ok(()) }
            }
            Err(error) if error.is_not_found() && self.watch => {
                Err(Error::plain("this server records no history: name an object to watch, such as sts/db"))
            }
            Err(error) if error.is_not_found() => {
                let events =
                    session.api.get(&session.resource("events").await?.collection(namespace)).await?;
                session.eprintln("warning: this server records no history, so only its events are shown")?;
                print(steps_of_events(&items(events), self.all_namespaces))
            }
            Err(error) => Err(error),
        }
    }

    async fn show_object(&self, session: &Session, range: TimeRange, print: Print<'_>) -> Result<(), Error> {
        let query = one_object(session, &self.words).await?;
        let kind = &query.resource.kind;
        let name = query.name.as_deref().unwrap_or_default();
        let sources = sources(session, &query).await?;
        let mut live = Live::new(TimelineScope::new(kind, name));
        let lists = try_join_all(sources.iter().map(|source| session.api.get(&source.url))).await?;
        for (source, list) in sources.iter().zip(lists) {
            live.list(&source.kind, items(list), None);
        }
        let namespace = query.resource.namespaced.then_some(session.namespace.as_str());
        let history = History::new(session, namespace, kind, name);
        let entries = match history.read(range).await {
            Ok(entries) => Some(entries),
            Err(error) => {
                if self.since.or(self.until).is_some() || !(error.is_not_found() || error.is_forbidden()) {
                    session.eprintln(format!("warning: the recorded history is not available: {error}"))?;
                }
                None
            }
        };
        if !(live.is_known() || (entries.is_some() && history.exists().await?)) {
            // Get the object, so that the server reports NotFound unless it was just created.
            session.api.get(&query.url(&Filters::default())).await?;
        }
        let (steps, unmatched) = merge(live.new_steps(None), entries.clone().unwrap_or_default());
        print(steps)?;
        if !self.watch {
            return Ok(());
        }
        let watching = watch_steps(session, &sources, (live, unmatched), print);
        let Some(entries) = entries else { return watching.await };
        try_join(watching, history.follow(entries, |entry| !entry.is_watchable, print)).await.map(drop)
    }
}

/// Returns the steps of events in order.
fn steps_of_events(events: &[Value], with_namespace: bool) -> Vec<Step> {
    let mut steps = Vec::new();
    for event in events {
        for mut step in event_steps(event) {
            if with_namespace {
                step.details.namespace = event.namespace().to_owned();
            }
            steps.push(step);
        }
    }
    steps.sort_by_key(|step| step.time);
    steps
}

/// The output format of steps.
enum StepPrinter<'f> {
    /// Aligned text.
    Lines(Lines),
    /// One document per step.
    Documents(&'f DataFormat),
    /// One document with all steps.
    List(&'f DataFormat),
}

impl StepPrinter<'_> {
    fn print(&mut self, session: &Session, steps: &[Step]) -> Result<(), Error> {
        match self {
            Self::Lines(lines) => session.print_report(lines.render(steps)),
            Self::List(format) => {
                let steps: Vec<Value> = steps.iter().map(Step::to_json).collect();
                session.print(format.print(&json!({"steps": steps}))?)
            }
            Self::Documents(format) => steps.iter().try_for_each(|step| {
                let separator = if matches!(format, DataFormat::Yaml) { "---\n" } else { "" };
                session.print(separator.to_owned() + &format.print(&step.to_json())?)
            }),
        }
    }
}

/// Returns the collections to read: the object, its possible dependents, and events.
async fn sources(session: &Session, query: &ObjectQuery) -> Result<Vec<Source>, Error> {
    let root = query.watch_url(&Filters::default());
    let mut sources = vec![Source { kind: query.resource.kind.clone(), url: root }];
    let namespace = if query.resource.namespaced { &session.namespace } else { CLUSTER_EVENTS_NAMESPACE };
    let related = if query.resource.namespaced { DEPENDENT_RESOURCES } else { &[] };
    for word in related.iter().chain(&["events"]) {
        let resource = session.resource(word).await?;
        if resource != query.resource {
            sources.push(Source { url: resource.collection(Some(namespace)), kind: resource.kind });
        }
    }
    Ok(sources)
}

/// Prints new steps until the output is closed.
async fn watch_steps(
    session: &Session,
    sources: &[Source],
    state: (Live, Unmatched),
    print: Print<'_>,
) -> Result<(), Error> {
    let state = RefCell::new(state);
    let follow_one = async |source: &Source| {
        follow(&session.api, &source.url, false, |event| {
            let (live, unmatched) = &mut *state.borrow_mut();
            let received_at = Some(Timestamp::now());
            let mut steps = match event {
                WatchUpdateRef::List(list) => live.list(&source.kind, items(list.clone()), received_at),
                WatchUpdateRef::Change("DELETED", object) => {
                    live.remove(&source.kind, object.name(), received_at).into_iter().collect()
                }
                WatchUpdateRef::Change(_, object) => live.put(&source.kind, object.clone(), received_at),
            };
            steps.extend(live.new_steps(received_at));
            // The history was read after the lists, so it may have had these steps already.
            steps.retain(|step| unmatched.take(step).is_none());
            if !steps.is_empty() {
                print(steps)?;
            }
            Ok(None::<()>)
        })
        .await
    };
    try_join_all(sources.iter().map(follow_one)).await.map(drop)
}
