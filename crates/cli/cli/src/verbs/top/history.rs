//! `top --since`: shows the usage that the leader has recorded.

use apimachinery::meta::ObjectExt;
use apimachinery::time::{format_micros, format_seconds};
use apimachinery::value::items;
use jiff::Timestamp;
use serde_json::Value;

use super::{Usage, print};
use crate::api::{Url, segment};
use crate::error::Error;
use crate::session::Session;

/// The flags that select past usage.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct Period {
    /// Show the past usage from this age or local time, as for timeline: means and peaks, or with a name, its course
    #[arg(long, global = true, value_name = "TIME", value_parser = crate::time::parse_start)]
    since: Option<Timestamp>,
    /// Show the past usage up to this age or time
    #[arg(long, global = true, value_name = "TIME", value_parser = crate::time::parse_until)]
    until: Option<Timestamp>,
}

/// The objects to show, and the layout.
pub(super) struct Selection {
    pub(super) kind: &'static str,
    pub(super) namespace: Option<String>,
    pub(super) name: Option<String>,
    pub(super) with_namespaces: bool,
    pub(super) sort_by: Option<String>,
    pub(super) no_headers: bool,
}

/// The mean CPU usage and the highest memory usage of the interval that ends at `time`.
#[derive(Clone, Copy)]
struct Point {
    time: Timestamp,
    usage: Usage,
}

impl Point {
    fn read(point: &Value) -> Option<Self> {
        let cpu = (point["cpu"].as_f64()? * 1000.0).round() as i64;
        let usage = Usage { cpu, memory: point["memory"].as_i64()? };
        Some(Self { time: Timestamp::from_second(point["time"].as_i64()?).ok()?, usage })
    }
}

impl Period {
    pub(super) fn is_set(self) -> bool {
        self.since.is_some() || self.until.is_some()
    }

    /// Prints a row for each object, or for each point of the named one.
    pub(super) async fn show(self, session: &Session, selection: Selection) -> Result<(), Error> {
        let list = self.fetch(session, &selection).await?;
        let step = list["stepSeconds"].as_i64().unwrap_or(1);
        let sort_by = selection.sort_by.as_deref();
        let mut rows = Vec::new();
        for series in items(&list["items"]) {
            let points = self.points(series);
            if selection.name.is_some() {
                rows.extend(points.iter().map(|point| {
                    let cells = [stead_console::local_times(&format_seconds(point.time))]
                        .into_iter()
                        .chain(point.usage.cells());
                    (point.usage.key(sort_by), cells.collect::<Vec<_>>())
                }));
            } else if let Some(peak) = peak(&points) {
                let mean = Usage { cpu: mean_cpu(&points, step), ..peak };
                let namespace = selection.with_namespaces.then(|| series.namespace().to_owned());
                let cells = namespace.into_iter().chain([series.name().to_owned(), format!("{}m", mean.cpu)]);
                rows.push((mean.key(sort_by), cells.chain(peak.cells()).collect()));
            }
        }
        let kind = selection.kind.to_lowercase();
        let headings: &[&str] = match &selection.name {
            Some(name) if rows.is_empty() => {
                return Err(Error::plain(format!(
                    "{kind}/{name} has no recorded usage in that period: wait a few minutes if it has just started, or \
                     check the name, the namespace and the times"
                )));
            }
            None if rows.is_empty() => {
                return session.eprintln(format!("No {kind} has recorded usage in that period."));
            }
            Some(_) => &["TIME", "CPU(cores)", "MEMORY(bytes)"],
            None => &["NAME", "CPU(mean)", "CPU(peak)", "MEMORY(peak)"],
        };
        let headings =
            selection.with_namespaces.then_some("NAMESPACE").into_iter().chain(headings.iter().copied());
        print(session, headings.map(str::to_owned).collect(), rows, selection.no_headers)
    }

    async fn fetch(self, session: &Session, selection: &Selection) -> Result<Value, Error> {
        if let Some((since, until)) = self.since.zip(self.until).filter(|(since, until)| since > until) {
            return Err(Error::plain(format!(
                "--since {since:.0} is later than --until {until:.0}: swap them"
            )));
        }
        crate::time::echo(&session.err, "--since", self.since);
        crate::time::echo(&session.err, "--until", self.until);
        let scope =
            selection.namespace.as_ref().map(|namespace| format!("namespaces/{}/", segment(namespace)));
        let url = Url::new(format!("/apis/stead.dev/v1/{}usagehistories", scope.unwrap_or_default()))
            .with("kind", selection.kind)
            .with("name", selection.name.as_deref().unwrap_or_default())
            .with("since", self.since.map(format_micros).unwrap_or_default())
            .with("until", self.until.map(format_micros).unwrap_or_default());
        let list = match session.api.get(&url).await {
            Err(error) if error.is_not_found() => {
                return Err(Error::plain("this server records no usage: omit --since and --until"));
            }
            result => result?,
        };
        if list["truncated"] == true {
            let shown = items(&list["items"]).len();
            session.eprintln(format!(
                "warning: only {shown} objects are shown; name one, or shorten the period"
            ))?;
        }
        Ok(list)
    }

    /// Returns the stored points, and the latest sample if it is in the period.
    fn points(self, series: &Value) -> Vec<Point> {
        let mut points: Vec<Point> = items(&series["points"]).iter().filter_map(Point::read).collect();
        let current = Point::read(&series["current"]).filter(|current| {
            points.last().is_none_or(|last| last.time < current.time)
                && self.since.is_none_or(|since| since.as_second() <= current.time.as_second())
                && self.until.is_none_or(|until| current.time <= until)
        });
        points.extend(current);
        points
    }
}

fn peak(points: &[Point]) -> Option<Usage> {
    let usages = points.iter().map(|point| point.usage);
    usages.reduce(|one, other| Usage { cpu: one.cpu.max(other.cpu), memory: one.memory.max(other.memory) })
}

/// Weights each point by its interval, because a new pod has denser ones. A gap longer than `step` had no usage record.
fn mean_cpu(points: &[Point], step: i64) -> i64 {
    let gaps = points
        .iter()
        .zip(points.iter().skip(1))
        .map(|(one, next)| next.time.as_second() - one.time.as_second());
    let first = gaps.clone().next().unwrap_or(1);
    let weights = [first].into_iter().chain(gaps).map(|gap| gap.min(step).max(1));
    let total: i64 = weights.clone().zip(points).map(|(weight, point)| weight * point.usage.cpu).sum();
    total / weights.sum::<i64>()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mean_is_weighted_and_the_current_sample_counts_only_in_its_period() {
        let point = |time: i64, cpu: f64, memory: i64| json!({"time": time, "cpu": cpu, "memory": memory});
        let series = json!({"points": [point(50, 1.0, 1), point(100, 1.0, 7), point(400, 0.2, 3)],
            "current": point(9000, 2.0, 1)});
        let past = Period { since: None, until: Timestamp::from_second(500).ok() }.points(&series);
        assert_eq!(mean_cpu(&past, 300), 400);
        assert_eq!(peak(&past).map(|peak| [peak.cpu, peak.memory]), Some([1000, 7]));
        let all = Period { since: Some(Timestamp::UNIX_EPOCH), until: None }.points(&series);
        assert_eq!(mean_cpu(&all, 300), 1085);
    }
}
