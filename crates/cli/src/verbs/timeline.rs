//! `timeline`: prints and watches the history of an object and its dependents.

use std::cell::RefCell;

use apimachinery::meta::ObjectExt;
use futures::future::try_join_all;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::why::{CLUSTER_EVENTS_NAMESPACE, items, one_object};
use crate::api::Url;
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::output::{DataFormat, Format};
use crate::selection::{Filters, ObjectQuery};
use crate::session::Session;
use crate::timeline::{Lines, Live, Step, TimelineScope};

/// The resources that can be dependents in a timeline.
const DEPENDENT_RESOURCES: &[&str] =
    &["controllerrevisions", "persistentvolumeclaims", "replicasets", "pods"];

/// Flags of `timeline`.
#[derive(Clone, Debug, clap::Args)]
pub struct Timeline {
    /// TYPE/NAME or TYPE NAME: sts/db, pod/db-0, pvc/data-db-0
    #[arg(required = true, num_args = 1..=2)]
    words: Vec<String>,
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
        let query = one_object(session, &self.words).await?;
        let sources = sources(session, &query).await?;
        let mut live =
            Live::new(TimelineScope::new(&query.resource.kind, query.name.as_deref().unwrap_or_default()));
        let lists = try_join_all(sources.iter().map(|source| session.api.get(&source.url))).await?;
        for (source, list) in sources.iter().zip(lists) {
            live.list(&source.kind, items(list), None);
        }
        if !live.is_known() {
            // Get the object, so that the server reports NotFound unless it was just created.
            session.api.get(&query.url(&Filters::default())).await?;
        }
        let steps = live.new_steps(None);
        let mut printer = match &self.output {
            None | Some(Format::Wide) => StepPrinter::Lines(Lines::default()),
            Some(Format::Name) => {
                return Err(Error::plain("timeline has no names to print: use -o json, yaml or jsonpath=…"));
            }
            Some(Format::Data(format)) if self.watch => StepPrinter::Documents(format),
            Some(Format::Data(format)) => {
                let steps: Vec<Value> = steps.iter().map(Step::to_json).collect();
                return session.print(format.print(&json!({"steps": steps}))?);
            }
        };
        printer.print(session, &steps)?;
        if self.watch { watch_steps(session, &sources, live, printer).await } else { Ok(()) }
    }
}

/// The output format of steps.
enum StepPrinter<'f> {
    /// Aligned text.
    Lines(Lines),
    /// One document per step.
    Documents(&'f DataFormat),
}

impl StepPrinter<'_> {
    fn print(&mut self, session: &Session, steps: &[Step]) -> Result<(), Error> {
        match self {
            Self::Lines(lines) => session.print_escaped(lines.render(steps)),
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
    let related = DEPENDENT_RESOURCES.iter().filter(|_| query.resource.namespaced);
    for word in related.chain(&["events"]) {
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
    live: Live,
    printer: StepPrinter<'_>,
) -> Result<(), Error> {
    let state = RefCell::new((live, printer));
    let follow_one = async |source: &Source| {
        follow(&session.api, &source.url, false, |event| {
            let (live, printer) = &mut *state.borrow_mut();
            let received_at = Some(Timestamp::now());
            let mut steps = match event {
                WatchUpdateRef::List(list) => live.list(&source.kind, items(list.clone()), received_at),
                WatchUpdateRef::Change("DELETED", object) => {
                    live.remove(&source.kind, object.name(), received_at).into_iter().collect()
                }
                WatchUpdateRef::Change(_, object) => live.put(&source.kind, object.clone(), received_at),
            };
            steps.extend(live.new_steps(received_at));
            if !steps.is_empty() {
                printer.print(session, &steps)?;
            }
            Ok(None::<()>)
        })
        .await
    };
    try_join_all(sources.iter().map(follow_one)).await.map(drop)
}
