//! `logs`: prints container logs.

mod follower;
mod history;

use apimachinery::meta::ObjectExt;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use follower::Follower;

use crate::api::Url;
use crate::duration;
use crate::error::Error;
use crate::pods;
use crate::selection::{self, Filters, ObjectQuery};
use crate::session::{Failures, Session};

/// The default `--tail` when pods are selected by labels.
const SELECTED_TAIL: i64 = 10;

/// Flags of `logs`.
#[derive(Clone, Debug, clap::Args)]
pub struct Logs {
    /// POD, TYPE/NAME or a workload's name
    #[arg(value_name = "POD")]
    pod: Option<String>,
    /// The container
    #[arg(value_name = "CONTAINER", conflicts_with = "container")]
    container_word: Option<String>,
    /// The container; by default the first one
    #[arg(short = 'c', long, value_name = "NAME")]
    container: Option<String>,
    /// Follow the log
    #[arg(short = 'f', long)]
    follow: bool,
    /// The log of the container before its last restart
    #[arg(short = 'p', long)]
    previous: bool,
    /// Number of last lines to print; -1 prints all. 10 by default with a selector
    #[arg(long, value_name = "LINES", allow_negative_numbers = true)]
    tail: Option<i64>,
    /// Only lines newer than this, including those of restarted, replaced and deleted pods: 5s, 3h, 7d
    #[arg(long, value_name = "TIME", value_parser = parse_age)]
    since: Option<SignedDuration>,
    /// Like --since, with a time: 13:14, 'yesterday 18:00', 2026-01-02T09:30:00+01:00 (local, or with an offset)
    #[arg(long, value_name = "MOMENT", value_parser = crate::time::parse_start, conflicts_with = "since")]
    since_time: Option<Timestamp>,
    /// Print the time before each line
    #[arg(long)]
    timestamps: bool,
    /// Maximum bytes to print per container
    #[arg(long, value_name = "BYTES")]
    limit_bytes: Option<u64>,
    /// All containers of the pod
    #[arg(long, conflicts_with_all = ["container", "container_word"])]
    all_containers: bool,
    /// All pods of TYPE/NAME
    #[arg(long)]
    all_pods: bool,
    /// The pods with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with = "pod")]
    selector: Option<String>,
    /// Print pod and container before each line
    #[arg(long)]
    prefix: bool,
    /// Maximum number of containers to follow
    #[arg(long, value_name = "N", default_value_t = 5)]
    max_log_requests: usize,
    /// Continue with the next container if a log cannot be read
    #[arg(long)]
    ignore_errors: bool,
}

/// One container's log.
struct Source {
    pod: Value,
    container: String,
    /// The log URL without line selection parameters.
    base_url: Url,
    /// The URL of the requested lines.
    url: Url,
    /// The prefix of each printed line.
    prefix: String,
}

impl Logs {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        crate::time::echo(&session.err, "--since-time", self.since_time);
        let reference = match &self.pod {
            Some(word) if self.includes_history() => Some(history::qualify(session, word).await?),
            word => word.clone(),
        };
        let pods = self.pods(session, reference.as_deref()).await?;
        if self.includes_history()
            && !self.all_pods
            && let Some(reference) = reference
        {
            self.copy_replaced(session, &reference, &pods).await?;
        }
        let mut sources = Vec::new();
        for pod in &pods {
            for container in self.containers(session, pod)? {
                sources.push(self.source(session, pod, &container).await?);
            }
        }
        if !self.follow || sources.len() == 1 {
            let mut failures = Failures::default();
            for source in &sources {
                let copied = self.copy(session, source).await;
                if self.ignore_errors {
                    failures.record(session, copied)?;
                } else {
                    copied?;
                }
            }
            return failures.into_result();
        }
        if sources.len() > self.max_log_requests {
            return Err(Error::plain(format!(
                "you are attempting to follow {} log streams, but maximum allowed concurrency is {}, use \
                 --max-log-requests to increase the limit",
                sources.len(),
                self.max_log_requests
            )));
        }
        let mut following: FuturesUnordered<_> =
            sources.iter().map(|source| self.copy(session, source)).collect();
        let mut failures = Failures::default();
        while let Some(result) = following.next().await {
            if self.ignore_errors {
                failures.record(session, result)?;
            } else {
                result?;
            }
        }
        failures.into_result()
    }

    /// Prints the logs of the pods that a workload had before `selected`.
    async fn copy_replaced(
        &self,
        session: &Session,
        reference: &str,
        selected: &[Value],
    ) -> Result<(), Error> {
        let once = Self { follow: false, ..self.clone() };
        for pod in history::replaced_pods(session, reference, &self.since()).await? {
            if selected.iter().any(|other| other.name() == pod.name()) {
                continue;
            }
            for container in once.containers(session, &pod)? {
                match copy(session, &once.source(session, &pod, &container).await?).await {
                    Err(Error::Server(status)) => {
                        session.eprintln(format!("Warning: pod {}: {}", pod.name(), status.message))?;
                    }
                    result => result?,
                }
            }
        }
        Ok(())
    }

    async fn pods(&self, session: &Session, reference: Option<&str>) -> Result<Vec<Value>, Error> {
        if let Some(selector) = &self.selector {
            let resource = session.resource("pods").await?;
            let query = ObjectQuery { resource, namespace: session.namespace.clone(), name: None };
            let filters = Filters { selector: selector.clone(), ..Filters::default() };
            let found = selection::fetch(session, &query, &filters).await?;
            if found.is_empty() {
                session.eprintln(format!("No resources found in {} namespace.", session.namespace))?;
            }
            return Ok(found.into_iter().map(|f| f.object).collect());
        }
        let Some(word) = reference else {
            return Err(Error::plain("name a pod: logs POD, logs TYPE/NAME or logs -l SELECTOR"));
        };
        let mut pods = self.resolve_pods(session, word).await?;
        if pods.len() > 1 && !self.all_pods {
            session.eprintln(format!("Found {} pods, using pod/{}", pods.len(), pods[0].name()))?;
            pods.truncate(1);
        }
        Ok(pods)
    }

    async fn resolve_pods(&self, session: &Session, reference: &str) -> Result<Vec<Value>, Error> {
        if self.includes_history() {
            return history::resolve_pods(session, reference, &self.since(), self.all_pods).await;
        }
        let found = pods::resolve_pods(session, reference).await;
        if found.as_ref().is_err_and(Error::is_not_found)
            && let Ok(Some(name)) = history::pod_name(session, reference).await
            && let Ok(Some(_)) = history::deleted_pod(session, name).await
        {
            let flags = if self.previous { "--since 7d without --previous" } else { "--since 7d" };
            session.eprintln(format!("Pod {name} was deleted; use {flags} to read its retained log"))?;
        }
        found
    }

    /// Returns whether earlier runs and pods are included. Other servers ignore the request for them.
    fn includes_history(&self) -> bool {
        (self.since.is_some() || self.since_time.is_some())
            && !self.previous
            && (!self.follow || self.should_reconnect())
    }

    /// Returns the start of the period, as a timeline takes it.
    fn since(&self) -> String {
        let age = self.since_seconds().map(|seconds| format!("{seconds}s"));
        age.or_else(|| self.since_time.map(|time| time.to_string())).unwrap_or_default()
    }

    /// Rounds `--since` up, because the API accepts only whole seconds.
    fn since_seconds(&self) -> Option<i64> {
        self.since.map(|span| span.as_secs() + i64::from(span.subsec_nanos() > 0))
    }

    fn containers(&self, session: &Session, pod: &Value) -> Result<Vec<String>, Error> {
        if self.all_containers {
            return Ok(pods::all_containers(pod));
        }
        let requested = self.container.as_deref().or(self.container_word.as_deref());
        if self.includes_history()
            && let Some(name) = requested
        {
            // An earlier pod may have had other containers, so the server checks the name.
            return Ok(vec![name.to_owned()]);
        }
        let (name, notice) = pods::container(pod, requested)?;
        if let Some(notice) = notice {
            session.eprintln(notice)?;
        }
        Ok(vec![name])
    }

    async fn source(&self, session: &Session, pod: &Value, container: &str) -> Result<Source, Error> {
        let number = |value: Option<i64>| value.map(|n| n.to_string()).unwrap_or_default();
        let tail = self.tail.or(self.selector.is_some().then_some(SELECTED_TAIL)).filter(|lines| *lines >= 0);
        let base_url = session.resource("pods").await?.subresource_url(pod.namespace(), pod.name(), "log");
        let base_url = base_url
            .with("container", container)
            .flag("timestamps", self.timestamps || self.should_reconnect());
        let url = base_url
            .clone()
            .flag("history", self.includes_history())
            .flag("follow", self.follow && !self.includes_history())
            .flag("previous", self.previous)
            .with("tailLines", number(tail))
            .with("sinceSeconds", number(self.since_seconds()))
            .with("sinceTime", self.since_time.map(|time| time.to_string()).unwrap_or_default())
            .with("limitBytes", self.limit_bytes.map(|n| n.to_string()).unwrap_or_default());
        let prefix = if self.prefix { format!("[pod/{}/{container}] ", pod.name()) } else { String::new() };
        Ok(Source { pod: pod.clone(), container: container.to_owned(), base_url, url, prefix })
    }

    /// Returns whether to keep following after a disconnect or a container restart.
    fn should_reconnect(&self) -> bool {
        self.follow && !self.previous && self.limit_bytes.is_none()
    }

    async fn copy(&self, session: &Session, source: &Source) -> Result<(), Error> {
        if !self.should_reconnect() {
            return copy(session, source).await;
        }
        let pod = &source.pod;
        let follower = Follower {
            session,
            pod: ObjectQuery::named(session.resource("pods").await?, pod.namespace(), pod.name()),
            uid: pod.uid().to_owned(),
            container: source.container.clone(),
            base_url: source.base_url.clone(),
            initial_url: source.url.clone(),
            prefix: source.prefix.clone(),
            timestamps: self.timestamps,
            start_time: self.start_time(),
        };
        if self.includes_history() {
            follower.run_with_history(self.tail.is_some() || self.selector.is_some()).await
        } else {
            follower.run(pod).await
        }
    }

    /// Returns the time from which a followed log resumes until a line has been printed.
    fn start_time(&self) -> Option<Timestamp> {
        let now = Timestamp::now();
        match (self.since, self.since_time) {
            _ if self.tail == Some(0) => Some(now),
            (Some(age), _) => now.checked_sub(age).ok(),
            (_, Some(time)) => Some(time),
            _ => (self.tail.is_some() || self.selector.is_some()).then_some(now),
        }
    }
}

/// Parses a duration that may include days.
fn parse_age(text: &str) -> Result<SignedDuration, String> {
    apimachinery::duration::parse_with_days(text).map_or_else(|| duration::parse(text), Ok)
}

/// Writes a log to stdout, whole lines at a time, so that several can be followed at once.
async fn copy(session: &Session, source: &Source) -> Result<(), Error> {
    let mut lines = session.api.stream(&source.url).await?;
    while let Some(line) = lines.next().await? {
        if source.prefix.is_empty() {
            session.out.write(&line)?;
        } else {
            session.out.write(&[source.prefix.as_bytes(), &line].concat())?;
        }
    }
    Ok(())
}
